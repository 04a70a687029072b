/** The limit on the memory of a client's frame admits the largest valid requests, and nothing that expands further. */
import { expect, test } from 'vitest'
import { CHANNELS } from '../../../../membership/index.ts'
import { FRAME_BYTES_TARGET } from '../../../../membership/transport/framing/send-queue.ts'
import { FrameDecoder } from '../../../../membership/transport/framing/frame-codec.ts'
import {
  encodeMessage,
  heapBytesLeft,
  isMessage,
  valuesIn
} from '../../../../membership/transport/framing/message-codec.ts'
import { encodeRequest, valuesOfWrite } from '../../../../store/protocol/client-codec.ts'
import type { Operation } from '../../../../store/protocol/client-messages.ts'
import { unpackLevel6Bundle } from '../../../../store/protocol/level-6-requests.ts'
import { CLIENT_HEAP_BYTES_MAX, WIRE_LIMITS } from '../../../../store/protocol/records/wire-limits.ts'

const key = Uint8Array.of(1)
const repeat = (count: number, item: unknown): unknown[] => new Array<unknown>(count).fill(item)

test('the largest write fits, together with a frame full of the smallest keys', () => {
  const put = { kind: 'put', key, value: key }
  // As many options as the limit of a million values allows.
  const operations = [
    ...repeat(49_900, { ...put, ifVersion: 1, keepTtl: true }),
    ...repeat(WIRE_LIMITS.operationsPerWriteMax - 49_900, { ...put, ifVersion: 1 })
  ]
  const keys = repeat(Math.ceil(FRAME_BYTES_TARGET / 3), key)
  const both = [encodeMessage({ kind: 'write', operations }), encodeMessage({ kind: 'read', keys })]
  let left = CLIENT_HEAP_BYTES_MAX
  for (const message of both) {
    expect(isMessage(message, left)).toBe(true)
    left = heapBytesLeft()
  }
})

test.each([
  ['empty byte arrays', () => repeat(500_000, new Uint8Array(0))],
  ['objects with an index', () => repeat(6000, { 1000: 0 })],
  ['objects with an index after another name', () => repeat(6000, { a: [1], '1e3': 0 })]
])('%s do not fit', (_name, create) => {
  const bytes = encodeMessage(create())
  expect([isMessage(bytes), isMessage(bytes, CLIENT_HEAP_BYTES_MAX)]).toEqual([true, false])
})

test('a client counts the values of a write exactly, so it refuses no batch that it could send', () => {
  const operations: Operation[] = [
    { kind: 'del', key },
    { kind: 'del', key, ifVersion: 1 },
    { kind: 'put', key, value: key, ifVersion: 0, ttlMs: 1, keepTtl: true }
  ]
  const id = { client: 'c', number: 1, base: 0 }
  const request = encodeRequest({ kind: 'write', request: 1, cluster: 1, partition: 0, id, operations })
  expect(valuesOfWrite(operations)).toBe(valuesIn(encodeMessage(request)))
})

test('deltas count with the size of the messages that they yield', () => {
  const message = encodeMessage('x'.repeat(100))
  const delta = Buffer.of(0x80, 0, message.length, 0, 0)
  const frame = Buffer.concat([Buffer.of(CHANNELS.membership), message, Buffer.alloc(100 * delta.length, delta)])
  expect(new FrameDecoder(frame.length).decode(frame, 30_000)).toHaveLength(202)
  expect(() => new FrameDecoder(frame.length).decode(frame, 10_000)).toThrow(TypeError)
})

test('a bundle with too many operations is refused before they are unpacked', () => {
  const numbers = [1, 0, 1, 0, 200_000, ...repeat(600_000, 0)]
  expect(() => unpackLevel6Bundle([5, 1, 'client', numbers, new Uint8Array(0)])).toThrow('too many operations')
})
