/**
 * One call of `Queue.work`. It claims jobs for its free slots, runs their handlers, and reports the outcomes.
 *
 * Every event only changes the state and schedules `#step`, which decides what to send and what to start. The worker
 * holds one lease per shard. As with a lock, it counts a lease from before the request, and only nine tenths of it, so
 * the signal of a job is aborted before the shard gives the job to another worker.
 *
 * Owns one timer, the watch of the queue, and the listeners on its signals.
 */
import { inspect } from 'node:util'
import { backoff, jitter, whenAborted } from '../../../membership/base/index.ts'
import { type CancelTimer, delay, inMicrotask } from '../../../membership/environment/index.ts'
import { callSignal, optionChecks, refuseUnknownNames } from '../../validation.ts'
import { StoreError } from '../../errors.ts'
import { type CommandError, describeThrown } from '../../protocol/command-outcome.ts'
import { LOCK_TTL_MS_MAX } from '../../protocol/lock-records.ts'
import {
  dueOf,
  QUEUE_COMMAND,
  QUEUE_LIMITS,
  type QueueResult,
  shardPrefix,
  SHARDS
} from '../../protocol/queue-records.ts'
import { decodeUserValue } from '../../protocol/user-values.ts'
import { type CoordinationComponents, isTransient, RETRY_MS } from '../locks/coordination.ts'
import { startLease } from '../locks/held-lock.ts'
import type { Runner } from '../calls/runner.ts'
import { ShardReader } from './inspect.ts'
import { Lookahead, LOOKAHEAD_MS } from './lookahead.ts'
import { QueueNews } from './news.ts'
import type { Producer } from './producer.ts'
import { LEASE_LOST, RunningJob, type Transact } from './running-job.ts'
import { type ClaimLimits, INBOX_MAX, ShardLink } from './shard-link.ts'
import type { Job, WorkOptions } from './types.ts'

export interface QueueComponents extends CoordinationComponents {
  readonly runner: Runner
  readonly producer: Producer
  readonly transact: Transact
}

const WORK_NAMES = Object.freeze(['concurrency', 'signal', 'leaseMs', 'onError'])
const LEASE_MS = 10_000
/** A worker prefers one shard for this long, so that a single round reports its last jobs and claims the next. */
const TURN_MS = 2 * LOOKAHEAD_MS
/** Jobs that were claimed ahead are handed back if one has not started after this long. */
const STALL_MS = 3 * LOOKAHEAD_MS
const NO_CLAIM: ClaimLimits = Object.freeze({ limit: 0, ahead: 0 })
/**
 * All idle workers hear of a new job. Each that claims in vain doubles the time that it waits after the next news, so
 * that one claim per job is usual however many workers there are.
 */
const PATIENCE_MS = Object.freeze({ first: 8, max: 250 })
const RETRY_MS_MAX = 2000
const TIMER_MS_MAX = 2 ** 31 - 1

/** Handlers often throw plain objects, such as a response, whose fields are the only clue. */
function describeFailure(thrown: unknown): CommandError {
  try {
    if (typeof thrown === 'object' && thrown !== null && !('message' in thrown)) return describeThrown(inspect(thrown))
  } catch {
    // The object has a getter or an `inspect` method that throws. `describeThrown` copes with that.
  }
  return describeThrown(thrown)
}

export class Worker {
  readonly #components: QueueComponents
  readonly #queue: string
  readonly #handler: (job: Job) => unknown
  readonly #concurrency: number
  readonly #leaseMs: number
  readonly #signal: AbortSignal | undefined
  readonly #onError: NonNullable<WorkOptions['onError']>
  readonly #id: string
  readonly #links: ShardLink[]
  readonly #news: QueueNews
  readonly #lookahead: Lookahead
  /** The jobs that have been claimed and have not started. */
  readonly #unstarted = new Map<RunningJob, ShardLink>()
  /** The slots that claims in flight and held jobs take up. */
  #usedSlots = 0
  #running = 0
  /**
   * The job that should run alone. So that a long handler cannot stall the worker, it waits for the others for at most
   * one lease, and then excludes them for at most one more.
   */
  #alone: { readonly job: RunningJob; until: number } | undefined
  #patienceMs = 0
  /** Aborted when the worker stops claiming. */
  readonly #stopping = new AbortController()
  #failure: { readonly error: unknown } | undefined
  /** True if no further request can succeed. */
  #isCutOff = false
  readonly #warned = new Set<string>()
  #isScheduled = false
  #timer: { readonly at: number; readonly cancel: CancelTimer } | undefined
  #finish = (): void => {}

