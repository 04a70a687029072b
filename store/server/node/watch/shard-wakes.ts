/**
 * Decides which workers the leader of a shard wakes (rule Q7 of ../../../docs/internals/queues.md).
 *
 * When the shard becomes due, it wakes as many idle workers as its jobs need. If one has no slot after all, because
 * another leader has chosen it too, the next is woken at once. A worker that is dead or paused says nothing, so more
 * workers are woken after each step in which the shard stays due. When the shard is no longer due, all of them are told
 * so.
 *
 * Pure.
 */
import type { Random } from '../../../../membership/environment/index.ts'
import type { ShardWorkers } from '../../commands/command.ts'
import type { Wake, WorkerReport } from '../../../protocol/watch-messages.ts'

/** A claim has this long to commit before more workers are woken. */
export const STEP_MS = 200
/** By step, the slots to wake per job. All idle workers are awake after 800 ms, however many others are dead. */
const SLOTS_PER_JOB = Object.freeze([1, 1, 4, 16])
/** Idle workers are woken again after this many steps, so that no job depends on a single message. */
const REMINDER_STEPS = 25

/** What a node knows about one worker. All shards on its stream share it. */
export class KnownWorker {
  /** The free slots that the worker has reported, less those that wakes have used since. */
  slots = 0
  hasBacklog = false
  hasFailed = false
  /** When it last reported free slots, if its latest wake was `prompt`. */
  freedAt = -Infinity
  /** When the worker was first woken after its last report. */
  silentSince = Infinity
  /** A wake is `late` if its shard was still due at the end of the step, and the worker had not reported on it. */
  latestWake: 'none' | 'prompt' | 'late' = 'none'
  readonly send: (wake: Wake) => void

  constructor(send: (wake: Wake) => void) {
    this.send = send
  }

  /** A worker that has not responded to a wake counts as busy. */
  stateAt(now: number): 'idle' | 'backlog' | 'busy' {
    if (now - this.silentSince >= STEP_MS) return 'busy'
    return this.slots > 0 ? 'idle' : this.hasBacklog ? 'backlog' : 'busy'
  }

  reported(now: number, { slots, hasBacklog, hasFailed }: WorkerReport): void {
    if (slots > 0) this.freedAt = this.latestWake === 'prompt' ? now : -Infinity
    this.slots = slots
    this.hasBacklog = hasBacklog === true
    this.hasFailed = hasFailed === true
    this.silentSince = Infinity
  }
}

export class ShardWakes implements ShardWorkers {
  readonly workers = new Set<KnownWorker>()
  /** The number of waiting jobs. Delayed jobs and expired leases count only after a command has seen them. */
  waiting = 0
  readonly #shard: number
  readonly #random: Pick<Random, 'next'>
  /** The workers that were told that the shard is due. Invariant: a subset of `workers`, and empty unless it is due. */
  readonly #woken = new Set<KnownWorker>()
  /** Those of them that can be woken again once they are idle. */
  readonly #toRemind = new Set<KnownWorker>()
  /** The jobs that the workers of the current step are expected to claim, until they have reported. */
  readonly #expected = new Map<KnownWorker, number>()
  /** The position of the first waiting job. */
  #first = 0
  /** The latest position at which a worker was refused a job (rule Q15), until the shard is past it. */
  #withheldAt = -Infinity
  #dueAt = Infinity
  /** Undefined unless the shard is due. */
  #step: { readonly number: number; readonly endsAt: number } | undefined

  constructor(shard: number, random: Pick<Random, 'next'>) {
    this.#shard = shard
    this.#random = random
  }

  get count(): number {
    return this.workers.size
  }

  /** When `advance` is needed even if nothing else happens. */
  get advanceAt(): number {
    return this.#step?.endsAt ?? this.#dueAt
  }

