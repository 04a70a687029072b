/**
 * The owner's side of calls. A call runs if this process serves its partition, waits if it is about to, and is
 * redirected otherwise.
 *
 * An answer waits until the path to its caller has room. While too many wait, that caller's calls do not start (rule
 * T13).
 *
 * Owns the calls that are running or waiting in this process, their timers, and the ledger.
 */
import { plainCount } from '../../membership/base/index.ts'
import type { Address } from '../../membership/environment/index.ts'
import { pathName, type ServiceLink } from '../server/node/services/service-link.ts'
import type { ServicePort } from '../server/node/services/service-router.ts'
import { SERVICE_LIMITS } from '../protocol/service/service-limits.ts'
import {
  type CallMessage,
  type CallObstacle,
  type CallResult,
  payloadBytes,
  streamOf
} from '../protocol/service/service-messages.ts'
import type { Activation } from './activation.ts'
import { failure } from './call-failure.ts'
import { CallLedger } from './call-ledger.ts'
import { CallPacer } from './call-pacer.ts'
import type { Ownership } from './ownership.ts'

interface IncomingCallsComponents {
  readonly port: ServicePort
  readonly service: string
  /** False if the service has no `call` function. */
  readonly hasHandler: boolean
  readonly ownership: Pick<Ownership, 'self' | 'instance' | 'expects' | 'ownerOf' | 'isMember'>
  /** Returns the partition's activation if calls may start in it. */
  readonly serving: (partition: number) => Pick<Activation<unknown>, 'call'> | undefined
  /** Explains why this process does not serve a partition that it expects. */
  readonly obstacleOf: (partition: number) => CallObstacle
}

/**
 * A call stops waiting for its partition this fraction of its time early, but at most `REPLY_MS_MAX`. The caller then
 * learns before its deadline that the call did not run, and why.
 */
const REPLY_FRACTION = 0.1
const REPLY_MS_MAX = 500
/** A call is turned away while this many bytes of answers wait for the path on which it came. */
const UNSENT_BYTES_MAX = 32 * 1024 * 1024
/** What an answer costs besides its payload, roughly. */
const ANSWER_BYTES_MIN = 1024
const PRUNE_MS = 10_000

const BUSY: CallResult = Object.freeze({ kind: 'elsewhere', owner: null, isBusy: true })

export const replyMsOf = (waitMs: number): number => Math.min(waitMs * REPLY_FRACTION, REPLY_MS_MAX)

/** @param from undefined for a call from this process */
const callName = (from: Address | undefined, call: number): string => `${from ?? ''}/${call}`

export class IncomingCalls {
  readonly pacer: CallPacer
  readonly #components: IncomingCallsComponents
  /** Calls that wait until this process either serves their partition or no longer expects to. */
  readonly #waiting = new Set<{ readonly partition: number; readonly wake: () => void }>()
  /** The calls that are running or waiting, by `callName`. */
  readonly #inFlight = new Map<string, { readonly from: Address | undefined; isCancelled: boolean }>()
  readonly #ledger: CallLedger
  /** The bytes of the answers that wait for room, by `pathName`. */
  readonly #unsent = new Map<string, number>()
  readonly #unlisten: () => void
  #cancelPrune = (): void => {}

  constructor(components: IncomingCallsComponents) {
    this.#components = components
    this.pacer = new CallPacer(components.port.clock, () => this.#inFlight.size > SERVICE_LIMITS.callsMax / 2)
    this.#ledger = new CallLedger(() => components.port.clock.now())
    this.#prune()
    this.#unlisten = components.port.onLink(({ kind, address }) => {
      if (kind !== 'closed') return
      for (const call of this.#inFlight.values()) if (call.from === address) call.isCancelled = true
    })
  }

