/** Tests the simulated LevelDB with abstract-level's own suite, and its behaviour in crashes. */
import { createRequire } from 'node:module'
import { describe, expect, test } from 'vitest'
import type { Database } from '../../../../../membership/environment/environment.ts'
import { type Tape, tape } from '../../../tape.ts'
import { SimulatedLevel } from '../../../../../store/testing/world/database.ts'
import { Disk, DISK_DEFAULTS, type DiskOptions } from '../../../../../store/testing/world/disk.ts'
import { Simulation } from '../../../../../store/testing/world/simulation.ts'

const abstractLevelSuite = createRequire(import.meta.url)('abstract-level/test') as (options: {
  test: Tape
  factory: (options?: object) => unknown
}) => void

describe("abstract-level's own suite", () => {
  // The suite runs in real time, so the disk must have no latency.
  const instant: DiskOptions = { ...DISK_DEFAULTS, readMs: 0, writeMs: 0, syncMs: 0, readsAtOnce: true }
  const simulation = new Simulation({ seed: 1 })
  const owner = { alive: true, paused: false, held: [] }
  let directories = 0
  abstractLevelSuite({
    test: tape,
    factory: (options = {}) =>
      new SimulatedLevel(new Disk(`directory ${directories++}`, instant, simulation, simulation.random), owner, options)
  })
})

const key = (text: string): Uint8Array => Buffer.from(text)
const synced = { sync: true } as object

/** Creates a simulated host, with helpers to open its database and to restart it. */
function host(seed = 1, disk: Partial<DiskOptions> = {}) {
  const simulation = new Simulation({ seed, disk })
  const open = (): Database => simulation.environment('a:1').storage('data')
  const keys = async (db: Database): Promise<string[]> =>
    (await simulation.settle(db.keys().all())).map(found => Buffer.from(found).toString())
  const restart = (options = {}): Database => {
    simulation.host('a:1').crash(options)
    simulation.host('a:1').restart()
    return open()
  }
  return { simulation, open, keys, restart, disk: simulation.disk('a:1', 'data') }
}

const seeds = Array.from({ length: 30 }, (_, index) => index + 1)

describe('durability', () => {
  test('a crash loses only a suffix of the unsynced batches, and never tears a batch', async () => {
    const lost = new Set<number>()
    for (const seed of seeds) {
      const { simulation, open, keys, restart } = host(seed)
      const db = open()
      for (let index = 0; index < 5; index++) await simulation.settle(db.put(key(`a${index}`), key('x')))
      await simulation.settle(db.put(key('b'), key('x'), synced))
      for (let index = 0; index < 5; index++) {
        await simulation.settle(
          db.batch([
            { type: 'put', key: key(`c${index}`), value: key('x') },
            { type: 'put', key: key(`d${index}`), value: key('x') }
          ])
        )
      }
      const found = await keys(restart())
      expect(found.slice(0, 6)).toEqual(['a0', 'a1', 'a2', 'a3', 'a4', 'b'])
      const kept = (found.length - 6) / 2
      expect(found.slice(6)).toEqual(
        ['c', 'd'].flatMap(letter => Array.from({ length: kept }, (_, index) => `${letter}${index}`))
      )
      lost.add(5 - kept)
    }
    expect([...lost].sort()).toEqual([0, 1, 2, 3, 4, 5])
  })

  test('a killed process loses no completed write if its machine keeps running', async () => {
    for (const seed of seeds.slice(0, 5)) {
      const { simulation, open, keys, restart } = host(seed)
      const db = open()
      await simulation.settle(db.put(key('a'), key('x')))
      expect(await keys(restart({ losesUnsynced: false }))).toEqual(['a'])
    }
  })

  test('a batch in flight during a crash is atomic, and its promise never settles', async () => {
    const outcomes = new Set<string>()
    for (const seed of seeds) {
      const { simulation, open, keys, restart } = host(seed)
      const db = open()
      await simulation.settle(db.open())
      let settled = false
      const done = (): void => {
        settled = true
      }
      db.batch(
        [
          { type: 'put', key: key('a'), value: key('x') },
          { type: 'put', key: key('b'), value: key('x') }
        ],
        synced
      ).then(done, done)
      await simulation.runFor(0.01)
      outcomes.add((await keys(restart())).join())
      await simulation.runFor(1000)
      expect(settled).toBe(false)
    }
    expect([...outcomes].sort()).toEqual(['', 'a,b'])
  })

  test('after a log rotation, a later sync does not protect an unsynced batch until the old log is compacted', async () => {
    const outcomes = new Set<string>()
    for (const seed of seeds) {
      const { simulation, open, keys, restart } = host(seed, { rotationProbability: 0.5 })
      const db = open()
      await simulation.settle(db.put(key('a'), key('x')))
      await simulation.settle(db.put(key('b'), key('x'), synced))
      outcomes.add((await keys(restart())).join())
    }
    expect([...outcomes].sort()).toEqual(['a,b', 'b'])
    for (const seed of seeds) {
      const { simulation, open, keys, restart } = host(seed, { rotationProbability: 0.5 })
      const db = open()
      await simulation.settle(db.put(key('a'), key('x')))
      await simulation.settle(db.put(key('b'), key('x'), synced))
      await simulation.runFor(101)
      expect(await keys(restart())).toEqual(['a', 'b'])
    }
  })
})

