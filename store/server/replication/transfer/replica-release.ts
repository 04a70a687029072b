/**
 * Decides when a store may delete a replica that it no longer seems to need. The store asks the leader, which releases
 * the replica once it cannot be needed.
 *
 * Only the current generation's leader can decide, because the replica may be needed until every member has the
 * generation's base (rule S5). Responses may be late, so each request has a unique release id. If a leader starts a
 * transfer to the store in the meantime, the id becomes invalid. Otherwise a late release could delete a replica that
 * is needed again (rule S6).
 *
 * Pure.
 */
import type { StoreId } from '../../../../membership/model/index.ts'
import type { EffectQueue } from '../protocol/effects.ts'
import type { ReplicaDisk } from '../state/disk.ts'
import type { ReplicaState } from '../state/replica-state.ts'
import type { LeaderModule, Term } from '../state/term.ts'
import type { Handover } from './handover.ts'

/** The side of the store that holds the replica. */
export class SurplusReplica {
  readonly #state: ReplicaState
  readonly #disk: ReplicaDisk
  /** Starts at a random value, so that a response meant for an earlier process is ignored. */
  #lastReleaseId: number
  /** The id of the pending request, or 0 if there is none. */
  #releaseId = 0

  /** @param nonce a random number chosen by this process */
  constructor(state: ReplicaState, disk: ReplicaDisk, nonce: number) {
    this.#state = state
    this.#disk = disk
    this.#lastReleaseId = nonce
  }

  /** True if this store has a replica but, as far as it knows, is in neither the group nor the placement. */
  get present(): boolean {
    const { view, data } = this.#state
    return data !== undefined && view !== undefined && !this.#state.isWanted(view)
  }

  /**
   * Returns the release id to send. It stays the same until the release arrives or `keep` is called. So a slow response
   * still counts, but a response from before the replica was needed again does not.
   */
  ask(): number {
    if (this.#releaseId === 0) this.#releaseId = ++this.#lastReleaseId
    return this.#releaseId
  }

  /** Invalidates the pending request, because a transfer or a new generation has started. */
  keep(): void {
    this.#releaseId = 0
  }

  /** Deletes the replica if the leader's release matches the pending request. */
  released(request: number): void {
    const { data } = this.#state
    if (request !== this.#releaseId || data === undefined || !this.present) return
    this.#releaseId = 0
    this.#disk.deleteData(data)
    this.#state.replaceData(undefined)
    this.#disk.persist([])
  }
}

/** `asked` is true while a leadership check for the release is in flight. */
interface ReleaseRequest {
  readonly number: number
  asked: boolean
}

/**
 * The leader's side. It releases a replica when its store is in neither the group nor the placement, every member
 * durably has the generation's base, and a majority has since confirmed the ballot.
 */
export class ReplicaReleases implements LeaderModule {
  readonly #state: ReplicaState
  readonly #term: Term
  readonly #out: EffectQueue
  readonly #handover: Handover
  /** The pending requests, by the store that holds the replica. */
  readonly #requests = new Map<StoreId, ReleaseRequest>()

  constructor(state: ReplicaState, term: Term, out: EffectQueue, handover: Handover) {
    this.#state = state
    this.#term = term
    this.#out = out
    this.#handover = handover
  }

  get quiescent(): boolean {
    return this.#requests.size === 0
  }

  get canDeferTick(): boolean {
    return this.quiescent
  }

  /** Records a request. The release may come much later, and the store retries only rarely. */
  asked(now: number, holder: StoreId, number: number): void {
    if (this.#requests.get(holder)?.number === number) return
    this.#requests.set(holder, { number, asked: false })
    this.tick(now)
  }

  /** Releases the replicas that may now be deleted. */
  tick(now: number): void {
    if (this.#requests.size === 0) return
    const { view } = this.#term
    let hasAsked = false
    for (const [holder, request] of this.#requests) {
      if (!view.live.has(holder)) this.#requests.delete(holder)
      else if (!request.asked && this.#mayRelease(holder)) {
        this.#confirm(holder, request)
        hasAsked = true
      }
    }
    if (hasAsked) this.#term.flush(now)
  }

  #confirm(holder: StoreId, request: ReleaseRequest): void {
    const { generation } = this.#term.group
    request.asked = true
    this.#term.confirm(() => {
      request.asked = false
      if (this.#requests.get(holder) !== request || !this.#mayRelease(holder)) return
      this.#requests.delete(holder)
      this.#out.send(holder, { kind: 'release', generation, releaseId: request.number })
    })
  }

  #mayRelease(holder: StoreId): boolean {
    const { phase, group, settledEpoch } = this.#term
    // The store that a force chose has not been verified, and is the only member until the next handover (rule D6).
    if (group.generation === group.forced && settledEpoch === 0) return false
    return phase === 'serving' && !this.#handover.wants(holder) && this.#handover.allHaveBase()
  }

  /** Tells the stores that are waiting for a response about the next group or leader, so that they ask again. */
  stop(): void {
    const { group, highestBallot } = this.#state
    const { generation } = this.#term.group
    for (const holder of this.#requests.keys()) {
      if (group !== undefined && group.generation > generation) this.#out.send(holder, { kind: 'groupUpdate', group })
      else this.#out.send(holder, { kind: 'refused', generation, promised: highestBallot })
    }
  }

  clear(): void {
    this.#requests.clear()
  }
}
