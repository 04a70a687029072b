/** The tallies of processes that want to join. Pure: time is an argument. */
import {
  type Configuration,
  type Member,
  type MemberId,
  memberIndex,
  recordDigest,
  type RecordDigest,
  type StoreId
} from '../model/configuration.ts'
import type { Address } from '../environment/environment.ts'
import type { Overlay } from '../model/overlay.ts'
import { type Watermarks, scaleWatermarks, bySubject, Tally } from './tally.ts'
import type { RemovalTallies } from './removal-tallies.ts'

/**
 * Maximum number of joiners tallied per configuration. Additional joiners are ignored until some have been admitted.
 */
const JOINERS_MAX = 16_384

/** The reports about a process that wants to join. */
export class JoinTally extends Tally {
  readonly joiner: Member
  /** The time of the first `notice` call after the first report. Undefined until that call. */
  firstAtMs: number | undefined

  constructor(joiner: Member, observers: readonly MemberId[], watermarks: Watermarks) {
    super(joiner.id, observers, watermarks)
    this.joiner = joiner
  }
}

/**
 * The state of a joiner:
 * - `noise`: fewer than L reports from members that remain.
 * - `unstable`: between L and H.
 * - `blocked`: stable, but a remaining member has its address or store ID.
 * - `ready`: stable and eligible for the next cut.
 */
export type JoinState = 'noise' | 'unstable' | 'blocked' | 'ready'

/**
 * Indexes the join tallies by state. A report only touches its own tally, so thousands of processes can join at once.
 */
export class JoinTallies {
  readonly #configuration: Configuration
  readonly #overlay: Overlay
  readonly #watermarks: Watermarks
  readonly #removals: RemovalTallies
  /**
   * Keyed by the digest of the joiner's record, so two records with the same ID are two joiners. Invariant: at most
   * JOINERS_MAX entries, each with a report.
   */
  readonly #tallies = new Map<RecordDigest, JoinTally>()
  /** The tallies in each state, as of `#version`. */
  readonly #ready = new Set<JoinTally>()
  readonly #unstable = new Set<JoinTally>()
  readonly #noise = new Set<JoinTally>()
  /** The version of the removal tallies that the states were computed from. */
  #version: number
  readonly #grown = new Set<JoinTally>()
  /** The member that holds each address and each store ID. Computed lazily. */
  #addressHolders: Map<Address, MemberId> | undefined
  #storeHolders: Map<StoreId, MemberId> | undefined

  constructor(configuration: Configuration, overlay: Overlay, watermarks: Watermarks, removals: RemovalTallies) {
    this.#configuration = configuration
    this.#overlay = overlay
    this.#watermarks = watermarks
    this.#removals = removals
    this.#version = removals.version
  }

  /**
   * Returns true if the tally changed. Ignores reports from non-observers, about members, and beyond JOINERS_MAX
   * joiners.
   */
  report(observer: MemberId, joiner: Member): boolean {
    const record = recordDigest(joiner)
    const tally = this.#tallies.get(record) ?? this.#newTally(joiner)
    if (tally?.report(observer) !== true) return false
    if (tally.reporters.size === 1) this.#tallies.set(record, tally)
    this.#grown.add(tally)
    this.#sort(tally)
    return true
  }

  get(joiner: Member): JoinTally | undefined {
    return this.#tallies.get(recordDigest(joiner))
  }

  tallies(): IterableIterator<JoinTally> {
    return this.#tallies.values()
  }

  get ready(): ReadonlySet<JoinTally> {
    this.#update()
    return this.#ready
  }

  get unstable(): ReadonlySet<JoinTally> {
    this.#update()
    return this.#unstable
  }

  get noise(): ReadonlySet<JoinTally> {
    this.#update()
    return this.#noise
  }

