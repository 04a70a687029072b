/**
 * Drives a failure detector the way membership does: polls it at its `nextAtMs`, and every 50 ms while a probe is
 * outstanding, and delivers the replies. Checks the detector's invariants after every call.
 *
 * Pure: it runs on virtual time.
 */
import type { Member, MemberId, MembershipTuning, StoreId } from '../../../membership/model/index.ts'
import type { Detector, DetectorFactory, LinkEvidence } from '../../../membership/index.ts'

const POLL_INTERVAL_MS = 50
/** More polls than this mean that the detector is spinning. */
const POLLS_MAX = 100_000

export const SUBJECT: Member = Object.freeze({
  id: '0123456789abcdef0123456789abcdef' as MemberId,
  address: '10.0.0.1:7000',
  storeId: 'store-1' as StoreId,
  incarnation: 1,
  metadata: { zone: 'a', weight: 1, tags: {} },
  metadataVersion: 0
})

interface SentProbe {
  readonly atMs: number
  readonly sequence: number
  /** Zero-based. */
  readonly index: number
}

/** Returns the delays after which a probe's replies arrive: none if it is lost, several if it is duplicated. */
export type ReplySchedule = (probe: SentProbe) => readonly number[]

export const silent: ReplySchedule = () => []
export const prompt: ReplySchedule = () => [1]

export class DetectorDriver {
  readonly detector: Detector
  readonly probes: SentProbe[] = []
  now: number
  #replies: { readonly atMs: number; readonly sequence: number }[] = []
  #probeOutstanding = false
  #polledMs = -Infinity
  #polls = 0
  /** Called for every probe. Tests use it to refuse connections. */
  onProbe: (probe: SentProbe) => void = () => {}

  constructor(factory: DetectorFactory, tuning: MembershipTuning, startMs = 0, firstProbeAtMs = startMs) {
    this.now = startMs
    this.detector = factory(SUBJECT, firstProbeAtMs, tuning)
    this.#checkInvariants()
  }

  /** Runs until `untilMs`, or until `until` returns true after a step. Returns the last result of `until`. */
  run(untilMs: number, replySchedule: ReplySchedule, until: () => boolean = () => false): boolean {
    for (;;) {
      if (until()) return true
      const nextMs = this.#nextMs()
      if (nextMs > untilMs) {
        this.now = untilMs
        return until()
      }
      this.now = Math.max(this.now, nextMs)
      this.#deliver()
      this.#poll(replySchedule)
    }
  }

  link(evidence: LinkEvidence): void {
    this.detector.link(this.now, evidence)
    this.#checkInvariants()
  }

  /** Delivers an unscheduled reply. */
  reply(sequence: number): void {
    this.detector.replied(this.now, sequence)
    this.#checkInvariants()
  }

  #nextMs(): number {
    let next = Math.min(this.detector.nextAtMs, this.#probeOutstanding ? this.#polledMs + POLL_INTERVAL_MS : Infinity)
    for (const { atMs } of this.#replies) next = Math.min(next, atMs)
    return next
  }

  #deliver(): void {
    const due = this.#replies.filter(({ atMs }) => atMs <= this.now).sort((a, b) => a.atMs - b.atMs)
    this.#replies = this.#replies.filter(({ atMs }) => atMs > this.now)
    for (const { sequence } of due) {
      this.detector.replied(this.now, sequence)
      if (sequence === this.probes.at(-1)?.sequence) this.#probeOutstanding = false
      this.#checkInvariants()
    }
  }

  #poll(replySchedule: ReplySchedule): void {
    if (++this.#polls > POLLS_MAX) throw new Error(`polled more than ${POLLS_MAX} times by ${this.now} ms`)
    const sequence = this.detector.poll(this.now)
    this.#polledMs = this.now
    this.#checkInvariants()
    if (this.detector.nextAtMs <= this.now)
      throw new Error(`polled at ${this.now} ms, but nextAtMs is still ${this.detector.nextAtMs} ms`)
    if (sequence === undefined) return
    const probe = { atMs: this.now, sequence, index: this.probes.length }
    this.probes.push(probe)
    this.#probeOutstanding = true
    for (const delayMs of replySchedule(probe)) this.#replies.push({ atMs: this.now + delayMs, sequence })
    this.onProbe(probe)
  }

  #checkInvariants(): void {
    if (!Number.isFinite(this.detector.nextAtMs)) throw new Error(`nextAtMs is ${this.detector.nextAtMs}`)
    if (this.detector.faulty && !this.detector.failing) throw new Error('faulty is true but failing is false')
  }
}
