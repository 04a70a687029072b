/** Handles the requests that concern the node itself: reports such as its status, and changes such as a drain. */
import type { Log, Remote } from '../../../../membership/environment/index.ts'
import type { Metadata } from '../../../../membership/model/index.ts'
import { grantsOf } from '../../access/grants.ts'
import { visibleSlowRequest } from '../../access/slow-view.ts'
import { callerOf, logChange } from '../../admin/admin-log.ts'
import type { Survey } from '../../../health/survey.ts'
import type { HotKey } from '../../meters/hot-keys.ts'
import type { NodeExplanation, NodeStatus } from '../../../health/status.ts'
import { StoreError } from '../../../base/errors.ts'
import type { ClientRequest, LeaveMode, NodeChange } from '../../../protocol/client-messages.ts'
import type { ClusterChange } from '../../../protocol/cluster/cluster-change.ts'
import type { ForceOrder } from '../../../protocol/cluster/force-order.ts'
import { encodeSlowRequests, type SlowRequest } from '../../../protocol/slow-requests.ts'
import type { QueueCount } from '../../../protocol/queue/queue-count.ts'
import type { ScrubJob, ScrubJobStatus } from '../../../protocol/scrub-messages.ts'
import type { ReplicaResponse } from '../../replication/protocol/effects.ts'
import type { Responder } from '../calls/responder.ts'

/**
 * What a remote operator can do with a node. `status` and `explain` can be called at any time, `survey` and `force`
 * also while the node waits for a quorum, and the others only after it has joined.
 * The asynchronous actions resolve when the cluster has agreed, before any data has moved.
 */
export interface AdminActions {
  status(rebalancesSince?: number): NodeStatus
  /** Returns null if the node did not see that epoch, or no longer remembers it. */
  explain(epoch: number): NodeExplanation | null
  survey(): Survey
  scrub(job: ScrubJob): ScrubJobStatus
  hotKeys(): HotKey[]
  slowRequests(): SlowRequest[]
  /** Returns undefined if the node does not count queues. */
  queueCount(): QueueCount | undefined
  drain(): Promise<void>
  undrain(): Promise<void>
  update(metadata: Partial<Metadata>): Promise<void>
  force(order: ForceOrder): Promise<void>
  configure(change: ClusterChange): Promise<void>
  /** Resolves when the index's files are discarded. The status shows the progress of the build. */
  reindex(name: string): Promise<void>
  readCatalog(): Promise<void>
  /** Starts to leave. The status shows the progress. */
  leave(mode: LeaveMode): void
}

type RequestOf<Kind> = Extract<ClientRequest, { readonly kind: Kind }>

export class AdminHandler {
  readonly #actions: AdminActions
  readonly #responder: Responder
  readonly #log: Log
  /** The latest job of each connection. A client polls its job, which is logged once. */
  readonly #scrubJobs = new WeakMap<Remote, number>()

  constructor(actions: AdminActions, responder: Responder, log: Log) {
    this.#actions = actions
    this.#responder = responder
    this.#log = log
  }

  status({ request, rebalancesSince, queueCount, slowRequests }: RequestOf<'status'>, remote: Remote): void {
    if (slowRequests === true) return this.#slowRequests(request, remote)
    const count = queueCount === true ? this.#actions.queueCount() : undefined
    const status = count === undefined ? this.#actions.status(rebalancesSince) : { queueCount: count }
    this.#responder.send(remote, request, { kind: 'status', status })
  }

  #slowRequests(request: number, remote: Remote): void {
    const grants = grantsOf(remote.principal)
    const slowRequests = this.#actions.slowRequests().map(slow => visibleSlowRequest(grants, slow))
    this.#responder.send(remote, request, { kind: 'status', status: encodeSlowRequests(slowRequests) })
  }

  explain({ request, epoch }: RequestOf<'explain'>, remote: Remote): void {
    this.#responder.send(remote, request, { kind: 'status', status: this.#actions.explain(epoch) })
  }

  survey({ request }: RequestOf<'survey'>, remote: Remote): void {
    this.#report(request, remote, () => this.#actions.survey())
  }

  scrub({ request, job }: RequestOf<'scrub'>, remote: Remote): void {
    if (this.#scrubJobs.get(remote) !== job.id)
      this.#log.info({ action: 'check', caller: callerOf(remote), task: job.task }, 'asked to check the data')
    this.#scrubJobs.set(remote, job.id)
    this.#report(request, remote, () => this.#actions.scrub(job))
  }

  #report(request: number, remote: Remote, collect: () => unknown): void {
    let response: ReplicaResponse
    try {
      response = { kind: 'status', status: collect() }
    } catch (error) {
      response = this.#toResponse(error)
    }
    this.#responder.send(remote, request, response)
  }

  hotKeys({ request }: RequestOf<'hotKeys'>, remote: Remote): void {
    this.#responder.send(remote, request, { kind: 'status', status: this.#actions.hotKeys() })
  }

  drain({ request, drain }: RequestOf<'drain'>, remote: Remote): void {
    void this.#change(request, remote, { drain }, () => (drain ? this.#actions.drain() : this.#actions.undrain()))
  }

  update({ request, update }: RequestOf<'update'>, remote: Remote): void {
    void this.#change(request, remote, { update }, () => this.#actions.update(update))
  }

  force({ request, force }: RequestOf<'force'>, remote: Remote): void {
    void this.#change(request, remote, { force }, () => this.#actions.force(force))
  }

  configure({ request, change }: RequestOf<'configure'>, remote: Remote): void {
    void this.#change(request, remote, { configure: change }, () => this.#actions.configure(change))
  }

  reindex({ request, reindex }: RequestOf<'reindex'>, remote: Remote): void {
    void this.#change(request, remote, { reindex }, () => this.#actions.reindex(reindex))
  }

  readCatalog({ request }: RequestOf<'readCatalog'>, remote: Remote): void {
    this.#actions.readCatalog().then(
      () => this.#responder.send(remote, request, { kind: 'status', status: null }),
      (error: unknown) => this.#responder.send(remote, request, this.#toResponse(error))
    )
  }

  leave({ request, leave }: RequestOf<'leave'>, remote: Remote): void {
    void this.#change(request, remote, { leave }, () => {
      this.#actions.leave(leave)
    })
  }

  /** Logs a change with its caller, applies it, and responds with the new status. */
  async #change(request: number, remote: Remote, change: NodeChange, apply: () => void | Promise<void>): Promise<void> {
    let response: ReplicaResponse
    try {
      logChange(this.#log, callerOf(remote), change)
      await apply()
      response = { kind: 'status', status: this.#actions.status() }
    } catch (error) {
      response = this.#toResponse(error)
    }
    this.#responder.send(remote, request, response)
  }

  /**
   * Membership's error codes are not part of the client protocol. They become NOT_READY, which the caller can retry.
   */
  #toResponse(error: unknown): ReplicaResponse {
    return error instanceof StoreError
      ? this.#responder.error(error.code, error.message, error.definite)
      : this.#responder.error('NOT_READY', (error as Error).message, false)
  }
}
