/**
 * An application that keeps running through an upgrade, and compares what it reads with a model. It uses only what
 * 0.8.0 has: writes, the index module of upgrade-index.ts, TTLs and jobs. No call may fail.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { expect } from 'vitest'
import type { Client } from '../../../store/index.ts'

export const COUNTER = 'counter'
/** Its worker appends each job's value to the key `done/VALUE`, in the commit that completes the job. */
export const WORK_QUEUE = 'work'

const DOCUMENTS = 300
const PAUSE_MS = 20
const TTL_MS = 2000
const DELAY_MS = 1500
/** For times that different processes measure. */
const CLOCK_TOLERANCE_MS = 50

export class UpgradeLoad {
  /** The round in which each document was last written. */
  readonly documents = new Map<string, number>()
  /** The values of the jobs that must each be done once. */
  readonly jobs = new Set<string>()
  readonly counts = { increments: 0, queries: 0, expired: 0 }
  readonly #db: Client
  /** By key or job, the earliest time at which it may expire or run. */
  readonly #expiring = new Map<string, number>()
  readonly #due = new Map<string, number>()
  readonly #stopping = new AbortController()
  readonly #done = new AbortController()
  readonly #failures: unknown[] = []
  readonly #loops: Promise<void>[]
  readonly #worker: Promise<void>
  #rounds = 0

  constructor(db: Client) {
    this.#db = db
    this.#loops = [
      this.#repeat(round => this.#writeDocuments(round)),
      this.#repeat(round => this.#expire(round)),
      this.#repeat(round => this.#addJobs(round)),
      this.#repeat(() => this.#count())
    ]
    this.#worker = this.#work().catch((error: unknown) => void this.#failures.push(error))
  }

  /** Lets the load run until it has written more documents, and fails if any of its calls or checks has failed. */
  async advance(rounds = 50): Promise<void> {
    const goal = this.#rounds + rounds
    await expect.poll(() => this.#failures.length > 0 || this.#rounds >= goal).toBe(true)
    if (this.#failures.length > 0) throw this.#failures[0]
  }

  /** Stops the load, and compares the cluster with the model once the keys have expired and the jobs are done. */
  async finish(): Promise<void> {
    const db = this.#db
    this.#stopping.abort()
    await Promise.all(this.#loops)
    await expect
      .poll(() => db.queue(WORK_QUEUE).counts())
      .toMatchObject({ waiting: 0, delayed: 0, running: 0, dead: 0 })
    this.#done.abort()
    await this.#worker
    expect(this.#failures).toEqual([])
    const done = await db.iterator({ prefix: 'done/' }).all()
    expect(new Map(done)).toEqual(new Map([...this.jobs].map(value => [`done/${value}`, value])))
    await expect.poll(() => db.keys({ prefix: 'expiring/' }).all()).toEqual([])
    const documents = await db.iterator({ prefix: 'docs/' }).all()
    expect(new Map(documents)).toEqual(new Map([...this.documents].map(([key, round]) => [key, documentOf(round)])))
    await this.#query()
    expect(await db.get(COUNTER)).toBe(String(this.counts.increments))
  }

  async #repeat(step: (round: number) => Promise<void>): Promise<void> {
    try {
      for (let round = 0; !this.#stopping.signal.aborted; round++) {
        await step(round)
        await delay(PAUSE_MS)
      }
    } catch (error) {
      this.#failures.push(error)
    }
  }

  async #writeDocuments(round: number): Promise<void> {
    const keyAt = (offset: number): string => `docs/${(round * 7 + offset) % DOCUMENTS}`
    const [written, deleted] = [[keyAt(0), keyAt(1), keyAt(2)], keyAt(100)]
    const puts = written.map(key => ({ type: 'put' as const, key, value: documentOf(round) }))
    await this.#db.batch([...puts, { type: 'del', key: deleted }])
    for (const key of written) this.documents.set(key, round)
    this.documents.delete(deleted)
    if (round % 10 === 0) await this.#query()
    this.#rounds++
  }

  async #query(): Promise<void> {
    const { parts } = await this.#db.query('docs', null)
    const rows = parts.flatMap(({ value }) => value as [string, number][])
    expect(rows.toSorted()).toEqual([...this.documents].toSorted())
    this.counts.queries++
  }

  async #expire(round: number): Promise<void> {
    const key = `expiring/${round}`
    this.#expiring.set(key, performance.now() + TTL_MS)
    await this.#db.put(key, '', { ttlMs: TTL_MS })
    const expiring = [...this.#expiring]
    const values = await this.#db.getMany(expiring.map(([key]) => key))
    for (const [index, [key, earliest]] of expiring.entries()) {
      if (values[index] !== undefined) continue
      expect(performance.now() + CLOCK_TOLERANCE_MS, `${key} must not expire early`).toBeGreaterThan(earliest)
      this.#expiring.delete(key)
      this.counts.expired++
    }
  }

  async #addJobs(round: number): Promise<void> {
    const queue = this.#db.queue<string>(WORK_QUEUE)
    const value = `job ${round}`
    const delayMs = round % 3 === 0 ? DELAY_MS : 0
    this.jobs.add(value)
    this.#due.set(value, performance.now() + delayMs)
    if (round % 2 === 0) await queue.add(value, { delayMs })
    else await this.#db.transaction(tx => tx.enqueue(queue, value, { delayMs }))
  }

  async #count(): Promise<void> {
    await this.#db.increment(COUNTER)
    this.counts.increments++
  }

  #work(): Promise<void> {
    return this.#db.queue<string>(WORK_QUEUE).work(
      async job => {
        const due = this.#due.get(job.value) ?? 0
        expect(performance.now() + CLOCK_TOLERANCE_MS, `${job.value} must not run early`).toBeGreaterThan(due)
        const key = `done/${job.value}`
        await job.transaction(async tx => tx.put(key, ((await tx.get(key)) ?? '') + job.value))
      },
      { concurrency: 8, signal: this.#done.signal, onError: error => void this.#failures.push(error) }
    )
  }
}

const documentOf = (round: number): string => JSON.stringify({ round })
