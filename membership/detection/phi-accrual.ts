/**
 * The phi accrual failure detector, which judges a subject's silence by the intervals between its past responses.
 *
 * Hayashibara, Défago, Yared, Katayama, "The φ Accrual Failure Detector" (SRDS 2004), section 4. The intervals in a
 * sliding window are modelled as normally distributed, and phi is -log10 of the probability that an interval exceeds
 * the current silence. With truly normal intervals, phi = 8 would give one false alarm in 100 million.
 *
 * Real intervals are not normal, hence these deviations:
 * - A pause of `acceptablePauseMs` is always tolerated, to allow for garbage collection or a lost response.
 * - The standard deviation is at least `minStandardDeviationMs`. Otherwise a 1 ms delay would look suspicious on a very
 *   regular link.
 * - A silence of `silenceMaxMs` is always a failure, however irregular the link.
 * - The silence of a failure is not sampled. Otherwise each failure would slow the detection of the next.
 * - Subjects respond to probes instead of sending heartbeats, so responses to the extra probes of rule M10 are not
 *   sampled.
 * - Proof of a crash (rule M10) counts immediately, and local stalls are excluded (`local-clock.ts`).
 *
 * The verdict is withdrawn if the subject responds after all, unless a successor has responded.
 *
 * Pure: time is an argument.
 */
import type { Filled } from '../base/validation.ts'
import { DAY_MS } from '../base/durations.ts'
import { optionChecks } from '../base/option-validation.ts'
import type { Member } from '../model/configuration.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { Detector, DetectorFactory, LinkEvidence } from './detector.ts'
import { HardEvidence, ProbeTimes, UNANSWERED_FACTOR, UNCONNECTED_FACTOR } from './hard-evidence.ts'
import { surprise, deviationsOf } from './normal-distribution.ts'

/** Options of {@link phiAccrual}. Times are in milliseconds, and their defaults depend on the membership's tuning. */
export interface PhiAccrualOptions {
  /**
   * The phi at which a subject is faulty, from 0.1 to 300. A higher value gives fewer false alarms and slower
   * detection.
   * @default 8
   */
  readonly threshold?: number | undefined
  /**
   * The number of recent intervals to sample, from 2 to 10000. A larger window is more accurate and adapts more slowly.
   * @default 100
   */
  readonly sampleWindow?: number | undefined
  /**
   * The lower bound on the standard deviation of the intervals.
   * @default probeIntervalMs / 10
   */
  readonly minStandardDeviationMs?: number | undefined
  /**
   * Silence beyond the mean interval that is always tolerated. With the default and the `lan` preset, a silent failure
   * on a regular link is detected in about four seconds, as with {@link windowedPing}.
   * @default probeTimeoutMs + 2.5 * probeIntervalMs
   */
  readonly acceptablePauseMs?: number | undefined
  /**
   * The expected interval before any has been measured. Its standard deviation is assumed to be a quarter of it.
   * @default probeIntervalMs
   */
  readonly firstIntervalMs?: number | undefined
  /**
   * The silence after which a subject that has responded before is faulty regardless of phi.
   * @default 2.5 * (firstIntervalMs + acceptablePauseMs)
   */
  readonly silenceMaxMs?: number | undefined
}

const DEFAULT_THRESHOLD = 8

const BOUNDS: Readonly<Record<keyof PhiAccrualOptions, readonly [number, number]>> = Object.freeze({
  threshold: [0.1, 300],
  sampleWindow: [2, 10_000],
  minStandardDeviationMs: [0.001, DAY_MS],
  acceptablePauseMs: [0, DAY_MS],
  firstIntervalMs: [1, DAY_MS],
  silenceMaxMs: [1, DAY_MS]
})

/** Maximum number of outstanding probes. The oldest is dropped first. */
const OUTSTANDING_MAX = 64

/** The detector that {@link phiAccrual} creates. */
export class PhiAccrual implements Detector {
  readonly #tuning: MembershipTuning
  readonly #options: Filled<PhiAccrualOptions>
  /** The number of standard deviations at which phi reaches the threshold. */
  readonly #deviationsMax: number
  readonly #evidence: HardEvidence
  /** Intervals between responses, oldest first. Invariant: 2 <= length <= sampleWindow. */
  readonly #intervals: number[]
  #meanMs = 0
  #deviationMs = 0
  /**
   * Outstanding probes, oldest first. `hurried` marks the extra probes of rule M10. Invariant: size <= OUTSTANDING_MAX.
   */
  readonly #outstanding = new Map<number, { readonly sentAtMs: number; readonly hurried: boolean }>()
  #sequence = 0
  readonly #times: ProbeTimes
  /**
   * When the current silence started: at the last response or, before any response, at the first connection or probe.
   */
  #silentSinceMs: number | undefined
  /** Extra time allowed for the first response. */
  #graceMs: number
  /** True once the subject has responded to a probe. */
  #answered = false
  /** When the last response arrived. Undefined if the next interval must not be sampled. */
  #sampledAtMs: number | undefined
  #suspected = false
  #silent = false
  #replaced = false

