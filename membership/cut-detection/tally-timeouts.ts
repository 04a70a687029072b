/**
 * Timeouts that keep tallies from blocking a cut forever.
 *
 * Rapid (Suresh et al., ATC '18), section 4.2, asks the remaining observers of an unstable subject to report it too
 * ("reinforcement"). That does not help if observers are gone or disagree, so there are three more rules:
 * - A removal between L and H is *promoted* to stable after two timeouts (rule M7). If it is disputed, the dispute is
 *   *settled* instead (rule M21).
 * - Failure reports that lead to no removal *lapse* after ten timeouts, unless their observers renew them (rule M7).
 * - A join that is not ready after two timeouts is *voided* (rule M6). Its reports are discarded, and observers that
 *   can still reach the joiner report it again.
 *
 * Removals are few, so every check scans them all. There may be thousands of joins, so they are scanned only when the
 * earliest can be due.
 *
 * Pure: time is an argument.
 */
import type { Member, MemberId } from '../model/configuration.ts'
import { bySubject, type Tally } from './tally.ts'
import type { RemovalTallies, Settlement } from './removal-tallies.ts'
import type { RemovalTally } from './removal-tally.ts'
import type { JoinTallies, JoinTally } from './join-tallies.ts'

/** The subjects between L and H, sorted by member id. */
export interface UnstableSubjects {
  readonly removals: MemberId[]
  readonly joins: Member[]
}

/** The tallies that timed out. */
export interface CutExpiry {
  /** Members that were unstable for too long and now count as stable. */
  readonly promoted: MemberId[]
  /** Joiners whose reports were discarded. Observers that can still reach them report them again. */
  readonly voided: Member[]
  /** Members whose reports were discarded, with the reporting observers, which reset their detectors. */
  readonly lapsed: { readonly subject: MemberId; readonly observers: MemberId[] }[]
  readonly settled: Settlement[]
}

/** The number of unstable timeouts after which a removal is promoted or a join is voided. */
const SETTLE_TIMEOUTS = 2
/** The number of unstable timeouts after which reports below L lapse. */
const LAPSE_TIMEOUTS = 10
/** The number of unstable timeouts after which an observer renews its report of a subject that is still faulty. */
export const RENEW_TIMEOUTS = 0.75 * LAPSE_TIMEOUTS

export class TallyTimeouts {
  readonly #removals: RemovalTallies
  readonly #joins: JoinTallies
  readonly #unstableTimeoutMs: number
  /** A lower bound on the next join deadline. It is too early if a join has become ready since it was computed. */
  #joinsDueMs = Infinity
  /** The version of the removal tallies that `#joinsDueMs` was computed for. */
  #version: number

  constructor(removals: RemovalTallies, joins: JoinTallies, unstableTimeoutMs: number) {
    this.#removals = removals
    this.#joins = joins
    this.#unstableTimeoutMs = unstableTimeoutMs
    this.#version = removals.version
  }

  /** Timestamps the changes since the last call. */
  notice(now: number): void {
    this.#removals.notice(now)
    this.#includeJoins(this.#joins.notice(now))
  }

