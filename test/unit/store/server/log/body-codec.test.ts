/**
 * The encoding of entries: it round-trips, rejects invalid bytes, and is the same on the wire and on disk.
 *
 * Mutations caught: lengths beyond the end are accepted; trailing bytes are ignored; a deletion is read as a put; the
 * upper half of a number is dropped; a write with no changes or with TTLs is encoded as ordinary; MessagePack is
 * decoded unchecked; a keys-only entry keeps views of the received bytes.
 */
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import type { StoreId } from '../../../../../membership/model/configuration.ts'
import { BodyBytes } from '../../../../../store/server/log/body-bytes.ts'
import { decodeBody, encodeBody } from '../../../../../store/server/log/entry-codec.ts'
import { ReplicaData } from '../../../../../store/server/log/replica-data.ts'
import type { Ballot } from '../../../../../store/protocol/records/log-position.ts'
import {
  type EntryChange,
  type Entry,
  type EntryBody,
  plainEntry,
  withoutValues
} from '../../../../../store/server/log/entries.ts'
import { LogMemory } from '../../../../../store/server/log/log-memory.ts'
import { BINARY, endOfChunk, ranges } from '../../../../../store/server/storage/base/layout.ts'
import { commit, memoryDatabase, opened } from '../storage/store-harness.ts'

/** A number used as an identifier. */
const number = fc.oneof(fc.nat(9), fc.maxSafeNat())
/** A number used as a count. */
const count = fc.oneof(fc.nat(9), fc.integer({ min: 0, max: 2 ** 46 - 1 }))
const key = fc.uint8Array({ minLength: 1, maxLength: 300 })
const value = fc.uint8Array({ maxLength: 70_000 })
const change: fc.Arbitrary<EntryChange> = fc.oneof(
  fc.record({ kind: fc.constant('put' as const), key, value }),
  fc.record({ kind: fc.constant('del' as const), key })
)
const expiring: fc.Arbitrary<EntryChange> = fc.record({ kind: fc.constant('put' as const), key, value, expires: count })
const id = fc.record({
  client: fc.oneof(fc.string({ maxLength: 40 }), fc.string({ unit: 'binary', maxLength: 9 })),
  number,
  base: number
})
const kind = fc.constant('write' as const)
const body: fc.Arbitrary<EntryBody> = fc.oneof(
  { weight: 4, arbitrary: fc.record({ kind, id, operations: fc.array(change, { maxLength: 4 }) }) },
  fc.record({
    kind,
    id,
    operations: fc.array(fc.oneof(change, expiring), { minLength: 1, maxLength: 3 }),
    time: count
  }),
  fc.record({ kind, id, operations: fc.constant([]), failed: fc.record({ operation: fc.nat(9), version: number }) }),
  fc.record({
    kind,
    id,
    operations: fc.constant(null),
    changed: fc.record({ keys: fc.array(key, { maxLength: 2 }), bytes: count })
  }),
  fc.record({ kind: fc.constant('noop' as const), time: count })
)

const plain = encodeBody({
  kind: 'write',
  id: { client: 'c', number: 7, base: 3 },
  operations: [{ kind: 'put', key: Buffer.from('k'), value: Buffer.from('v') }]
})
/** The offsets of the fields in `plain`. */
const AT = { clientLength: 1, number: 4, count: 20, kind: 24, keyLength: 25, valueLength: 28 }
/** A short string as MessagePack. */
const text = (value: string): Buffer => Buffer.concat([Buffer.of(0xa0 | value.length), Buffer.from(value)])
/** Compares keys and values by their bytes, whether they are buffers or not. */
function inHex(value: unknown): unknown {
  if (value instanceof Uint8Array) return Buffer.from(value).toString('hex')
  if (Array.isArray(value)) return value.map(inHex)
  return typeof value === 'object' && value !== null
    ? Object.fromEntries(Object.entries(value).map(([name, field]) => [name, inHex(field)]))
    : value
}
const refused = expect.objectContaining({ code: 'STORE_INVALID_MESSAGE' }) as Error

