/**
 * Collects promises for a candidate, decides when they form a quorum, and finds the most advanced log.
 *
 * Among a majority of promises, the most advanced log that has the generation's base contains every committed entry.
 * The leader must adopt that log, or it could overwrite an entry that a majority had (rule S3).
 *
 * With durability `'os'`, a store that lost power may lack entries that it acknowledged (`mayLackEntries`). Its promise
 * still counts, because promises are synced, but its log cannot be trusted to be complete. With n members and a
 * majority of m, the promises form a quorum in two cases:
 *
 * - A majority has promised, including at least n - m + 1 members with complete logs. Every majority includes one of
 *   these members, so together they have every acknowledged entry.
 * - All members have promised. An entry that none of them has is lost for good, and no store can return later with a
 *   different history.
 *
 * A store's log is complete again once it has synced an entry of the current ballot, from a leader that knows its new
 * incarnation, and all entries up to that leader's commit index. Entries of that ballot follow everything acknowledged
 * under earlier ballots, and the commit index covers whatever the leader counted from the old process. In a new
 * generation a store has acknowledged nothing, so its log is complete.
 *
 * Pure.
 */
import { majorityOf, type StoreId } from '../../../../membership/model/index.ts'
import type { EffectQueue } from '../protocol/effects.ts'
import { comparePositions } from '../../log/entries.ts'
import { isQuorum } from '../../../protocol/cluster/promise-quorum.ts'
import type { GroupMessage } from '../protocol/messages.ts'
import type { ReplicaState } from '../state/replica-state.ts'
import type { Term } from '../state/term.ts'

export type PromiseMessage = GroupMessage & { kind: 'promise' }

export class Candidacy {
  readonly #state: ReplicaState
  readonly #term: Term
  readonly #out: EffectQueue
  readonly #promises = new Map<StoreId, PromiseMessage>()

  constructor(state: ReplicaState, term: Term, out: EffectQueue) {
    this.#state = state
    this.#term = term
    this.#out = out
  }

  /** The promises received so far, by member. */
  get promises(): ReadonlyMap<StoreId, PromiseMessage> {
    return this.#promises
  }

  /** True once the candidate's own promise is durable. No other store may learn of the ballot before then. */
  get begun(): boolean {
    return this.#promises.has(this.#state.self)
  }

  /** Records the candidate's own promise, once it is durable. */
  begin(now: number): void {
    const { self, lastPosition, hasBase, data, earlierLeaders, mayLackEntries } = this.#state
    const { group } = this.#term
    this.#promises.set(self, {
      kind: 'promise',
      generation: group.generation,
      ballot: this.#term.ballot,
      last: lastPosition,
      hasBase,
      commit: data?.commit ?? 0,
      leases: earlierLeaders.left(now, self),
      ...(mayLackEntries ? { doubted: true } : {})
    })
  }

  add(from: StoreId, message: PromiseMessage): void {
    this.#promises.set(from, message)
  }

  /** Forgets a promise. Returns false if there was none. */
  discard(from: StoreId): boolean {
    return this.#promises.delete(from)
  }

  /**
   * Requests promises from the live members that have not responded. If there are none, the generation may have ended
   * without this store, and no member would say so. The stores that the placement assigns know the later group.
   *
   * If a majority is not enough, those that have promised are asked again. A member beyond a broken link may have been
   * elected with them since, and only they can tell this store (rule S38).
   */
  ask(): void {
    const { self } = this.#state
    const { group, view } = this.#term
    const isLivePeer = (store: StoreId): boolean => store !== self && view.live.has(store)
    const peers = group.members.filter(isLivePeer)
    const silent = peers.filter(member => !this.#promises.has(member))
    const asksAgain = silent.length > 0 && this.#promises.size >= majorityOf(group.members.length)
    for (const member of asksAgain ? peers : silent) this.askOne(member)
    if (silent.length > 0) return
    for (const store of view.slots.filter(isLivePeer))
      this.#out.send(store, { kind: 'groupRequest', generation: group.generation })
  }

  askOne(member: StoreId): void {
    this.#out.send(member, { kind: 'prepare', generation: this.#term.group.generation, ballot: this.#term.ballot })
  }

  get sufficient(): boolean {
    return isQuorum(this.#promises.values(), this.#term.group.members.length)
  }

  /**
   * Returns the absent members if all live members have promised but do not form a quorum, because too many may lack
   * entries.
   */
  awaited(): StoreId[] | undefined {
    const { group, view } = this.#term
    if (this.sufficient || group.members.some(member => view.live.has(member) && !this.#promises.has(member)))
      return undefined
    return group.members.filter(member => !view.live.has(member))
  }

  /**
   * Returns the store with the most advanced log, preferring the candidate in a tie. Undefined if no store has the
   * generation's base.
   */
  best(): StoreId | undefined {
    let best = this.#state.self
    let most = this.#promises.get(best)!
    for (const [member, promise] of this.#promises) {
      const order = Number(promise.hasBase) - Number(most.hasBase) || comparePositions(promise.last, most.last)
      if (order > 0) {
        best = member
        most = promise
      }
    }
    return most.hasBase ? best : undefined
  }
}
