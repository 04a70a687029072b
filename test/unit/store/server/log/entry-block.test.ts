/** A block carries its runs unchanged, and a block from another node is either rejected or safe to log. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { StoreError } from '../../../../../store/base/errors.ts'
import { isOrdinaryKind } from '../../../../../store/server/log/encoded-write.ts'
import { type EntryBody, NUMBER_MAX, totalBytes } from '../../../../../store/server/log/entries.ts'
import { BLOCK_BYTES, NOT_LOGGED } from '../../../../../store/server/log/entry-block.ts'
import { decodeBody, encodeBody } from '../../../../../store/server/log/entry-codec.ts'
import { storedForm } from '../../../../../store/server/log/entry-summary.ts'
import { WIRE_LIMITS } from '../../../../../store/protocol/client-messages.ts'
import { entryChecksum, FrameBuilder, visitFrame } from '../../../../../store/server/storage/wal/frames.ts'
import { scaled } from '../../../../effort.ts'
import {
  blockOf,
  cursorOf,
  entriesOf,
  LEADER,
  logOf,
  PARTITIONS,
  received,
  type Run,
  runOf,
  runsOf,
  writeOf,
  writerOf
} from './blocks.ts'

/** Includes the boundaries at which a varint grows, and numbers beyond 32 bits. */
const number = fc.oneof(
  fc.nat(1000),
  fc.tuple(fc.integer({ min: 0, max: 45 }), fc.nat(1)).map(([bits, less]) => 2 ** bits - less)
)
const plain = { noNullPrototype: true }
const key = fc.uint8Array({ minLength: 1, maxLength: 8 })
const value = fc.oneof(fc.uint8Array({ maxLength: 8 }), fc.constant(new Uint8Array(700).fill(7)))
const change = fc.oneof(
  fc.record({ kind: fc.constant('put' as const), key, value }, plain),
  fc.record({ kind: fc.constant('put' as const), key, value, expires: number }, plain),
  fc.record({ kind: fc.constant('del' as const), key }, plain)
)
const write = {
  kind: fc.constant('write' as const),
  id: fc.record({ client: fc.string({ maxLength: 8 }), number, base: number }, plain),
  operations: fc.array(change, { maxLength: 3 })
}
const body: fc.Arbitrary<EntryBody> = fc.oneof(
  fc.record(write, plain),
  fc.record({ ...write, outcome: value, time: number }, plain),
  fc.record({ ...write, failed: fc.record({ operation: fc.nat(2), version: number }, plain) }, plain)
)
const run: fc.Arbitrary<Run> = fc
  .record({
    partition: fc.nat(PARTITIONS - 1),
    dataId: fc.integer({ min: 1, max: 2 ** 32 - 1 }),
    generation: number,
    ballot: fc.record({ epoch: number, attempt: fc.nat(1), store: fc.constant(LEADER) }, plain),
    settled: number,
    commit: number,
    uncommitted: number,
    bodies: fc.array(body, { minLength: 1, maxLength: 3 })
  })
  .map(({ uncommitted, ...fields }) => runOf({ ...fields, first: Math.min(fields.commit + uncommitted, 2 ** 45) + 1 }))
const runs = fc.array(run, { minLength: 1, maxLength: 5 })

/** The entries that recovery finds in a frame with this block. */
function recovered(block: Uint8Array): unknown[] {
  const builder = new FrameBuilder()
  builder.block(block)
  const frame = builder.finish({ salt: 0, segment: 1, offset: 0 }, 0, false)
  const found: unknown[] = []
  visitFrame(frame, {
    entry: (partition, dataId, { seq, ballot, lacksOutcome, summaryStart, summaryEnd, bodyStart, bodyEnd }) => {
      const encoded = frame.subarray(bodyStart, bodyEnd)
      expect(frame.readUInt32BE(bodyStart - 4)).toBe(entryChecksum(encoded, seq))
      const summary = frame.toString('hex', summaryStart, summaryEnd)
      found.push({ partition, dataId, seq, ballot, body: decodeBody(encoded), summary, lacksOutcome })
    }
  })
  return found
}

