/**
 * Confirms with a majority that no higher ballot has been promised. A request that arrived before a confirmed round was
 * therefore made to the current leader.
 *
 * This is Raft's ReadIndex (Ongaro's thesis, section 6.4), which needs no clock. All requests of one turn share a
 * round, rounds are pipelined, and a response to one round also confirms all earlier rounds.
 *
 * In a saturated process, a round that is alone in flight asks only a majority: the members that responded last. That
 * halves its messages, but a silent member delays it until the retry or the next round, which ask all members.
 *
 * Pure.
 */
import { majorityOf, type StoreId } from '../../../../membership/model/index.ts'
import type { EffectQueue } from '../protocol/effects.ts'
import type { GroupMessage } from '../protocol/messages.ts'
import type { ReplicaState } from '../state/replica-state.ts'
import type { RetryTimer } from '../../plane/retry-timer.ts'
import type { LeaderModule, Term } from '../state/term.ts'
import { atMajority } from './followers.ts'

export class LeadershipCheck implements LeaderModule {
  readonly #state: ReplicaState
  readonly #term: Term
  readonly #out: EffectQueue
  readonly #retryTimer: RetryTimer
  #round = 0
  #sentAt = -Infinity
  /** The callbacks for the next round, if there are any. */
  #next: (() => void)[] | undefined
  /** The rounds in flight, oldest first, each with its callbacks. */
  #rounds: { readonly round: number; readonly then: readonly (() => void)[] }[] = []
  /** The latest round that each member has confirmed. */
  readonly #confirmed = new Map<StoreId, number>()

  constructor(state: ReplicaState, term: Term, out: EffectQueue, retryTimer: RetryTimer) {
    this.#state = state
    this.#term = term
    this.#out = out
    this.#retryTimer = retryTimer
  }

  /**
   * Calls `then` once a majority has confirmed the ballot in a round that starts after this call. `clear` drops the
   * callback.
   */
  ask(then: () => void): void {
    this.#next ??= []
    this.#next.push(then)
  }

  /** True if `flush` will start a round. */
  get hasUnsent(): boolean {
    return this.#next !== undefined
  }

  /** Starts one round for all requests of this turn. */
  flush(now: number): void {
    if (this.#next === undefined) return
    this.#rounds.push({ round: ++this.#round, then: this.#next })
    this.#next = undefined
    this.#send(now, this.#rounds.length === 1 && this.#state.slowdown.isSaturated === true)
    this.#completeRounds()
  }

  #send(now: number, onlyMajority = false): void {
    const { self, crashed } = this.#state
    const { group, view } = this.#term
    this.#sentAt = now
    const roundOf = (member: StoreId): number => this.#confirmed.get(member) ?? 0
    let asked = group.members.filter(
      member => member !== self && view.live.has(member) && roundOf(member) < this.#round
    )
    if (onlyMajority && !asked.some(member => crashed.has(member)))
      asked = asked.sort((a, b) => roundOf(b) - roundOf(a)).slice(0, majorityOf(group.members.length) - 1)
    for (const member of asked) this.#sendTo(member)
  }

  #sendTo(member: StoreId): void {
    this.#out.send(member, {
      kind: 'confirm',
      generation: this.#term.group.generation,
      ballot: this.#term.ballot,
      round: this.#round
    })
  }

  /** Resends the current round to a member that has only now learned of this generation. */
  onIntroduced(member: StoreId): void {
    if (this.#rounds.length > 0 && (this.#confirmed.get(member) ?? 0) < this.#round) this.#sendTo(member)
  }

  confirmed(now: number, from: StoreId, { round }: GroupMessage & { kind: 'confirmed' }): void {
    if (round <= (this.#confirmed.get(from) ?? 0) || round > this.#round) return
    this.#confirmed.set(from, round)
    this.#retryTimer.answered(now - this.#sentAt)
    this.#completeRounds()
  }

  /** Runs the callbacks of the rounds that a majority has confirmed. */
  #completeRounds(): void {
    const { self } = this.#state
    const roundOf = (member: StoreId): number => (member === self ? this.#round : (this.#confirmed.get(member) ?? 0))
    const confirmed = atMajority(this.#term.group.members, roundOf)
    while (this.#rounds.length > 0 && this.#rounds[0]!.round <= confirmed)
      for (const then of this.#rounds.shift()!.then) then()
  }

  get canDeferTick(): boolean {
    return this.#rounds.length === 0 && this.#next === undefined
  }

  /** Resends the current round if it has timed out. */
  tick(now: number): void {
    if (this.#rounds.length === 0 || now - this.#sentAt < this.#retryTimer.delayMs) return
    this.#retryTimer.missed()
    for (const member of this.#term.group.members) this.#state.peers.doubt(member)
    this.#send(now)
  }

  /** Drops all callbacks. */
  clear(): void {
    this.#rounds = []
    this.#next = undefined
  }
}