  /**
   * Takes the arguments that a {@link DetectorFactory} receives, and the detector's options.
   * @param deviationsMax The threshold in standard deviations. It is slow to compute, so a factory shares it among its
   * detectors.
   * @throws {MembershipError} `MEMBERSHIP_INVALID_OPTIONS` if an option is out of range.
   */
  constructor(
    firstProbeAtMs: number,
    tuning: MembershipTuning,
    options: PhiAccrualOptions = {},
    deviationsMax = thresholdOf(options)
  ) {
    optionChecks.number(firstProbeAtMs, 'firstProbeAtMs', -Infinity)
    optionChecks.record(tuning, 'tuning')
    this.#tuning = tuning
    checkPhiAccrualOptions(options)
    this.#options = fillPhiAccrualOptions(options, tuning)
    const { firstIntervalMs } = this.#options
    this.#deviationsMax = deviationsMax
    this.#graceMs = tuning.probeTimeoutMs * UNCONNECTED_FACTOR
    this.#evidence = new HardEvidence(tuning.refusalSpanMs)
    this.#times = new ProbeTimes(firstProbeAtMs, tuning, this.#evidence)
    // Start with two samples that have the assumed mean and deviation. Measured samples eventually replace them.
    this.#intervals = [firstIntervalMs * 0.75, firstIntervalMs * 1.25]
    this.#estimate()
  }

  /** See {@link Detector.nextAtMs}. */
  get nextAtMs(): number {
    return this.#suspected ? this.#times.nextMs : Math.min(this.#times.nextMs, this.#verdictAtMs)
  }