describe('the body of an entry', () => {
  test('round-trips through its encoding', async () => {
    await fc.assert(
      fc.property(body, before => {
        expect(decodeBody(encodeBody(before))).toEqual(before)
      }),
      { numRuns: 500 }
    )
  })

  test('has 27 bytes of overhead for a put', () => {
    expect(plain.length).toBe(23 + 1 + 3 + 1 + 4 + 1)
  })

  test('with changed or truncated bytes is either rejected or valid', async () => {
    await fc.assert(
      fc.property(body, fc.nat(), fc.nat(255), fc.boolean(), (before, where, junk, cut) => {
        const bytes = Buffer.from(encodeBody(before))
        bytes[where % bytes.length] = junk
        const changed = cut ? bytes.subarray(0, where % bytes.length) : bytes
        let after: EntryBody
        try {
          after = decodeBody(changed)
        } catch (error) {
          expect(error).toEqual(refused)
          return
        }
        expect(decodeBody(encodeBody(after))).toEqual(after)
      }),
      { numRuns: 2000 }
    )
  })

  test.each<[string, (bytes: Buffer) => unknown]>([
    ['no bytes', () => Buffer.alloc(0)],
    ['an unknown kind', bytes => bytes.fill(2, 0, 1)],
    ['no MessagePack', () => Buffer.of(0, 0xc1)],
    [
      'an extension of MessagePack where a body has a number',
      () =>
        Buffer.concat([Buffer.of(0, 0x82), text('kind'), text('noop'), text('time'), Buffer.of(0xd6, 0xff, 0, 0, 0, 1)])
    ],
    [
      'a definition of a structure',
      () => Buffer.concat([Buffer.of(0, 0xd4, 0x72, 0x40, 0x91), text('kind'), text('noop')])
    ],
    ['arrays within arrays', () => Buffer.concat([Buffer.of(0), Buffer.alloc(100_000, 0x91), Buffer.of(0xc0)])],
    ['MessagePack that is no body', () => Buffer.of(0, 7)],
    ['a client beyond the end', bytes => bytes.writeUInt16BE(60_000, AT.clientLength)],
    ['a number that is not safe', bytes => bytes.writeUInt32BE(0x20_0000, AT.number)],
    ['no changes', bytes => bytes.writeUInt32BE(0, AT.count)],
    ['more changes than there are', bytes => bytes.writeUInt32BE(2, AT.count)],
    ['more changes than a write may have', bytes => bytes.writeUInt32BE(100_001, AT.count)],
    ['an unknown kind of change', bytes => bytes.fill(3, AT.kind, AT.kind + 1)],
    ['a key beyond the end', bytes => bytes.writeUInt16BE(4000, AT.keyLength)],
    ['a value beyond the end', bytes => bytes.writeUInt32BE(2, AT.valueLength)],
    ['a deletion with a value', bytes => bytes.fill(2, AT.kind, AT.kind + 1)]
  ])('%s: refused', (_, damage) => {
    const bytes = Buffer.from(plain)
    const other = damage(bytes)
    expect(() => decodeBody(other instanceof Buffer ? other : bytes)).toThrow(refused)
  })

  test('is rejected if a key or a value is too large', () => {
    const write = (keyBytes: number, valueBytes: number): Uint8Array =>
      encodeBody({
        kind: 'write',
        id: { client: 'c', number: 1, base: 0 },
        operations: [{ kind: 'put', key: Buffer.alloc(keyBytes), value: Buffer.alloc(valueBytes) }]
      })
    expect(() => decodeBody(write(4096, 8 * 1024 * 1024))).not.toThrow()
    expect(() => decodeBody(write(4097, 0))).toThrow(refused)
    expect(() => decodeBody(write(1, 8 * 1024 * 1024 + 1))).toThrow(refused)
  })
})