  /** Returns each subject once, after it has been unstable for one timeout. */
  overdue(now: number): UnstableSubjects {
    this.notice(now)
    const removals = this.#removals.filter(
      tally => this.#removals.isUnstable(tally) && this.#reinforceAtMs(tally) <= now
    )
    const joins =
      now < this.#earliestJoinMs()
        ? []
        : [...this.#joins.unstable].filter(tally => this.#reinforceAtMs(tally) <= now).sort(bySubject)
    for (const tally of [...removals, ...joins]) tally.reinforced = true
    if (this.#joinsDueMs <= now) this.#checkAllJoins()
    return { removals: removals.map(({ subject }) => subject), joins: joins.map(({ joiner }) => joiner) }
  }

  /**
   * Promotes, voids and lapses the tallies that are due.
   * @param heard members that currently respond to this member
   */
  expire(now: number, heard: ReadonlySet<MemberId>): CutExpiry {
    this.notice(now)
    const expiry: CutExpiry = { promoted: [], voided: [], lapsed: [], settled: [] }
    // An expiry can change the state of other tallies, so iterate to a fixed point. Every pass but the last expires at
    // least one tally.
    for (let ended = true; ended;) {
      // Promote first. A promotion may complete a cut that a joiner is waiting for, or make the last voter stable.
      const isDue = (tally: RemovalTally): boolean => this.#removalEndsMs(tally) <= now
      const unstable = this.#removals.filter(tally => this.#removals.isUnstable(tally) && isDue(tally))
      const undisputed = unstable.filter(({ stage }) => stage === 'counted')
      const failures = this.#removals.massFailures(heard)
      const promoted = failures.some(isDue) ? [...undisputed, ...failures].sort(bySubject) : undisputed
      this.#removals.promote(promoted)
      // A dispute comes last, so that the choice of a side allows for all other removals.
      if (promoted.length === 0 && unstable.length > 0) expiry.settled.push(this.#removals.settle())
      this.notice(now)
      const lapsed = this.#removals
        .filter(tally => !this.#removals.isUnstable(tally) && isDue(tally))
        .map(tally => ({ tally, untilMs: this.#lapsesByReport(tally) ? tally.oldestMs : Infinity }))
      for (const { tally, untilMs } of lapsed)
        expiry.lapsed.push({ subject: tally.subject, observers: this.#removals.discard(tally, untilMs).sort() })
      const voided = now < this.#earliestJoinMs() ? [] : this.#joins.filter(tally => this.#joinEndsMs(tally) <= now)
      this.#joins.forget(voided)
      this.notice(now)
      for (const { subject } of promoted) expiry.promoted.push(subject)
      for (const { joiner } of voided) expiry.voided.push(joiner)
      ended = unstable.length + promoted.length + lapsed.length + voided.length > 0
    }
    if (this.#joinsDueMs <= now) this.#checkAllJoins()
    return expiry
  }

  /** When `overdue` or `expire` may next have work to do without a new report, or Infinity. */
  get nextAtMs(): number {
    let earliest = this.#earliestJoinMs()
    for (const tally of this.#removals.tallies()) {
      if (this.#removals.isUnstable(tally)) earliest = Math.min(earliest, this.#reinforceAtMs(tally))
      earliest = Math.min(earliest, this.#removalEndsMs(tally))
    }
    return earliest
  }

  /**
   * When to ask the remaining observers to report an unstable subject. Infinity if they were already asked or the timer
   * has not started.
   */
  #reinforceAtMs({ reinforced, unstableSinceMs }: Tally): number {
    return reinforced ? Infinity : (unstableSinceMs ?? Infinity) + this.#unstableTimeoutMs
  }

  /** When a removal is promoted or lapses, or Infinity. */
  #removalEndsMs(tally: RemovalTally): number {
    const { oldestMs, discreditedSinceMs = -Infinity } = tally
    if (oldestMs === Infinity) return Infinity
    if (this.#removals.isUnstable(tally))
      return this.#settledMs(tally) + (this.#removals.awaitsOtherSide(tally) ? this.#unstableTimeoutMs : 0)
    if (this.#lapsesByReport(tally)) return this.#lapsesMs(Math.max(oldestMs, discreditedSinceMs))
    if (tally.stage === 'stale') return oldestMs
    if (this.#removals.stable.has(tally.subject)) return Infinity
    // Every voter is reported, so none is removed. Their reports must lapse together, or the first voter to be cleared
    // would allow the others to be removed.
    return this.#removals.lastVoterSinceMs + SETTLE_TIMEOUTS * this.#unstableTimeoutMs
  }

  /** False if all reports of a removal that is not unstable lapse together, or never. */
  #lapsesByReport(tally: RemovalTally): boolean {
    return !(tally.isSuspected && tally.isStable(this.#removals.presumedDead)) && tally.stage !== 'stale'
  }

  /** When a joiner's reports are discarded, or Infinity. */
  #joinEndsMs(tally: JoinTally): number {
    if (tally.firstAtMs === undefined) return Infinity
    switch (this.#joins.stateOf(tally)) {
      case 'ready':
        return Infinity
      case 'noise':
        return this.#lapsesMs(tally.firstAtMs)
      default:
        return this.#settledMs(tally)
    }
  }

  /** The next deadline of a join. */
  #joinDueMs(tally: JoinTally): number {
    const endsMs = this.#joinEndsMs(tally)
    return this.#joins.unstable.has(tally) ? Math.min(endsMs, this.#reinforceAtMs(tally)) : endsMs
  }

  #earliestJoinMs(): number {
    if (this.#version !== this.#removals.version) this.#checkAllJoins()
    this.#includeJoins(this.#joins.grown)
    return this.#joinsDueMs
  }

  #includeJoins(joins: Iterable<JoinTally>): void {
    for (const tally of joins) this.#joinsDueMs = Math.min(this.#joinsDueMs, this.#joinDueMs(tally))
  }

  #checkAllJoins(): void {
    this.#version = this.#removals.version
    this.#joinsDueMs = Infinity
    this.#includeJoins(this.#joins.tallies())
  }

  #settledMs({ unstableSinceMs }: Tally): number {
    return (unstableSinceMs ?? Infinity) + SETTLE_TIMEOUTS * this.#unstableTimeoutMs
  }

  #lapsesMs(sinceMs: number): number {
    return sinceMs + LAPSE_TIMEOUTS * this.#unstableTimeoutMs
  }
}
