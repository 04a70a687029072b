/**
 * Finds the slow ones among the data handler's requests, and describes them.
 *
 * A request is recorded once: when it gets its response, or when its client gives up on it, because it may then stay
 * pending for as long as its partition is down.
 *
 * Owns the sampler and the log of slow requests.
 */
import type { Clock, Log, Remote } from '../../../../membership/environment/index.ts'
import { traitsOf } from '../../../base/error-traits.ts'
import type { SequenceTable } from '../../../base/sequence-table.ts'
import { isWrite } from '../../../protocol/client-messages.ts'
import { isFailure } from '../../../protocol/command-outcome.ts'
import { KEPT_PER_CAUSE, type SlowRequest, slowestOf } from '../../../protocol/slow-requests.ts'
import { BUILT_IN } from '../../../protocol/records/built-in-inputs.ts'
import { isInternalKey } from '../../../protocol/records/internal-keys.ts'
import { SlowLog } from '../../meters/slow-log.ts'
import { type SampledRequest, type Verdict, WaitSampler } from '../../meters/wait-sampler.ts'
import type { PartitionHost } from '../../partitions/host.ts'
import type { ReplicaResponse } from '../../replication/protocol/effects.ts'
import type { DataRequest } from '../calls/client-relay.ts'
import { stepsOf } from './request-checks.ts'
import { RequestWaits, type RequestWaitsComponents, type WaitingRequest } from './request-waits.ts'

export interface MeteredRequest extends SampledRequest, WaitingRequest {
  readonly remote: Remote
}

export interface SlowRequestMeterComponents extends RequestWaitsComponents {
  readonly clock: Clock
  readonly log: Log
  readonly host: PartitionHost
  readonly pending: SequenceTable<MeteredRequest>
}

export class SlowRequestMeter {
  readonly sampler: WaitSampler<MeteredRequest>
  readonly #components: SlowRequestMeterComponents
  readonly #log: SlowLog
  readonly #thresholdMs: number

  constructor(components: SlowRequestMeterComponents, thresholdMs: number) {
    const { clock, host, pending } = components
    this.#components = components
    this.#log = new SlowLog(components)
    this.#thresholdMs = thresholdMs
    this.sampler = new WaitSampler<MeteredRequest>(
      { clock, pending, inspect: () => new RequestWaits(components), tickDueAt: () => host.tickDueAt },
      thresholdMs
    )
    host.onLateTick = lateMs => this.sampler.tickWasLate(lateMs)
  }

  /** Records a request if it has been slow. */
  ended(request: MeteredRequest, now: number, response: ReplicaResponse): void {
    const verdict = this.sampler.judge(request, now)
    if (verdict === undefined) return
    request.trace = 'over'
    const entry = describe(request, verdict)
    this.#log.add(now, Object.assign(entry, { error: errorOf(request, response) }))
  }

  /** Takes a request that has just ended elsewhere in this node. */
  recordIfSlow(request: SlowRequest): void {
    if (request.ms >= this.#thresholdMs) this.#log.add(this.#components.clock.now(), request)
  }

  /** The slowest recent requests, including those that are still pending. */
  list(): SlowRequest[] {
    const { clock, pending } = this.#components
    this.sampler.lookIfStalled()
    const now = clock.now()
    const slow = pending.all().flatMap(request => {
      const verdict = this.sampler.judge(request, now)
      return verdict === undefined ? [] : { request, verdict }
    })
    const running = [...Map.groupBy(slow, ({ verdict }) => verdict.wait.cause).values()]
      .flatMap(oldestFirst => oldestFirst.slice(0, KEPT_PER_CAUSE))
      .map(({ request, verdict }): SlowRequest => ({ ...describe(request, verdict), isRunning: true }))
    return slowestOf([...running, ...this.#log.list(now)])
  }
}

/** The name of the caller's token. Only a node may name another caller, so that no client can blame another token. */
export function tokenOf({ principal }: Remote, message: DataRequest): string | undefined {
  if (principal?.kind === 'token') return principal.name
  const isNode = principal === undefined || principal.kind === 'node'
  return isNode && message.kind === 'query' ? message.query.onBehalfOf : undefined
}

function describe(request: MeteredRequest, { ms, isUpperBound, wait }: Verdict): SlowRequest {
  const measured = {
    agoMs: 0,
    ms: Math.round(ms),
    isUpperBound: isUpperBound || undefined,
    token: tokenOf(request.remote, request.message),
    waitedFor: wait.cause,
    otherPartition: wait.partition
  }
  return Object.assign(measured, subjectOf(request))
}

type Subject = Pick<SlowRequest, 'kind' | 'partition' | 'command' | 'index' | 'fields' | 'by' | 'key' | 'tag'>

function subjectOf({ message, query }: MeteredRequest): Subject {
  const { kind, partition } = message
  switch (message.kind) {
    case 'query': {
      const { index, tag } = message.query
      const { fields, by } = query?.shape?.() ?? {}
      return { kind, index, fields, by, tag: tag === undefined ? undefined : Buffer.from(tag) }
    }
    case 'run': {
      const { command, tag } = message
      // The tag of a built-in command is its key.
      return { kind: 'command', partition, command, [command.startsWith(BUILT_IN) ? 'key' : 'tag']: tag }
    }
    case 'scan':
      return { kind, partition, key: message.scan.from.length === 0 ? undefined : message.scan.from }
    case 'read':
      return { kind, partition, key: message.keys[0] }
    default: {
      // The check of a fence or a session says less than the user's own keys.
      const steps = stepsOf(message) ?? []
      const step = steps.find(step => isWrite(step) && !isInternalKey(step.key)) ?? steps[0]
      return { kind, partition, key: step?.key }
    }
  }
}

function errorOf({ query }: MeteredRequest, response: ReplicaResponse): string | undefined {
  if (response.kind === 'error') return traitsOf(response.code).redirect ? undefined : response.code
  if (response.kind === 'ran') return isFailure(response.outcome) ? 'COMMAND_FAILED' : undefined
  if (response.kind !== 'queried') return undefined
  return query?.cancelling.signal.aborted === true ? 'STORE_DEADLINE_EXCEEDED' : response.reply.failure?.code
}
