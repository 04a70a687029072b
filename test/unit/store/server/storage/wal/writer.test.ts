/**
 * Tests group commit (rule S8): one frame at a time holds all pending writes, it is synced if any of them requires
 * that, and nothing is written after an error.
 */
import { describe, expect, test } from 'vitest'
import { nextTurn } from '../../../../../../membership/environment/system.ts'
import type { StoreWrite } from '../../../../../../store/server/log/store-writes.ts'
import { BodyBytes } from '../../../../../../store/server/log/body-bytes.ts'
import { NO_BALLOT } from '../../../../../../store/server/log/entries.ts'
import { packItems } from '../../../../../../store/server/log/item-block.ts'
import { DatabaseSegments } from '../../../../../../store/server/storage/segments/database-segments.ts'
import { visitFrame } from '../../../../../../store/server/storage/wal/frames.ts'
import { LargeWrites } from '../../../../../../store/server/storage/base/large-writes.ts'
import { Journal } from '../../../../../../store/server/storage/wal/journal.ts'
import {
  appendTo,
  type SegmentAppender,
  type SegmentStore
} from '../../../../../../store/server/storage/segments/segment-store.ts'
import { Wal } from '../../../../../../store/server/storage/wal/wal.ts'
import { StoreWriter } from '../../../../../../store/server/storage/wal/writer.ts'
import { memoryDatabase, STILL } from '../store-harness.ts'
import { completeWith } from '../../../../../../store/server/storage/base/completions.ts'

/** The time in milliseconds, as the writer sees it. */
let now = 0

/** A disk call: a frame write or, if it has no keys, a sync. */
interface Batch {
  readonly keys: readonly string[]
  readonly sync: boolean
  readonly end: (error?: Error) => void
}

/** A writer whose disk calls complete when the test releases them. `pages` are added to the next batch. */
async function writing(): Promise<{
  writer: StoreWriter
  journal: Journal
  batches: Batch[]
  pages: string[]
  failures: unknown[]
}> {
  const batches: Batch[] = []
  const pages: string[] = []
  const failures: unknown[] = []
  const call = (keys: string[], sync: boolean): Promise<void> =>
    new Promise((resolve, reject) => {
      batches.push({
        keys,
        sync,
        end: error => {
          if (error === undefined) resolve()
          else reject(error)
        }
      })
    })
  const appender: SegmentAppender = {
    write(_offset, frame, sync, done) {
      const keys: string[] = []
      visitFrame(frame as Buffer, {
        change: key => {
          keys.push(key.toString())
        }
      })
      completeWith(call(keys, sync), done)
    },
    sync: () => call([], true),
    close: () => Promise.resolve()
  }
  const segments = {
    read: () => Promise.resolve(0),
    append: () => Promise.resolve(appender)
  } as unknown as SegmentStore
  const wal = await Wal.recover(
    { segments, clock: STILL, largeWrites: new LargeWrites(STILL), salt: 1, written() {} },
    { segment: 1, offset: 0 },
    new Map([[1, 0]]),
    () => Promise.resolve()
  )
  const journal = new Journal({
    wal,
    valueBytesMin: Infinity,
    segmentBytes: () => Infinity,
    backpressure: () => undefined
  })
  const collect = (): void => {
    for (const page of pages.splice(0)) journal.put(Buffer.from(page), 1)
  }
  const failed = (error: unknown): void => {
    failures.push(error)
  }
  return {
    writer: new StoreWriter({ journal, bodies: new BodyBytes(), clock: { now: () => now }, collect, failed }),
    journal,
    batches,
    pages,
    failures
  }
}

const item = (key: string): StoreWrite[] => [
  { kind: 'item', dataId: 1, key: Buffer.from(key), value: Buffer.from('v'), seq: 1 }
]
const turn = (): Promise<void> =>
  new Promise(resolve => {
    setImmediate(resolve)
  })