  /** Handles a call from another process, and sends the response. */
  receive(partition: number, message: CallMessage, link: ServiceLink): void {
    const { port, service, ownership } = this.#components
    const { call, waitMs } = message
    const untilMs = port.clock.now() + waitMs
    const start = (): Promise<CallResult> =>
      (this.#unsent.get(pathName(link)) ?? 0) >= UNSENT_BYTES_MAX
        ? Promise.resolve(BUSY)
        : this.handle(partition, message, link.address)
    let running: Promise<CallResult> | undefined
    if (message.kind === 'call') running = start()
    // Rule T11: the ledger knows nothing of the calls to other instances, or of those from former members.
    else if (message.owner === ownership.instance && ownership.isMember(message.caller))
      running = this.#ledger.once(message, start)
    if (running === undefined) return link.send({ service, kind: 'untracked', call }, streamOf(call))
    running.then(result => this.#respond(call, result, link, untilMs)).catch(this.#couldNotRespond)
  }

  /** @param untilMs when the caller gives up */
  #respond(call: number, result: CallResult, link: ServiceLink, untilMs: number): void {
    const { port, service } = this.#components
    const [path, stream, bytes] = [pathName(link), streamOf(call), payloadBytes(result)]
    const count = (sign: number): void => {
      const unsent = (this.#unsent.get(path) ?? 0) + sign * Math.max(bytes, ANSWER_BYTES_MIN)
      if (unsent === 0) this.#unsent.delete(path)
      else this.#unsent.set(path, unsent)
    }
    const send = (receipt: number): void => {
      count(-1)
      try {
        // Spread syntax would be slow for the usual result.
        if (result.kind === 'done') link.send({ service, call, kind: 'done', answer: result.answer }, stream, receipt)
        else link.send({ service, call, ...result }, stream, receipt)
      } catch (error) {
        if (!(error instanceof RangeError)) return this.#couldNotRespond(error)
        link.send({ service, call, ...failure(`the answer cannot be sent: ${error.message}`, false) }, stream, receipt)
      }
    }
    count(1)
    const waitMs = Math.max(0, untilMs - port.clock.now())
    port.pacer.send(link, { stream, bytes, waitMs, send, expired: () => count(-1) })
  }

  readonly #couldNotRespond = (error: unknown): void => {
    const { port, service } = this.#components
    port.log.error({ error }, `could not respond to a call of the service '${service}'`)
  }

  #prune(): void {
    const { port, ownership } = this.#components
    this.#ledger.prune(member => ownership.isMember(member))
    this.#cancelPrune = port.clock.setTimer(PRUNE_MS, () => this.#prune())
  }

  /** @param from undefined for a call from this process */
  async handle(
    partition: number,
    { call, key, message, waitMs }: CallMessage,
    from: Address | undefined
  ): Promise<CallResult> {
    const { port, service, hasHandler, ownership, serving, obstacleOf } = this.#components
    if (!hasHandler) return failure(`the service '${service}' has no function 'call'`, true)
    const { callsMax } = SERVICE_LIMITS
    if (this.#inFlight.size >= callsMax)
      return failure(
        `the owner already has ${plainCount(callsMax, 'call')} of the service '${service}' in flight`,
        true
      )
    const entry = { from, isCancelled: false }
    const isCancelled = (): boolean => entry.isCancelled
    const name = callName(from, call)
    this.#inFlight.set(name, entry)
    const untilMs = port.clock.now() + waitMs
    try {
      const hasTimedOut = await this.#awaitOwnership(partition, waitMs - replyMsOf(waitMs))
      if (hasTimedOut && this.#mustWait(partition))
        return { kind: 'elsewhere', owner: null, obstacle: obstacleOf(partition) }
      this.pacer.advance()
      const result = isCancelled() ? undefined : await serving(partition)?.call({ key, message, untilMs, isCancelled })
      if (result !== undefined) return result
      const owner = ownership.ownerOf(partition) ?? null
      return { kind: 'elsewhere', owner: owner === ownership.self ? null : owner }
    } finally {
      this.#inFlight.delete(name)
    }
  }

  /** Keeps a call from starting, unless it has started already. */
  cancel(from: Address | undefined, number: number): void {
    const call = this.#inFlight.get(callName(from, number))
    if (call !== undefined) call.isCancelled = true
  }

  /** Resumes the calls that no longer have to wait. Call it when ownership changes. */
  wake(): void {
    for (const waiting of this.#waiting) if (!this.#mustWait(waiting.partition)) waiting.wake()
  }

  /** Resumes the calls of a partition that has been acquired. */
  wakePartition(partition: number): void {
    for (const waiting of this.#waiting) if (waiting.partition === partition) waiting.wake()
  }

  close(): void {
    this.#unlisten()
    this.#cancelPrune()
  }

  #mustWait(partition: number): boolean {
    const { serving, ownership } = this.#components
    return serving(partition) === undefined && ownership.expects(partition)
  }

  /** Waits until this process serves the partition or no longer expects to. Resolves with true if `ms` pass first. */
  async #awaitOwnership(partition: number, ms: number): Promise<boolean> {
    if (!this.#mustWait(partition)) return false
    return await new Promise(resolve => {
      const finish = (hasTimedOut: boolean): void => {
        this.#waiting.delete(waiting)
        cancel()
        resolve(hasTimedOut)
      }
      const waiting = { partition, wake: () => finish(false) }
      const cancel = this.#components.port.clock.setTimer(ms, () => finish(true))
      this.#waiting.add(waiting)
    })
  }
}