/** What `recovered` returns for entries that were logged one by one. */
const loggedAlone = (all: readonly Run[]): unknown[] =>
  all.flatMap(run =>
    entriesOf(run).map(entry => {
      const { summary = [], lacksOutcome } = storedForm(entry, encodeBody(entry.body))
      const { partition, dataId } = run
      return { partition, dataId, ...entry, summary: Buffer.from(summary).toString('hex'), lacksOutcome }
    })
  )

const INVALID = expect.objectContaining({ code: 'STORE_INVALID_MESSAGE' }) as Error

/** Returns undefined if the block is rejected. */
function accepted(block: Uint8Array): Run[] | undefined {
  try {
    return runsOf(block)
  } catch (error) {
    if (error instanceof StoreError && error.code === 'STORE_INVALID_MESSAGE') return undefined
    throw error
  }
}

test('a follower and recovery both read the runs that the leader wrote', async () => {
  await fc.assert(
    fc.property(runs, written => {
      const block = blockOf(...written)
      expect(runsOf(block)).toEqual(written)
      expect(received(block).entriesBytes).toBe(totalBytes(written.flatMap(entriesOf)))
      expect(recovered(block)).toEqual(loggedAlone(written))
    }),
    { numRuns: scaled(40) }
  )
})

test('a selection is the block of the selected runs', async () => {
  await fc.assert(
    fc.property(runs, fc.subarray([0, 1, 2, 3, 4]), (written, numbers) => {
      const selected = numbers.filter(number => number < written.length)
      expect(writerOf(written).select(selected)).toEqual(blockOf(...selected.map(number => written[number]!)))
    }),
    { numRuns: scaled(40) }
  )
})

test('the next block has nothing of the previous one, and does not change it', () => {
  const [first, second] = [runOf({ bodies: [writeOf('x', 'v'.repeat(10_000))] }), runOf({ partition: 1 })]
  const writer = writerOf([first])
  const block = writer.whole()
  writer.reset()
  writer.addRun(second.partition, second.dataId, second, logOf(second))
  expect([block, writer.whole(), writer.select([0])].map(runsOf)).toEqual([[first], [second], [second]])
})

test('recovery uses the data IDs of this node, and skips the runs that it has not logged', () => {
  const written = [0, 1, 2].map(partition => runOf({ partition }))
  const sent = blockOf(...written)
  const block = received(sent)
  for (const dataId of [7, NOT_LOGGED, 9]) {
    block.cursor.nextRun()
    block.cursor.setDataId(dataId)
  }
  expect(recovered(block.bytes)).toEqual(
    loggedAlone([
      { ...written[0]!, dataId: 7 },
      { ...written[2]!, dataId: 9 }
    ])
  )
  expect(runsOf(sent)).toEqual(written)
})

const SAMPLE = [
  runOf({ bodies: [writeOf('x', '1'), writeOf('y', '2')] }),
  runOf({ partition: 1, first: 300, bodies: [{ ...writeOf('z'), time: 5 } as EntryBody] })
]

test('a truncated block is rejected, unless it ends between two runs', () => {
  const block = blockOf(...SAMPLE)
  const prefixes = Array.from({ length: block.length }, (_, length) => accepted(block.subarray(0, length)))
  expect(prefixes.filter(found => found !== undefined)).toEqual([[], SAMPLE.slice(0, 1)])
})

test('a block with a changed bit is rejected, or has the same writes and can be recovered', () => {
  const block = blockOf(...SAMPLE)
  for (let bit = 0; bit < 8 * block.length; bit++) {
    const changed = Buffer.from(block)
    changed[bit >> 3]! ^= 1 << (bit & 7)
    const found = accepted(changed)
    if (found === undefined) continue
    expect(found.map(({ first, bodies }) => [first, bodies])).toEqual(
      SAMPLE.map(({ first, bodies }) => [first, bodies])
    )
    expect(recovered(changed)).toHaveLength(
      found.filter(({ dataId }) => dataId !== NOT_LOGGED).flatMap(entriesOf).length
    )
  }
})

