/**
 * The workload of `coterie verify --churn` for queues, fenced writes and ephemeral keys. It adds jobs, and in turn
 * kills and pauses the worker process (worker-program.ts) that last got the lock. worker-history.ts has the checks.
 *
 * Owns: the worker processes. `close()` kills them, which ends every wait for them.
 */
import { join } from 'node:path'
import { plainCount } from '../../../membership/base/index.ts'
import { SeededRandom } from '../../../membership/environment/index.ts'
import type { Client } from '../../client/client.ts'
import { StoreError } from '../../base/errors.ts'
import { machineNow, sleep, WAIT_TIMEOUT_MS } from './eventually.ts'
import { CLI, Subprocess } from './node-process.ts'
import { type AddedJob, checkWorkers, EFFECTS, eventsOf, PRESENT, QUEUE, type WorkerEvent } from './worker-history.ts'

/** The field `workers` of the report. */
export interface WorkersReport {
  readonly pauses: number
  readonly kills: number
  /** Jobs whose effect was applied. */
  readonly completed: number
  /** Deliveries after a job's first attempt. */
  readonly redelivered: number
  /** Acknowledged writes that were fenced with a lock. */
  readonly fenced: number
  /** Writes that were refused because their lock or job was lost. */
  readonly refused: number
  /** Acknowledged ephemeral keys. */
  readonly ephemeral: number
}

interface WorkerWorkloadComponents {
  readonly client: Client
  /** The addresses of the nodes, including those that join later. */
  readonly addresses: readonly string[]
  readonly progress: (line: string) => void
  readonly problem: (sentence: string) => void
}

type WorkerProcess = Subprocess<WorkerEvent>

const PROGRAM = join(CLI, '../../testing/verify/worker-program.js')
const WORKERS = 3
/** Longest time between two jobs, and between two faults. */
const THINK_MS = 200
const FAULT_DELAY_MS_MAX = 6000
/** Half of the jobs have a delay of up to this length. */
const DELAY_MS_MAX = 3000
/** Longest pause of a worker. A pause of more than about 10 s costs it its ephemeral key. */
const PAUSE_MS_MAX = 15_000
/** So many attempts that no job becomes a dead letter. */
const RETRIES = Object.freeze({ attempts: 1000, backoffMs: 10 })

export class WorkerWorkload {
  readonly #components: WorkerWorkloadComponents
  readonly #seed: number
  /** Every worker that was started. Its index is its number. */
  readonly #workers: WorkerProcess[] = []
  readonly #alive = new Set<WorkerProcess>()
  readonly #jobs: AddedJob[] = []
  readonly #missing: string[] = []
  readonly #faults = { pauses: 0, kills: 0 }
  #isClosed = false

  constructor(components: WorkerWorkloadComponents, seed: number) {
    this.#components = components
    this.#seed = seed
  }

