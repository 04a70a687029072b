/**
 * Many small items must still fit in a message. A message may hold a million values, which a byte limit alone does not
 * enforce. Whatever does not fit is split or sent another way.
 *
 * Mutations caught: a delta has no limit on keys or entries when it is planned or composed; dedup records have no
 * limit; a full transfer loses the partition time; an option allows too much.
 */
import { describe, expect } from 'vitest'
import { encodeMessage } from '../../../../../membership/transport/framing/message-codec.ts'
import { ReplicaData } from '../../../../../store/server/log/replica-data.ts'
import { composeDelta, planDelta } from '../../../../../store/server/log/delta.ts'
import { type Entry, entryBytes, keysOnlyBytes, withoutValues } from '../../../../../store/server/log/entries.ts'
import {
  archiveDedupRecords,
  type DedupRecords,
  entryOf,
  readSummaries
} from '../../../../../store/server/log/entry-summary.ts'
import { resolveNodeOptions } from '../../../../../store/server/node/setup/options.ts'
import { ballot, bytes, of, type ReplicaNet } from './replica-harness.ts'
import { createNet, test } from './routes.ts'
import { commit, memoryDatabase, opened } from '../storage/store-harness.ts'

/** The maximum of `logEntriesMax`. */
const LOG_ENTRIES_MAX = 8192
const LONG = { logEntriesMax: 1_000_000, logBytesMax: 2 ** 30 }

/** Committed writes from index 1 on, each with the given number of distinct keys. */
function copyWith(entries: number, keysEach: number, options = LONG): ReplicaData {
  const data = new ReplicaData(1, 0, 0, [], options)
  let next = 0
  for (let seq = 1; seq <= entries; seq++) {
    const operations = Array.from({ length: keysEach }, () => ({
      kind: 'put' as const,
      key: bytes((36 ** 3 + next++).toString(36)),
      value: bytes('')
    }))
    const time = seq % 10 === 0 ? { time: 1000 * seq } : {}
    data.log.append({
      seq,
      ballot: ballot(1, 0, 'A'),
      body: { kind: 'write', id: { client: 'a client of some length', number: seq, base: 0 }, operations, ...time }
    })
  }
  data.advanceCommit(entries)
  data.takeUnappliedWrites()
  data.markApplied(data.applying)
  return data
}

/** The dedup records that a real disk with this log returns for a full transfer at entry `to`. */
async function retriesOf(data: ReplicaData, to: number): Promise<DedupRecords & { readonly entries: Entry[] }> {
  const { engine } = await opened(memoryDatabase())
  await commit(
    engine,
    0,
    data.log.slice(1, Infinity, Infinity).map(entry => ({ kind: 'entry', dataId: 1, entry }))
  )
  const { retries } = await engine.reader.chunk(0, 1, { after: null, bytesMax: 1, retries: { from: 1, to } })
  return { ...retries, entries: readSummaries(retries.block, 1).map(entryOf) }
}

describe('the dedup records of a full transfer', () => {
  test('cover the whole log if it fits', async () => {
    const data = copyWith(500, 20)
    const { count, entries } = await retriesOf(data, 400)
    expect(count).toBe(400)
    expect(entries).toEqual(Array.from({ length: 400 }, (_, index) => withoutValues(data.log.entry(index + 1)!)))
  })

  test('fit in a message however many keys they have, because older records lose their keys', async () => {
    const { count, block, entries } = await retriesOf(copyWith(LOG_ENTRIES_MAX, 100), LOG_ENTRIES_MAX)
    expect(entries.map(({ body }) => body.kind === 'write' && body.id.number)).toEqual(
      Array.from({ length: LOG_ENTRIES_MAX }, (_, index) => index + 1)
    )
    expect(block.length).toBeLessThan(3 * 1024 * 1024)
    const known = entries.map(({ body }) => body.kind === 'write' && body.changed !== undefined)
    expect(known.indexOf(true)).toBeGreaterThan(0)
    expect(known.lastIndexOf(false)).toBe(known.indexOf(true) - 1)
    expect(known.filter(Boolean).length).toBeGreaterThan(200)
    expect(() => encodeMessage(block)).not.toThrow()
    // A new log can start with them.
    expect(new ReplicaData(2, 0, count, [], LONG, 0, archiveDedupRecords(block, 0, 0)).log.last).toBe(LOG_ENTRIES_MAX)
  })

  test('cover the longest configurable log, and carry the partition time of earlier entries', () => {
    const net = createNet('A', { ...LONG, batchEntriesMax: 512, batchBytesMax: 1024 * 1024, waitingMax: 10_000 })
    net.view(1, 'AB', 'A')
    net.pass(500)
    net.writeFor('A', 'readExpiryIndex', '1', 1_000_000)
    net.writeFor('A', 'readExpiryIndex', '2', 1_000_000)
    net.batch('A', { expiring: null })
    for (let count = 0; count < LOG_ENTRIES_MAX + 100; count++) net.write('A', 'x', '1')
    net.pass(500)
    const {
      applied,
      log: { time }
    } = net.replica('A').data!
    net.view(2, 'AB', 'AB')
    net.settle()
    expect(time).toBeGreaterThan(0)
    expect(net.sent.find(of('chunk'))!.message).toMatchObject({
      start: applied,
      compactedIndex: applied - LOG_ENTRIES_MAX,
      time
    })
    expect(net.replica('B').data!.log.compactedIndex).toBe(applied - LOG_ENTRIES_MAX)
    expect(net.replica('B').data!.log.time).toBeGreaterThanOrEqual(time)
  })
})

