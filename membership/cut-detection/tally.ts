/**
 * A tally counts the observers that reported one subject's failure or join, and compares the count with the watermarks.
 *
 * Rapid (Suresh et al., ATC '18), section 4.2. Fewer than L reports are noise. Between L and H the subject is unstable
 * and the cut waits for it. With H or more it is stable and can be part of the cut.
 *
 * Deviations:
 * - A tally counts distinct observers rather than rings. H and L are scaled to the subject's number of observers, which
 *   is below K = 10 in small clusters (rule M5). With ten observers they are the paper's 9 and 3.
 * - Reports from members that are about to be removed cannot make a subject unstable, because the reporters' own
 *   network may be at fault.
 *
 * Pure: time is an argument.
 */
import type { MemberId } from '../model/configuration.ts'

export interface Watermarks {
  /** L: the number of reports that makes a subject suspected. Fewer are noise. */
  readonly low: number
  /** H: the number of reports that makes a subject stable. L <= H <= the number of observers. */
  readonly high: number
}

/**
 * Scales the watermarks from `ringCount` observers to `observerCount`. L is raised to 2, so that one broken connection
 * among three members removes no member, but it never exceeds H.
 */
export function scaleWatermarks(observerCount: number, ringCount: number, { high, low }: Watermarks): Watermarks {
  const scaledHigh = Math.ceil((high * observerCount) / ringCount)
  const scaledLow = Math.max(2, Math.ceil((low * observerCount) / ringCount))
  return { high: scaledHigh, low: Math.min(scaledHigh, scaledLow) }
}

export const bySubject = (a: Tally, b: Tally): number => (a.subject < b.subject ? -1 : a.subject > b.subject ? 1 : 0)

/**
 * How a tally is judged. A join is always `counted`.
 * - `counted`: by the watermarks.
 * - `disputed`: the subject seems to be on one side of a partial partition (rule M21), and is not stable.
 * - `spared`: the dispute was settled without removing the subject, so no cut waits for it.
 * - `stale`: the subject was spared, but little now shows that it is alive. The reports about it are about to be
 *   discarded, so that it is judged again.
 * - `promoted`: stable regardless of its reports. It was unstable for too long, lost a dispute, or so many members
 *   failed at once that too few observers are left to reach L (`removal-tallies.ts`).
 */
export type TallyStage = 'counted' | 'disputed' | 'spared' | 'stale' | 'promoted'

/** The reports about one subject. */
export class Tally {
  readonly subject: MemberId
  /** Invariant: distinct, never empty. */
  readonly observers: readonly MemberId[]
  /** L, for this number of observers. */
  readonly low: number
  /** H, for this number of observers. */
  readonly high: number
  /** The observers that reported the subject, in the order of arrival. */
  readonly reporters = new Set<MemberId>()
  /** Since when the subject has been unstable or stable without a break. Reaching H does not reset it. */
  unstableSinceMs: number | undefined
  /**
   * Since when the subject has been *discredited*: it has L reports, but is neither unstable nor stable, because it was
   * spared or its reporters are about to be removed. Undefined otherwise, and always for a join.
   */
  discreditedSinceMs: number | undefined
  /** Whether the remaining observers have been asked to report the subject. */
  reinforced = false
  stage: TallyStage = 'counted'

  constructor(subject: MemberId, observers: readonly MemberId[], { high, low }: Watermarks) {
    this.subject = subject
    this.observers = observers
    this.low = low
    this.high = high
  }

  /** Counts a report. Returns false for a duplicate or a report from a non-observer. */
  report(observer: MemberId): boolean {
    if (this.reporters.has(observer) || !this.observers.includes(observer)) return false
    this.reporters.add(observer)
    return true
  }

  get promoted(): boolean {
    return this.stage === 'promoted'
  }

  /** Whether the subject has at least L explicit reports, or was promoted. */
  get isSuspected(): boolean {
    return this.promoted || this.reporters.size >= this.low
  }

  /**
   * Observers that have not reported the subject but are suspected themselves. They count as implicit reports (section
   * 4.2).
   */
  implicitReporters(suspected: ReadonlySet<MemberId>): MemberId[] {
    if (!this.isSuspected) return []
    return this.observers.filter(observer => suspected.has(observer) && !this.reporters.has(observer))
  }

  /** The number of explicit and implicit reports. */
  count(suspected: ReadonlySet<MemberId>): number {
    return this.reporters.size + (suspected.size === 0 ? 0 : this.implicitReporters(suspected).length)
  }

  /** Whether the subject has at least H reports, explicit or implicit, or was promoted. */
  isStable(suspected: ReadonlySet<MemberId>): boolean {
    return this.promoted || (this.stage === 'counted' && this.count(suspected) >= this.high)
  }

  /**
   * Whether the subject is between L and H. Reports from members in `removed` count towards H, but not towards L: a
   * member that loses most of its messages reports healthy subjects, and a subject must not be promoted and removed
   * just because several such members observe it.
   * @param removed the members that the next cut removes
   */
  isUnstable(suspected: ReadonlySet<MemberId>, removed: ReadonlySet<MemberId>): boolean {
    if (!this.isSuspected || this.stage === 'spared' || this.stage === 'stale' || this.isStable(suspected)) return false
    if (removed.size === 0) return true
    let credible = 0
    for (const reporter of this.reporters) if (!removed.has(reporter)) credible++
    return credible >= this.low
  }
}
