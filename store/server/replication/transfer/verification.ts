/**
 * Verifies the replicas before a group changes its members (rule D6). Otherwise a handover could drop the intact
 * replicas and keep a damaged one, or copy damage until it outvotes the intact replicas.
 *
 * The scrubber compares the replicas, and starts the repair of what it finds. This file requests the comparison,
 * decides whether its findings allow the next group, and times the retries. Nothing is stored or sent, so a new leader
 * starts over.
 *
 * Pure.
 */
import { majorityOf, type StoreId } from '../../../../membership/model/index.ts'
import { sameMembers } from '../../log/entries.ts'
import type { ComparisonFindings, EffectQueue, HandoverCheck } from '../protocol/effects.ts'
import type { Term } from '../state/term.ts'
import type { SentItems } from '../../log/sent-items.ts'

/** A handover that has not finished this long after its verification needs another one. */
const VALID_MS = 60_000
/** The delay before another attempt doubles with each failure, because each attempt reads the whole partition. */
const RETRY_MS = Object.freeze({ first: 250, max: 16_000 })
/** Damage that needs an operator is looked at again this many times more rarely. */
const DAMAGE_RETRY_FACTOR = 20

/**
 * - `passed`: the next group may start.
 * - `comparing`: a repair has started, and the replicas must be compared again after it.
 * - `silent`: too few replicas could be read.
 * - `damaged`: there is damage that cannot be repaired.
 */
export type HandoverVerdict = { readonly state: 'passed' } | Obstacle

interface Obstacle {
  readonly state: 'comparing' | 'silent' | 'damaged'
  /** The stores that are silent or damaged. */
  readonly stores: readonly StoreId[]
}

/** A change of members that a leader wants to make. */
interface GroupChange {
  readonly leader: StoreId
  readonly members: readonly StoreId[]
  readonly next: readonly StoreId[]
  /** The new members whose data came in a full transfer from this leader. They count as intact if the leader is. */
  readonly unread: readonly StoreId[]
  readonly live: Pick<ReadonlySet<StoreId>, 'has'>
}

type Copies = HandoverCheck['copies']

const PASSED: HandoverVerdict = Object.freeze({ state: 'passed' })
const COMPARING: Obstacle = Object.freeze({ state: 'comparing', stores: [] })

/** Decides whether the findings of a comparison allow a change. */
export function verdictOn(
  { leader, members, next, unread, live }: GroupChange,
  findings: ComparisonFindings
): HandoverVerdict {
  const { compared, damaged, unreadable, isDisputed, isRepairing } = findings
  // An absent member that is replaced does not count. It cannot be compared, and waiting for it is the greater risk.
  const dropped = members.filter(store => !next.includes(store) && (live.has(store) || next.length < members.length))
  // Such a leader compares nothing, so it may give up only its own replica.
  if (unreadable.includes(leader))
    return dropped.every(store => store === leader) ? PASSED : { state: 'damaged', stores: [leader] }
  if (isDisputed) return { state: 'damaged', stores: compared }
  const unheard = members.filter(store => ![compared, damaged, unreadable].some(stores => stores.includes(store)))
  if (members.length - unheard.length < majorityOf(members.length)) return { state: 'silent', stores: unheard }
  const isIntact = (store: StoreId): boolean =>
    unread.includes(store) ? isIntact(leader) : compared.includes(store) && !damaged.includes(store)
  if (damaged.some(store => !members.includes(store))) return COMPARING
  const repair: Obstacle = isRepairing ? COMPARING : { state: 'damaged', stores: [...damaged, ...unreadable] }
  if (damaged.includes(leader) && members.some(isIntact)) return repair
  if (dropped.length === 0 || next.filter(isIntact).length >= majorityOf(next.length)) return PASSED
  if (damaged.some(store => store === leader || next.includes(store))) return repair
  const stores = next.filter(store => unreadable.includes(store))
  return stores.length > 0 ? { state: 'damaged', stores } : { state: 'silent', stores: next.filter(s => !isIntact(s)) }
}

