/**
 * Tests the damage that opening a data directory detects (rule S8): a corrupt or misplaced record, a gap in a log, and
 * a lost batch that is followed by later batches.
 *
 * The tests catch the following mutations: not verifying checksums; a checksum that does not cover the key; not
 * checking batch numbers; restarting batch numbers after a restart; not capping the size that a huge batch counts for;
 * mistaking a full disk or another layout version for damage.
 */
import { describe, expect, test } from 'vitest'
import type { Database } from '../../../../../../membership/environment/environment.ts'
import { SeededRandom } from '../../../../../../membership/environment/seeded-random.ts'
import { decodeBody, encodeBody } from '../../../../../../store/server/log/entry-codec.ts'
import { type Entry, NO_BALLOT, withoutValues } from '../../../../../../store/server/log/entries.ts'
import type { DurableState } from '../../../../../../store/server/log/store-writes.ts'
import type { StoreId } from '../../../../../../membership/model/configuration.ts'
import { BatchChain, checkBatchNumbers } from '../../../../../../store/server/storage/base/batch-chain.ts'
import {
  batchKey,
  BINARY,
  checkpointKey,
  dataKey,
  decodeIdentity,
  decodeValue,
  encodeRecord,
  encodeValue,
  identityKey,
  logKey,
  numberOfBatch,
  ranges,
  segmentKey,
  stateKey
} from '../../../../../../store/server/storage/base/layout.ts'
import type { OpenedStore, RunSettings } from '../../../../../../store/server/storage/directory/open.ts'
import { StoppedDirectory } from '../../../../../../store/testing/verify/stopped-directory.ts'
import { commit, memoryDatabase as fresh, opened } from '../store-harness.ts'

const PARTITION = 7
const COPY = 1
const bytes = (text: string): Uint8Array => Buffer.from(text)
const group = {
  generation: 0,
  members: ['a', 'b', 'c'] as StoreId[],
  base: 0,
  previous: { ballot: NO_BALLOT, seq: 0 },
  epoch: 1
}
const stateAt = (applied: number): DurableState => ({
  group,
  promised: NO_BALLOT,
  dataId: COPY,
  nextDataId: 2,
  compactedIndex: 0,
  time: 0,
  applied,
  slot: undefined
})

function entryOf(seq: number): Entry {
  const id = { client: 'client', number: seq, base: 0 }
  return {
    seq,
    ballot: { epoch: 1, attempt: 1, store: 'a' as StoreId },
    body: { kind: 'write', id, operations: [{ kind: 'put', key: bytes(`key ${seq}`), value: bytes('value') }] }
  }
}

/** An entry as it is read back, with plain byte arrays for keys and values. */
const stored = (seq: number): Entry => ({ ...entryOf(seq), body: decodeBody(encodeBody(entryOf(seq).body)) })

/**
 * Writes one segment and one batch per entry, with the entry's number. Like a node, it writes state, entry and data
 * together.
 */
async function write(database: Database, from: number, to: number): Promise<void> {
  const { engine } = await opened(database)
  for (let seq = from; seq <= to; seq++) {
    await commit(engine, PARTITION, [
      { kind: 'state', state: stateAt(seq) },
      { kind: 'entry', dataId: COPY, entry: entryOf(seq) },
      { kind: 'item', dataId: COPY, key: bytes(`key ${seq % 3}`), value: bytes(`value ${seq}`), seq }
    ])
  }
  await engine.close(true)
}

const numbers = async (database: Database): Promise<number[]> =>
  (await database.keys<Uint8Array>({ ...ranges.batches, keyEncoding: 'view' }).all()).map(numberOfBatch)

async function flip(database: Database, key: Uint8Array, position: number): Promise<void> {
  const record = Buffer.from((await database.get(key, BINARY)) as Uint8Array)
  const at = position < 0 ? record.length + position : position
  record[at] = record[at]! ^ 1
  await database.put(key, record, BINARY as object)
}