  /** @throws {StoreError} STORE_INVALID_OPTIONS */
  constructor(components: QueueComponents, queue: string, handler: (job: Job) => unknown, options?: WorkOptions) {
    refuseUnknownNames(options ?? undefined, WORK_NAMES)
    const { concurrency = 1, leaseMs = LEASE_MS, onError } = options ?? {}
    const { clock, random, runner } = components
    this.#components = components
    this.#queue = queue
    this.#handler = handler
    this.#concurrency = optionChecks.integer(concurrency, 'concurrency', 1, SHARDS * QUEUE_LIMITS.batchMax)
    this.#leaseMs = optionChecks.integer(leaseMs, 'leaseMs', 100, LOCK_TTL_MS_MAX)
    this.#lookahead = new Lookahead(this.#concurrency)
    this.#signal = callSignal(options)
    if (onError !== undefined) optionChecks.callable(onError, 'onError', 'receives the error of an attempt')
    this.#onError = onError ?? ((error, { id }) => this.#warnOfError(error, id))
    this.#id = random.id().slice(0, 16)
    // Workers start at different shards.
    const first = Math.floor(random.next() * SHARDS)
    this.#links = Array.from(
      { length: SHARDS },
      (_, index) => new ShardLink(shardPrefix(queue, (first + index) % SHARDS))
    )
    this.#news = new QueueNews(runner, queue, this.#links, {
      actAt: () => clock.now() + this.#patience(),
      changed: () => this.#schedule(),
      failed: error => this.#cutOff(error)
    })
  }

  /** @throws as `Queue.work` */
  async run(): Promise<void> {
    const { closing, onLockout } = this.#components
    if (this.#signal?.aborted === true) return
    if (closing.aborted) throw new StoreError('STORE_CLOSED', 'the client was closed')
    const finished = new Promise<void>(resolve => (this.#finish = resolve))
    const cleanups = [whenAborted(closing, () => this.#close()), onLockout(error => this.#cutOff(error))]
    if (this.#signal !== undefined) cleanups.push(whenAborted(this.#signal, () => this.#stop()))
    this.#start().catch((error: unknown) => this.#cutOff(error))
    await finished
    this.#timer?.cancel()
    for (const cleanup of cleanups) cleanup()
    if (this.#failure !== undefined) throw this.#failure.error
  }

  async #start(): Promise<void> {
    const { clock, producer } = this.#components
    const { signal } = this.#stopping
    while (!signal.aborted) {
      try {
        await producer.register(this.#queue)
        if (!signal.aborted) this.#news.start()
        return
      } catch (error) {
        if (!isTransient(error) && (error as StoreError).code !== 'STORE_NO_SEED') throw error
        await delay(clock, RETRY_MS, signal)
      }
    }
  }

  // Stopping

  /** Stops claiming. Handlers finish, and their outcomes are reported. */
  #stop(): void {
    this.#stopping.abort()
    this.#news.stop()
    for (const [job, link] of this.#unstarted) this.#handBack(job, link)
    this.#schedule()
  }

  /** A closing client waits only for the requests that have started, so the last reports are sent at once. */
  #close(): void {
    this.#stop()
    for (const link of this.#links)
      if (!this.#isCutOff && (link.hasReport || link.isBusy)) void this.#round(link, NO_CLAIM)
    this.#cutOff(new StoreError('STORE_CLOSED', 'the client was closed'))
  }

  #cutOff(error: unknown): void {
    // Closing the client is no error if the caller has stopped the worker too.
    const isExpected = this.#signal?.aborted === true && this.#components.closing.aborted
    if (!isExpected) this.#failure ??= { error }
    this.#isCutOff = true
    this.#stop()
    for (const { held } of this.#links)
      for (const job of held.values()) job.abort(`the worker has stopped: ${describeThrown(error).message}`, error)
  }

  // Deciding

  #schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    const step = (): void => {
      this.#isScheduled = false
      this.#step()
    }
    // The handlers that end in one turn share a round.
    const { clock } = this.#components
    if (clock.afterTurn === undefined) inMicrotask(step)
    else clock.afterTurn(step)
  }

  #step(): void {
    const now = this.#components.clock.now()
    this.#news.deliver()
    for (const link of this.#links) {
      if (link.held.size > 0 && link.leftMs() <= 0) for (const job of link.held.values()) job.abort(LEASE_LOST)
    }
    if (now >= (this.#alone?.until ?? Infinity)) this.#alone = undefined
    this.#startJobs()
    if (now >= this.#stalledAt) {
      this.#lookahead.pause(now)
      for (const [job, link] of this.#unstarted) this.#handBack(job, link)
    }
    const isDrained =
      this.#stopping.signal.aborted && this.#usedSlots === 0 && this.#links.every(link => this.#isSettled(link, now))
    this.#isCutOff ||= isDrained
    // A worker that is cut off does not wait for its handlers, because their outcomes cannot be reported.
    if (this.#isCutOff) return this.#finish()
    const rank = ({ turnAt }: ShardLink): number => (now - turnAt < TURN_MS ? -Number.MAX_VALUE : Math.max(turnAt, -1))
    const links = this.#links.filter(link => !link.isBusy && now >= link.retryAt)
    for (const link of links.sort((a, b) => rank(a) - rank(b))) this.#serve(link, now)
    this.#setTimer(now)
  }

  /** An outcome that cannot be reported within a lease is given up. Its job is delivered again. */
  #isSettled(link: ShardLink, now: number): boolean {
    return now - link.failingSince >= this.#leaseMs || (!link.isBusy && !link.hasReport)
  }

  get #stalledAt(): number {
    const [oldest] = this.#unstarted.keys()
    return oldest !== undefined && this.#running >= this.#concurrency ? oldest.claimedAt + STALL_MS : Infinity
  }

  /** How many more jobs the worker wants. */
  #wanted(now: number): ClaimLimits {
    if (this.#stopping.signal.aborted || this.#alone !== undefined) return NO_CLAIM
    return {
      limit: Math.max(0, this.#concurrency - this.#usedSlots),
      ahead: this.#lookahead.jobs(this.#usedSlots, now)
    }
  }

  /** While there are more jobs to start, outcomes wait for the next claim. */
  #reportAt(link: ShardLink): number {
    return link.reportAt(this.#unstarted.size > 0 && this.#alone === undefined ? LOOKAHEAD_MS : 0)
  }

  #serve(link: ShardLink, now: number): void {
    const wanted = now >= link.claimAt ? this.#wanted(now) : NO_CLAIM
    const jobs = Math.min(
      wanted.limit + wanted.ahead,
      Math.max(1, link.waiting + link.inbox.size),
      QUEUE_LIMITS.claimMax
    )
    const limit = Math.min(jobs, wanted.limit)
    // A claim takes up slots while it waits, so a shard that has failed must first respond to an empty round.
    const claim = link.failures === 0 ? { limit, ahead: jobs - limit } : NO_CLAIM
    if (jobs > 0 && now - link.turnAt >= TURN_MS) link.turnAt = now
    const mustRead = link.mustRead && link.inbox.size === 0 && this.#news.covers(link)
    // A busy shard must still be read, but not at the expense of a lease.
    if (mustRead && (link.held.size === 0 || now < link.renewAt)) void this.#read(link)
    else if (jobs > 0 || now >= this.#reportAt(link)) void this.#round(link, claim)
  }

  #setTimer(now: number): void {
    const { limit, ahead } = this.#wanted(now)
    let at = Math.min(this.#alone?.until ?? Infinity, this.#stalledAt)
    for (const link of this.#links) {
      const leftMs = link.held.size > 0 ? link.leftMs() : 0
      if (leftMs > 0) at = Math.min(at, now + leftMs)
      if (link.isBusy) continue
      const dueAt = Math.min(this.#reportAt(link), limit + ahead > 0 ? link.claimAt : Infinity)
      at = Math.min(at, link.retryAt > now ? link.retryAt : dueAt)
    }
    // A timer that fires too early does no harm, and is cheaper than a new timer for each job.
    if (at >= (this.#timer?.at ?? Infinity)) return
    this.#timer?.cancel()
    const cancel = this.#components.clock.setTimer(Math.min(TIMER_MS_MAX, Math.max(1, Math.ceil(at - now))), () => {
      this.#timer = undefined
      this.#schedule()
    })
    this.#timer = { at, cancel }
  }

  #patience(): number {
    return this.#patienceMs === 0 ? 0 : this.#patienceMs * jitter(this.#components.random.next(), 0.5)
  }

  // Requests

  /** Runs the requests for a shard, and handles their errors. */
  async #request(link: ShardLink, request: (deadlineMs: number) => Promise<void>): Promise<void> {
    const { clock, random, attemptTimeoutMs, deadlineMs } = this.#components
    link.isBusy = true
    try {
      await request(Math.min(deadlineMs, 3 * attemptTimeoutMs))
      link.failures = 0
      link.failingSince = Infinity
    } catch (error) {
      const now = clock.now()
      link.failingSince = Math.min(link.failingSince, now)
      const isUrgent = link.held.size > 0 || link.finished.size > 0
      link.retryAt =
        now + backoff(link.failures++, RETRY_MS, isUrgent ? RETRY_MS : RETRY_MS_MAX, jitter(random.next(), 0.75))
      if (!isTransient(error) && !this.#isCutOff) this.#cutOff(error)
    }
    link.isBusy = false
    this.#schedule()
  }

  #read(link: ShardLink): Promise<void> {
    const { clock, runner } = this.#components
    return this.#request(link, async deadlineMs => {
      link.mustRead = false
      link.forgetVersion()
      try {
        const { head, now, version, inbox } = await new ShardReader(runner, link.prefix, { deadlineMs }).state(
          INBOX_MAX + 1
        )
        link.learn(dueOf(head, now), version, clock.now())
        for (const [id] of inbox) link.addToInbox(id, 0)
      } catch (error) {
        link.mustRead = true
        throw error
      }
    })
  }

  #round(link: ShardLink, claim: ClaimLimits): Promise<void> {
    const limit = claim.limit + claim.ahead
    const { clock, run } = this.#components
    return this.#request(link, async deadlineMs => {
      const wasHandingBack = link.mustHandBack
      const expectsJobs = limit > 0 && link.waiting + link.inbox.size > 0
      const input = link.nextRound(this.#id, this.#leaseMs, claim)
      const [sentAt, leftMs] = [clock.now(), startLease(clock, this.#leaseMs)]
      this.#usedSlots += limit
      const { value, version } = await run<QueueResult>(QUEUE_COMMAND, input, { tag: link.prefix, deadlineMs })
        .catch((error: StoreError) => {
          link.mustHandBack ||= wasHandingBack || (limit > 0 && !error.definite)
          for (const id of input.inbox ?? []) link.addToInbox(id, 0)
          throw error
        })
        .finally(() => (this.#usedSlots -= limit))
      for (const [token] of input.work.finished) link.finished.delete(token)
      for (const token of value.lost) link.held.get(token)?.abort('the job has passed to another worker')
      link.leftMs = leftMs
      link.renewAt = sentAt + this.#leaseMs / 3
      if (value.deliveries.length > 0) this.#patienceMs = 0
      else if (claim.limit === 0 && claim.ahead > 0 && value.due.waiting > 0) this.#lookahead.pause(clock.now())
      else if (expectsJobs) this.#patienceMs = Math.min(PATIENCE_MS.max, 2 * this.#patienceMs || PATIENCE_MS.first)
      link.learn(value.due, version, clock.now() + (value.due.inMs === 0 ? 0 : this.#patience()))
      const jobs = value.deliveries.map(
        delivery => new RunningJob(link.prefix, delivery, version, () => link.leftMs() > 0)
      )
      if (jobs.length > 0) await this.#accept(link, jobs, deadlineMs)
    })
  }

  /** Takes the jobs of a claim, and reads the values that it lacks. */
  async #accept(link: ShardLink, claimed: readonly RunningJob[], deadlineMs: number): Promise<void> {
    const now = this.#components.clock.now()
    for (const job of claimed) {
      job.claimedAt = now
      if (job.isLast) this.#lookahead.pause(now)
      link.held.set(job.token, job)
      this.#unstarted.set(job, link)
      this.#usedSlots++
      if (job.isAlone) this.#alone ??= { job, until: now + this.#leaseMs }
    }
    // These jobs must not overtake those that were given up meanwhile.
    if (link.mustHandBack) for (const job of claimed) this.#handBack(job, link)
    // A crash would count against every job that the worker holds.
    for (const [job, from] of this.#unstarted)
      if (this.#stopping.signal.aborted || (this.#alone?.job ?? job) !== job) this.#handBack(job, from)
    const jobs = claimed.filter(job => this.#unstarted.has(job) && job.value === undefined)
    let values: (Buffer | undefined)[] = []
    try {
      values = await new ShardReader(this.#components.runner, link.prefix, { deadlineMs }).values(
        jobs.map(({ id }) => id)
      )
    } finally {
      for (const [index, job] of jobs.entries())
        if ((job.value = values[index]) === undefined) this.#handBack(job, link)
    }
    this.#startJobs()
  }

  // Jobs

  #handBack(job: RunningJob, link: ShardLink): void {
    if (!this.#unstarted.delete(job)) return
    link.handBack(job)
    this.#release(job)
  }

  #release(job: RunningJob): void {
    this.#usedSlots--
    if (this.#alone?.job === job) this.#alone = undefined
    this.#schedule()
  }

  #startJobs(): void {
    for (const [job, link] of this.#unstarted) {
      if (this.#running >= this.#concurrency) return
      if (job.value === undefined) continue
      if (job.isAborted) {
        this.#warnOnce(
          'lease',
          `a lease of the queue '${this.#queue}' ran out before its job could start: raise leaseMs if that recurs`
        )
        this.#handBack(job, link)
      } else if (this.#alone?.job !== job || this.#isClear()) void this.#run(job, link)
    }
  }

  /** True if a crash now would affect only the job that runs alone. */
  #isClear(): boolean {
    return this.#usedSlots === 1 && this.#links.every(link => link.failures > 0 || (!link.hasReport && !link.isBusy))
  }

  async #run(job: RunningJob, link: ShardLink): Promise<void> {
    const { clock, transact } = this.#components
    const startedAt = clock.now()
    this.#unstarted.delete(job)
    this.#running++
    if (this.#alone?.job === job) this.#alone.until = startedAt + this.#leaseMs
    let [value, failure]: [unknown, CommandError | null] = [undefined, null]
    try {
      value = decodeUserValue(job.value!)
      await job.run(this.#handler, value, transact)
    } catch (error) {
      failure = describeFailure(error)
      void this.#report(error, { id: job.id, value, attempt: job.attempt })
    }
    this.#running--
    this.#lookahead.record(clock.now() - startedAt)
    link.finish(job, failure, clock.now())
    this.#release(job)
  }

  async #report(error: unknown, job: Pick<Job, 'id' | 'value' | 'attempt'>): Promise<void> {
    try {
      await (this.#onError(error, job) as unknown)
    } catch (thrown) {
      this.#failure ??= { error: thrown }
      this.#stop()
    }
  }

  #warnOnce(topic: string, message: string): void {
    if (!this.#warned.has(topic)) this.#components.warn(message)
    this.#warned.add(topic)
  }

  #warnOfError(error: unknown, id: string): void {
    this.#warnOnce(
      'error',
      `the job ${JSON.stringify(id)} of the queue '${this.#queue}' failed: ${JSON.stringify(describeFailure(error).message)}. ` +
        'Pass onError to work() to see further failures'
    )
  }
}