test("keysOnlyBytes predicts an entry's size without its values", () => {
  for (const keys of [1, 2, 128, 129]) {
    const entry = copyWith(1, keys).log.entry(1)!
    expect(keysOnlyBytes(entry)).toBe(entryBytes(withoutValues(entry)))
    expect(keysOnlyBytes(withoutValues(entry))).toBe(keysOnlyBytes(entry))
  }
})

describe('a delta', () => {
  test('may be as large as a message allows', () => {
    const data = copyWith(150, 128)
    const plan = planDelta(data, 0, 2 ** 30)!
    const delta = composeDelta(
      data,
      plan,
      plan.keys.map(() => ({ value: bytes(''), seq: 1, expires: 1e12 })),
      2 ** 30
    )!
    expect(delta.items).toHaveLength(150 * 128)
    expect(() => encodeMessage(delta)).not.toThrow()
  })

  test('is not planned if it has too many keys or entries', () => {
    expect(planDelta(copyWith(160, 128), 0, 2 ** 30)).toBeUndefined()
    // All of one key.
    const data = new ReplicaData(1, 0, 0, [], LONG)
    for (let seq = 1; seq <= 12_000; seq++) {
      const operations = [{ kind: 'put' as const, key: bytes('k'), value: bytes('') }]
      data.log.append({
        seq,
        ballot: ballot(1, 0, 'A'),
        body: { kind: 'write', id: { client: 'c', number: seq, base: 0 }, operations }
      })
    }
    data.advanceCommit(12_000)
    data.takeUnappliedWrites()
    data.markApplied(data.applying)
    expect(planDelta(data, 0, 2 ** 30)).toBeUndefined()
    expect(planDelta(data, 6000, 2 ** 30)).toMatchObject({ keys: { length: 1 } })
  })

  test('is abandoned if too much is written while it is read', () => {
    for (const [entries, keys] of [
      [100, 128],
      [8000, 1]
    ] as const) {
      const data = copyWith(entries, keys)
      const plan = planDelta(data, 0, 2 ** 30)!
      for (let seq = entries + 1; seq <= 2 * entries; seq++) {
        const operations = Array.from({ length: keys }, (_, key) => ({
          kind: 'del' as const,
          key: bytes(`later ${seq} ${key}`)
        }))
        data.log.append({
          seq,
          ballot: ballot(1, 0, 'A'),
          body: { kind: 'write', id: { client: 'c', number: seq, base: 0 }, operations }
        })
      }
      data.advanceCommit(2 * entries)
      expect(
        composeDelta(
          data,
          plan,
          plan.keys.map(() => null),
          2 ** 30
        )
      ).toBeUndefined()
    }
  })
})

/** Makes A write batches of small keys. */
function writeBatches(net: ReplicaNet, batches: number, keysEach: number, ticket = 1000): void {
  let next = 0
  for (let batch = 0; batch < batches; batch++) {
    const operations = Array.from({ length: keysEach }, () => ({
      kind: 'put' as const,
      key: bytes((36 ** 3 + next++).toString(36)),
      value: bytes('v')
    }))
    net.input('A', {
      kind: 'write',
      ticket: ticket + batch,
      id: net.operation(net.replica('A').data!.commit),
      operations
    })
    if (batch % 10 === 9) net.settle()
  }
  net.settle()
}

test('a store that missed many small keys gets a full transfer when it returns', () => {
  const net = createNet('ABC', {
    logEntriesMax: 1024,
    logBytesMax: 20_000,
    chunkBytes: 256 * 1024,
    batchEntriesMax: 512,
    batchBytesMax: 1024 * 1024,
    waitingMax: 10_000
  })
  net.view(1, 'ABC', 'ABC')
  net.settle()
  net.scanItems = 10_000
  net.write('A', 'x', '1')
  net.settle()
  net.pass(500)
  net.crash('C')
  net.view(2, 'AB', 'ABC')
  writeBatches(net, 200, 128)
  net.pass(500)
  net.restart('C')
  net.sent.length = 0
  net.view(3, 'ABC', 'ABC')
  net.pass(5000)
  expect(net.replica('C').data!.commit).toBe(net.replica('A').data!.commit)
  expect(net.sent.filter(of('delta'))).toEqual([])
  expect(net.sent.filter(of('chunk')).length).toBeGreaterThan(2)
  for (const { message } of net.sent) expect(() => encodeMessage(message)).not.toThrow()
})

test.each([
  ['batchEntriesMax', 10_000],
  ['batchBytesMax', 2 * 1024 * 1024],
  ['chunkBytes', 1024 * 1024],
  ['logEntriesMax', LOG_ENTRIES_MAX],
  ['expiryBatchMax', 10_000]
])('the option %s allows no more than fits in a message', (name, most) => {
  const options = (value: number) => ({
    listen: '127.0.0.1:0',
    directory: 'd',
    found: true,
    replication: { [name]: value }
  })
  expect(() => resolveNodeOptions(options(most))).not.toThrow()
  expect(() => resolveNodeOptions(options(most + 1))).toThrow(
    expect.objectContaining({ code: 'STORE_INVALID_OPTIONS' })
  )
})