describe('a data directory', () => {
  test('opens with the same contents every time', async () => {
    const database = fresh()
    await write(database, 1, 5)
    await write(database, 6, 7)
    const { partitions } = await opened(database)
    expect(partitions.get(PARTITION)!.state).toEqual(stateAt(7))
    const { entries, archive } = partitions.get(PARTITION)!
    expect([entries, archive.compactedIndex, archive.last]).toEqual([[], 0, 7])
    expect(await numbers(database)).toEqual([7])
  })

  test('returns log entries from disk, limited by index or by size, or without their values', async () => {
    const database = fresh()
    await write(database, 1, 9)
    const whole = await StoppedDirectory.open('here', () => database)
    expect(whole.partitions.get(PARTITION)!.entries).toEqual(Array.from({ length: 9 }, (_, index) => stored(index + 1)))
    await whole.close()
    const copies = (await opened(database)).engine.reader
    const read = async (from: number, to: number, bytesMax: number, bare = false): Promise<Entry[]> =>
      await copies.entries(PARTITION, COPY, { from, to, bytesMax, keysOnly: bare })
    expect(await read(3, 5, Infinity)).toEqual([3, 4, 5].map(stored))
    expect(await read(8, 20, Infinity)).toEqual([8, 9].map(stored))
    expect(await read(2, 9, 1)).toEqual([stored(2)])
    expect(await read(4, 4, Infinity, true)).toEqual([withoutValues(stored(4))])
    copies.stop()
    await expect(read(1, 1, 1)).rejects.toThrow('stopped')
  })

  const records = [
    ['the identity', identityKey],
    ['a state', stateKey(PARTITION)],
    ['the log index', logKey(PARTITION, COPY, 3)],
    ['the checkpoint', checkpointKey],
    ['the segment table', segmentKey(3)]
  ] as const
  for (const [name, key] of records) {
    for (const position of [0, 5, -1]) {
      test(`is refused after a bit flip in ${name}, at ${position}`, async () => {
        const database = fresh()
        await write(database, 1, 5)
        await flip(database, key, position)
        await expect(opened(database)).rejects.toMatchObject({
          code: 'STORE_DIRECTORY_DAMAGED',
          message: expect.stringMatching(/does not match its checksum/) as string
        })
      })
    }
  }

  test("is refused when a record is stored under another record's key", async () => {
    const database = fresh()
    await write(database, 1, 5)
    await database.put(
      logKey(PARTITION, COPY, 3),
      (await database.get(logKey(PARTITION, COPY, 2), BINARY)) as Uint8Array,
      BINARY as object
    )
    await expect(opened(database)).rejects.toMatchObject({
      code: 'STORE_DIRECTORY_DAMAGED',
      message: expect.stringMatching(/does not match its checksum/) as string
    })
  })

  test.each([
    [1, 'has entry 2 where entry 1 is expected'],
    [3, 'has entry 4 where entry 3 is expected'],
    [5, 'ends at entry 4, but its data at entry 5']
  ])('is refused when the log index lacks entry %i of 5', async (seq, problem) => {
    const database = fresh()
    await write(database, 1, 5)
    await database.del(logKey(PARTITION, COPY, seq), BINARY)
    await expect(opened(database)).rejects.toMatchObject({
      code: 'STORE_DIRECTORY_DAMAGED',
      message: expect.stringContaining(problem) as string
    })
  })

  test('preserves the largest versions and expiry times of a value', () => {
    const key = dataKey(0, 1, bytes('k'))
    const numbers = [0, 1, 255, 2 ** 31 - 1, 2 ** 31, 2 ** 32 - 1, 2 ** 32, 2 ** 40 + 2 ** 31 + 7, 2 ** 46 - 1]
    for (const seq of numbers) {
      expect(decodeValue(key, encodeValue(key, seq, bytes('v')))).toEqual({ seq, value: bytes('v') })
      for (const expires of [...numbers, 2 ** 48 - 1]) {
        expect(decodeValue(key, encodeValue(key, seq, bytes('v'), expires))).toEqual({
          seq,
          value: bytes('v'),
          expires
        })
      }
    }
  })

  test('never returns a value that is corrupt, truncated or belongs to another key', async () => {
    const database = fresh()
    await write(database, 1, 5)
    const [one, two] = [dataKey(PARTITION, COPY, bytes('key 1')), dataKey(PARTITION, COPY, bytes('key 2'))]
    const record = Buffer.from((await database.get(one, BINARY)) as Uint8Array)
    expect(decodeValue(one, record)).toEqual({ seq: 4, value: bytes('value 4') })
    const refused = { code: 'STORE_DIRECTORY_DAMAGED' }
    const changed = Buffer.from(record)
    for (let bit = 0; bit < record.length * 8; bit++) {
      changed[bit >> 3] = record[bit >> 3]! ^ (1 << (bit & 7))
      expect(() => decodeValue(one, changed)).toThrow(expect.objectContaining(refused))
      changed[bit >> 3] = record[bit >> 3]!
    }
    for (let length = 0; length < record.length; length++) {
      expect(() => decodeValue(one, record.subarray(0, length))).toThrow(expect.objectContaining(refused))
    }
    expect(() => decodeValue(two, record)).toThrow(expect.objectContaining(refused))
  })

  test('is refused when a batch is lost, even if the log has no gap', async () => {
    const database = fresh()
    await write(database, 1, 5)
    // Remove everything that only the third batch wrote. The log and the state still look complete.
    await database.batch(
      [
        { type: 'del', key: batchKey(3) },
        { type: 'del', key: dataKey(PARTITION, COPY, bytes('key 0')) }
      ],
      BINARY as object
    )
    await expect(opened(database)).rejects.toMatchObject({
      code: 'STORE_DIRECTORY_DAMAGED',
      message: expect.stringMatching(/batch 3 is missing/) as string
    })
  })

  test('is refused when its first batches are lost, which leaves no gap', async () => {
    const database = fresh()
    await write(database, 1, 5)
    await database.clear({ gte: batchKey(1), lte: batchKey(2), keyEncoding: 'view' })
    await expect(opened(database)).rejects.toMatchObject({
      code: 'STORE_DIRECTORY_DAMAGED',
      message: expect.stringMatching(/batch 1 is missing/) as string
    })
  })

  test('is refused when its batch numbers are missing', async () => {
    const database = fresh()
    await write(database, 1, 5)
    await database.clear({ ...ranges.batches, keyEncoding: 'view' })
    await expect(opened(database)).rejects.toMatchObject({
      code: 'STORE_DIRECTORY_DAMAGED',
      message: expect.stringMatching(/number of the last batch/) as string
    })
  })

  for (const operation of ['put', 'clear'] as const) {
    test(`is not reported as damaged when the disk is too full for ${operation}, and opens once space is freed`, async () => {
      const database = fresh()
      await write(database, 1, 5)
      // The error as classic-level reports it. Opening puts the identity and clears the old batch numbers.
      const full = Object.assign(new Error('IO error: No space left on device'), { code: 'LEVEL_IO_ERROR' })
      const failing = new Proxy(database, {
        get(target, name) {
          const value: unknown = name === operation ? () => Promise.reject(full) : Reflect.get(target, name, target)
          return typeof value === 'function' ? (value.bind(target) as unknown) : value
        }
      })
      await expect(opened(failing)).rejects.toMatchObject({
        code: 'STORE_DIRECTORY_INVALID',
        message: expect.stringMatching(/No space left/) as string
      })
      expect((await opened(database)).partitions.get(PARTITION)!.state).toEqual(stateAt(5))
      expect(await numbers(database)).toEqual([5])
    })
  }

  test.each([1, 6])('with layout version %i is not reported as damaged, and is not changed', async version => {
    const database = fresh()
    await opened(database)
    const before = decodeIdentity((await database.get(identityKey, BINARY)) as Uint8Array)
    const other = encodeRecord(identityKey, { ...before, version })
    await database.put(identityKey, other, BINARY)
    await expect(opened(database)).rejects.toMatchObject({
      code: 'STORE_DIRECTORY_INVALID',
      message: expect.stringMatching(
        `version ${version}, and this program uses version 5: .* empty directory`
      ) as string
    })
    expect(await database.get(identityKey, BINARY)).toEqual(other)
  })

  test('whose version is not a number is damaged', async () => {
    const database = fresh()
    await opened(database)
    await database.put(identityKey, encodeRecord(identityKey, { version: 'two' }), BINARY)
    await expect(opened(database)).rejects.toMatchObject({ code: 'STORE_DIRECTORY_DAMAGED' })
  })
})

