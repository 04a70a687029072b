/** The encoding of blocks and their acks. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { StoreError } from '../../../../../store/base/errors.ts'
import { BytePool } from '../../../../../store/server/log/byte-pool.ts'
import { NUMBER_MAX } from '../../../../../store/server/log/entries.ts'
import type { BlockAck } from '../../../../../store/server/plane/blocks.ts'
import {
  decodeBlockMessage,
  encodeBlockMessage,
  linkIn,
  linkOf
} from '../../../../../store/server/peers/block-messages.ts'
import { blockOf, PARTITIONS, runOf, runsOf, writeOf } from '../log/blocks.ts'
import { id } from '../replication/replica-harness.ts'

const MARKS = { run: 3, start: 400, mark: 50_000 }
const ACK: BlockAck = { kind: 'ack', number: 2 ** 48, incarnation: 2, lease: 2 ** 47, unsynced: false, declined: [] }
const RUNS = [runOf({ partition: 5 }), runOf({ partition: 300, bodies: [writeOf('y', 'value'), writeOf('z')] })]
const encodedAck = (fields: Partial<BlockAck> = {}): Uint8Array => encodeBlockMessage(1, MARKS, { ...ACK, ...fields })
const encodedBlock = (): Uint8Array =>
  encodeBlockMessage(1, MARKS, { kind: 'block', number: 2 ** 48, incarnation: 2, block: blockOf(...RUNS) })

const decoded = (bytes: Uint8Array): ReturnType<typeof decodeBlockMessage> =>
  decodeBlockMessage(bytes, new BytePool(), PARTITIONS)

/** Reads a message as a node does. Returns its kind, or the code of the error. */
function outcomeOf(bytes: Uint8Array): string {
  try {
    linkIn(bytes)
    return decoded(bytes).message.kind
  } catch (error) {
    if (!(error instanceof StoreError)) throw error
    return error.code
  }
}

const upTo = (max: number): fc.Arbitrary<number> => fc.integer({ min: 0, max })
/** Blocks and leases are numbered from a nonce of up to 2^48. */
const large = upTo(2 ** 49)
const link = upTo(2 ** 48 - 1)
const marks = fc.record({ run: large, start: large, mark: large })

test('an ack arrives unchanged', async () => {
  const ack = fc.record({
    kind: fc.constant('ack' as const),
    number: large,
    incarnation: upTo(NUMBER_MAX),
    lease: large,
    unsynced: fc.boolean(),
    declined: fc.uniqueArray(upTo(PARTITIONS - 1)).map(positions => positions.sort((a, b) => a - b))
  })
  await fc.assert(
    fc.property(link, marks, ack, (link, marks, message) => {
      const bytes = encodeBlockMessage(link, marks, message)
      expect([linkIn(bytes), decoded(bytes)]).toEqual([link, { ...marks, message }])
    })
  )
})

test('a block arrives unchanged, and does not refer to the received bytes', async () => {
  await fc.assert(
    fc.property(link, marks, large, upTo(NUMBER_MAX), (link, marks, number, incarnation) => {
      const bytes = encodeBlockMessage(link, marks, { kind: 'block', number, incarnation, block: blockOf(...RUNS) })
      const { message, ...rest } = decoded(bytes)
      expect([linkIn(bytes), rest, message.number, message.incarnation]).toEqual([link, marks, number, incarnation])
      bytes.fill(0)
      expect(message.kind === 'block' && runsOf(message.block.bytes)).toEqual(RUNS)
    })
  )
})

test('a link depends on the cluster, the sender, the receiver and the direction', () => {
  const links = ['c A B', 'd A B', 'c B A', 'c C B', 'c A C', 'c AB C', 'c A BC'].map(names => {
    const [cluster, from, to] = names.split(' ') as [string, string, string]
    return linkOf(cluster, id(from), id(to))
  })
  expect(new Set(links).size).toBe(links.length)
})

test('a truncated message is rejected, unless it ends between two runs', () => {
  const accepted = (bytes: Uint8Array): number[] =>
    [...bytes.keys()].filter(length => outcomeOf(bytes.subarray(0, length)) !== 'STORE_INVALID_MESSAGE')
  expect(accepted(encodedAck())).toEqual([])
  const block = encodedBlock()
  const headerBytes = block.length - blockOf(...RUNS).length
  const boundaries = [blockOf(), blockOf(RUNS[0]!)].map(({ length }) => headerBytes + length)
  expect(boundaries).toEqual(expect.arrayContaining(accepted(block)))
})

test('a flipped bit causes STORE_INVALID_MESSAGE or no error, and is always noticed in the kind or a value', () => {
  for (const bytes of [encodedAck({ declined: [1, 200] }), encodedBlock()]) {
    const value = Buffer.from(bytes).indexOf('value')
    for (const at of bytes.keys()) {
      for (let bit = 0; bit < 8; bit++) {
        const outcome = outcomeOf(Uint8Array.from(bytes, (byte, index) => (index === at ? byte ^ (1 << bit) : byte)))
        const mustFail = at === 0 || at === value
        expect(mustFail ? ['STORE_INVALID_MESSAGE'] : ['STORE_INVALID_MESSAGE', outcomeOf(bytes)]).toContain(outcome)
      }
    }
  }
})

test.each<[string, Partial<BlockAck>]>([
  ['declined runs out of order', { declined: [2, 1] }],
  ['a run that is declined twice', { declined: [1, 1] }],
  ['more runs than partitions', { declined: [PARTITIONS] }],
  ['an incarnation that is too high', { incarnation: NUMBER_MAX + 1 }]
])('an ack with %s is rejected', (_, fields) => {
  expect(outcomeOf(encodedAck(fields))).toBe('STORE_INVALID_MESSAGE')
})
