/**
 * The jobs of one worker, from their claim until their handlers have returned. It decides how many more the worker
 * wants, starts them when the gate of the process allows it, and hands back those that would wait too long.
 *
 * Owns the running handlers.
 */
import { backoff, jitter } from '../../../membership/base/index.ts'
import { type Clock, inMicrotask, type Random } from '../../../membership/environment/index.ts'
import { type Outcome, STAGES } from '../../protocol/queue/queue-records.ts'
import { Lookahead, LOOKAHEAD_MS } from './lookahead.ts'
import { type GateMember, gateOf, type ProcessGate } from './process-gate.ts'
import type { RunningJob } from './running-job.ts'
import { type ClaimLimits, NO_CLAIM, type ShardLink } from './shard-link.ts'

/** Jobs that were claimed ahead are handed back if one has not started after this long. */
const STALL_MS = 3 * LOOKAHEAD_MS
/** After handlers have blocked for this long, the next waits a turn, in which the responses to renewals are read. */
const TURN_MS_MAX = 50
/** While the cluster fails the calls of its handlers, a worker pauses between them. */
const PAUSE_MS = Object.freeze({ first: 50, max: 2000 })
/** A worker that has failed this many different jobs in a row is more likely at fault than the jobs (rule Q15). */
const FAILING_JOBS = 8

interface SlotsComponents {
  readonly clock: Clock
  readonly random: Random
  readonly links: readonly ShardLink[]
  /** Runs the handler. Never rejects. */
  readonly run: (job: RunningJob, link: ShardLink) => Promise<Outcome>
  /** Takes over a job whose handler has returned. */
  readonly finish: (job: RunningJob, link: ShardLink, outcome: Outcome) => void
  /** Sends a renewal at once. */
  readonly renew: (link: ShardLink, leaseMs: number) => void
  readonly wake: () => void
  /** Called when a lease has run out before its job could start. */
  readonly onExpired: () => void
  /** Called while a suspect has waited for its turn for longer than a lease. */
  readonly onHeldUp: (job: RunningJob) => void
}

export function afterTurn(clock: Clock, callback: () => void): void {
  if (clock.afterTurn === undefined) inMicrotask(callback)
  else clock.afterTurn(callback)
}

export class Slots implements GateMember {
  readonly gate: ProcessGate
  /** The number of jobs that the claims in flight have asked for. */
  claiming = 0
  readonly #components: SlotsComponents
  readonly #concurrency: number
  readonly #lookahead: Lookahead
  /** In the order of their claims. */
  readonly #unstarted = new Map<RunningJob, ShardLink>()
  /** The IDs of the jobs that have failed in a row, up to `FAILING_JOBS`. */
  readonly #failed = new Set<string>()
  #running = 0
  #scheduledStarts = 0
  /** The time of the first start since the last step. */
  #turnAt: number | undefined
  /** When to ask the gate again. */
  #admitAt = Infinity
  /** When the gate last let a job start after a wait, as for a renewal. Infinity during that wait. */
  #resumedAt = -Infinity
  #pauses = 0
  #pausedUntil = -Infinity

  constructor(components: SlotsComponents, concurrency: number) {
    this.#components = components
    this.#concurrency = concurrency
    this.#lookahead = new Lookahead(concurrency)
    this.gate = gateOf(components.clock)
  }

  get used(): number {
    return this.claiming + this.#unstarted.size + this.#running
  }

  /** True if the latest job has failed or was postponed. */
  get hasFailed(): boolean {
    return this.#failed.size > 0
  }

  get isFailing(): boolean {
    return this.#failed.size >= FAILING_JOBS
  }

  #closedUntil(now: number): number {
    return Math.max(this.#pausedUntil, this.gate.closedUntil(this, now))
  }