describe('an entry of the log', () => {
  const store = fc.string({ maxLength: 128 }).map(text => text as StoreId)
  const ballot: fc.Arbitrary<Ballot> = fc.record({ epoch: count, attempt: count, store })

  const wanted = (seq: number, bare = false) => ({ from: seq, to: seq, bytesMax: Infinity, keysOnly: bare })

  test('round-trips through the disk, with or without values', async () => {
    const { engine } = await opened(memoryDatabase(), { logDiskBytes: 500_000 })
    let data = 0
    await fc.assert(
      fc.property(ballot, body, fc.integer({ min: 1, max: 2 ** 46 - 1 }), async (ballot, body, seq) => {
        const entry: Entry = { seq, ballot, body }
        await commit(engine, 9, [{ kind: 'entry', dataId: ++data, entry }])
        expect((await engine.reader.entries(9, data, wanted(seq))).map(plainEntry).map(inHex)).toEqual([inHex(entry)])
        expect((await engine.reader.entries(9, data, wanted(seq, true))).map(inHex)).toEqual([
          inHex(withoutValues(entry))
        ])
      }),
      { numRuns: 300 }
    )
  })

  test('is reported as damage if it was changed or truncated', async () => {
    const database = memoryDatabase()
    const { engine } = await opened(database)
    await commit(engine, 9, [
      {
        kind: 'entry',
        dataId: 2,
        entry: { seq: 5, ballot: { epoch: 1, attempt: 0, store: 'a' as StoreId }, body: decodeBody(plain) }
      }
    ])
    const records = await database.iterator<Uint8Array, Uint8Array>({ ...ranges.chunks, ...BINARY }).all()
    const [key, frame] = records.find(([key]) => endOfChunk(key) > 0)!
    // The body is the end of the frame, and its checksum comes before it.
    for (let at = frame.length - plain.length - 4; at < frame.length; at++) {
      await database.put(
        key,
        frame.map((byte, index) => (index === at ? byte ^ 1 : byte)),
        BINARY
      )
      await expect(engine.reader.entries(9, 2, wanted(5))).rejects.toMatchObject({ code: 'STORE_DIRECTORY_DAMAGED' })
    }
    await database.del(key, BINARY)
    await expect(engine.reader.entries(9, 2, wanted(5))).rejects.toMatchObject({ code: 'STORE_DIRECTORY_DAMAGED' })
  })
})

test('bodies are encoded once per turn, received bytes are reused, and the cache is cleared after the turn', () => {
  const bodies = new BodyBytes()
  const noop: EntryBody = { kind: 'noop' }
  const received: EntryBody = { kind: 'noop' }
  const bytes = bodies.of(noop)
  bodies.received(received, plain)
  expect(bodies.of(noop)).toBe(bytes)
  expect(bodies.of(received)).toBe(plain)
  bodies.clear()
  expect(bodies.of(received)).not.toBe(plain)
})

test('neither the log nor its summaries retain the values of evicted entries', () => {
  const valueBytes = 10_000
  const logMemory = new LogMemory(3 * valueBytes)
  const data = new ReplicaData(1, 0, 0, [], { logEntriesMax: 64, logBytesMax: 2 * valueBytes, logMemory })
  const ballot: Ballot = { epoch: 1, attempt: 1, store: 'a' as StoreId }
  for (let seq = 1; seq <= 50; seq++) {
    const body = encodeBody({
      kind: 'write',
      id: { client: 'c', number: seq, base: 0 },
      operations: [{ kind: 'put', key: Buffer.from(`k${seq}`), value: new Uint8Array(valueBytes) }]
    })
    // Encoded bodies share the slabs of Node's pool, so their buffers would depend on earlier allocations.
    data.log.append({ seq, ballot, body: decodeBody(new Uint8Array(body)) })
  }
  data.advanceCommit(50)
  data.takeUnappliedWrites()
  data.markApplied(50)
  const summaries = data.log.slice(1, Infinity, Infinity).map(withoutValues)
  data.compact()
  logMemory.evict(true)
  const held = new Set<ArrayBufferLike>()
  for (const entry of [...summaries, ...data.log.slice(data.log.archivedIndex + 1, Infinity, Infinity)]) {
    if (entry.body.kind !== 'write') continue
    for (const { buffer } of entry.body.operations?.map(({ key }) => key) ?? entry.body.changed!.keys) held.add(buffer)
  }
  expect(data.log.valuesCompactedIndex).toBe(49)
  // Node.js copies small keys into a shared pool.
  expect([...held].reduce((sum, { byteLength }) => sum + byteLength, 0)).toBeLessThan(
    3 * valueBytes + 1.1 * Buffer.poolSize
  )
})
