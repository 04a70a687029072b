/**
 * The tallies of members that are reported to have failed.
 *
 * If every voter is reported, no voter is removed, because a configuration needs at least one. Such voters are cut off
 * from each other, and there is no way to tell which of them are alive.
 *
 * Pure: time is an argument.
 */
import type { Configuration, Member, MemberId } from '../model/configuration.ts'
import { Electorate } from '../model/voters.ts'
import type { Overlay } from '../model/overlay.ts'
import { type BrokenLink, hasTwoWitnesses, isFirm, parties, sidesOf, witnessed } from './disputes.ts'
import { RemovalTally } from './removal-tally.ts'
import { type Watermarks, scaleWatermarks, bySubject, type Tally } from './tally.ts'

/** The outcome of a partial partition (rule M21). */
export interface Settlement {
  readonly links: readonly BrokenLink[]
  /** The members of one side, or none. */
  readonly losers: readonly MemberId[]
}

export class RemovalTallies {
  readonly #electorate: Electorate
  readonly #overlay: Overlay
  readonly #members: readonly Member[]
  readonly #canRemove: (members: ReadonlySet<MemberId>) => boolean
  readonly #watermarks: Watermarks
  /** By member id. Invariant: every tally has at least one report. */
  readonly #tallies = new Map<MemberId, RemovalTally>()
  #presumedDead: ReadonlySet<MemberId> = new Set()
  #stable: ReadonlySet<MemberId> = new Set()
  /** Whether a tally has changed since the stages and the two sets were computed. */
  #isOutdated = false
  #version = 0
  /** Tallies with new reports since the last call of `notice`. */
  readonly #grown = new Set<RemovalTally>()

  /**
   * @param watermarks H and L for K observers.
   * @param canRemove whether the application can do without these members, of which some are alive
   */
  constructor(
    configuration: Configuration,
    overlay: Overlay,
    watermarks: Watermarks,
    canRemove: (members: ReadonlySet<MemberId>) => boolean
  ) {
    this.#electorate = Electorate.of(configuration)
    this.#overlay = overlay
    this.#members = configuration.members
    this.#canRemove = canRemove
    this.#watermarks = watermarks
  }

