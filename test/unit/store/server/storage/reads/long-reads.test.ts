/**
 * Tests reads of many keys with large values. A response holds the leading values that fit, and always at least one. At
 * most one extra part of the list is read from disk.
 *
 * The tests catch the following mutations: an unlimited response; an empty response when the first value is too large;
 * an unread value reported as absent; reading a limited list in full; reading an unlimited list in part; unlimited
 * concurrent requests.
 */
import { MemoryLevel } from 'memory-level'
import { describe, expect, test } from 'vitest'
import type { Database } from '../../../../../../membership/environment/environment.ts'
import { nextTurn } from '../../../../../../membership/environment/system.ts'
import { WIRE_LIMITS } from '../../../../../../store/protocol/client-messages.ts'
import { ReplicaData } from '../../../../../../store/server/log/replica-data.ts'
import { EffectQueue } from '../../../../../../store/server/replication/protocol/effects.ts'
import { KeyLookup } from '../../../../../../store/server/replication/leader/reads.ts'
import {
  isLongRead,
  KeyReader,
  KEYS_PER_REQUEST_MAX,
  REQUEST_BYTES,
  REQUESTS_AT_ONCE_MAX,
  requestsOf
} from '../../../../../../store/server/storage/reads/key-reader.ts'
import { dataKey, encodeValue } from '../../../../../../store/server/storage/base/layout.ts'
import { DiskTasks } from '../../../../../../store/server/partitions/disk/disk-tasks.ts'
import type { Deleter } from '../../../../../../store/server/storage/database/deleter.ts'
import { StoreReader } from '../../../../../../store/server/storage/reads/reader.ts'
import type { SegmentReader } from '../../../../../../store/server/storage/reads/segment-reader.ts'
import type { StoreIndex } from '../../../../../../store/server/storage/database/store-index.ts'
import { segmentReaderOf, STILL } from '../store-harness.ts'

const LIMIT = WIRE_LIMITS.readBytesMax
const keys = (count: number): Uint8Array[] => Array.from({ length: count }, (_, index) => Buffer.from(`key ${index}`))
const NOTHING_IN_MEMORY = { findItem: () => undefined, keepItem: () => {}, version: 0 }
/** Everything is in the database, and nothing waits for a checkpoint. */
const keyReaderOf = (database: Database): KeyReader =>
  new KeyReader(database, NOTHING_IN_MEMORY, segmentReaderOf(database))

describe('the response to a read of many keys', () => {
  /** Key 0 is in memory with the given size, and the other keys are on disk. */
  function lookup(
    count: number,
    bytesInMemory: number
  ): { lookup: KeyLookup; fetched: (...lengths: (number | null)[]) => (number | null)[] } {
    const copy = new ReplicaData(1, 0, 0, [], { logEntriesMax: 100, logBytesMax: 2 ** 30 })
    const [first] = keys(1)
    const operations = [{ kind: 'put' as const, key: first!, value: new Uint8Array(bytesInMemory) }]
    copy.log.append({
      seq: 1,
      ballot: { epoch: 1, attempt: 1, store: 'a' as never },
      body: { kind: 'write', id: { client: 'c', number: 1, base: 0 }, operations }
    })
    copy.advanceCommit(1)
    const made = new KeyLookup({ kind: 'read', ticket: 1, keys: keys(count) }, copy)
    const out = new EffectQueue()
    made.fetch(out)
    expect(out.take()).toMatchObject([{ kind: 'readKeys', keys: keys(count).slice(1), bytesMax: LIMIT }])
    return {
      lookup: made,
      fetched: (...lengths) => {
        made.keysRead(
          lengths.map((length, index) => (length === null ? null : { value: new Uint8Array(length), seq: index }))
        )
        const answer = made.response()
        if (answer.kind !== 'values') throw new Error('no values')
        expect(answer.versions).toHaveLength(answer.values.length)
        return answer.values.map(value => value?.length ?? null)
      }
    }
  }

  test('has all values that fit, including absent keys', () => {
    expect(lookup(4, 10).fetched(20, null, 30)).toEqual([10, 20, null, 30])
  })

  test('ends with the value that reaches the limit', () => {
    expect(lookup(4, 10).fetched(LIMIT - 11, 1, 30)).toEqual([10, LIMIT - 11, 1])
    expect(lookup(4, 10).fetched(LIMIT - 11, 0, 30)).toEqual([10, LIMIT - 11, 0, 30])
    expect(lookup(3, LIMIT).fetched(1, 1), 'one at least').toEqual([LIMIT])
  })

  test('ends where the disk read ended', () => {
    expect(lookup(4, 10).fetched(20)).toEqual([10, 20])
  })
})

