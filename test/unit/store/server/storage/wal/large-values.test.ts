/** Very large values, whose one checksum must protect their frame, their entry and their pointer. */
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { BodyBytes } from '../../../../../../store/server/log/body-bytes.ts'
import { BytePool } from '../../../../../../store/server/log/byte-pool.ts'
import { type EntryBody, NO_BALLOT } from '../../../../../../store/server/log/entries.ts'
import { encodeBody, retainedBody } from '../../../../../../store/server/log/entry-codec.ts'
import { BLOCK_LEVEL, FIRST_LEVEL } from '../../../../../../store/protocol/cluster/levels.ts'
import { checksumOf } from '../../../../../../store/server/storage/base/checksum.ts'
import { entryChecksum, frameAt, saltOf } from '../../../../../../store/server/storage/wal/frames.ts'
import { readBodies } from '../../../../../../store/server/storage/reads/log-reader.ts'
import { HASHED_BYTES_MIN, hashValuesIn } from '../../../../../../store/server/storage/wal/logged-entries.ts'
import type { SegmentReader } from '../../../../../../store/server/storage/reads/segment-reader.ts'
import { EngineHost, type RunningStore } from '../engine-host.ts'
import { NO_COPIES, stateOf } from '../engine-model.ts'

const VALUES = [Buffer.alloc(HASHED_BYTES_MIN, 'a'), Buffer.alloc(300, 'b'), Buffer.alloc(HASHED_BYTES_MIN + 1, 'c')]
/** Vitest is slow to compare large byte arrays. */
const TEXTS = VALUES.map(value => value.toString('latin1'))
const KEYS = VALUES.map((_, index) => Buffer.from(`key ${index}`))
const DAMAGED = { code: 'STORE_DIRECTORY_DAMAGED' }
const HEADER_BYTES = 21

