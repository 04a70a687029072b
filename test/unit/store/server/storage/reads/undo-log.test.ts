/** The undo log (rule B3), compared with copies of a map, while views open and close and layers spill and merge. */
import { describe, expect, test, vi } from 'vitest'
import { type Database, SeededRandom } from '../../../../../../membership/environment/index.ts'
import { type DatabaseChange, SLICE_RECORDS, writeBatch } from '../../../../../../store/server/storage/base/batches.ts'
import { BINARY, decodeUndo, encodeUndo, ranges, undoKey } from '../../../../../../store/server/storage/base/layout.ts'
import { recordsOf } from '../../../../../../store/server/storage/reads/record-source.ts'
import { UndoLog, type UndoView } from '../../../../../../store/server/storage/reads/undo-log.ts'
import { scaled } from '../../../../../effort.ts'
import { ifExtended } from '../../../../../extended.ts'
import { memoryDatabase, STILL } from '../store-harness.ts'

const bytes = (given: string): Buffer => Buffer.from(given, 'latin1')
const text = (given: Uint8Array): string => Buffer.from(given).toString('latin1')
const keyOf = (index: number): string => `d${1000 + index}`

class Subject {
  readonly database: Database
  readonly log: UndoLog
  readonly state = new Map<string, string>()
  /** The deletions that the compactor was told about. */
  reported = 0
  readonly emptied = vi.fn()

  constructor(memoryBytesMax: number, database = memoryDatabase()) {
    this.database = database
    const compactor = {
      wrote: () => {},
      emptied: this.emptied,
      deleted: (_now: number, _first: Uint8Array, _last?: Uint8Array, count = 1) => void (this.reported += count)
    }
    const records = recordsOf(database)
    this.log = new UndoLog({ database, records, clock: STILL, compactor, keysPerRequest: 7 }, memoryBytesMax)
  }

  async write(writes: readonly (readonly [string, string | null])[]): Promise<void> {
    const changes = writes.map(([key, value]): DatabaseChange => [bytes(key), value === null ? null : bytes(value)])
    await this.log.save(
      changes.map(([key]) => key),
      keys => recordsOf(this.database).getMany(keys)
    )
    await writeBatch(this.database, STILL, changes, false)
    for (const [key, value] of writes) {
      if (value === null) this.state.delete(key)
      else this.state.set(key, value)
    }
  }

  writeAll(count: number, value: string): Promise<void> {
    return this.write(Array.from({ length: count }, (_, index) => [keyOf(index), value]))
  }

  async storedCount(): Promise<number> {
    return (await this.database.keys({ ...ranges.undo, ...BINARY }).all()).length
  }
}

async function checkView(
  view: UndoView,
  state: Map<string, string>,
  keys: number,
  random: SeededRandom
): Promise<void> {
  const wanted = Array.from({ length: 10 }, () => keyOf(random.below(keys)))
  const found = await view.getMany(wanted.map(bytes))
  expect(found.map(record => record && text(record))).toEqual(wanted.map(key => state.get(key)))

  const from = random.below(keys)
  const [gte, lt, reverse] = [keyOf(from), keyOf(from + 1 + random.below(keys)), random.below(2) === 0]
  const entries: string[][] = []
  for await (const page of view.pages({ gte: bytes(gte), lt: bytes(lt), reverse }, 10 ** (1 + random.below(5))))
    for (const [key, record] of page) if (record !== null) entries.push([text(key), text(record)])
  const expected = [...state].filter(([key]) => key >= gte && key < lt).sort(([a], [b]) => (a < b ? -1 : 1))
  expect(entries).toEqual(reverse ? expected.reverse() : expected)
}