test.each<[string, Run]>([
  ['a partition that does not exist', runOf({ partition: PARTITIONS })],
  ['no entries', runOf({ bodies: [] })],
  ['no entry before it', runOf({ first: 0, commit: -1 })],
  ['a negative commit index', runOf({ commit: -1 })],
  ['an index beyond the limit', runOf({ first: NUMBER_MAX + 1 })],
  ['an epoch beyond the limit', runOf({ ballot: { epoch: NUMBER_MAX + 1, attempt: 0, store: LEADER } })]
])('a run with %s is rejected', (_, invalid) => {
  expect(() => received(blockOf(runOf(), invalid))).toThrow(INVALID)
})

test.each<[string, EntryBody]>([
  ['a no-op', { kind: 'noop' }],
  ['a write without its values', { kind: 'write', id: { client: 'c', number: 1, base: 0 }, operations: null }]
])('%s is rejected', (_, invalid) => {
  // The writer refuses these too, so they replace the body of a write.
  const encoded = encodeBody(invalid)
  const block = blockOf(runOf({ bodies: [{ ...writeOf('x'), time: 5 } as EntryBody] }))
  const cursor = cursorOf(block)
  cursor.nextRun()
  cursor.nextEntry()
  const forged = Buffer.concat([block.subarray(0, cursor.summaryEnd), Buffer.of(encoded.length, 0, 0, 0, 0), encoded])
  forged.writeUInt32BE(entryChecksum(encoded, 2), cursor.summaryEnd + 1)
  const lengthAt = 2 + LEADER.length + 6
  forged.writeUInt32BE(block.readUInt32BE(lengthAt) + forged.length - block.length, lengthAt)
  expect(() => received(forged)).toThrow('only writes with their values belong in a block')
})

test('a write whose checksum would differ from that of an entry logged alone is rejected', () => {
  expect(() => received(blockOf(runOf({ bodies: [writeOf('x', 'v'.repeat(300_000))] })))).toThrow(INVALID)
})

test('the largest write that a leader puts into a block is accepted', () => {
  const id = { client: '€'.repeat(WIRE_LIMITS.textMax), number: NUMBER_MAX, base: NUMBER_MAX }
  const expiring = { kind: 'put', key: new Uint8Array(1), value: new Uint8Array(0), expires: NUMBER_MAX } as const
  // `entryBytes` counts 17 bytes for each of these changes.
  const operations = Array.from({ length: BLOCK_BYTES / 17 }, () => expiring)
  expect(runsOf(blockOf(runOf({ bodies: [{ kind: 'write', id, operations }] })))).toHaveLength(1)
})

test('the writer and the receiver of a block count its records and its largest body', async () => {
  await fc.assert(
    fc.property(runs, all => {
      const bodies = all.flatMap(({ bodies }) => bodies.map(body => ({ body, bytes: encodeBody(body) })))
      const records = bodies.map(({ body, bytes }) =>
        body.kind === 'write' && isOrdinaryKind(bytes[0]) ? body.operations!.length : 1
      )
      const totals = {
        records: records.reduce((sum, count) => sum + count),
        bodyBytesMax: Math.max(...bodies.map(({ bytes }) => bytes.length))
      }
      const writer = writerOf(all)
      expect(writer.totals).toEqual(totals)
      const block = received(writer.whole())
      expect(block.totals, 'nothing is appended yet').toEqual({ records: 0, bodyBytesMax: 0 })
      while (block.cursor.nextRun()) block.appendRun({ append() {}, appendWrite() {} }, block.cursor.ballot)
      expect(block.totals).toEqual(totals)
      writer.reset()
      expect(writer.totals).toEqual({ records: 0, bodyBytesMax: 0 })
    })
  )
})