describe.each([
  { name: 'an ordinary write', ttl: {} },
  { name: 'a write with TTLs', ttl: { expires: 7 } }
])('$name', ({ ttl }) => {
  const operations = VALUES.map((value, index) => ({ kind: 'put', key: KEYS[index]!, value, ...ttl }) as const)
  const write: EntryBody = { kind: 'write', id: { client: 'c', number: 1, base: 0 }, operations }

  /** Logs and applies the write in one frame, which is all of segment 1. */
  async function logged(level: number): Promise<{ host: EngineHost; store: RunningStore; frame: Buffer }> {
    const host = new EngineHost(1, 'files', 6000)
    const store = await host.simulation.settle(host.open())
    const { journal } = store.engine
    const body = retainedBody(write, new BytePool())
    store.engine.changeLevel(level)
    journal.add(
      0,
      [
        { kind: 'state', state: { ...stateOf(NO_COPIES), dataId: 1, nextDataId: 2, applied: 1 } },
        { kind: 'entry', dataId: 1, entry: { seq: 1, ballot: NO_BALLOT, body } },
        { kind: 'apply', dataId: 1, first: 1, bodies: [body], changes: 1 }
      ],
      new BodyBytes()
    )
    await host.simulation.settle(journal.commit(true))
    const frame = Buffer.alloc(host.files.sizes.get(1)!)
    host.files.open(host.environment.clock).readSync!(1, 0, frame)
    return { host, store, frame }
  }

  const valuesOf = ({ engine }: RunningStore): string[] =>
    engine.reader
      .fetchSync({ partition: 0, dataId: 1, keys: KEYS })
      .map(item => Buffer.from(item!.value).toString('latin1'))
  const readEntry = (host: EngineHost, { engine }: RunningStore): Promise<unknown> =>
    host.simulation.settle(engine.reader.entries(0, 1, { from: 1, to: 1, bytesMax: Infinity, keysOnly: false }))

  test.each([FIRST_LEVEL, BLOCK_LEVEL])('is read and recovered at level %i', async level => {
    const { host, store, frame } = await logged(level)
    // Level 1 knows only the checksum of all bytes.
    expect(frame.readUInt32BE(13) === checksumOf(frame.subarray(HEADER_BYTES))).toBe(level === FIRST_LEVEL)
    expect(valuesOf(store)).toEqual(TEXTS)
    host.crash(true)
    const recovered = await host.simulation.settle(host.open())
    expect(valuesOf(recovered)).toEqual(TEXTS)
    expect(await readEntry(host, recovered)).toMatchObject([{ body: { operations: { length: VALUES.length } } }])
  })

  test('has a frame that is invalid if any byte changes', async () => {
    const { store, frame } = await logged(BLOCK_LEVEL)
    const place = { salt: saltOf(store.identity.storeId), segment: 1, offset: 0 }
    expect(frameAt(frame, place)).toBeDefined()
    const unnoticed: number[] = []
    for (let at = 0; at < frame.length; at++) {
      // Of a value, only the ends and every thousandth byte.
      if (at % 1000 !== 0 && frame[at]! >= 0x61 && frame[at - 1] === frame[at] && frame[at + 1] === frame[at]) continue
      frame[at]! ^= 1
      if (frameAt(frame, place) !== undefined) unnoticed.push(at)
      frame[at]! ^= 1
    }
    expect(unnoticed).toEqual([])
  })

  test.each([-1, 0, HASHED_BYTES_MIN - 1, HASHED_BYTES_MIN])(
    'is reported as damaged if byte %i, counted from its first value, changes',
    async offset => {
      const { host, store, frame } = await logged(BLOCK_LEVEL)
      const at = frame.indexOf(VALUES[0]!) + offset
      host.files.damage(1, content => content.fill(content[at]! ^ 1, at, at + 1))
      await expect(readEntry(host, store)).rejects.toMatchObject(DAMAGED)
      if (offset >= 0 && offset < HASHED_BYTES_MIN) expect(() => valuesOf(store)).toThrow('does not match its checksum')
    }
  )

  // The reader finds the values by decoding the body, before any checksum has verified it.
  describe.each([FIRST_LEVEL, BLOCK_LEVEL])('logged at level %i', level => {
    const body = encodeBody(write)
    const intact = Buffer.concat([Buffer.alloc(4), body])
    intact.writeUInt32BE(entryChecksum(body, 1, level === FIRST_LEVEL ? [] : hashValuesIn(body)))
    const values = VALUES.map(value => ({ start: intact.indexOf(value), length: value.length }))
    const outsideValues = [...intact.keys()].filter(at =>
      values.every(({ start, length }) => at < start || at >= start + length)
    )

    /** Reads the record with some bytes overwritten. The read must succeed exactly if that changes nothing. */
    async function check(damage: readonly (readonly [at: number, bytes: Uint8Array])[]): Promise<void> {
      const record = Buffer.from(intact)
      for (const [at, bytes] of damage) record.set(bytes.subarray(0, record.length - at), at)
      const segments: Pick<SegmentReader, 'readAll'> = {
        readAll: reads => Promise.resolve(reads[0]!.target.set(record))
      }
      const place = { seq: 1, segment: 1, offset: 4, length: body.length }
      const outcome = await readBodies(segments as SegmentReader, [place]).then(
        () => 'read',
        (error: { code?: string }) => error.code ?? error
      )
      expect(outcome).toBe(record.equals(intact) ? 'read' : DAMAGED.code)
    }

    test('is reported as damaged if any bit outside its values flips', async () => {
      for (const at of outsideValues)
        for (let bit = 0; bit < 8; bit++) await check([[at, Uint8Array.of(intact[at]! ^ (1 << bit))]])
    })

    test('is reported as damaged after arbitrary overwrites', async () => {
      const offset = fc.oneof(fc.constantFrom(...outsideValues), fc.nat(intact.length - 1))
      const damage = fc.array(fc.tuple(offset, fc.uint8Array({ maxLength: 64 })), { maxLength: 4 })
      await fc.assert(fc.property(damage, check), { numRuns: 1000 })
    })
  })
})
