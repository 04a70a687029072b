/** The monitor against a model of libuv's pool: a first-in, first-out queue in front of a few threads. */
import { describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../../../../membership/environment/index.ts'
import { PoolMonitor } from '../../../../../../store/server/storage/base/pool-monitor.ts'
import { seedsToRun } from '../../../../../effort.ts'
import { completeWith, completionOf } from '../../../../../../store/server/storage/base/completions.ts'

class Model {
  readonly monitor: PoolMonitor
  readonly ownRequests = new Int32Array(1)
  readonly #freeAt: number[]
  readonly #events: { readonly at: number; readonly fire: () => void }[] = []
  #now = 0
  probes = 0
  warnings = 0

  constructor(threads: number) {
    this.#freeAt = Array<number>(threads).fill(0)
    this.monitor = new PoolMonitor({
      clock: { setTimer: (ms, fire) => (this.#events.push({ at: this.#now + ms, fire }), () => {}) },
      probe: done => (this.probes++, void this.work(0).then(done)),
      ownRequests: this.ownRequests,
      threads: Math.min(4, threads)
    })
  }

  sleep(ms: number): Promise<void> {
    return new Promise(fire => this.#events.push({ at: this.#now + ms, fire }))
  }

  work(ms: number): Promise<void> {
    this.#freeAt.sort((a, b) => a - b)
    this.#freeAt[0] = Math.max(this.#now, this.#freeAt[0]!) + ms
    return this.sleep(this.#freeAt[0] - this.#now)
  }

  async writeLog(count: number, write: (index: number) => Promise<void>): Promise<void> {
    const request = this.monitor.watch(() => this.warnings++)
    for (let index = 0; index < count; index++)
      await completionOf(done => request(ended => completeWith(write(index), ended), done))
  }

  /** Runs until nothing is left, not even a timer. Each turn of the event loop begins with a pause. */
  async run(pauseMs = (): number => 0): Promise<void> {
    for (let turn = 0; this.#events.length > 0 && turn < 100_000; turn++) {
      this.#events.sort((a, b) => a.at - b.at)
      this.#now = Math.max(this.#now, this.#events[0]!.at) + pauseMs()
      for (const { fire } of this.#events.splice(0, this.#events.filter(({ at }) => at <= this.#now).length)) fire()
      await new Promise(setImmediate)
    }
    expect([this.#events.length, this.ownRequests[0]]).toEqual([0, 0])
  }
}

describe.each(seedsToRun(12))('seed %i', seed => {
  function setUp(threads = 1 + (seed % 4)): { model: Model; between: (min: number, max: number) => number } {
    const random = new SeededRandom(seed)
    return { model: new Model(threads), between: (min, max) => min + Math.floor(random.next() * (max - min + 1)) }
  }

  test.each([
    { bursts: 1, threads: undefined, warnings: 1 },
    { bursts: 3, threads: undefined, warnings: 1 },
    { bursts: 1, threads: 32, warnings: 0 }
  ])('hashing in the application: %o', async ({ bursts, threads, warnings }) => {
    const { model, between } = setUp(threads)
    void model.writeLog(10, async index => {
      await model.work(between(1, 8))
      if (index >= 3 && index < 3 + bursts) for (let hash = 0; hash < 16; hash++) void model.work(between(50, 150))
    })
    await model.run()
    expect(model.warnings).toBe(warnings)
  })

  test('is quiet if a slow disk fills the pool with the reads and writes of many nodes', async () => {
    const { model, between } = setUp()
    const disk = (): Promise<void> => model.work(between(0, 2) === 0 ? between(100, 1000) : 1)
    for (let nodes = between(1, 10); nodes > 0; nodes--) void model.writeLog(10, disk)
    for (let reads = between(0, 40); reads > 0; reads--)
      void model.sleep(between(0, 2000)).then(() => model.monitor.own(disk))
    await model.run()
    expect(model.warnings).toBe(0)
  })

  test('is quiet if the event loop is blocked', async () => {
    const { model, between } = setUp()
    void model.writeLog(50, () => model.work(between(1, 8)))
    await model.run(() => between(0, 1) * between(0, 3000))
    expect(model.warnings).toBe(0)
  })

  test('is quiet if slow writes bypass a full pool', async () => {
    const { model, between } = setUp()
    for (let hash = 0; hash < 16; hash++) void model.work(1000)
    void model.writeLog(5, () => model.sleep(between(200, 500)))
    await model.run()
    expect(model.warnings).toBe(0)
  })
})

test('probes only for the first write while writes are fast', async () => {
  const model = new Model(4)
  void model.writeLog(200, () => model.work(1))
  await model.run()
  expect(model.probes).toBe(1)
})

test('stops counting a request that has failed', async () => {
  const model = new Model(4)
  await expect(model.writeLog(1, () => Promise.reject(new Error('EIO')))).rejects.toThrow('EIO')
  await expect(model.writeLog(1, () => JSON.parse('') as never)).rejects.toThrow(SyntaxError)
  await model.run()
})