  stateOf(tally: JoinTally): JoinState {
    if (tally.isStable(this.#removals.presumedDead)) return this.isBlocked(tally.joiner) ? 'blocked' : 'ready'
    return this.#removals.isUnstable(tally) ? 'unstable' : 'noise'
  }

  /**
   * Whether a remaining member has the joiner's address or store ID. Such a joiner must wait for the cut that removes
   * that member.
   */
  isBlocked({ address, storeId }: Member): boolean {
    this.#addressHolders ??= new Map(this.#configuration.members.map(member => [member.address, member.id]))
    this.#storeHolders ??= new Map(this.#configuration.members.map(member => [member.storeId, member.id]))
    const { stable } = this.#removals
    const holders = [this.#addressHolders.get(address), this.#storeHolders.get(storeId)]
    return holders.some(holder => holder !== undefined && !stable.has(holder))
  }

  /**
   * The joiners that can be admitted together. If several share an ID, address or store ID, the highest incarnation
   * wins, with ties broken by record digest.
   */
  admissible(): Member[] {
    const candidates = Array.from(this.ready, ({ joiner }) => ({ record: recordDigest(joiner), joiner }))
    candidates.sort((a, b) => b.joiner.incarnation - a.joiner.incarnation || (a.record < b.record ? -1 : 1))
    const taken = new Set<string>()
    return candidates.flatMap(({ joiner }) => {
      const claims = [`id ${joiner.id}`, `address ${joiner.address}`, `store ${joiner.storeId}`]
      if (claims.some(claim => taken.has(claim))) return []
      for (const claim of claims) taken.add(claim)
      return joiner
    })
  }

  /** The tallies with new reports since the last call of `notice`. */
  get grown(): Iterable<JoinTally> {
    return this.#grown
  }

  /** Timestamps and returns the tallies that changed since the last call. */
  notice(now: number): JoinTally[] {
    const grown = [...this.#grown]
    for (const tally of grown) {
      tally.firstAtMs ??= now
      if (tally.isSuspected) tally.unstableSinceMs ??= now
    }
    this.#grown.clear()
    return grown
  }

  forget(tallies: readonly JoinTally[]): void {
    for (const tally of tallies) {
      this.#tallies.delete(recordDigest(tally.joiner))
      for (const set of [this.#ready, this.#unstable, this.#noise, this.#grown]) set.delete(tally)
    }
  }

  /** Sorted by the joiner's id. */
  filter(predicate: (tally: JoinTally) => boolean): JoinTally[] {
    return [...this.#tallies.values()].filter(predicate).sort(bySubject)
  }

  /** @throws Error if an invariant is violated. */
  invariants(): void {
    for (const [state, set] of [
      ['ready', this.ready],
      ['unstable', this.unstable],
      ['noise', this.noise]
    ] as const) {
      for (const tally of this.#tallies.values()) {
        if (set.has(tally) !== (this.stateOf(tally) === state))
          throw new Error(`JoinTallies: the set of ${state} joiners is wrong about ${tally.subject}.`)
      }
      for (const { joiner } of set)
        if (!this.#tallies.has(recordDigest(joiner)))
          throw new Error(`JoinTallies: ${joiner.id} is ${state} without a tally.`)
    }
  }

  /** Returns undefined if there are too many joiners or the joiner is already a member. */
  #newTally(joiner: Member): JoinTally | undefined {
    if (this.#tallies.size >= JOINERS_MAX || memberIndex(this.#configuration, joiner.id) >= 0) return undefined
    const observers = this.#overlay.observersOfJoiner(joiner.id)
    return new JoinTally(
      joiner,
      observers,
      scaleWatermarks(observers.length, this.#overlay.ringCount, this.#watermarks)
    )
  }

  #update(): void {
    const { version } = this.#removals
    if (version === this.#version) return
    this.#version = version
    for (const tally of this.#tallies.values()) this.#sort(tally)
  }

  #sort(tally: JoinTally): void {
    const state = this.stateOf(tally)
    if (state === 'ready') this.#ready.add(tally)
    else this.#ready.delete(tally)
    if (state === 'unstable') this.#unstable.add(tally)
    else this.#unstable.delete(tally)
    if (state === 'noise') this.#noise.add(tally)
    else this.#noise.delete(tally)
  }
}
