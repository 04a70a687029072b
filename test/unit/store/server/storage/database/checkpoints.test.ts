/** When checkpoints are due, and how a large one shares the event loop. */
import { expect, test, vi } from 'vitest'
import type { Clock } from '../../../../../../membership/environment/index.ts'
import { SeededRandom } from '../../../../../../membership/environment/seeded-random.ts'
import { silentLog } from '../../../../../../membership/environment/system.ts'
import { BodyBytes } from '../../../../../../store/server/log/body-bytes.ts'
import { SLICE_RECORDS } from '../../../../../../store/server/storage/base/batches.ts'
import { UpdateBuilder } from '../../../../../../store/server/storage/database/update-builder.ts'
import { openStore } from '../../../../../../store/server/storage/directory/open.ts'
import { extendedCases } from '../../../../../extended.ts'
import { keyIndexProblem, readPage } from '../reads/page-harness.ts'
import { memoryDatabase, STILL } from '../store-harness.ts'

async function start() {
  const database = memoryDatabase()
  const counts = { nowMs: 0, turns: 0 }
  const clock: Clock = {
    ...STILL,
    now: () => counts.nowMs,
    afterTurn: callback => {
      counts.turns++
      setImmediate(callback)
    }
  }
  const { engine } = await openStore(
    { database, clock, random: new SeededRandom(1), log: silentLog },
    { directory: 'here', clusterName: 'test', durability: 'sync', bootId: undefined, logDiskBytes: 2 ** 30 }
  )
  engine.start({ dropValues: () => {}, failed: error => expect.unreachable(String(error)) })
  /** Writes `count` keys of 5 bytes, with values of `valueBytes`, in one frame. */
  const write = async (count: number, valueBytes: number, dataId = 1, first = 0): Promise<void> => {
    const value = Buffer.alloc(valueBytes)
    const keys = Array.from({ length: count }, (_, index) => Buffer.from(String(first + index).padStart(5)))
    engine.journal.add(
      0,
      keys.map(key => ({ kind: 'item', dataId, key, value, seq: 1 })),
      new BodyBytes()
    )
    await engine.journal.commit(true)
  }
  /** Advances the clock, and waits for the background work that becomes due. */
  const finishAfter = async (ms: number): Promise<void> => {
    engine.tick((counts.nowMs += ms))
    await engine.stop()
  }
  return { database, engine, counts, write, finishAfter }
}

test.each([
  { load: 'light', keys: 100, bytesPerKey: 5 + 2 },
  { load: 'heavy', keys: 3000, bytesPerKey: 0 }
])('after 1.2 s of $load load, the database has $bytesPerKey bytes per key', async ({ keys, bytesPerKey }) => {
  const { engine, counts, write, finishAfter } = await start()
  await write(keys, 1)
  counts.nowMs += 600
  await write(keys, 2)
  await finishAfter(600)
  expect(engine.liveBytes).toBe(keys * bytesPerKey)
})

test('a checkpoint follows a second after a heavy load', async () => {
  const { engine, write, finishAfter } = await start()
  await write(3000, 1)
  await finishAfter(1000)
  expect(engine.liveBytes).toBe(3000 * 6)
})

test.each([false, true])('a large memtable is written early only if a scan has examined it (%s)', async scans => {
  const { engine, write, finishAfter } = await start()
  await write(5000, 1)
  if (scans) await readPage(engine, new Map([[0, 1]]))
  await finishAfter(0)
  expect(engine.liveBytes).toBe(scans ? 5000 * 6 : 0)
})

test.each([
  { partitions: [1], isDue: false },
  { partitions: [1, 2], isDue: true }
])('a page of $partitions has the changes of another replica written early: $isDue', async ({ partitions, isDue }) => {
  const { engine, write, finishAfter } = await start()
  await write(5000, 1)
  await readPage(engine, new Map(partitions.map(partition => [partition, 1])))
  await finishAfter(0)
  expect(engine.liveBytes).toBe(isDue ? 5000 * 6 : 0)
})

test('a checkpoint works in slices, and indexes a key that two replicas change in different slices', async () => {
  const { database, engine, counts, write } = await start()
  const reads = vi.spyOn(database, 'getMany')
  for (const dataId of [1, 2]) await write(2 * SLICE_RECORDS, 1, dataId)
  await engine.checkpoint()
  expect(reads.mock.calls.map(([keys]) => keys.length)).toEqual(Array(4).fill(SLICE_RECORDS))
  // The memtable has four slices. The batch has these, two of the key index, and one with the checkpoint's records.
  expect(counts.turns).toBe(3 + 6)
  expect(keyIndexProblem(await database.iterator<Uint8Array, Uint8Array>({}).all())).toBeUndefined()
})

test.each([1, ...extendedCases(2, 3)])(
  'seed %i: a log that is ahead keeps pace with the slices of the checkpoints',
  async seed => {
    const { engine, write, finishAfter } = await start()
    const random = new SeededRandom(seed)
    const backlogMax = 64 * 1024
    const batched = vi.spyOn(UpdateBuilder.prototype, 'item').mock.calls
    let [written, waits] = [0, 0]
    while (written < 1.5 * backlogMax) {
      const [keys, before] = [Math.ceil(random.next() * 3 * SLICE_RECORDS), batched.length]
      await write(keys, 64, 1, written)
      // Up to 64 KiB of frames are not indexed yet, and so not counted.
      expect(written - batched.length, 'the keys that a frame found waiting').toBeLessThan(backlogMax + 1024)
      expect(batched.length - before, 'the keys that it waited for').toBeLessThan(backlogMax / 4)
      written += keys
      if (batched.length > before) waits++
    }
    expect(waits).toBeGreaterThan(5)
    await finishAfter(2000)
    expect(engine.liveBytes).toBe(written * (5 + 64))
  }
)

test('a checkpoint reads nothing for the ascending keys of the only replica, and reads what it overwrites', async () => {
  const { database, engine, write } = await start()
  const reads = vi.spyOn(database, 'getMany')
  await write(100, 1)
  await engine.checkpoint()
  expect(reads).not.toHaveBeenCalled()
  await write(300, 2)
  await engine.checkpoint()
  expect(reads.mock.calls.map(([keys]) => keys.length)).toEqual([100])
  expect(engine.liveBytes).toBe(300 * 7)
  expect(keyIndexProblem(await database.iterator<Uint8Array, Uint8Array>({}).all())).toBeUndefined()
})