  /** Adds jobs and injects faults until `isDone` returns true. The workers keep running. */
  async run(isDone: () => boolean): Promise<void> {
    for (let index = 0; index < WORKERS; index++) this.#start()
    await Promise.all([this.#addJobs(isDone), this.#injectFaults(isDone)])
  }

  #start(): void {
    if (this.#isClosed) return
    const args = [String(this.#workers.length), String(this.#seed), ...this.#components.addresses]
    const worker: WorkerProcess = new Subprocess('worker', PROGRAM, args)
    this.#workers.push(worker)
    this.#alive.add(worker)
  }

  async #addJobs(isDone: () => boolean): Promise<void> {
    const { client } = this.#components
    const random = new SeededRandom(this.#seed).fork('jobs')
    while (!isDone()) {
      const id = String(this.#jobs.length)
      const delayMs = random.next() < 0.5 ? 0 : Math.floor(DELAY_MS_MAX * random.next())
      const options = { ...RETRIES, id, delayMs }
      const startedAt = machineNow()
      let outcome: AddedJob['outcome'] = 'ok'
      try {
        if (random.next() < 0.5) await client.queue(QUEUE).add(null, options)
        else await client.transaction(tx => tx.enqueue(QUEUE, null, options))
      } catch (error) {
        if (!(error instanceof StoreError)) throw error
        outcome = error.definite ? 'failed' : 'unknown'
      }
      this.#jobs.push({ id, startedAt, delayMs, outcome })
      await sleep(THINK_MS * random.next())
    }
  }

  async #injectFaults(isDone: () => boolean): Promise<void> {
    const { progress } = this.#components
    const random = new SeededRandom(this.#seed).fork('worker faults')
    const wait = async (ms: number): Promise<void> => {
      for (const end = machineNow() + ms; machineNow() < end && !isDone();) await sleep(THINK_MS)
    }
    const tokenOf = ({ events }: WorkerProcess): number => eventsOf(events, 'granted').at(-1)?.token ?? 0
    for (;;) {
      await wait(FAULT_DELAY_MS_MAX * random.next())
      if (isDone()) return
      const victim = [...this.#alive].reduce((a, b) => (tokenOf(b) > tokenOf(a) ? b : a))
      if (tokenOf(victim) === 0) continue
      if (this.#faults.pauses < this.#faults.kills) {
        progress(`pause worker ${this.#workers.indexOf(victim)} and resume it`)
        this.#faults.pauses++
        const ms = PAUSE_MS_MAX * random.next()
        const resume = await victim.pause(ms)
        await wait(ms)
        resume()
      } else {
        progress(`kill worker ${this.#workers.indexOf(victim)} and start another`)
        this.#faults.kills++
        await this.#kill(victim)
        this.#start()
      }
    }
  }

  /** Kills a worker. If its ephemeral key is already missing, it first gets time to learn of the loss. */
  async #kill(worker: WorkerProcess): Promise<void> {
    const { client, problem } = this.#components
    const key = eventsOf(worker.events, 'announced').at(-1)?.key
    // A key that cannot be read during an outage is not known to be missing.
    if (key !== undefined && !(await client.has(key).catch(() => true))) {
      this.#missing.push(key)
      await waitUntil(() => worker.exited || eventsOf(worker.events, 'lost').some(lost => lost.key === key))
    }
    if (worker.exited) problem(`worker ${this.#workers.indexOf(worker)} exited by itself: ${worker.errors}`)
    this.#alive.delete(worker)
    await worker.kill()
  }

  /** Lets the workers drain the queue, kills them, and checks the history. The cluster must have settled. */
  async check(): Promise<WorkersReport> {
    const { client, problem } = this.#components
    const jobsLeft = async (): Promise<number> => {
      const { waiting, delayed, running, dead } = await client.queue(QUEUE).counts()
      return waiting + delayed + running + dead
    }
    if (!(await waitUntil(async () => (await jobsLeft()) === 0)))
      problem(`${plainCount(await jobsLeft(), 'job')} never completed`)
    await Promise.all([...this.#alive].map(worker => this.#kill(worker)))
    let remaining: string[] = []
    await waitUntil(async () => (remaining = await client.keys({ prefix: PRESENT }).all()).length === 0)
    const entries = await client.iterator({ prefix: EFFECTS }).all()
    const effects = new Map(entries.map(([key, times]) => [key.slice(EFFECTS.length), Number(times)]))
    const events = this.#workers.flatMap(worker => worker.events)
    checkWorkers({ jobs: this.#jobs, events, effects, missing: this.#missing, remaining }).forEach(problem)
    return {
      ...this.#faults,
      completed: effects.size,
      redelivered: eventsOf(events, 'delivered').filter(({ attempt }) => attempt > 1).length,
      fenced: eventsOf(events, 'wrote').length,
      refused: eventsOf(events, 'refused').length,
      ephemeral: eventsOf(events, 'announced').length
    }
  }

  async close(): Promise<void> {
    this.#isClosed = true
    await Promise.all(this.#workers.map(worker => worker.kill()))
  }
}

/** Polls a condition. Returns false on timeout, which the checks then report as a violation. */
async function waitUntil(condition: () => boolean | Promise<boolean>): Promise<boolean> {
  for (const deadline = machineNow() + WAIT_TIMEOUT_MS; machineNow() < deadline; await sleep(THINK_MS))
    if (await condition()) return true
  return false
}
