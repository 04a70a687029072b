/**
 * Benchmark: a queue on three nodes with 256 partitions, beside BullMQ if `redis-server` is installed. The systems
 * take turns, round by round, and each figure is the median over the rounds.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { randomBelow } from '../large/records.ts'
import { median, medianRows, ratio } from '../samples.ts'
import { closedLoop } from '../store/closed-loop.ts'
import { cpuTimeMs } from '../store/cpu-time.ts'
import { memoryOf } from '../store/process-memory.ts'
import { bullMq, coterie, type QueueSystem } from './queue-systems.ts'
import { isInstalled } from './server.ts'

export const QUEUE_PARTS = ['workers', 'empty', 'latency', 'backlog'] as const
type Part = (typeof QUEUE_PARTS)[number]

export interface QueueBenchOptions {
  readonly parts?: readonly Part[] | undefined
  /** The number of waiting jobs in the part `backlog`. @default 1000000 */
  readonly backlog?: number | undefined
  /** @default 3 */
  readonly runs?: number | undefined
  /** @default 2000 */
  readonly windowMs?: number | undefined
  readonly progress?: (text: string) => void
}

export type QueueRow = Readonly<Record<string, string | number | undefined>>

const HANDLER_MS = 10
const WORKERS = 16
const CONCURRENCY = 64
const ADDED_AT_ONCE = 5000
/** More jobs per second than any worker here handles, so that the queue cannot run dry in a window. */
const RATE_MAX = Object.freeze({ empty: 25_000, perHandler: 1000 / HANDLER_MS })

/** Owns: the count of one system's waiting jobs, by queue. */
class Subject {
  readonly system: QueueSystem
  readonly #windowMs: number
  readonly #waiting = new Map<string, number>()

  constructor(system: QueueSystem, windowMs: number) {
    this.system = system
    this.#windowMs = windowMs
  }

  async fill(queue: string, jobs: number): Promise<void> {
    for (let waiting; (waiting = this.#waiting.get(queue) ?? 0) < jobs;) {
      const count = Math.min(ADDED_AT_ONCE, Math.ceil(jobs - waiting))
      await this.system.addMany(queue, count)
      this.#waiting.set(queue, waiting + count)
    }
  }

  #cpuMs(): number {
    return this.system.pids.reduce((sum, pid) => sum + (cpuTimeMs(pid) ?? NaN), 0)
  }

