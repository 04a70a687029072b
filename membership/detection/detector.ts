/** The failure detector interface (Suresh et al., ATC '18, section 4.1). */
import type { Member } from '../model/configuration.ts'
import type { MembershipTuning } from '../model/options.ts'

/** An event on the connection to a subject. See {@link LinkEvent}. */
export type LinkEvidence = 'opened' | 'closed' | 'refused' | 'unreachable'

/**
 * A failure detector for one monitored member, its *subject*.
 *
 * A detector does no I/O and has no timers. Membership sends the probes that it requests, reports responses and
 * connection events to it, and reads its verdict. All times are in milliseconds. A detector may withdraw its verdict,
 * although an alert that has already been sent stands.
 */
export interface Detector {
  /** When `poll` must be called next. */
  readonly nextAtMs: number
  /**
   * Handles overdue responses and decides whether to send a probe. `now` excludes time during which this process itself
   * was stalled.
   * @returns the sequence number of the probe to send, or undefined to send none
   */
  poll(now: number): number | undefined
  /** Called when the subject responds to the probe with this sequence number. */
  replied(now: number, sequence: number): void
  /** Called for each event on the connection to the subject. */
  link(now: number, evidence: LinkEvidence): void
  /**
   * Asks the detector to send its next regular probe now, and later probes at whole intervals from now. This aligns
   * probes with another member's, so that both processes wake once. A detector that omits this method keeps its own
   * schedule.
   */
  probeNow?(now: number): void
  /**
   * Called when a later process of the subject's store responds at its address or is accepted as its successor, which
   * proves that the subject has exited.
   */
  succeeded(now: number): void
  /** True while the most recent probes or connection attempts have failed. An early warning, well before `faulty`. */
  readonly failing: boolean
  /** True if the detector considers the subject to have failed. */
  readonly faulty: boolean
  /**
   * True if `faulty` rests on proof rather than silence: the subject's host refuses connections, or a successor
   * responded. Silence is reported only while this member is in contact with a majority.
   * @default false
   */
  readonly proven?: boolean
}

/**
 * Creates the detector for one subject. `firstProbeAtMs` staggers the probes of different processes across the
 * interval.
 */
export type DetectorFactory = (subject: Member, firstProbeAtMs: number, tuning: MembershipTuning) => Detector
