/** Rule Q15: a job that a worker has failed or postponed goes to the others, and waits only a short time for them. */
import { afterEach, describe, expect, test, vi } from 'vitest'
import { Slots } from '../../../../store/client/queue/slots.ts'
import { type Job, type JobOptions, type Queue, RetryLaterError } from '../../../../store/index.ts'
import { Dispatcher } from '../../../../store/server/node/watch/dispatcher.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'

afterEach(() => void vi.restoreAllMocks())

const range = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

const WITHHELD_MS = 800
/** A few rounds in the simulated network. */
const PROMPT_MS = 100

/** A handler fails at once, postpones its job at once, or completes it after some time. */
type Ending = 'fail' | { readonly postponeMs: number } | { readonly runMs: number }

interface Run {
  readonly job: number
  readonly worker: number
  readonly atMs: number
  readonly ending: Ending
}

const completes = (ending: Ending): ending is { readonly runMs: number } => ending !== 'fail' && 'runMs' in ending

/** Workers on hosts of their own, and a producer. The value of a job is its number. */
class Crew {
  readonly cluster: StoreCluster
  readonly queue: Queue<number>
  readonly runs: Run[] = []
  readonly addedAtMs: number[] = []
  workers = 0

  constructor(cluster: StoreCluster) {
    this.cluster = cluster
    this.queue = cluster.client().queue<number>('jobs')
  }

  static async of(seed = 1, size = 1): Promise<Crew> {
    const cluster = await StoreCluster.formed({ seed, size, partitions: 4, replicas: size })
    await cluster.rest()
    return new Crew(cluster)
  }

  async hire(count: number, concurrency: number, decide: (job: number) => Ending): Promise<void> {
    const { simulation } = this.cluster
    for (const _ of range(count)) {
      const worker = this.workers++
      const handler = async ({ value: job }: Job<number>): Promise<void> => {
        const ending = decide(job)
        this.runs.push({ job, worker, atMs: simulation.nowMs, ending })
        if (ending === 'fail') throw new Error('this machine cannot reach the mail server')
        if (!completes(ending)) throw new RetryLaterError(ending.postponeMs)
        await new Promise<void>(resolve => simulation.schedule(ending.runMs, undefined, resolve))
      }
      const queue = this.cluster.client().queue<number>('jobs')
      void queue.work(handler, { concurrency, leaseMs: 600_000, onError: () => {} })
    }
    await simulation.runFor(1000)
  }

  /** Adds jobs with a mean time of `gapMs` between them. A tag puts them into one shard. */
  async add(count: number, { gapMs = 0, tag = '', ...options }: JobOptions & { gapMs?: number; tag?: string } = {}) {
    const { simulation } = this.cluster
    const added: Promise<string>[] = []
    for (const _ of range(count)) {
      const job = this.addedAtMs.push(simulation.nowMs) - 1
      added.push(this.queue.add(job, { ...options, id: `${tag}${job}` }))
      if (gapMs > 0) await simulation.runFor(simulation.random.between(0, 2 * gapMs))
    }
    await simulation.settle(Promise.all(added))
  }

  /** Runs until no job is left but the endless ones, and returns the number of dead letters. */
  async finish(endless = 0): Promise<number> {
    const { simulation } = this.cluster
    for (const _ of range(200)) {
      await simulation.runFor(500)
      const { waiting, delayed, running, dead } = await simulation.settle(this.queue.counts())
      if (waiting + delayed + running === endless) return dead
    }
    throw new Error('jobs are left after 100 s')
  }

  runsOf(job: number): Run[] {
    return this.runs.filter(run => run.job === job)
  }

  /** For each retry of a job, how long it has been due. */
  waitsOf(job: number, backoffMs: number): number[] {
    const runs = this.runsOf(job)
    return runs.slice(1).map(({ atMs }, index) => {
      const { ending, atMs: endedAtMs } = runs[index]!
      return (
        atMs - endedAtMs - (ending !== 'fail' && 'postponeMs' in ending ? ending.postponeMs : backoffMs * 2 ** index)
      )
    })
  }
}

