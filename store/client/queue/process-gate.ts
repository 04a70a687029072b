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
/** The leases are looked at only once in this time, however many handlers start or end. */
const CHECK_MS = 2

/** A worker, as the gate sees it. */
export interface GateMember {
  /** Makes it decide again soon. */
  wake(): void
  /** True if it holds no job but this one, and has nothing to report. */
  isQuiet(except: RunningJob): boolean
  hasDueJobs(now: number): boolean
  /** Renews the leases whose rounds a blocked event loop has held up. */
  renewMissed(now: number): void
  /** The time until which no handler should start, because a lease must be renewed first. */
  renewingUntil(now: number): number
}

interface Turn {
  readonly job: RunningJob
  readonly member: GateMember
  since: number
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
  /** The handlers that are running, oldest first. */
  readonly #running = new Map<RunningJob, Turn>()
  #suspect: Turn | undefined
  #solo: (Turn & { readonly until: number }) | undefined
  /** After a suspect has held up other workers, the next one lets them work until this time, or until they idle. */
  #restUntil = -Infinity
  #startCheckAt = -Infinity
  #endCheckAt = -Infinity

  join(member: GateMember): void {
    this.#members.add(member)
  }

  leave(member: GateMember): void {
    this.#members.delete(member)
    this.#waiting.delete(member)
    // The handlers of a closed client may never return, and no suspect could then run alone.
    for (const [job, turn] of this.#running) if (turn.member === member) this.#running.delete(job)
    if (this.#solo?.member === member) this.#solo = undefined
    this.#wakeAll()
  }

  /** Until this time, a worker claims nothing, and hands back the jobs that the gate has not taken on. */
  closedUntil(member: GateMember, now: number): number {
    const [suspect, soloUntil] = [this.#suspect, this.#solo?.until ?? -Infinity]
    if (suspect?.member === member) return Infinity
    if (suspect === undefined || now < suspect.since) return soloUntil
    // While the suspect waits for long handlers, only their workers need to stop.
    const { aloneMs } = suspect.job
    for (const turn of this.#running.values()) {
      if (now < turn.since + aloneMs) break
      if (turn.member === member) return Infinity
    }
    return Math.max(soloUntil, this.#oldestStart + aloneMs)
  }

  get #oldestStart(): number {
    return this.#running.values().next().value?.since ?? Infinity
  }

  hasTakenOn(job: RunningJob): boolean {
    return this.#suspect?.job === job || this.#solo?.job === job
  }

  /**
   * Returns the time from which a job may start. If that is in the future, the member is also woken when it may have
   * changed. The gate must be open to the member, or have taken the job on. The solo job becomes `liable` here.
   */
  admit(member: GateMember, job: RunningJob, now: number): number {
    const at = Math.max(this.#turnAt(member, job, now), this.#renewingUntil(now))
    if (at > now) this.#waiting.add(member)
    return at
  }

  #turnAt(member: GateMember, job: RunningJob, now: number): number {
    if (this.#solo?.job === job) return now
    if (job.kind !== 'alone') return this.#endSolo(now)
    const suspect = (this.#suspect ??= { job, member, since: Math.max(now, this.#restUntil) })
    if (suspect.job !== job) return Infinity
    if (now < suspect.since) {
      const othersWork =
        this.#running.size > 0 || this.#others(member).some(it => it.hasDueJobs(now) || !it.isQuiet(job))
      if (othersWork) return suspect.since
      suspect.since = now
    }
    if (this.#running.size > 0) {
      const giveUpAt = Math.min(this.#oldestStart, suspect.since) + WAIT_FACTOR * job.aloneMs
      return now < giveUpAt ? giveUpAt : this.#endSolo(now)
    }
    const busy = [...this.#members].filter(each => !each.isQuiet(job))
    for (const other of busy) if (other !== member) other.wake()
    if (this.#solo !== undefined || busy.length > 0) return Infinity
    this.#solo = { ...suspect, until: Infinity }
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
    if (now < this.#startCheckAt) return now
    let until = now
    for (const member of this.#members) until = Math.max(until, member.renewingUntil(now))
    if (until === now) this.#startCheckAt = now + CHECK_MS
    return until
  }

  started(member: GateMember, job: RunningJob, now: number): void {
    this.#running.set(job, { job, member, since: now })
    if (!this.hasTakenOn(job)) return
    if (this.#solo?.job === job) this.#solo = { ...this.#solo, until: now + job.aloneMs }
    this.#suspect = undefined
    this.#wakeAll()
  }

  /** Handlers that are already running can block one after another, and the end of one is the only chance to renew. */
  ended(job: RunningJob, now: number): void {
    this.#running.delete(job)
    this.changed(now)
    if (now < this.#endCheckAt) return
    this.#endCheckAt = now + CHECK_MS
    for (const member of this.#members) member.renewMissed(now)
  }

  handedBack(job: RunningJob): void {
    if (this.#suspect?.job !== job) return
    this.#suspect = undefined
    this.#wakeAll()
  }

  /** Call it when a request of a member has ended. */
  changed(now: number): void {
    if (this.#solo?.job.isCleared === true) {
      const { job, member, since } = this.#solo
      const wasInTheWay = this.#others(member).some(other => other.hasDueJobs(now))
      if (wasInTheWay) this.#restUntil = now + Math.min(now - since, job.aloneMs)
      this.#solo = undefined
      this.#wakeAll()
    }
    if (this.#waiting.size === 0) return
    for (const member of this.#waiting) member.wake()
    this.#waiting.clear()
  }

  #others(member: GateMember): GateMember[] {
    return [...this.#members].filter(other => other !== member)
  }

  #wakeAll(): void {
    for (const member of this.#members) member.wake()
  }
}
