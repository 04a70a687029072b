/**
 * The windowed ping detector: a subject is faulty if 4 of its last 10 probes failed.
 *
 * Suresh et al. (ATC '18), section 6. Deviations: proof of a crash (rule M10) counts immediately, the first response
 * gets a longer timeout, and local stalls are excluded (`local-clock.ts`).
 *
 * Pure: time is an argument.
 */
import { optionChecks } from '../base/option-validation.ts'
import type { Member } from '../model/configuration.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { Detector, DetectorFactory, LinkEvidence } from './detector.ts'
import { HardEvidence, ProbeTimes, UNANSWERED_FACTOR, UNCONNECTED_FACTOR } from './hard-evidence.ts'

/** Maximum number of outstanding probes. Beyond it, the oldest counts as failed. */
const OUTSTANDING_MAX = 64

/** The detector that {@link windowedPing} creates. */
export class WindowedPing implements Detector {
  readonly #tuning: MembershipTuning
  readonly #evidence: HardEvidence
  /** Outcomes of the last probes, oldest first; true is a failure. Invariant: length <= probeWindow. */
  readonly #outcomes: boolean[] = []
  /** When each unanswered probe was sent, oldest first. Invariant: size <= OUTSTANDING_MAX. */
  readonly #sentAtMs = new Map<number, number>()
  #sequence = 0
  readonly #times: ProbeTimes
  /** True once the subject has responded to a probe. */
  #answered = false
  #replaced = false

  /**
   * Takes the arguments that a {@link DetectorFactory} receives.
   * @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS
   */
  constructor(firstProbeAtMs: number, tuning: MembershipTuning) {
    optionChecks.number(firstProbeAtMs, 'firstProbeAtMs', -Infinity)
    optionChecks.record(tuning, 'tuning')
    this.#tuning = tuning
    this.#evidence = new HardEvidence(tuning.refusalSpanMs)
    this.#times = new ProbeTimes(firstProbeAtMs, tuning, this.#evidence)
  }

  /** See {@link Detector.nextAtMs}. */
  get nextAtMs(): number {
    return this.#times.nextMs
  }

  /** See {@link Detector.poll}. */
  poll(now: number): number | undefined {
    const connected = this.#evidence.established
    const patience = this.#answered ? 1 : connected ? UNANSWERED_FACTOR : UNCONNECTED_FACTOR
    for (const [sequence, sentAtMs] of this.#sentAtMs) {
      if (now - sentAtMs < this.#tuning.probeTimeoutMs * patience) break
      this.#sentAtMs.delete(sequence)
      this.#record(true)
    }
    if (now < this.#times.nextMs) return undefined
    if (!connected && this.#sentAtMs.size > 0) {
      // The first probe is still waiting for its connection.
      this.#times.advance(now)
      return undefined
    }
    if (this.#sentAtMs.size >= OUTSTANDING_MAX) {
      this.#sentAtMs.delete(this.#sentAtMs.keys().next().value!)
      this.#record(true)
    }
    this.#times.advance(now)
    this.#sentAtMs.set(++this.#sequence, now)
    return this.#sequence
  }

  /** See {@link Detector.replied}. */
  replied(_now: number, sequence: number): void {
    if (!this.#sentAtMs.delete(sequence)) return
    // Discard the other probes sent before the first response.
    if (!this.#answered) this.#sentAtMs.clear()
    this.#answered = true
    this.#record(false)
    this.#evidence.confirmed()
  }

  /** See {@link Detector.link}. */
  link(now: number, evidence: LinkEvidence): void {
    const gathered = this.#evidence.gathering
    this.#evidence.link(now, evidence)
    // The connection closed, so probe now instead of at the next interval.
    if (this.#evidence.gathering && !gathered) this.#times.hurry(now)
    if (evidence === 'closed' || evidence === 'refused') this.#failOutstanding(evidence)
    else if (evidence === 'unreachable' && !this.#evidence.established && this.#sentAtMs.size > 0) {
      this.#sentAtMs.clear()
      this.#record(true)
    }
  }

  /** See {@link Detector.probeNow}. */
  probeNow(now: number): void {
    this.#times.move(now)
  }

  /** See {@link Detector.succeeded}. */
  succeeded(): void {
    this.#replaced = true
  }

  /** See {@link Detector.failing}. */
  get failing(): boolean {
    return this.faulty || this.#evidence.refused || (this.#outcomes.at(-1) === true && this.#outcomes.at(-2) === true)
  }

  /** See {@link Detector.proven}. */
  get proven(): boolean {
    return this.#replaced || this.#evidence.conclusive
  }

  /** See {@link Detector.faulty}. */
  get faulty(): boolean {
    if (this.proven) return true
    let failures = 0
    for (const failed of this.#outcomes) if (failed) failures++
    return failures >= this.#tuning.probeFailures
  }

  /**
   * Discards the probes lost with the connection. Repeated refusals are judged by their duration, not counted as failed
   * probes.
   */
  #failOutstanding(evidence: LinkEvidence): void {
    if (evidence === 'refused' && !this.#evidence.gathering && this.#sentAtMs.size > 0) this.#record(true)
    this.#sentAtMs.clear()
  }

  #record(failed: boolean): void {
    this.#outcomes.push(failed)
    if (this.#outcomes.length > this.#tuning.probeWindow) this.#outcomes.shift()
  }
}

/**
 * The Rapid paper's failure detector, for `MembershipComponents.detector`. A subject is faulty once `probeFailures` of
 * its last `probeWindow` probes have failed. It is easy to predict, and suits networks with almost no loss.
 */
export const windowedPing: DetectorFactory = (_subject: Member, firstProbeAtMs, tuning) =>
  new WindowedPing(firstProbeAtMs, tuning)
