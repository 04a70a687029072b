/**
 * Batches this member's alerts for one configuration, and retransmits them with backoff until a cut is decided. Pure.
 */
import type { Broadcaster } from '../dissemination/broadcaster.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { View } from '../model/view.ts'
import { type ReportSubject, type Report, createReport } from '../protocol/alerts.ts'
import { REPORTS_MAX } from '../protocol/fields.ts'

/** The maximum retransmission delay, as a multiple of `alertRepeatMs`. */
const REPEAT_FACTOR_MAX = 8

/**
 * An alert is never retracted within a configuration (Suresh et al., ATC '18, section 6). If the reports about a
 * subject expire, its observers may report it again under a higher attempt number.
 */
export class OwnAlerts {
  readonly #tuning: MembershipTuning
  readonly #view: View
  readonly #broadcaster: Broadcaster
  /** Keyed by status and subject, in creation order. */
  readonly #made = new Map<string, { readonly report: Report; readonly atMs: number }>()
  /** The next attempt number for each key. */
  readonly #attempts = new Map<string, number>()
  /** Alerts not yet sent. */
  #batch: Report[] = []
  #batchAtMs = Infinity
  #repeatAtMs = Infinity
  #repeatDelayMs: number

  constructor(tuning: MembershipTuning, view: View, broadcaster: Broadcaster) {
    this.#tuning = tuning
    this.#view = view
    this.#broadcaster = broadcaster
    this.#repeatDelayMs = tuning.alertRepeatMs
  }

  has(key: string): boolean {
    return this.#made.has(key)
  }

  /** When the alert was created, or Infinity if there is none. */
  createdAtMs(key: string): number {
    return this.#made.get(key)?.atMs ?? Infinity
  }

  /**
   * Adds an alert to the next batch. Returns undefined if the key is already in use or this member does not observe the
   * subject.
   */
  create(now: number, key: string, about: ReportSubject): Report | undefined {
    if (this.#made.has(key)) return undefined
    const attempt = this.#attempts.get(key) ?? 0
    const report = createReport(this.#view.self.id, this.#view.overlay, about, attempt)
    if (report === undefined) return undefined
    this.#attempts.set(key, attempt + 1)
    this.#made.set(key, { report, atMs: now })
    this.enqueue(now, report)
    return report
  }

  /** Adds a report to the next batch, without retransmitting it. */
  enqueue(now: number, report: Report): void {
    this.#batch.push(report)
    if (this.#batchAtMs === Infinity) this.#batchAtMs = now + this.#tuning.batchWindowMs
  }

  /**
   * Allows the subject to be reported again after its reports have expired. Returns false if this member had not
   * reported it.
   */
  forget(key: string): boolean {
    return this.#made.delete(key)
  }

  /**
   * Catches up with an attempt that other members have started. Returns true if this member reported the subject only
   * in earlier attempts and may now report it again.
   */
  followAttempt(key: string, attempt: number): boolean {
    if ((this.#attempts.get(key) ?? 0) > attempt) return false
    this.#attempts.set(key, attempt)
    return this.#made.delete(key)
  }

  /** Makes the batch due now instead of at the end of its window. */
  sendSoon(now: number): void {
    if (this.#batch.length > 0) this.#batchAtMs = now
  }

  /** Makes the next retransmission due now, if an alert with this key has been sent. */
  repeatSoon(now: number, key: string): void {
    if (this.#made.has(key) && this.#batch.length === 0) this.#repeatAtMs = now
  }

  advance(now: number): void {
    if (now >= this.#batchAtMs) this.#sendBatch(now)
    if (now >= this.#repeatAtMs) this.#repeat(now)
  }

  get nextAtMs(): number {
    return Math.min(this.#batchAtMs, this.#repeatAtMs)
  }

  #sendBatch(now: number): void {
    this.#broadcast(now, this.#batch)
    this.#batch = []
    this.#batchAtMs = Infinity
    if (this.#repeatAtMs === Infinity) this.#repeatAtMs = now + this.#repeatDelayMs
  }

  #repeat(now: number): void {
    if (this.#made.size === 0) {
      this.#repeatAtMs = Infinity
      return
    }
    this.#broadcast(
      now,
      Array.from(this.#made.values(), ({ report }) => report)
    )
    this.#repeatDelayMs = Math.min(this.#repeatDelayMs * 2, this.#tuning.alertRepeatMs * REPEAT_FACTOR_MAX)
    this.#repeatAtMs = now + this.#repeatDelayMs
  }

  #broadcast(now: number, reports: readonly Report[]): void {
    const { sender, position } = this.#view
    for (let start = 0; start < reports.length; start += REPORTS_MAX) {
      this.#broadcaster.originate(now, {
        kind: 'alerts',
        reports: reports.slice(start, start + REPORTS_MAX),
        position,
        sender
      })
    }
  }
}