  /**
   * Records when the shard is due. Call it for every change: a worker that has found the shard empty must be woken
   * again, even if the next entry adds a job.
   */
  setDue(now: number, inMs: number | null, version: number): void {
    this.#dueAt = now + (inMs ?? Infinity)
    if (inMs === 0) return
    for (const worker of this.#woken) worker.send({ shard: this.#shard, version })
    for (const set of [this.#woken, this.#toRemind, this.#expected]) set.clear()
    this.#step = undefined
  }

  withheld(position: number): void {
    this.#withheldAt = position
  }

  /** Records the position of the first waiting job. A worker that was refused one job may get the next. */
  movedTo(first: number): void {
    if (first !== this.#first && this.#withheldAt >= 0) this.#remind()
    if (first > this.#withheldAt) this.#withheldAt = -Infinity
    this.#first = first
  }

  /** The worker has claimed what it could. */
  acted(worker: KnownWorker): void {
    this.#expected.delete(worker)
  }

  remove(worker: KnownWorker): void {
    for (const set of [this.workers, this.#woken, this.#toRemind, this.#expected]) set.delete(worker)
  }

  /** Wakes the workers that are needed now. @param version the commit index */
  advance(now: number, version: number): void {
    if (now < this.#dueAt) return
    const step = this.#stepAt(now)
    for (const worker of this.#toRemind)
      if (worker.stateAt(now) === 'idle') for (const set of [this.#woken, this.#toRemind]) set.delete(worker)
    if (this.#woken.size === this.workers.size) return
    const jobs = Math.max(1, this.waiting)
    const slots = jobs * (SLOTS_PER_JOB[step] ?? Infinity)
    let wanted = slots
    for (const expected of this.#expected.values()) wanted -= expected
    if (wanted <= 0) return
    const asleep = [...this.workers].filter(worker => !this.#woken.has(worker))
    const idle = asleep.filter(worker => worker.stateAt(now) === 'idle')
    const [sound, failed] = [idle.filter(worker => !worker.hasFailed), idle.filter(worker => worker.hasFailed)]
    while (wanted > 0 && sound.length + failed.length > 0) {
      // A broken worker is always the latest to be free.
      const worker = sound.length > 0 ? this.#takeLatest(sound) : this.#takeAny(failed)
      const expected = Math.min(worker.slots, wanted, jobs)
      wanted -= expected
      worker.slots -= expected
      this.#expected.set(worker, expected)
      this.#wake(worker, now, version)
    }
    // A worker with a backlog in other shards never becomes idle, but must give this shard its turn.
    const working = asleep.filter(worker => !this.#woken.has(worker) && worker.stateAt(now) === 'backlog')
    for (; wanted > 0 && working.length > 0 && this.#woken.size < slots; wanted--)
      this.#wake(this.#takeAny(working), now, version)
    // The report of a worker's free slots may be on its way.
    if (this.#woken.size === 0) this.#wake(this.#takeAny(asleep), now, version)
  }

  /** Returns the number of the current step, after starting the next one if it is time. */
  #stepAt(now: number): number {
    if (this.#step !== undefined && now < this.#step.endsAt) return this.#step.number
    const number = this.#step === undefined ? 0 : this.#step.number + 1
    this.#step = { number, endsAt: now + STEP_MS }
    // The reports of a distant worker always arrive last, which must not make it the first choice.
    for (const worker of this.#expected.keys()) {
      worker.latestWake = 'late'
      worker.freedAt = -Infinity
    }
    this.#expected.clear()
    if (number % REMINDER_STEPS === 0) this.#remind()
    return number
  }

  #remind(): void {
    for (const worker of this.#woken) this.#toRemind.add(worker)
  }

  #takeAny(workers: KnownWorker[]): KnownWorker {
    return workers.splice(Math.floor(this.#random.next() * workers.length), 1)[0]!
  }

  /**
   * The latest report is the most likely to be still true. Until workers have run jobs, all leaders have their reports
   * in the same order, and would choose the same one.
   */
  #takeLatest(workers: KnownWorker[]): KnownWorker {
    const latest = workers.reduce((best, worker) => (worker.freedAt > best.freedAt ? worker : best))
    return latest.freedAt === -Infinity ? this.#takeAny(workers) : workers.splice(workers.indexOf(latest), 1)[0]!
  }

  #wake(worker: KnownWorker, now: number, version: number): void {
    this.#woken.add(worker)
    worker.latestWake = 'prompt'
    worker.silentSince = Math.min(worker.silentSince, now)
    worker.send({ shard: this.#shard, version, waiting: this.waiting })
  }
}