export class Verification {
  readonly #term: Term
  readonly #out: EffectQueue
  /** The change that is being verified. */
  #running: (GroupChange & { readonly copies: Copies }) | undefined
  /** The latest verdict, the members that it is about, and the time at which it is due for renewal. */
  #latest:
    | {
        readonly next: readonly StoreId[]
        readonly copies: Copies
        readonly verdict: HandoverVerdict
        readonly until: number
      }
    | undefined
  #retryMs: number = RETRY_MS.first

  constructor(term: Term, out: EffectQueue) {
    this.#term = term
    this.#out = out
  }

  /**
   * True if the replicas were recently found fit for these members.
   * @param copyOf returns what a receiver has. The comparison may have run while its last chunk was in flight.
   */
  allows(now: number, next: readonly StoreId[], copyOf: (store: StoreId) => SentItems | undefined): boolean {
    // A comparison that is running replaces the latest verdict.
    if (this.#running !== undefined) return false
    if (this.#current(now, next)?.state !== 'passed') return false
    return [...this.#latest!.copies].every(([store, sent]) => copyOf(store) === sent)
  }

  /** True while a comparison is running or a retry is not due. An input or a timer ends the wait. */
  waits(now: number, next: readonly StoreId[]): boolean {
    const verdict = this.#current(now, next)
    return this.#running !== undefined || (verdict !== undefined && verdict.state !== 'passed')
  }

  #current(now: number, next: readonly StoreId[]): HandoverVerdict | undefined {
    const latest = this.#latest
    return latest !== undefined && now < latest.until && sameMembers(latest.next, next) ? latest.verdict : undefined
  }

  /** What keeps these members from being allowed, if anything. A retry does not hide the last obstacle. */
  obstacle(next: readonly StoreId[]): Obstacle | undefined {
    const latest = this.#latest
    if (latest !== undefined && latest.verdict.state !== 'passed' && sameMembers(latest.next, next))
      return latest.verdict
    return this.#running === undefined ? undefined : COMPARING
  }

  /** @param stores the members and receivers that are up to date, and so can be compared without waiting */
  start(change: GroupChange, stores: readonly StoreId[], copies: Copies): void {
    this.#running = { ...change, copies }
    this.#out.push({ kind: 'verifyReplicas', ballot: this.#term.ballot, stores, next: change.next, copies })
  }

  /** True while the running comparison is of what was sent. */
  get isOfCopies(): boolean {
    return this.#running !== undefined && this.#running.copies.size > 0
  }

  /** Ends the running comparison without a verdict, so that the next one may start at once. */
  abandon(): void {
    this.#running = this.#latest = undefined
  }

  /** @param findings undefined if the comparison was interrupted */
  finished(now: number, findings: ComparisonFindings | undefined): HandoverVerdict {
    const change = { ...this.#running!, live: this.#term.view.live }
    const verdict: HandoverVerdict =
      findings === undefined ? { state: 'silent', stores: [change.leader] } : verdictOn(change, findings)
    const retryMs = this.#retryMs * (verdict.state === 'damaged' ? DAMAGE_RETRY_FACTOR : 1)
    const forMs = verdict.state === 'passed' ? VALID_MS : retryMs
    this.#retryMs = verdict.state === 'passed' ? RETRY_MS.first : Math.min(2 * this.#retryMs, RETRY_MS.max)
    this.#running = undefined
    this.#latest = { next: change.next, copies: change.copies, verdict, until: now + forMs }
    if (verdict.state !== 'passed') this.#out.wake(forMs + 1)
    return verdict
  }

  /** Ends the validity of the latest verdict, because the configuration has changed or a check has looked again. */
  expire(): void {
    if (this.#latest !== undefined) this.#latest = { ...this.#latest, until: -Infinity }
  }
}