/** Workers of 0.6.0 differ only in that they send neither hint. */
function dropHints(): void {
  vi.spyOn(Slots.prototype, 'hasFailed', 'get').mockReturnValue(false)
  vi.spyOn(Slots.prototype, 'isFailing', 'get').mockReturnValue(false)
}

const FAULTS: readonly (readonly [name: string, decide: (job: number) => Ending])[] = [
  ['fail every job', () => 'fail'],
  ['fail one kind of job', job => (job % 2 === 0 ? 'fail' : { runMs: 20 })],
  ['postpone every job', () => ({ postponeMs: 300 })],
  ['postpone one kind of job without a delay', job => (job % 2 === 0 ? { postponeMs: 0 } : { runMs: 20 })]
]

// Each fault runs with both backoffs and both releases. The seed draws the rest.
const SCENARIOS = seedsToRun(ifExtended(16, 8)).map(seed => {
  const [fault, decide] = FAULTS[seed % 4]!
  return { seed, fault, decide, backoffMs: seed & 4 ? 0 : 1000, release: seed & 8 ? '0.6.0' : 'this release' }
})

test.each(SCENARIOS)(
  'healthy workers complete all jobs beside workers of $release that $fault, backoff $backoffMs ms, seed $seed',
  async ({ seed, decide, backoffMs, release }) => {
    if (release === '0.6.0') dropHints()
    const crew = await Crew.of(seed, seed % 3 === 0 ? 1 : 3)
    const { random } = crew.cluster.simulation
    const [broken, healthy, concurrency] = [
      random.pick([1, 1, 2, 4]),
      random.pick([1, 1, 2, 12]),
      random.pick([1, 4, 32])
    ]
    // A worker is broken from the start, or once it has become the first choice.
    let isBroken = random.chance(0.5)
    await crew.hire(broken, random.pick([1, 4, 32]), job => (isBroken ? decide(job) : { runMs: 20 }))
    if (!isBroken) await crew.add(8, { gapMs: 30 })
    await crew.hire(healthy, concurrency, () => ({ runMs: 50 }))
    isBroken = true
    const load = random.pick([0.05, 0.6])
    const gapMs = Math.min(200, 60 / (healthy * concurrency * load))
    await crew.add(40, { gapMs, tag: random.pick(['', '{tenant}']), backoffMs })

    expect(await crew.finish()).toBe(0)
    for (const job of crew.addedAtMs.keys()) {
      const [runs, waits] = [crew.runsOf(job), crew.waitsOf(job, backoffMs)]
      expect(runs.map(({ ending }) => completes(ending)).indexOf(true)).toBe(runs.length - 1)
      const repeat = runs.findIndex(({ worker }, index) => runs.slice(0, index).some(run => run.worker === worker))
      if (repeat > 0) expect(waits[repeat - 1], `job ${job}`).toBeGreaterThanOrEqual(WITHHELD_MS - 1)
    }
  }
)

test('broken workers stop getting new jobs, even if there are more of them than a job has attempts', async () => {
  const crew = await Crew.of(1, 3)
  await crew.hire(8, 4, () => 'fail')
  await crew.add(16, { attempts: 1 })
  await crew.add(16, { attempts: 1, gapMs: 20 })
  const dead = await crew.finish()
  expect(new Set(crew.runs.map(({ worker }) => worker)).size).toBe(8)
  await crew.hire(1, 4, () => ({ runMs: 20 }))
  await crew.add(20, { attempts: 1, gapMs: 200 })
  expect(await crew.finish()).toBe(dead)
})

test('a broken worker buries no job of a burst that takes the healthy one eight seconds', async () => {
  const crew = await Crew.of()
  await crew.hire(1, 4, () => 'fail')
  await crew.hire(1, 4, () => ({ runMs: 200 }))
  await crew.add(160, { backoffMs: 0 })
  expect(await crew.finish()).toBe(0)
})