  /** The suspicion level at time `now`. It is 0 while no response is late, and then grows at an increasing rate. */
  phi(now: number): number {
    if (this.#silentSinceMs === undefined) return 0
    const lateMs = now - this.#silentSinceMs - this.#graceMs - this.#meanMs - this.#options.acceptablePauseMs
    return surprise(lateMs / this.#deviationMs)
  }

  /** See {@link Detector.poll}. */
  poll(now: number): number | undefined {
    this.#evaluate(now)
    if (now < this.#times.nextMs) return undefined
    const hurried = this.#times.isHurried
    this.#times.advance(now)
    if (this.#connecting(now)) return undefined
    if (this.#outstanding.size >= OUTSTANDING_MAX) this.#outstanding.delete(this.#outstanding.keys().next().value!)
    this.#outstanding.set(++this.#sequence, { sentAtMs: now, hurried })
    this.#silentSinceMs ??= now
    return this.#sequence
  }

  /** See {@link Detector.replied}. */
  replied(now: number, sequence: number): void {
    const probe = this.#outstanding.get(sequence)
    if (probe === undefined) return
    // This response supersedes all earlier probes.
    for (const earlier of this.#outstanding.keys()) if (earlier <= sequence) this.#outstanding.delete(earlier)
    this.#evaluate(now)
    if (!probe.hurried && !this.#suspected && this.#sampledAtMs !== undefined) this.#sample(now - this.#sampledAtMs)
    this.#sampledAtMs = probe.hurried ? undefined : now
    this.#answered = true
    this.#silentSinceMs = now
    this.#graceMs = 0
    this.#suspected = false
    this.#silent = false
    this.#evidence.confirmed()
  }

  /** See {@link Detector.link}. */
  link(now: number, evidence: LinkEvidence): void {
    const { established, gathering } = this.#evidence
    this.#evidence.link(now, evidence)
    // The connection closed, so probe now instead of at the next interval.
    if (this.#evidence.gathering && !gathering) this.#times.hurry(now)
    if (evidence === 'opened') {
      if (established || this.#answered) return
      this.#silentSinceMs = now
      this.#graceMs = this.#tuning.probeTimeoutMs * UNANSWERED_FACTOR
      return
    }
    // Outstanding probes are lost with their connection. The exception is `unreachable` after an established
    // connection, which counts as silence.
    if (evidence !== 'unreachable' || !established) this.#outstanding.clear()
    if (evidence !== 'closed' && !this.#answered) this.#graceMs = 0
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
    return this.faulty || this.#silent || this.#evidence.refused
  }

  /** See {@link Detector.proven}. */
  get proven(): boolean {
    return this.#replaced || this.#evidence.conclusive
  }

  /** See {@link Detector.faulty}. */
  get faulty(): boolean {
    return this.proven || this.#suspected
  }

  /** When the subject becomes faulty if it stays silent: when phi reaches the threshold, or after `silenceMaxMs`. */
  get #verdictAtMs(): number {
    return this.#dueMs(this.#options.acceptablePauseMs)
  }

  /** When the silence reaches the threshold, given a tolerated pause of `pauseMs`. */
  #dueMs(pauseMs: number): number {
    if (this.#silentSinceMs === undefined) return Infinity
    const silenceMs = this.#meanMs + pauseMs + this.#deviationsMax * this.#deviationMs
    return this.#silentSinceMs + this.#graceMs + Math.min(silenceMs, this.#options.silenceMaxMs)
  }

  /**
   * Updates the verdict. A subject counts as failing once its silence is too long to be explained by one lost response.
   */
  #evaluate(now: number): void {
    this.#suspected ||= now >= this.#verdictAtMs
    this.#silent ||= now >= this.#dueMs(Math.min(this.#options.acceptablePauseMs, this.#tuning.probeIntervalMs))
  }

  /** Whether the first probe is still waiting for its connection. */
  #connecting(now: number): boolean {
    if (this.#evidence.established || this.#outstanding.size === 0) return false
    const { sentAtMs } = this.#outstanding.values().next().value!
    return now - sentAtMs < this.#tuning.probeTimeoutMs * UNCONNECTED_FACTOR
  }

  #sample(intervalMs: number): void {
    this.#intervals.push(intervalMs)
    if (this.#intervals.length > this.#options.sampleWindow) this.#intervals.shift()
    this.#estimate()
  }

  /** Recomputes the mean and deviation from all samples, because a running sum would accumulate rounding errors. */
  #estimate(): void {
    const count = this.#intervals.length
    let sum = 0
    for (const interval of this.#intervals) sum += interval
    this.#meanMs = sum / count
    let squares = 0
    for (const interval of this.#intervals) squares += (interval - this.#meanMs) ** 2
    this.#deviationMs = Math.max(this.#options.minStandardDeviationMs, Math.sqrt(squares / count))
  }
}

/**
 * Returns a factory of phi accrual detectors for `MembershipComponents.detector`. This is the default detector. It
 * adapts to each link, and suits networks with loss or variable latency.
 * @throws {MembershipError} `MEMBERSHIP_INVALID_OPTIONS` if an option is unknown or out of range.
 */
export function phiAccrual(options: PhiAccrualOptions = {}): DetectorFactory {
  checkPhiAccrualOptions(options)
  const deviationsMax = thresholdOf(options)
  return (_subject: Member, firstProbeAtMs, tuning) => new PhiAccrual(firstProbeAtMs, tuning, options, deviationsMax)
}

/** @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS naming the first option that is unknown or out of range */
function checkPhiAccrualOptions(options: PhiAccrualOptions): void {
  optionChecks.names(options, Object.keys(BOUNDS), 'option', 'phiAccrual.')
  for (const [name, value] of Object.entries(options) as [keyof PhiAccrualOptions, unknown][]) {
    if (value === undefined) continue
    const [low, high] = BOUNDS[name]
    const fits =
      typeof value === 'number' && value >= low && value <= high && (name !== 'sampleWindow' || Number.isInteger(value))
    if (!fits)
      optionChecks.fail(
        `phiAccrual: ${name} must be ${name === 'sampleWindow' ? 'an integer' : 'a number'} from ${low} to ${high}`
      )
  }
}

/** The number of standard deviations at which phi reaches the threshold. */
function thresholdOf({ threshold = DEFAULT_THRESHOLD }: PhiAccrualOptions): number {
  return deviationsOf(threshold)
}

/** @param options validated options */
function fillPhiAccrualOptions(options: PhiAccrualOptions, tuning: MembershipTuning): Filled<PhiAccrualOptions> {
  const { probeIntervalMs, probeTimeoutMs } = tuning
  const { threshold = DEFAULT_THRESHOLD, sampleWindow = 100, firstIntervalMs = probeIntervalMs } = options
  const { minStandardDeviationMs = probeIntervalMs / 10 } = options
  const {
    acceptablePauseMs = probeTimeoutMs + 2.5 * probeIntervalMs,
    silenceMaxMs = 2.5 * (firstIntervalMs + acceptablePauseMs)
  } = options
  return { threshold, sampleWindow, minStandardDeviationMs, acceptablePauseMs, firstIntervalMs, silenceMaxMs }
}
