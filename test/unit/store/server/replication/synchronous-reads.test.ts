/**
 * Small reads run on the event loop while they are fast, for part of a turn. All other reads use threads. Only the
 * latency differs.
 *
 * Mutations caught: no limit per turn or per key list; the mean latency is ignored or computed per list; a single slow
 * read counts as the mean, or a very slow read gets no extra backoff; synchronous reads are never tried again; results
 * are delivered before all reads finish; databases without synchronous reads are asked for them.
 */
import { describe, expect, test, vi } from 'vitest'
import type { Database } from '../../../../../membership/environment/environment.ts'
import { DiskTasks } from '../../../../../store/server/partitions/disk/disk-tasks.ts'
import type { ReplicaInput } from '../../../../../store/server/replication/state/inputs.ts'
import { StoreReader } from '../../../../../store/server/storage/reads/reader.ts'
import type { Deleter } from '../../../../../store/server/storage/database/deleter.ts'
import { KEYS_PER_REQUEST_MAX } from '../../../../../store/server/storage/reads/key-reader.ts'
import { encodeValue } from '../../../../../store/server/storage/base/layout.ts'
import { FAST_MS, STALL_MS, STALLED_MS, THREADS_MS } from '../../../../../store/server/storage/reads/read-cost.ts'
import type { StoreIndex } from '../../../../../store/server/storage/database/store-index.ts'
import { segmentReaderOf } from '../storage/store-harness.ts'

const bytes = (text: string): Uint8Array => Buffer.from(text)

/** A disk whose synchronous reads take `tookMs`. If there is a value `inMemory`, every key has that. */
function disk({ getSync = true, tookMs = (): number => 0, inMemory = undefined as Uint8Array | undefined } = {}) {
  let nowMs = 1000
  const record = (key: Uint8Array): Uint8Array => encodeValue(key, 7, bytes('value'))
  const item = inMemory && Buffer.from(encodeValue(bytes('key'), 7, inMemory))
  const read = { atOnce: 0, byThreads: 0 }
  const database = {
    supports: { getSync },
    getSync(key: Uint8Array) {
      nowMs += tookMs()
      read.atOnce++
      return record(key)
    },
    getMany(keys: Uint8Array[]) {
      read.byThreads += keys.length
      return Promise.resolve(keys.map(record))
    }
  } as unknown as Database
  const found: { partition: number; token: number; values: number }[] = []
  const failures: unknown[] = []
  const clock = { now: () => nowMs, wallNow: () => 0, setTimer: () => () => {} }
  const reader = new StoreReader(
    database,
    {
      findItem: () => item && { bytes: item, keyEnd: 0, end: item.length },
      keepItem: () => {},
      version: 0
    } as unknown as StoreIndex,
    segmentReaderOf(database),
    clock
  )
  const work = new DiskTasks({ reader, deleter: {} as Deleter }, clock, {
    isCancelled: () => false,
    found: (partition, input) => {
      const { token, values } = input as ReplicaInput & { kind: 'keysRead' }
      found.push({ partition, token, values: values.length })
    },
    failed: cause => {
      failures.push(cause)
    }
  })
  let tokens = 0
  return {
    work,
    read,
    found,
    failures,
    pass: (ms: number) => {
      nowMs += ms
    },
    /** Starts reads in one turn, and returns how many completed within it. */
    turn(count: number, keys = 1, bytesMax?: number): number {
      const before = found.length
      for (let index = 0; index < count; index++) {
        const wanted = Array.from({ length: keys }, (_, number) => bytes(`key ${number}`))
        work.perform(3, {
          kind: 'readKeys',
          token: ++tokens,
          dataId: 1,
          keys: wanted,
          ...(bytesMax === undefined ? {} : { bytesMax })
        })
      }
      work.flush()
      return found.length - before
    }
  }
}

describe('reads from memory', () => {
  test('complete within the turn, even if the database has no synchronous reads', () => {
    const { turn, read } = disk({ getSync: false, inMemory: bytes('value') })
    expect([turn(20, 3), read]).toEqual([20, { atOnce: 0, byThreads: 0 }])
  })

  test('keep to the limit on bytes if the values are large', () => {
    const { turn, found } = disk({ inMemory: new Uint8Array(100_000) })
    turn(1, 16, 150_000)
    expect(found).toMatchObject([{ values: 2 }])
  })
})

