/**
 * Tries to take a node out of the cluster before its process ends, with the steps that stop-check.ts decides on.
 *
 * Owns its polling timer. The caller closes the node, which also ends a leave that is still in progress.
 */
import { type Clock, delay } from '../../../membership/environment/index.ts'
import type { Membership } from '../../../membership/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import type { PartitionHost } from '../partitions/host.ts'
import type { AgreedState } from '../../protocol/agreed-state.ts'
import type { ServiceStatus } from '../../protocol/service/service-status.ts'
import { graceOf } from '../replication/transfer/grace-period.ts'
import type { Drain } from './drain.ts'
import type { LeaveController } from './leave.ts'
import { StopCheck, type StopView, type TransfersReport } from './stop-check.ts'

const POLL_MS = 100
/** The interval at which the members are asked for their progress, while this node sees none itself. */
const QUERY_MS = 2000
const RETRY_MS = 1000
/** An attempt that fails midway may move data back and forth, which would count as progress forever. */
const FAILURES_MAX = 5

/** The result of `node.leaveOrClose()`. The node is closed in either case. */
export interface LeaveOrCloseResult {
  /** True if the node has left the cluster. If it is false, the cluster may still need the node's directory. */
  readonly left: boolean
  /** Why the node did not leave. The text is for people, and may change. */
  readonly reason?: string
}

export interface LeaveOnStopComponents {
  readonly membership: Membership<AgreedState>
  readonly clock: Clock
  readonly host: Pick<PartitionHost, 'self' | 'replicas' | 'deletions' | 'liveness'>
  readonly drain: Pick<Drain, 'status'>
  readonly services: () => readonly ServiceStatus[]
  readonly leaving: LeaveController
  readonly setStopTag: () => Promise<void>
  /** Calls `then` if the member responds. */
  readonly queryTransfers: (store: StoreId, then: (transfers: TransfersReport) => void) => void
}

export class LeaveOnStop {
  readonly #components: LeaveOnStopComponents
  readonly #check: StopCheck
  #refusal: string | undefined
  #failures = 0
  #retryAt = -Infinity
  #queryAt = -Infinity

  constructor(components: LeaveOnStopComponents) {
    this.#components = components
    this.#check = new StopCheck(components.host.self, components.clock.now())
  }

  /**
   * Resolves with the reason for giving up, or with undefined if the node has left or was stopped by something else.
   * @param stopped aborted when the node fails or starts to close, as it does after leaving
   */
  async run(stopped: AbortSignal): Promise<string | undefined> {
    const { clock, leaving, setStopTag } = this.#components
    setStopTag().catch((error: unknown) => {
      this.#refusal = (error as Error).message
    })
    for (; !stopped.aborted; await delay(clock, POLL_MS, stopped)) {
      const state = leaving.status?.state
      // A request for removal cannot be taken back, and has its own deadline.
      if (state === 'leaving' || state === 'left') continue
      const now = clock.now()
      this.#lookForProgress(now)
      const step = this.#check.next(now, this.#view())
      if (typeof step === 'object') return step.reason
      if (step === 'leave' && state !== 'draining' && now >= this.#retryAt) this.#attempt(stopped)
    }
    return leaving.status?.state === 'leaving' ? 'the cluster did not confirm its removal' : undefined
  }

  #view(): StopView {
    const { membership, host, drain, services } = this.#components
    return {
      configuration: membership.configuration,
      state: membership.state,
      hasQuorum: membership.status === 'member',
      closing: host.liveness.roster.announced,
      replicas: drain.status().copies,
      services: services(),
      refusal: this.#refusal
    }
  }

  #attempt(signal: AbortSignal): void {
    const { clock, leaving } = this.#components
    this.#retryAt = Infinity
    this.#refusal = undefined
    leaving.leave('drained', { signal }).catch((error: unknown) => {
      const { message, definite } = error as Error & { definite?: boolean }
      this.#refusal = message
      if (definite === true || ++this.#failures < FAILURES_MAX) this.#retryAt = clock.now() + RETRY_MS
    })
  }

  #lookForProgress(now: number): void {
    const { membership, clock, host, queryTransfers } = this.#components
    if (this.#check.idleMs(now) < QUERY_MS || now < this.#queryAt || membership.status !== 'member') return
    this.#queryAt = now + QUERY_MS
    if (host.deletions > 0) return this.#check.progressed(now)
    // A leader reports a paused handover as paused, even if it becomes a repair when a grace period ends.
    for (const { isMember, group, view, state } of host.replicas.values()) {
      if (!isMember || view!.slots.every(store => group!.members.includes(store))) continue
      const grace = graceOf(now, group!, view!, state.options.rereplicateAfterMs)
      if (grace !== undefined) this.#check.expectsProgress(now, grace.until)
    }
    for (const { storeId } of membership.configuration.members)
      queryTransfers(storeId, transfers => this.#check.reported(clock.now(), transfers))
  }
}