test.each(Array.from({ length: scaled(ifExtended(24, 6)) }, (_, seed) => seed))(
  'every view keeps its moment (seed %i)',
  async seed => {
    const random = new SeededRandom(seed)
    const keys = seed % 6 === 5 ? 2500 : 40
    const memoryBytesMax = [0, keys * 30, keys * 150, Infinity][seed % 4]!
    const subject = new Subject(memoryBytesMax)
    const views: [UndoView, Map<string, string>][] = []
    const closing: Promise<void>[] = []
    for (let step = 0; step < (keys > 40 ? 25 : 80); step++) {
      if (random.below(3) === 0) views.push([subject.log.open(), new Map(subject.state)])
      // The next write and reads overlap the merge that this starts.
      if (random.below(4) === 0)
        for (const [view] of views.splice(random.below(views.length + 1), 1)) closing.push(view.close())
      const writes = Array.from(
        { length: random.below(keys) },
        () => [keyOf(random.below(keys)), random.below(3) === 0 ? null : `${step}`] as const
      )
      await Promise.all([subject.write(writes), ...views.map(([view, state]) => checkView(view, state, keys, random))])
      expect(subject.log.memoryBytes).toBeLessThanOrEqual(memoryBytesMax)
    }
    await Promise.all([...closing, ...views.map(([view]) => view.close())])
    expect([await subject.storedCount(), subject.log.memoryBytes]).toEqual([0, 0])
  }
)

test('saves a change once, however many views are open', async () => {
  const subject = new Subject(0)
  for (let index = 0; index < 10; index++) {
    subject.log.open()
    await subject.write([[`e${index}`, 'between the views']])
  }
  for (const value of ['first', 'second']) await subject.writeAll(100, value)
  expect(await subject.storedCount()).toBe(110)
})

test('keeps one state per key for a long view, however many short views have come and gone', async () => {
  const subject = new Subject(0)
  subject.log.open()
  for (let round = 0; round < 5; round++) {
    const short = subject.log.open()
    await subject.writeAll(100, `${round}`)
    await short.close()
  }
  expect(await subject.storedCount()).toBe(100)
})

test.each([false, true])('does not read a deleted range once per page (reverse: %s)', async reverse => {
  const subject = new Subject(Infinity)
  await subject.writeAll(100, 'old')
  const view = subject.log.open()
  await subject.write(Array.from({ length: 98 }, (_, index) => [keyOf(1 + index), null]))
  const iterator = vi.spyOn(subject.database, 'iterator')
  const pages = []
  for await (const page of view.pages({ ...ranges.data, reverse }, 30)) pages.push(page)
  expect(pages.flat()).toHaveLength(100)
  expect(pages.length).toBeGreaterThan(20)
  expect(iterator.mock.calls.length).toBeLessThan(8)
})

test('a read waits for one step of a deletion, however many views close meanwhile', async () => {
  const subject = new Subject(0)
  const long = subject.log.open()
  await subject.writeAll(3 * SLICE_RECORDS, 'new')
  const [view, ...short] = Array.from({ length: 10 }, () => subject.log.open())
  const closed = [long, ...short].map(other => other.close())
  await view!.getMany([bytes(keyOf(0))])
  expect(subject.reported).toBe(SLICE_RECORDS)
  await Promise.all(closed)
})

test('tells the compactor about its deletions, and when nothing is left', async () => {
  const subject = new Subject(0)
  const first = subject.log.open()
  await subject.writeAll(100, 'first')
  const second = subject.log.open()
  await subject.writeAll(10, 'second')
  await first.close()
  expect([subject.reported, subject.emptied.mock.calls]).toEqual([100, []])
  await second.close()
  expect([subject.reported, subject.emptied.mock.calls]).toEqual([110, [[ranges.undo]]])
})

test('deletes the layers of an earlier run, and does not mistake them for new ones', async () => {
  const earlier = new Subject(0)
  for (const value of ['first', 'second', 'third']) {
    earlier.log.open()
    await earlier.writeAll(1500, value)
  }
  const later = new Subject(0, earlier.database)
  const deleted = later.log.deleteLeftovers()
  const view = later.log.open()
  await Promise.all([deleted, later.writeAll(10, 'fourth')])
  await checkView(view, earlier.state, 20, new SeededRandom(1))
  expect(await later.storedCount()).toBe(10)
})

describe('a stored state', () => {
  const key = undoKey(1, bytes('key'))

  test('has the recorded format', () => {
    const records = [key, encodeUndo(key, bytes('old')), encodeUndo(key, null)]
    expect(records.map(record => Buffer.from(record).toString('hex'))).toMatchInlineSnapshot(`
      [
        "75000000016b6579",
        "6f6c64d8801a92",
        "308db6cf",
      ]
    `)
  })

  test('is verified, also if it stands for an absent key', () => {
    expect(() => decodeUndo(undoKey(2, bytes('key')), encodeUndo(key, null))).toThrow(
      expect.objectContaining({ code: 'STORE_DIRECTORY_DAMAGED' })
    )
  })
})