  get #stalledAt(): number {
    if (this.#running < this.#concurrency) return Infinity
    // A job whose value is still on its way is not waiting for a slot.
    for (const job of this.#unstarted.keys())
      if (job.value !== undefined) return Math.max(job.arrivedAt, this.#resumedAt) + STALL_MS
    return Infinity
  }

  /** How many more jobs the worker wants. */
  wanted(now: number): ClaimLimits {
    if (now < this.#closedUntil(now)) return NO_CLAIM
    const ahead = this.#lookahead.jobs(this.used, this.#running, now)
    return { limit: Math.max(0, this.#concurrency - this.used), ahead }
  }

  /** While more jobs are waiting to start or being claimed ahead, outcomes wait this long for the next claim. */
  reportDelayMs(now: number): number {
    const hasMore = this.#unstarted.size > 0 || this.used > this.#concurrency
    return hasMore && now >= this.#closedUntil(now) ? LOOKAHEAD_MS : 0
  }

  /** When `step` is due, unless the worker is woken earlier. */
  wakeAt(now: number): number {
    const opensAt = this.#closedUntil(now)
    return Math.min(this.#admitAt, this.#stalledAt, opensAt > now ? opensAt : Infinity)
  }

  stopClaimingAhead(now: number): void {
    this.#lookahead.pause(now)
  }

  /** Starts no more jobs, and hands back those that have not started. */
  stop(): void {
    this.#pausedUntil = Infinity
    for (const job of this.#unstarted.keys()) this.handBack(job)
  }

  accept(link: ShardLink, claimed: readonly RunningJob[], now: number): void {
    for (const job of claimed) {
      job.arrivedAt = now
      if (job.kind !== 'early') this.#lookahead.pause(now)
      link.held.set(job.token, job)
      this.#unstarted.set(job, link)
    }
    // These jobs must not overtake those that were given up meanwhile.
    if (link.mustHandBack || now < this.#closedUntil(now)) for (const job of claimed) this.handBack(job)
  }

  /** Call it once jobs of a claim have their values. Their wait for a slot counts from here. */
  ready(claimed: readonly RunningJob[], claimSentAt: number, now: number): void {
    for (const job of claimed) job.arrivedAt = now
    this.#lookahead.recordClaim(now - claimSentAt)
  }

  handBack(job: RunningJob): void {
    const link = this.#unstarted.get(job)
    if (link === undefined) return
    this.#unstarted.delete(job)
    link.handBack(job)
    this.gate.handedBack(job)
    this.wake()
  }

  step(now: number): void {
    this.#turnAt = undefined
    // Asking the gate comes first, because a suspect closes it.
    const next = this.#next(now)
    const isStalled = now >= this.#stalledAt
    if (isStalled) this.#lookahead.pause(now)
    if (isStalled || now < this.#closedUntil(now))
      for (const job of this.#unstarted.keys()) if (!this.gate.hasTakenOn(job)) this.handBack(job)
    if (next === undefined) return
    // Each start has its own callback, so that a handler that blocks after an `await` does so before the next starts.
    const starts = Math.min(this.#unstarted.size, this.#concurrency - this.#running)
    for (; this.#scheduledStarts < starts; this.#scheduledStarts++) afterTurn(this.#components.clock, this.#startNext)
  }

  /** Returns the job that may start now, if there is one. */
  #next(now: number): RunningJob | undefined {
    this.#admitAt = Infinity
    if (this.#running >= this.#concurrency) return undefined
    let blocked: ShardLink[] | undefined
    for (const [job, link] of this.#unstarted) {
      if (job.value === undefined || blocked?.includes(link) === true) continue
      if (job.isAborted) {
        this.#components.onExpired()
        for (const other of link.held.values()) this.handBack(other)
      } else if (now >= this.#closedUntil(now) || this.gate.hasTakenOn(job)) {
        const at = this.gate.admit(this, job, now)
        if (at > now && job.kind === 'alone' && now - job.arrivedAt > job.leaseMs) this.#components.onHeldUp(job)
        this.#resumedAt = at > now ? Infinity : Math.min(this.#resumedAt, now)
        if (at > now) return void (this.#admitAt = at)
        if (!job.needsRound) return job
        blocked = [...(blocked ?? []), link]
      }
    }
    return undefined
  }

  readonly #startNext = (): void => {
    this.#scheduledStarts--
    const now = this.#components.clock.now()
    this.#turnAt ??= now
    const job = now - this.#turnAt > TURN_MS_MAX ? undefined : this.#next(now)
    if (job !== undefined) void this.#run(job, this.#unstarted.get(job)!, now)
    if (job === undefined || this.#scheduledStarts === 0) this.wake()
  }

  async #run(job: RunningJob, link: ShardLink, startedAt: number): Promise<void> {
    const { clock, run, finish } = this.#components
    this.#unstarted.delete(job)
    this.#running++
    this.gate.started(this, job, startedAt)
    if (job.stage === STAGES.claimed) job.stage = job.kind === 'last' ? STAGES.liable : STAGES.started
    job.runningSince = startedAt
    const outcome = await run(job, link)
    job.runningSince = Infinity
    const now = clock.now()
    this.#running--
    this.#lookahead.record(now - startedAt, job.value!.length, now)
    if (outcome[2] === 'refused') this.#pause(now)
    else this.#pauses = 0
    this.#countFailure(job, outcome)
    finish(job, link, outcome)
    this.gate.ended(job, now)
    this.wake()
  }

  /** Only ordinary failures add up. The others say nothing about the worker. */
  #countFailure({ id }: RunningJob, [, error, manner]: Outcome): void {
    if (this.#failed.size > 0 && (error === null || manner !== undefined)) this.#failed.clear()
    if (error !== null && this.#failed.size < FAILING_JOBS) this.#failed.add(id)
  }

  #pause(now: number): void {
    this.#lookahead.pause(now)
    if (now < this.#pausedUntil) return
    const factor = jitter(this.#components.random.next(), 0.75)
    this.#pausedUntil = now + backoff(this.#pauses++, PAUSE_MS.first, PAUSE_MS.max, factor)
  }

  wake(): void {
    this.#components.wake()
  }

  hasDueJobs(now: number): boolean {
    return this.#components.links.some(link => link.claimAt <= now)
  }

  renewMissed(now: number): void {
    for (const link of this.#components.links) {
      const leaseMs = link.takeMissedRenewal(now)
      if (leaseMs !== undefined) this.#components.renew(link, leaseMs)
    }
  }

  isQuiet(except: RunningJob): boolean {
    return (
      this.#unstarted.size === Number(this.#unstarted.has(except)) &&
      this.#components.links.every(link => link.failures > 0 || (!link.hasReport && !link.isBusy))
    )
  }

  renewingUntil(now: number): number {
    return this.#components.links.reduce((until, link) => Math.max(until, link.renewingUntil(now)), now)
  }
}