  /** The anonymous memory of the largest server. */
  #serverMiB(): number {
    return Math.max(...this.system.pids.map(pid => memoryOf(pid).allocated))
  }

  /** Drains a queue for a lead-in and a window. */
  async drain(
    queue: string,
    workers: number,
    concurrency: number,
    handlerMs: number
  ): Promise<{ perSecond: number; cpuUs: number }> {
    const rateMax = handlerMs === 0 ? RATE_MAX.empty : workers * concurrency * RATE_MAX.perHandler
    await this.fill(queue, rateMax * (2 * this.#windowMs + 1000) * 0.001)
    let done = 0
    const handler = async (): Promise<void> => {
      if (handlerMs > 0) await delay(handlerMs)
      done++
    }
    const stops = await Promise.all(
      Array.from({ length: workers }, () => this.system.work(queue, handler, concurrency))
    )
    await delay(this.#windowMs)
    const before = { done, ms: performance.now(), cpuMs: this.#cpuMs() }
    await delay(this.#windowMs)
    // On a starved machine, a short window can pass without a job.
    await eventually(WAIT_TIMEOUT_MS, () => Promise.resolve(done > before.done ? undefined : 'no job was done'))
    const jobs = done - before.done
    const result = {
      perSecond: (1000 * jobs) / (performance.now() - before.ms),
      cpuUs: (1000 * (this.#cpuMs() - before.cpuMs)) / jobs
    }
    await Promise.all(stops.map(stop => stop()))
    this.#waiting.set(queue, this.#waiting.get(queue)! - done)
    if (this.#waiting.get(queue)! <= 0) throw new Error(`the queue of ${this.system.name} ran dry: raise RATE_MAX`)
    return result
  }

  async #rate(operation: () => Promise<unknown>): Promise<number> {
    const windowMs = this.#windowMs
    return (await closedLoop(operation, { concurrency: CONCURRENCY, warmUpMs: windowMs, windowMs, windows: 1 }))
      .opsPerSecond
  }

  async workers(): Promise<QueueRow> {
    const [one, many] = [await this.drain('slow', 1, 1, HANDLER_MS), await this.drain('slow', WORKERS, 1, HANDLER_MS)]
    return {
      oneWorkerPerSecond: one.perSecond,
      sixteenWorkersPerSecond: many.perSecond,
      speedUp: ratio(many.perSecond, one.perSecond)
    }
  }

  async empty(): Promise<QueueRow> {
    const putsPerSecond = await this.#rate(() => this.system.put(`key-${randomBelow(10_000)}`))
    const addsPerSecond = await this.#rate(async () => {
      await this.system.add('empty')
      this.#waiting.set('empty', (this.#waiting.get('empty') ?? 0) + 1)
    })
    const { perSecond, cpuUs } = await this.drain('empty', 1, CONCURRENCY, 0)
    const addedAndDone = 1 / (1 / addsPerSecond + 1 / perSecond)
    return {
      putsPerSecond,
      addsPerSecond,
      jobsPerSecond: perSecond,
      serverCpuUsPerJob: cpuUs,
      serverMiB: this.#serverMiB(),
      jobsOverPuts: ratio(perSecond, putsPerSecond),
      addedAndDoneOverPuts: ratio(addedAndDone, putsPerSecond)
    }
  }

  /** Alternates between a put and a job, each on an idle system. */
  async latency(): Promise<QueueRow> {
    let started = (): void => {}
    const stop = await this.system.work('idle', async () => started(), 1)
    const [puts, starts]: [number[], number[]] = [[], []]
    const time = async (samples: number[], operation: () => Promise<unknown>): Promise<void> => {
      await delay(HANDLER_MS)
      const before = performance.now()
      await operation()
      samples.push(performance.now() - before)
    }
    for (const endsAt = performance.now() + 2 * this.#windowMs; performance.now() < endsAt;) {
      await time(puts, () => this.system.put('latency'))
      await time(starts, () =>
        Promise.all([new Promise<void>(resolve => (started = resolve)), this.system.add('idle')])
      )
    }
    await stop()
    return { putP50Ms: median(puts), startP50Ms: median(starts), startOverPut: ratio(median(starts), median(puts)) }
  }

  async backlog(jobs: number): Promise<QueueRow> {
    await this.fill('long', jobs)
    const [short, long] = [await this.drain('empty', 1, CONCURRENCY, 0), await this.drain('long', 1, CONCURRENCY, 0)]
    return {
      backlog: jobs,
      jobsPerSecond: long.perSecond,
      overShortQueue: ratio(long.perSecond, short.perSecond),
      serverMiB: this.#serverMiB()
    }
  }
}

/** Takes about eight minutes with the default options. */
export async function queueBench(options: QueueBenchOptions = {}): Promise<QueueRow[]> {
  const { parts = QUEUE_PARTS, backlog = 1_000_000, runs = 3, windowMs = 2000, progress = () => {} } = options
  const subjects = [new Subject(await coterie(), windowMs)]
  try {
    if (isInstalled('redis-server')) subjects.push(new Subject(await bullMq(), windowMs))
    else progress('redis-server is not installed, so BullMQ is left out')
    progress('warming up')
    for (const subject of subjects) await subject.empty()
    const rows: QueueRow[] = []
    for (const part of parts) {
      const rounds: QueueRow[][] = []
      for (let run = 1; run <= runs; run++) {
        const round: QueueRow[] = []
        for (const subject of subjects) {
          const { name, promise } = subject.system
          round.push({ table: part, system: name, ...(await subject[part](backlog)), promise })
          progress(`run ${run} of ${runs}: ${JSON.stringify(medianRows([round]).at(-1))}`)
        }
        rounds.push(round)
      }
      rows.push(...medianRows(rounds))
    }
    return rows
  } finally {
    await Promise.all(subjects.map(({ system }) => system.close()))
  }
}