  /** Returns true if the tally changed. Ignores reports from non-observers and about non-members. */
  report(observer: MemberId, subject: MemberId): boolean {
    const tally = this.#tallies.get(subject) ?? this.#newTally(subject)
    if (!tally.report(observer)) return false
    this.#tallies.set(subject, tally)
    // Only a new report makes a spared tally firm. After a repair, it would become so when its reporters are cleared.
    if (wasSpared(tally) && isFirm(tally, this.#tallies)) tally.stage = 'counted'
    this.#grown.add(tally)
    this.#isOutdated = true
    return true
  }

  tallies(): IterableIterator<RemovalTally> {
    this.#update()
    return this.#tallies.values()
  }

  get(subject: MemberId): RemovalTally | undefined {
    return this.#tallies.get(subject)
  }

  /**
   * The members with at least L reports that are in no dispute. Each of them implicitly reports its own suspected
   * subjects. A disputed member may stay, and so keeps its say on removals and joins.
   */
  get presumedDead(): ReadonlySet<MemberId> {
    this.#update()
    return this.#presumedDead
  }

  /**
   * The members that the next cut removes, which have at least H reports. If that would remove every voter, the voters
   * are excluded.
   */
  get stable(): ReadonlySet<MemberId> {
    this.#update()
    return this.#stable
  }

  /** Incremented whenever `presumedDead` or `stable` changes. The join tallies depend on both. */
  get version(): number {
    this.#update()
    return this.#version
  }

  isUnstable(tally: Tally): boolean {
    return tally.isUnstable(this.presumedDead, this.stable)
  }

  /**
   * True if a suspect seems to be alive, but is in no dispute yet. Its side may just be slower to report, because its
   * detectors have adapted to earlier faults. In a larger cluster, some of the many other observers are quick.
   */
  awaitsOtherSide(tally: Tally): boolean {
    const isObservedByAll = tally.observers.length === this.#members.length - 1
    return isObservedByAll && hasTwoWitnesses(tally, this.presumedDead) && tally.stage === 'counted'
  }

  get anyUnstable(): boolean {
    for (const tally of this.#tallies.values()) if (this.isUnstable(tally)) return true
    return false
  }

  /**
   * Members that have failed but cannot reach L, because most members failed at once and too few observers are left.
   * This is assumed when a majority of the voters reports more than half of all other members. It only applies to
   * clusters with agents, since otherwise no majority would be left.
   * @param heard members that currently respond to this member. Reports are never retracted, so reports about them are
   * stale.
   */
  massFailures(heard: ReadonlySet<MemberId>): RemovalTally[] {
    if (!this.#electorate.isPartial) return []
    const reported = this.filter(
      ({ reporters, subject }) => this.#electorate.isMajority(reporters) && !heard.has(subject)
    )
    return reported.length * 2 > this.#members.length - 1 ? reported.filter(({ isSuspected }) => !isSuspected) : []
  }

  /** The latest `unstableSinceMs` of any voter. */
  get lastVoterSinceMs(): number {
    let last = -Infinity
    for (const { id } of this.#electorate.voters)
      last = Math.max(last, this.#tallies.get(id)?.unstableSinceMs ?? -Infinity)
    return last
  }

  /** Timestamps the changes since the last call. */
  notice(now: number): void {
    for (const tally of this.#grown) tally.stamp(now)
    this.#grown.clear()
    // A change in one tally can discredit the reporters of another, so check them all.
    for (const tally of this.#tallies.values()) {
      if (!tally.isSuspected) continue
      const counts = tally.isStable(this.presumedDead) || this.isUnstable(tally)
      tally.unstableSinceMs = counts ? (tally.unstableSinceMs ?? now) : undefined
      tally.discreditedSinceMs = counts ? undefined : (tally.discreditedSinceMs ?? now)
    }
  }

  /** Marks these subjects as stable regardless of their reports. */
  promote(tallies: readonly Tally[]): void {
    for (const tally of tallies) {
      tally.stage = 'promoted'
      this.#isOutdated = true
    }
  }

  /** Promotes the disputed members of the first side that can be removed, if any, and spares all others. */
  settle(): Settlement {
    const { stable, presumedDead } = this
    const disputed = this.filter(
      tally => tally.stage === 'spared' || (tally.stage === 'disputed' && this.isUnstable(tally))
    )
    const links = this.filter(({ subject }) => !presumedDead.has(subject)).flatMap(({ subject, reporters }) =>
      [...reporters].filter(id => !presumedDead.has(id)).map((id): BrokenLink => [id, subject])
    )
    const side = sidesOf(disputed, links, this.#members).find(ids => this.#canRemove(new Set([...stable, ...ids])))
    const losers = disputed.filter(({ subject }) => side?.includes(subject))
    for (const tally of disputed) tally.stage = 'spared'
    this.promote(losers)
    return { links, losers: losers.map(({ subject }) => subject) }
  }

  /** Discards a tally's reports up to a time, and returns their observers. */
  discard(tally: RemovalTally, untilMs: number): MemberId[] {
    const observers = tally.discard(untilMs)
    if (tally.reporters.size === 0) this.#tallies.delete(tally.subject)
    this.#isOutdated = true
    return observers
  }

  /** Sorted by subject. */
  filter(predicate: (tally: RemovalTally) => boolean): RemovalTally[] {
    return [...this.tallies()].filter(predicate).sort(bySubject)
  }

  /** @throws Error if an invariant is violated. */
  invariants(): void {
    for (const { subject, stage, isSuspected } of this.tallies()) {
      if (stage !== 'counted' && !isSuspected) throw new Error(`RemovalTallies: ${subject} is ${stage} below L.`)
      if (this.#presumedDead.has(subject) !== (isSuspected && (stage === 'counted' || stage === 'promoted')))
        throw new Error(`RemovalTallies: the set of members that are presumed dead is wrong about ${subject}.`)
    }
    for (const id of this.#presumedDead)
      if (!this.#tallies.has(id)) throw new Error(`RemovalTallies: ${id} is presumed dead without a report.`)
    if (!isSameSet(this.#stable, this.#stableSubjects()))
      throw new Error('RemovalTallies: the set of stable members is outdated.')
  }

  #update(): void {
    if (!this.#isOutdated) return
    this.#isOutdated = false
    const suspects = [...this.#tallies.values()].filter(({ isSuspected }) => isSuspected)
    this.#findDisputes(suspects)
    const [presumedDead, stable] = [this.#presumedDead, this.#stable]
    this.#presumedDead = subjectsOf(suspects.filter(({ stage }) => stage === 'counted' || stage === 'promoted'))
    this.#stable = this.#stableSubjects()
    if (!isSameSet(presumedDead, this.#presumedDead) || !isSameSet(stable, this.#stable)) this.#version++
    if (this.#stable.size === 0) return
    this.promote([...this.#tallies.values()].filter(tally => this.#isUnanimous(tally)))
    this.#update()
  }

  /**
   * True if fewer than L of a subject's observers survive the next cut, and all of them report it. When a third of 99
   * members fail, that happens to one of them in one case of ten. One observer is never enough (rule M5).
   */
  #isUnanimous({ isSuspected, observers, reporters }: Tally): boolean {
    if (isSuspected || reporters.size < 2) return false
    return observers.every(observer => reporters.has(observer) !== this.#stable.has(observer))
  }

  #findDisputes(suspects: readonly Tally[]): void {
    const suspected = subjectsOf(suspects)
    const open = [...this.#tallies.values()].filter(tally => wasSpared(tally) || !isFirm(tally, this.#tallies))
    const current = parties(open, this.#tallies)
    const former = open.filter(wasSpared)
    const [alive, opposed] = [witnessed([...current, ...former], suspected), subjectsOf(current)]
    for (const tally of suspects) {
      const { subject, stage } = tally
      if (stage === 'promoted') continue
      if (!alive.has(subject)) tally.stage = 'counted'
      else if (!opposed.has(subject) && !hasTwoWitnesses(tally, suspected)) tally.stage = 'stale'
      else if (stage === 'counted') tally.stage = 'disputed'
    }
  }

  #newTally(subject: MemberId): RemovalTally {
    const observers = this.#overlay.observersOf(subject)
    return new RemovalTally(
      subject,
      observers,
      scaleWatermarks(observers.length, this.#overlay.ringCount, this.#watermarks)
    )
  }

  #stableSubjects(): Set<MemberId> {
    const stable = new Set<MemberId>()
    for (const tally of this.#tallies.values()) if (tally.isStable(this.#presumedDead)) stable.add(tally.subject)
    const { size, voters } = this.#electorate
    if (stable.size >= size && voters.every(({ id }) => stable.has(id))) for (const { id } of voters) stable.delete(id)
    return stable
  }
}

const wasSpared = ({ stage }: Tally): boolean => stage === 'spared' || stage === 'stale'

const subjectsOf = (tallies: readonly Tally[]): Set<MemberId> => new Set(tallies.map(({ subject }) => subject))

function isSameSet<T>(a: ReadonlySet<T>, b: ReadonlySet<T>): boolean {
  if (a.size !== b.size) return false
  for (const element of a) if (!b.has(element)) return false
  return true
}