test('a leader that knows nothing of Q15 delivers the jobs that others have marked', async () => {
  const crew = await Crew.of()
  let isBroken = true
  await crew.hire(3, 1, () => (isBroken ? 'fail' : { runMs: 1 }))
  await crew.add(12, { backoffMs: 2000 })
  await crew.cluster.simulation.runFor(500)
  vi.spyOn(Dispatcher.prototype, 'workersOf').mockReturnValue(undefined)
  isBroken = false
  expect(await crew.finish()).toBe(0)
  expect(Math.max(...range(12).flatMap(job => crew.waitsOf(job, 2000)))).toBeLessThan(PROMPT_MS)
})

describe('the converse', () => {
  test.each([
    { workers: 1, backoffMs: 0 },
    { workers: 1, backoffMs: 1000 },
    { workers: 2, backoffMs: 0 },
    { workers: 3, backoffMs: 1000 },
    { workers: 20, backoffMs: 0 }
  ])('$workers idle workers bury poison jobs without delay, backoff $backoffMs ms', async ({ workers, backoffMs }) => {
    const crew = await Crew.of()
    await crew.hire(workers, 2, () => 'fail')
    await crew.add(10, { gapMs: 50, backoffMs })
    expect(await crew.finish()).toBe(10)
    for (const job of range(10)) {
      expect(crew.runsOf(job)).toHaveLength(5)
      expect(new Set(crew.runsOf(job).map(({ worker }) => worker)).size).toBe(Math.min(5, workers))
      expect(Math.max(...crew.waitsOf(job, backoffMs))).toBeLessThan(PROMPT_MS)
    }
  })

  test.each(seedsToRun(ifExtended(2, 1)))(
    'workers that each fail some jobs do not wait for each other, seed %i',
    async seed => {
      const crew = await Crew.of(seed)
      const { random } = crew.cluster.simulation
      await crew.hire(2, 1, () => (random.chance(0.3) ? 'fail' : { runMs: 10 }))
      await crew.add(150, { gapMs: 15, tag: '{tenant}', backoffMs: 0, attempts: 100 })
      expect(await crew.finish()).toBe(0)
      const waits = crew.addedAtMs.map((atMs, job) => crew.runsOf(job)[0]!.atMs - atMs)
      expect(Math.max(...waits)).toBeLessThan(WITHHELD_MS / 2)
    }
  )

  /** One worker runs an endless job, and the other decides about the rest. */
  async function besideBusyWorker(decide: (job: number) => Ending): Promise<Crew> {
    const crew = await Crew.of()
    await crew.hire(1, 1, () => ({ runMs: 500_000 }))
    await crew.add(1)
    await crew.hire(1, 1, decide)
    return crew
  }

  test('a retry, and the job behind it, wait less than a second for a busy worker', async () => {
    const crew = await besideBusyWorker(job => (job === 1 ? 'fail' : { runMs: 1 }))
    await crew.add(1, { tag: '{tenant}', backoffMs: 0 })
    await crew.add(10, { tag: '{tenant}', gapMs: 300 })
    expect(await crew.finish(1)).toBe(1)
    expect(crew.runsOf(1)).toHaveLength(5)
    expect(Math.max(...crew.waitsOf(1, 0))).toBeLessThan(1000)
    for (const [job, atMs] of crew.addedAtMs.entries()) expect(crew.runsOf(job)[0]!.atMs - atMs).toBeLessThan(1000)
  })

  test('a failing worker waits about ten seconds for a busy one', async () => {
    const crew = await besideBusyWorker(() => 'fail')
    await crew.add(12, { attempts: 2, backoffMs: 100 })
    expect(await crew.finish(1)).toBe(12)
    expect(Math.max(...range(13).flatMap(job => crew.waitsOf(job, 100)))).toBeLessThan(10_000 + 2 * PROMPT_MS)
  })

  test('a job that is postponed again and again waits for a busy worker once in five seconds', async () => {
    let left = 100
    const crew = await besideBusyWorker(() => (left-- > 0 ? { postponeMs: 50 } : { runMs: 1 }))
    await crew.add(1)
    await crew.finish(1)
    expect(crew.waitsOf(1, 0).filter(ms => ms > PROMPT_MS)).toHaveLength(2)
  })
})