describe('synchronous reads', () => {
  test('complete within the turn, in order', () => {
    const { turn, found, read } = disk()
    expect(turn(20, 3)).toBe(20)
    expect(found).toEqual(Array.from({ length: 20 }, (_, index) => ({ partition: 3, token: index + 1, values: 3 })))
    expect(read).toEqual({ atOnce: 60, byThreads: 0 })
  })

  test('are left to threads if the database has none, or if the key list is long', async () => {
    for (const { getSync, keys, bytesMax } of [
      { getSync: false, keys: 1 },
      { getSync: true, keys: KEYS_PER_REQUEST_MAX + 1 },
      { getSync: true, keys: KEYS_PER_REQUEST_MAX + 1, bytesMax: 1e6 }
    ]) {
      const { turn, work, found, read } = disk({ getSync })
      expect(turn(2, keys, bytesMax)).toBe(0)
      await vi.waitUntil(() => found.length === 2)
      await work.stop()
      expect(read).toEqual({ atOnce: 0, byThreads: 2 * keys })
      expect(found.map(({ token, values }) => [token, values])).toEqual([
        [1, keys],
        [2, keys]
      ])
    }
  })

  test('take a limited part of a turn; threads make the other reads of that turn', async () => {
    const { turn, work, found, read } = disk({ tookMs: () => FAST_MS / 2 })
    const count = 120
    const atOnce = turn(count)
    expect(atOnce).toBeGreaterThan(10)
    expect(atOnce).toBeLessThan(count)
    expect(turn(atOnce)).toBe(atOnce)
    await work.stop()
    expect(read).toEqual({ atOnce: 2 * atOnce, byThreads: count - atOnce })
    expect(new Set(found.map(({ token }) => token)).size).toBe(count + atOnce)
  })

  test('are left to threads while they are slow on average, and are tried again later', () => {
    let tookMs = 2 * FAST_MS
    const { turn, read, pass } = disk({ tookMs: () => tookMs })
    while (turn(1) === 1) expect(read.atOnce).toBeLessThan(100)
    const first = read.atOnce
    expect(turn(10)).toBe(0)
    pass(THREADS_MS)
    while (turn(1) === 1) expect(read.atOnce).toBeLessThan(2 * first)
    expect(read.atOnce).toBeGreaterThan(first)
    pass(THREADS_MS)
    tookMs = FAST_MS / 10
    for (let turns = 0; turns < 100; turns++) expect(turn(1)).toBe(1)
  })

  test('stop once they have enough bytes', () => {
    const { turn, found, read } = disk()
    expect(turn(1, 10, 3 * bytes('value').length - 1)).toBe(1)
    expect([found[0]!.values, read.atOnce]).toEqual([3, 3])
  })

  test('continue after a single slow read, which the machine may have caused', () => {
    let reads = 0
    const { turn } = disk({ tookMs: () => (++reads % 50 === 0 ? STALL_MS - 1 : 0.005) })
    for (let turns = 0; turns < 200; turns++) expect(turn(1)).toBe(1)
  })

  test('back off for longer after a read so slow that the device may be hanging', () => {
    let tookMs = STALL_MS
    const { turn, pass } = disk({ tookMs: () => tookMs })
    expect(turn(1)).toBe(1)
    tookMs = 0.005
    expect(turn(3)).toBe(0)
    pass(STALLED_MS - 1)
    expect(turn(1)).toBe(0)
    pass(1)
    expect(turn(3)).toBe(3)
  })

  test('are judged by their time per key', () => {
    const { turn } = disk({ tookMs: () => FAST_MS / 2 })
    for (let turns = 0; turns < 100; turns++) expect(turn(1, KEYS_PER_REQUEST_MAX)).toBe(1)
  })

  test('that fail are reported once as a disk failure, and the turn returns no results', () => {
    const error = new Error('LEVEL_CORRUPTION')
    let reads = 0
    const { turn, failures, found } = disk({
      tookMs: () => {
        if (++reads === 3) throw error
        return 0
      }
    })
    expect(turn(5)).toBe(0)
    expect([failures, found]).toEqual([[error], []])
  })
})
