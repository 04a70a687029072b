/**
 * Decides when the handlers of one process may start. All its workers share a gate, whatever their queues and clients,
 * because a handler that crashes the process or blocks its event loop affects them all.
 *
 * A job that is suspected of crashes runs alone (rule Q9):
 *
 *     suspect --no other handler runs--> solo --its shard knows that it has ended, or is shared--> (released)
 *             --the others take too long--> (an ordinary job)
 *
 * Invariant: no handler starts beside a solo job, so a crash that buries this job is its own.
 *
 * Pure, except for the table of gates.
 */
import type { Clock } from '../../../membership/environment/index.ts'
import { STAGES } from '../../protocol/queue-records.ts'
import type { RunningJob } from './running-job.ts'

/** A suspect does not wait for a handler that has run for this many times its `aloneMs`. */
const WAIT_FACTOR = 6
/** The leases are looked at only once in this time, however many handlers start. */
const CHECK_MS = 2

/** A worker, as the gate sees it. */
export interface GateMember {
  /** Makes it decide again soon. */
  wake(): void
  /** True if it holds no job but this one, and has nothing to report. */
  isQuiet(except: RunningJob): boolean
  /** The time until which no handler should start, because a lease must be renewed first. */
  renewingUntil(now: number): number
}

const gates = new WeakMap<object, ProcessGate>()

/** All real clocks share their function `now`, and each simulated process has its own. */
export function gateOf(clock: Clock): ProcessGate {
  const key = Object.hasOwn(clock, 'now') ? clock.now : clock
  if (!gates.has(key)) gates.set(key, new ProcessGate())
  return gates.get(key)!
}

export class ProcessGate {
  readonly #members = new Set<GateMember>()
  /** The members that were told to wait. */
  readonly #waiting = new Set<GateMember>()
  /** The handlers that are running, with the times of their starts. */
  readonly #running = new Map<RunningJob, number>()
  #suspect: RunningJob | undefined
  #solo: { readonly job: RunningJob; readonly member: GateMember; readonly until: number } | undefined
  #checkAt = -Infinity

  join(member: GateMember): void {
    this.#members.add(member)
  }

  leave(member: GateMember): void {
    this.#members.delete(member)
    this.#waiting.delete(member)
    if (this.#solo?.member === member) this.#solo = undefined
    this.#wakeAll()
  }

  /** Until this time, workers claim nothing, and hand back the jobs that the gate has not taken on. */
  get closedUntil(): number {
    return this.#suspect !== undefined ? Infinity : (this.#solo?.until ?? -Infinity)
  }

  hasTakenOn(job: RunningJob): boolean {
    return this.#suspect === job || this.#solo?.job === job
  }

  /**
   * Returns the time from which a job may start. If that is in the future, the member is also woken when it may have
   * changed. A job that becomes the solo job leaves this method as `liable`.
   */
  admit(member: GateMember, job: RunningJob, now: number): number {
    const at = Math.max(this.#turnAt(member, job, now), this.#renewingUntil(now))
    if (at > now) this.#waiting.add(member)
    return at
  }

  #turnAt(member: GateMember, job: RunningJob, now: number): number {
    if (this.#solo?.job === job) return now
    if (this.#suspect !== job && now < this.closedUntil) return this.closedUntil
    if (job.kind !== 'alone') return this.#endSolo(now)
    if (this.#suspect !== job) this.#wakeAll()
    this.#suspect = job
    if (this.#running.size > 0) {
      const giveUpAt = [...this.#running.values()].at(-1)! + WAIT_FACTOR * job.aloneMs
      return now < giveUpAt ? giveUpAt : this.#endSolo(now)
    }
    if (this.#solo !== undefined || ![...this.#members].every(each => each.isQuiet(job))) return Infinity
    this.#solo = { job, member, until: Infinity }
    this.#suspect = undefined
    job.stage = STAGES.liable
    return now
  }

  /** Another handler may start only when the shard of the solo job no longer holds it liable. */
  #endSolo(now: number): number {
    if (this.#solo === undefined) return now
    const { job, member } = this.#solo
    if (job.stage !== STAGES.shared) member.wake()
    job.stage = STAGES.shared
    return Infinity
  }

  #renewingUntil(now: number): number {
    if (now < this.#checkAt) return now
    let until = now
    for (const member of this.#members) until = Math.max(until, member.renewingUntil(now))
    if (until === now) this.#checkAt = now + CHECK_MS
    return until
  }

  started(job: RunningJob, now: number): void {
    this.#running.set(job, now)
    if (!this.hasTakenOn(job)) return
    if (this.#solo?.job === job) this.#solo = { ...this.#solo, until: now + job.aloneMs }
    this.#suspect = undefined
    this.#wakeAll()
  }

  /** The handler has returned, or the job was handed back. */
  ended(job: RunningJob): void {
    this.#running.delete(job)
    if (this.#suspect !== job) return this.changed()
    this.#suspect = undefined
    this.#wakeAll()
  }

  /** Call it when a request of a member has ended. */
  changed(): void {
    if (this.#solo?.job.isCleared === true) {
      this.#solo = undefined
      this.#wakeAll()
    }
    if (this.#waiting.size === 0) return
    for (const member of this.#waiting) member.wake()
    this.#waiting.clear()
  }

  #wakeAll(): void {
    for (const member of this.#members) member.wake()
  }
}
