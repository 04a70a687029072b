/** What received entries keep alive, whichever buffers the transport has delivered them in. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { CHANNELS } from '../../../../../membership/environment/index.ts'
import { FrameDecoder, FrameEncoder } from '../../../../../membership/transport/framing/frame-codec.ts'
import { encodeMessage } from '../../../../../membership/transport/index.ts'
import { BodyBytes } from '../../../../../store/server/log/body-bytes.ts'
import { BytePool, POOLED_BYTES_MAX } from '../../../../../store/server/log/byte-pool.ts'
import type { EncodedWrite } from '../../../../../store/server/log/encoded-write.ts'
import type { Entry } from '../../../../../store/server/log/entries.ts'
import { encodeBody } from '../../../../../store/server/log/entry-codec.ts'
import type { ReceivedBlock } from '../../../../../store/server/log/received-block.ts'
import { decodeBlockMessage, encodeBlockMessage } from '../../../../../store/server/peers/block-messages.ts'
import { PacketBuilder, unpack } from '../../../../../store/server/peers/packets.ts'
import { blockOf, entriesOf, PARTITIONS, type Run, runOf, runsOf, writeOf } from '../log/blocks.ts'

const KIB = 1024
const POOL_BYTES = 32 * KIB
const SEEDED = { seed: 1, numRuns: 60 }

const runWith = (valueBytes: number): Run => runOf({ bodies: [writeOf('key', 'v'.repeat(valueBytes))] })

const messageOf = (...runs: Run[]): Uint8Array =>
  encodeBlockMessage(
    1,
    { run: 1, start: 1, mark: 1 },
    { kind: 'block', number: 1, incarnation: 1, block: blockOf(...runs) }
  )

function receive(bytes: Uint8Array, pool = new BytePool()): ReceivedBlock {
  const { message } = decodeBlockMessage(bytes, pool, PARTITIONS)
  return message.kind === 'block' ? message.block : expect.unreachable()
}

function firstEntry(block: ReceivedBlock): Entry {
  block.cursor.nextRun()
  return block.entriesOfRun()[0]!
}

const bufferOf = ({ body }: Entry): ArrayBufferLike => (body as EncodedWrite).bytes.buffer

/** Returns a copy as a view of a frame that has `otherBytes` more. */
function inFrame(bytes: Uint8Array, otherBytes: number): Uint8Array {
  const view = new Uint8Array(new ArrayBuffer(bytes.length + otherBytes), otherBytes >> 1, bytes.length)
  view.set(bytes)
  return view
}

const valueBytes = fc.oneof(fc.nat(2 * POOLED_BYTES_MAX), fc.nat(60 * KIB))
const otherBytes = fc.oneof(fc.nat(4 * KIB), fc.nat(1024 * KIB))

test('a small entry does not keep the large frame alive in which it arrived', () => {
  const messages = [30 * KIB, 30 * KIB, 1, 30 * KIB, 30 * KIB].map(bytes => messageOf(runWith(bytes)))
  const parts = messages.map(message => ({ channel: CHANNELS.store, bytes: encodeMessage(message) }))
  const frame = new FrameEncoder().encode(
    parts,
    parts.reduce((sum, { bytes }) => sum + 1 + bytes.length, 0)
  )
  const received = new FrameDecoder(1024 * KIB)
    .decode(frame, Infinity, true)
    .filter(value => value instanceof Uint8Array)
  const buffers = received.map(bytes => bufferOf(firstEntry(receive(bytes))))
  expect(new Set([frame.buffer, ...buffers]).size).toBe(1 + messages.length)
  for (const { byteLength } of buffers) expect(byteLength).toBeLessThanOrEqual(POOL_BYTES)
})

test('blocks that arrive as views of any frames keep little more than their own bytes alive', async () => {
  await fc.assert(
    fc.property(fc.array(fc.tuple(valueBytes, otherBytes), { maxLength: 12 }), sizes => {
      const pool = new BytePool()
      const blocks = sizes.map(([value, other]) => receive(inFrame(messageOf(runWith(value)), other), pool))
      const held = [...new Set(blocks.map(block => bufferOf(firstEntry(block))))]
      const counted = blocks.reduce((sum, { bytes }) => sum + bytes.length, 0)
      // The pool's latest buffer may be nearly empty, and each earlier one may lack the last eighth.
      expect(held.reduce((sum, { byteLength }) => sum + byteLength, 0)).toBeLessThanOrEqual(
        (8 / 7) * counted + POOL_BYTES
      )
    }),
    SEEDED
  )
})

test('an entry of a packet that arrives as a view of any frame keeps little more than its own bytes alive', async () => {
  await fc.assert(
    fc.property(valueBytes, otherBytes, (value, other) => {
      const run = runWith(value)
      const { generation, ballot, commit, settled, first } = run
      const builder = new PacketBuilder(new BodyBytes())
      const prev = { ballot, seq: first - 1 }
      builder.add(0, {
        kind: 'append',
        generation,
        ballot,
        incarnation: 1,
        prev,
        entries: entriesOf(run),
        commit,
        settled
      })
      const packet = builder.build().map(part => (part instanceof Uint8Array ? inFrame(part, other) : part))
      const { message } = unpack(packet, new BodyBytes())[0]!
      const entry = message.kind === 'append' ? message.entries[0]! : expect.unreachable()
      const write = entry.body as EncodedWrite
      expect(Buffer.compare(write.bytes, encodeBody(run.bodies[0]!))).toBe(0)
      expect(bufferOf(entry).byteLength).toBeLessThanOrEqual(Math.max(POOL_BYTES, (33 / 32) * write.length))
    }),
    SEEDED
  )
})

test('a large block that fills its buffer is not copied', () => {
  const bytes = inFrame(messageOf(runWith(2 * POOLED_BYTES_MAX)), 0)
  expect(bufferOf(firstEntry(receive(bytes)))).toBe(bytes.buffer)
})

test('a block that fills its frame stays there, since a socket reads into a new buffer each time', () => {
  const run = runWith(2 * POOLED_BYTES_MAX)
  const bytes = encodeMessage(messageOf(run))
  const frame = inFrame(new FrameEncoder().encode([{ channel: CHANNELS.store, bytes }], 1 + bytes.length), 0)
  const block = receive(new FrameDecoder(1024 * KIB).decode(frame, Infinity, true)[1] as Uint8Array)
  expect(block.bytes.buffer).toBe(frame.buffer)
  expect(runsOf(block.bytes)).toEqual([run])
})