describe('BatchChain', () => {
  test('keeps the numbers of the last 40 MiB of batches, counting each batch as at most 4 MiB', () => {
    const chain = new BatchChain(0)
    const kept = new Map<number, number>()
    const random = new SeededRandom(3)
    for (let count = 0; count < 800; count++) {
      const size = Math.floor(random.next() ** 8 * 32 * 1024 * 1024)
      const { number, expired } = chain.append(size)
      expect(number).toBe(count + 1)
      const before = [...kept.values()].reduce((sum, bytes) => sum + bytes, 0)
      for (const old of expired) {
        expect(old).toBe(kept.keys().next().value)
        kept.delete(old)
      }
      const after = [...kept.values()].reduce((sum, bytes) => sum + bytes, 0)
      if (expired.length > 0) expect(after).toBeGreaterThanOrEqual(40 * 1024 * 1024)
      else expect(before).toBeLessThan(44 * 1024 * 1024)
      kept.set(number, Math.min(size, 4 * 1024 * 1024))
      checkBatchNumbers([...kept.keys()], chain.oldest)
      expect([Math.min(...kept.keys()), Math.max(...kept.keys())]).toEqual([chain.oldest, number])
    }
    expect(kept.size).toBeLessThan(800)
  })

  test('continues after the last batch of the previous run', () => {
    expect(new BatchChain(41).append(1)).toEqual({ number: 42, expired: [] })
  })
})