describe('a database in virtual time', () => {
  test('shares one sync among queued writes', async () => {
    const { simulation, open, disk } = host()
    const db = open()
    await simulation.settle(db.open())
    await simulation.settle(
      Promise.all(Array.from({ length: 100 }, (_, index) => db.put(key(`k${index}`), key('x'), synced)))
    )
    expect(disk.statistics.syncs).toBeLessThanOrEqual(2)
    expect(disk.statistics.writes).toBe(100)
  })

  test('takes longer on a slow disk', async () => {
    const { simulation, open, disk } = host()
    const db = open()
    await simulation.settle(db.put(key('a'), key('x'), synced))
    const beganMs = simulation.nowMs
    disk.slowness = 1000
    await simulation.settle(db.put(key('b'), key('x'), synced))
    expect(simulation.nowMs - beganMs).toBeGreaterThanOrEqual(500)
  })

  test.each<[string, (disk: Disk) => unknown, string[]]>([
    ['readSlowness', disk => (disk.readSlowness = 100_000), ['read']],
    ['syncSlowness', disk => (disk.syncSlowness = 100_000), ['sync']],
    ['a stall', disk => disk.stall(1000), ['read', 'write', 'sync']]
  ])('%s delays only the operations that it covers', async (_, inject, expected) => {
    const { simulation, open, disk } = host()
    const db = open()
    await simulation.settle(db.open())
    const operations: Record<string, () => Promise<unknown>> = {
      read: () => db.get(key('a')),
      write: () => db.put(key('a'), key('x')),
      sync: () => db.put(key('a'), key('x'), synced)
    }
    const delayed: string[] = []
    for (const [name, run] of Object.entries(operations)) {
      const beganMs = simulation.nowMs
      inject(disk)
      await simulation.settle(run())
      if (simulation.nowMs - beganMs >= 1000) delayed.push(name)
    }
    expect(delayed).toEqual(expected)
  })

  test('recovers after a failed write, and rejects writes on a full disk', async () => {
    const { simulation, open, keys, disk } = host()
    const db = open()
    disk.failNextWrite()
    await expect(simulation.settle(db.put(key('a'), key('x')))).rejects.toMatchObject({ code: 'LEVEL_IO_ERROR' })
    await simulation.settle(db.put(key('b'), key('x')))
    disk.full = true
    await expect(simulation.settle(db.put(key('c'), key('x')))).rejects.toThrow('no space left')
    expect(await keys(db)).toEqual(['b'])
  })

  test('after a failed sync, rejects all writes, and has the failed batch once it is reopened', async () => {
    const { simulation, open, keys, disk } = host()
    const db = open()
    disk.failNextSync()
    await simulation.settle(db.put(key('a'), key('x')))
    await expect(simulation.settle(db.put(key('b'), key('x'), synced))).rejects.toThrow('sync failed')
    await expect(simulation.settle(db.put(key('c'), key('x')))).rejects.toThrow('sync failed')
    expect(await keys(db)).toEqual(['a'])
    await simulation.settle(db.close())
    expect(await keys(open())).toEqual(['a', 'b'])
  })

  test('iterates over a snapshot', async () => {
    const { simulation, open } = host()
    const db = open()
    await simulation.settle(db.batch(['a', 'b', 'c'].map(name => ({ type: 'put', key: key(name), value: key('1') }))))
    const iterator = db.iterator()
    await simulation.settle(
      db.batch([
        { type: 'del', key: key('b') },
        { type: 'put', key: key('a'), value: key('2') }
      ])
    )
    const entries = await simulation.settle(iterator.all())
    expect(entries.map(entry => entry.map(bytes => Buffer.from(bytes).toString()).join('='))).toEqual([
      'a=1',
      'b=1',
      'c=1'
    ])
  })

  test('gives sublevels their own keys and encodings', async () => {
    const { simulation, open } = host()
    const db = open()
    const sublevel = db.sublevel<string, { n: number }>('meta', { keyEncoding: 'utf8', valueEncoding: 'json' })
    await simulation.settle(sublevel.put('a', { n: 1 }))
    await simulation.settle(db.put(key('a'), key('x')))
    expect(await simulation.settle(sublevel.get('a'))).toEqual({ n: 1 })
    expect(await simulation.settle(sublevel.keys().all())).toEqual(['a'])
  })

  test('locks its directory until the process dies', async () => {
    const { simulation, open, restart } = host()
    await simulation.settle(open().open())
    const second = open()
    await expect(simulation.settle(second.open())).rejects.toMatchObject({ cause: { code: 'LEVEL_LOCKED' } })
    await simulation.settle(restart().open())
  })

  test('returns corrupted data without an error', async () => {
    const { simulation, open, disk, restart } = host()
    await simulation.settle(open().put(key('a'), key('good')))
    disk.corrupt(key('a'), key('bad'))
    expect(Buffer.from((await simulation.settle(restart().get(key('a'))))!).toString()).toBe('bad')
  })
})