describe('StoreWriter', () => {
  test('groups writes that arrive during a commit into the next batch, and acknowledges them in order', async () => {
    const { writer, batches } = await writing()
    const done: string[] = []
    for (const name of 'ab')
      writer.persist(0, item(name), () => {
        done.push(name)
      })
    writer.flush()
    await turn()
    for (const name of 'cd')
      writer.persist(0, item(name), () => {
        done.push(name)
      })
    writer.flush()
    expect(batches.map(({ keys, sync }) => [keys.length, sync])).toEqual([[2, true]])
    expect(done).toEqual([])
    batches[0]!.end()
    await turn()
    expect(done).toEqual(['a', 'b'])
    expect(batches.map(({ keys, sync }) => [keys.length, sync])).toEqual([
      [2, true],
      [2, true]
    ])
    batches[1]!.end()
    await turn()
    expect(done).toEqual(['a', 'b', 'c', 'd'])
  })

  test('batches the writes of one turn, and does not start the batch after a stop', async () => {
    const { writer, batches } = await writing()
    const write = (name: string): void => {
      writer.persist(0, item(name), () => {})
      writer.flush()
    }
    for (const name of 'ab') write(name)
    expect(batches).toEqual([])
    await turn()
    batches[0]!.end()
    await turn()
    write('c')
    await writer.stop()
    await turn()
    expect(batches.map(({ keys }) => keys.length)).toEqual([2])
  })

  test('commits rebalance stats in the same batch as the writes that they count, however the batch starts (S11)', async () => {
    const { writer, batches, pages } = await writing()
    writer.persist(0, item('a'), () => {})
    writer.flush()
    await turn()
    writer.persist(0, item('b'), () => {})
    pages.push('page')
    // The previous commit starts the next commit itself, before anything can call flush.
    batches[0]!.end()
    await turn()
    expect(batches[1]!.keys.at(-1)).toBe('page')
  })

  test('makes an empty persist wait for earlier writes, without writing anything', async () => {
    const { writer, batches } = await writing()
    const done: string[] = []
    writer.persist(0, item('a'), () => {
      done.push('a')
    })
    writer.flush()
    writer.persist(0, [], () => {
      done.push('empty')
    })
    writer.flush()
    await turn()
    expect(done).toEqual([])
    batches[0]!.end()
    await turn()
    expect([done, batches.length]).toEqual([['a', 'empty'], 1])
  })

  test('syncs a batch only if required, and then also syncs all earlier batches', async () => {
    const events: string[] = []
    const { writer, batches } = await writing()
    const written = async (names: string, synced: readonly boolean[]): Promise<void> => {
      for (const [index, name] of [...names].entries())
        writer.persist(
          0,
          name === '-' ? [] : item(name),
          () => {
            events.push(name)
          },
          synced[index]
        )
      writer.flush()
      await turn()
      for (let batch; (batch = batches.shift()) !== undefined; await turn()) {
        events.push(
          batch.keys.length === 0 ? 'sync' : `${batch.sync ? 'synced write' : 'write'} of ${batch.keys.length}`
        )
        batch.end()
      }
    }
    await written('a', [false])
    await written('bc', [false, true])
    await written('d', [false])
    // This persist writes nothing, but requires the earlier writes to be synced.
    await written('-', [true])
    await written('-', [true])
    await written('e', [true])
    expect(events).toEqual([
      'write of 1',
      'a',
      'write of 2',
      'sync',
      'b',
      'c',
      'write of 1',
      'd',
      'sync',
      '-',
      '-',
      'synced write of 1',
      'e'
    ])
  })

  test('stops writing and acknowledging after an error, and reports the error once', async () => {
    const { writer, batches, failures } = await writing()
    const done: string[] = []
    writer.persist(0, item('a'), () => {
      done.push('a')
    })
    writer.flush()
    await turn()
    writer.persist(0, item('b'), () => {
      done.push('b')
    })
    batches[0]!.end(new Error('no space left'))
    await turn()
    writer.persist(0, item('c'), () => {
      done.push('c')
    })
    writer.flush()
    await turn()
    expect([done, batches.length, failures.length]).toEqual([[], 1, 1])
  })
})

test('counts the batch in flight as unwritten bytes', async () => {
  const { writer, batches } = await writing()
  const item = (bytes: number): StoreWrite => ({
    kind: 'item',
    dataId: 1,
    key: Buffer.alloc(10),
    value: Buffer.alloc(bytes),
    seq: 1
  })
  expect(writer.unwrittenBytes).toBe(0)
  writer.persist(1, [item(1000)], () => {})
  expect(writer.unwrittenBytes).toBeGreaterThan(1000)
  writer.flush()
  await nextTurn()
  writer.persist(1, [item(5000), item(5000)], () => {})
  expect(writer.unwrittenBytes).toBeGreaterThan(11_000)
  expect(writer.unwrittenBytes).toBeLessThan(11_500)
  batches[0]!.end()
  await nextTurn()
  expect(writer.unwrittenBytes).toBeLessThan(10_500)
  batches[1]!.end()
  await nextTurn()
  expect(writer.unwrittenBytes).toBe(0)
})

test('counts a record once while it waits to be logged and applied', async () => {
  const { writer, journal, batches } = await writing()
  const [key, value] = [Buffer.from('key'), Buffer.from('value')]
  const put = { kind: 'put', key, value, expires: 1000 } as const
  const body = { kind: 'write', id: { client: 'c', number: 1, base: 0 }, operations: [put, put, put] } as const
  const countAfter = (write: StoreWrite): number => {
    writer.persist(1, [write], () => {})
    return journal.unwrittenRecords
  }
  expect(countAfter({ kind: 'entry', dataId: 1, entry: { seq: 1, ballot: NO_BALLOT, body } })).toBe(3)
  writer.flush()
  await nextTurn()
  expect(countAfter({ kind: 'apply', dataId: 1, first: 1, bodies: [body], changes: 3 })).toBe(3)
  const item = { key, value, seq: 1 }
  expect(countAfter({ kind: 'item', dataId: 2, ...item })).toBe(4)
  expect(countAfter({ kind: 'items', dataId: 2, block: packItems([item, item]) })).toBe(6)
  for (const [index, left] of [6, 0].entries()) {
    batches[index]!.end()
    await nextTurn()
    expect(journal.unwrittenRecords).toBe(left)
  }
})

test('records the latency of synced and unsynced batches separately, and ignores failed batches', async () => {
  const { writer, batches } = await writing()
  for (const [ms, synced] of [
    [3, true],
    [40, false],
    [5, true]
  ] as const) {
    writer.persist(0, item('a'), () => {}, synced)
    writer.flush()
    await turn()
    now += ms
    for (let batch; (batch = batches.shift()) !== undefined; await turn()) batch.end()
  }
  writer.persist(0, item('a'), () => {})
  writer.flush()
  await turn()
  batches.at(-1)!.end(new Error('full'))
  await turn()
  expect(writer.times).toMatchObject({ synced: { count: 2, totalMs: 8 }, unsynced: { count: 1, totalMs: 40 } })
})

test('syncs earlier database batches before it syncs a segment that is stored in the database', async () => {
  const database = memoryDatabase()
  await database.open()
  const events: string[] = []
  const syncEarlier = async (): Promise<void> => {
    await turn()
    events.push('earlier')
  }
  const appender = await new DatabaseSegments({ database, clock: STILL, syncEarlier }).append(1, 0)
  database.on('write', () => {
    events.push('batch')
  })
  await appendTo(appender, 0, Buffer.from('frame'), false)
  await appender.sync()
  expect(events).toEqual(['earlier', 'batch', 'earlier', 'batch'])
})