describe('a node that acknowledges unsynced writes', () => {
  const os = (bootId: string | undefined): RunSettings => ({ durability: 'os', bootId })
  const doubted = ({ partitions }: OpenedStore): (boolean | undefined)[] =>
    [...partitions.values()].map(({ state }) => state.mayLackEntries)

  /** The node is a member of one partition's group, but not of the other's. */
  async function used(run: RunSettings): Promise<Database> {
    const database = fresh()
    const { identity, engine } = await opened(database, run)
    const mine = { ...group, members: [...group.members, identity.storeId as StoreId] }
    const states: readonly DurableState[] = [{ ...stateAt(0), group: mine }, stateAt(0)]
    for (const [partition, state] of states.entries()) await commit(engine, partition, [{ kind: 'state', state }])
    return database
  }

  test('may lack entries after a reboot until each partition has recovered, but not after a process exit', async () => {
    const database = await used(os('first'))
    expect(doubted(await opened(database, os('first')))).toEqual([undefined, undefined])
    expect(doubted(await opened(database, os('second')))).toEqual([true, undefined])
    expect(doubted(await opened(database, os('second')))).toEqual([true, undefined])
  })

  test('may lack entries after every start if the boot ID is unknown, even if it now syncs every write', async () => {
    expect(doubted(await opened(await used(os(undefined)), os(undefined)))).toEqual([true, undefined])
    const database = await used(os('first'))
    expect(doubted(await opened(database, { durability: 'sync', bootId: 'second' }))).toEqual([true, undefined])
    expect((await opened(database, { durability: 'sync', bootId: 'third' })).identity.unsynced).toBeUndefined()
  })

  test('never lacks entries if it has always synced', async () => {
    expect(doubted(await opened(await used({ durability: 'sync', bootId: 'first' }), os('second')))).toEqual([
      undefined,
      undefined
    ])
  })
})