describe('reading from the disk', () => {
  const COUNT = 4 * KEYS_PER_REQUEST_MAX
  /** The keys of each database request. */
  async function reader(valueBytes: number): Promise<{ reader: KeyReader; asked: number[] }> {
    const database = new MemoryLevel<Uint8Array, Uint8Array>({
      storeEncoding: 'view',
      keyEncoding: 'view',
      valueEncoding: 'view'
    })
    await database.open()
    for (const key of keys(COUNT)) {
      const name = dataKey(3, 1, key)
      await database.put(name, encodeValue(name, 7, new Uint8Array(valueBytes)))
    }
    const asked: number[] = []
    const counting = new Proxy(database, {
      get(target, name) {
        if (name === 'getMany')
          return (wanted: Uint8Array[], options: object) => {
            asked.push(wanted.length)
            return target.getMany(wanted, options)
          }
        const value: unknown = Reflect.get(target, name, target)
        return typeof value === 'function' ? (value.bind(target) as unknown) : value
      }
    })
    return { reader: keyReaderOf(counting as unknown as Database), asked }
  }

  test('reads a long list in parts, and stops when it has enough bytes', async () => {
    const { reader: disk, asked } = await reader(1000)
    const wanted = {
      partition: 3,
      dataId: 1,
      keys: [...keys(COUNT), Buffer.from('absent')],
      bytesMax: 1000 * KEYS_PER_REQUEST_MAX + 1
    }
    expect(isLongRead(wanted)).toBe(true)
    const found = await disk.readInParts(wanted)
    expect(found).toHaveLength(2 * KEYS_PER_REQUEST_MAX)
    expect(found.every(item => item!.value.length === 1000 && item!.seq === 7)).toBe(true)
    expect(asked).toEqual([KEYS_PER_REQUEST_MAX, KEYS_PER_REQUEST_MAX])
    const all = await disk.readInParts({ ...wanted, bytesMax: LIMIT })
    expect([all.length, all.at(-1)]).toEqual([COUNT + 1, null])
  })

  test('reads short lists, and lists without a limit, in one request', async () => {
    const { reader: disk, asked } = await reader(10)
    const lists = [
      { partition: 3, dataId: 1, keys: keys(KEYS_PER_REQUEST_MAX), bytesMax: 1 },
      { partition: 3, dataId: 1, keys: keys(COUNT) }
    ]
    expect(lists.map(isLongRead)).toEqual([false, false])
    expect((await disk.read(lists)).map(({ length }) => length)).toEqual([KEYS_PER_REQUEST_MAX, COUNT])
    expect(asked).toEqual([KEYS_PER_REQUEST_MAX + COUNT])
  })
})

describe('many reads of few keys', () => {
  test('are combined into requests of limited size, without splitting or reordering lists', () => {
    const lists = [3, KEYS_PER_REQUEST_MAX - 3, 1, KEYS_PER_REQUEST_MAX, 2 * KEYS_PER_REQUEST_MAX, 2, 2].map(
      (count, partition) => ({ partition, dataId: 1, keys: keys(count) })
    )
    expect(requestsOf(lists).map(question => question.map(({ partition }) => partition))).toEqual([
      [0, 1],
      [2],
      [3],
      [4],
      [5, 6]
    ])
    expect(requestsOf([])).toEqual([])
  })

  test('all run with limited concurrency, and none starts after a stop', async () => {
    const ends: (() => void)[] = []
    let asked = 0
    const database = {
      getMany: async (wanted: readonly Uint8Array[]) => {
        asked++
        await new Promise<void>(resolve => {
          ends.push(resolve)
        })
        return wanted.map(() => undefined)
      }
    }
    const disk = keyReaderOf(database as unknown as Database)
    const reads = Array.from({ length: REQUESTS_AT_ONCE_MAX + 2 }, () =>
      disk.read([{ partition: 3, dataId: 1, keys: keys(1) }])
    )
    const results = Promise.allSettled(reads)
    expect(asked).toBe(REQUESTS_AT_ONCE_MAX)
    ends.shift()!()
    expect(await reads[0]).toEqual([[null]])
    await nextTurn()
    expect(asked).toBe(REQUESTS_AT_ONCE_MAX + 1)
    disk.stop()
    for (const end of ends.splice(0)) end()
    expect((await results).map(({ status }) => status)).toEqual([...reads.slice(1).map(() => 'fulfilled'), 'rejected'])
    expect(asked).toBe(REQUESTS_AT_ONCE_MAX + 1)
  })
})

describe('reads of large values', () => {
  /**
   * Every key points to a value of half of `REQUEST_BYTES`. `loads` has the number of values that each request loaded.
   */
  function largeValues(): { reader: StoreReader; loads: number[] } {
    const pointer = { segment: 1, offset: 0, length: REQUEST_BYTES / 2, checksum: 0 }
    const value = new Uint8Array(pointer.length)
    const database = {
      supports: {},
      getMany: (wanted: Uint8Array[]) => Promise.resolve(wanted.map(key => encodeValue(key, 7, pointer)))
    }
    const loads: number[] = []
    const segments = {
      protect: (work: () => unknown) => work(),
      load: (records: unknown[]) => {
        loads.push(records.length)
        return Promise.resolve(records.map(() => ({ value, seq: 7 })))
      }
    }
    const index = NOTHING_IN_MEMORY
    return {
      reader: new StoreReader(
        database as unknown as Database,
        index as unknown as StoreIndex,
        segments as unknown as SegmentReader,
        STILL
      ),
      loads
    }
  }

  test('are loaded a few at a time, and all complete', async () => {
    const { reader, loads } = largeValues()
    const answered: number[] = []
    const clock = { now: () => 0, wallNow: () => 0, setTimer: () => () => {} }
    const work = new DiskTasks({ reader, deleter: {} as Deleter }, clock, {
      isCancelled: () => false,
      found: partition => {
        answered.push(partition)
      },
      failed: cause => {
        throw cause as Error
      }
    })
    for (let partition = 0; partition < 5; partition++)
      work.perform(partition, { kind: 'readKeys', token: 1, dataId: 1, keys: keys(1) })
    work.flush()
    await expect.poll(() => answered).toEqual([0, 1, 2, 3, 4])
    expect(loads).toEqual([2, 2, 1])
  })

  test("stop at their list's limit, and are complete without a limit", async () => {
    const { reader, loads } = largeValues()
    expect(
      await reader.fetchFirst({ partition: 3, dataId: 1, keys: keys(100), bytesMax: REQUEST_BYTES + 1 })
    ).toHaveLength(3)
    expect((await reader.fetch([{ partition: 3, dataId: 1, keys: keys(5) }]))[0]).toHaveLength(5)
    expect(loads).toEqual([3, 5])
  })
})
