/**
 * Large messages in fragments. Each arrives unchanged and in the order of its stream, both sides agree on the limits,
 * and invalid fragments are rejected without allocating memory.
 *
 * Mutations caught: a small message overtakes a large message of its stream; a stream is busy only once its large
 * message has left the queue; large messages get no share of full frames; large messages are not interleaved; a stream
 * keeps its slot for its next message; the sender or receiver has no limit on slots or bytes; the receiver never frees
 * bytes; a message takes an occupied slot; a fragment's offset or length is not checked; draining a queue reorders a
 * stream; small byte arrays keep a large message in memory; two large messages end in one frame; the values of a large
 * message count towards its frame; the first fragment allocates the whole message.
 */
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { type Channel, CHANNELS, RENEWAL_STREAM } from '../../../../../membership/environment/environment.ts'
import { FrameDecoder, FrameEncoder } from '../../../../../membership/transport/framing/frame-codec.ts'
import { encodeMessage } from '../../../../../membership/transport/framing/message-codec.ts'
import { FRAME_BYTES_TARGET, SendQueue } from '../../../../../membership/transport/framing/send-queue.ts'
import {
  Reassembler,
  FRAGMENT_BYTES,
  FRAGMENT_HEADER_BYTES,
  SLOTS,
  UNFRAGMENTED_BYTES_MAX
} from '../../../../../membership/transport/framing/fragments.ts'

const MIB = 1024 * 1024
const { membership, client, store, bulk } = CHANNELS
const channels = [membership, client, store, bulk]

/** A send queue connected to a decoder. `step` transfers one frame, and returns its channels and messages. */
class Pipe {
  readonly queue: SendQueue
  readonly #encoder = new FrameEncoder()
  readonly #decoder: FrameDecoder
  /** The messages that have not arrived yet, by channel and stream. */
  readonly #expected = new Map<string, string[]>()
  #sent = 0

  constructor(messageBytesMax = 32 * MIB) {
    this.queue = new SendQueue(64 * MIB, messageBytesMax)
    this.#decoder = new FrameDecoder(messageBytesMax)
  }

  get incompleteBytes(): number {
    return this.#decoder.incompleteBytes
  }

  send(channel: Channel, value: unknown, stream = 0): void {
    expect(this.queue.push(channel, encodeMessage(value), stream)).toBe(true)
  }

  step(socketBytes = 0, fragmentBytesMax = Infinity): [Channel, unknown][] | undefined {
    const batch = this.queue.take(socketBytes, fragmentBytesMax)
    if (batch === undefined) return undefined
    const frame = this.#encoder.encode(batch.parts, batch.bytes)
    expect(frame.length).toBeLessThan(FRAME_BYTES_TARGET + UNFRAGMENTED_BYTES_MAX + 2 * FRAGMENT_BYTES)
    const values = this.#decoder.decode(frame)
    expect(values.length / 2).toBe(batch.completed)
    return values.flatMap((value, index) =>
      index % 2 === 0 ? [[value as Channel, values[index + 1]] as [Channel, unknown]] : []
    )
  }

  /** Sends a message whose contents identify it. */
  sendNumbered(channel: Channel, bytes: number, stream: number): void {
    const number = this.#sent++
    this.send(channel, { number, stream, bytes: new Uint8Array(bytes).fill(number) }, stream)
    const key = `${channel} ${stream}`
    this.#expected.set(key, [...(this.#expected.get(key) ?? []), `${number} ${bytes}`])
  }

  /**
   * Transfers one frame, and checks that each message is intact and next in its stream.
   * @returns false if there was no frame to send
   */
  checkedStep(socketBytes = 0, fragmentBytesMax = Infinity): boolean {
    const values = this.step(socketBytes, fragmentBytesMax)
    for (const [channel, value] of values ?? []) {
      const { number, stream, bytes } = value as { number: number; stream: number; bytes: Uint8Array }
      expect(`${number} ${bytes.length}`).toBe(this.#expected.get(`${channel} ${stream}`)?.shift())
      expect(Buffer.compare(bytes, Buffer.alloc(bytes.length, number)), 'the bytes that were sent').toBe(0)
    }
    return values !== undefined
  }

  expectEmpty(): void {
    expect([...this.#expected.values()].flat()).toEqual([])
    expect(this.queue.bytes).toBe(0)
    expect(this.incompleteBytes).toBe(0)
    for (const channel of channels)
      for (let stream = 0; stream < 10; stream++) expect(this.queue.isBusy(channel, stream)).toBe(false)
  }
}

const about = { min: UNFRAGMENTED_BYTES_MAX - 100, max: UNFRAGMENTED_BYTES_MAX + 100 }
const sizes = fc.oneof(fc.nat(2000), fc.integer(about), fc.integer({ min: 130_000, max: 500_000 }))
const step = fc.record({
  socketBytes: fc.constantFrom(0, 0, 0, 200_000, 300_000, 2 * MIB),
  fragmentBytesMax: fc.constantFrom(Infinity, 0, 1, 100_000)
})
const act = fc.record({
  channel: fc.constantFrom(...channels),
  bytes: sizes,
  stream: fc.nat(5),
  steps: fc.array(step, { maxLength: 3 })
})

describe('large messages', () => {
  test('every stream arrives intact and in order, with any other traffic and any socket backlog', async () => {
    await fc.assert(
      fc.property(
        fc.array(act, { maxLength: 16 }),
        fc.integer({ min: 520_000, max: 3 * MIB }),
        (acts, messageBytesMax) => {
          const pipe = new Pipe(messageBytesMax)
          for (const { channel, bytes, stream, steps } of acts) {
            pipe.sendNumbered(channel, bytes, stream)
            for (const { socketBytes, fragmentBytesMax } of steps) {
              pipe.checkedStep(socketBytes, fragmentBytesMax)
              expect(pipe.incompleteBytes).toBeLessThanOrEqual(channels.length * messageBytesMax)
            }
          }
          while (pipe.checkedStep());
          pipe.expectEmpty()
        }
      ),
      { numRuns: 60 }
    )
  })

  test('draining a queue into another keeps the order, and resends partly sent messages in full', async () => {
    await fc.assert(
      fc.property(fc.array(act, { maxLength: 15 }), acts => {
        const [first, second] = [new Pipe(), new Pipe()]
        const gone = new Set<number>()
        acts.forEach(({ channel, bytes, stream, steps }, index) => {
          first.send(channel, { index, stream, channel, bytes: new Uint8Array(bytes) }, stream)
          for (const { socketBytes, fragmentBytesMax } of steps) {
            for (const [, value] of first.step(socketBytes, fragmentBytesMax) ?? [])
              gone.add((value as { index: number }).index)
          }
        })
        first.queue.drainInto(second.queue)
        expect(first.queue.bytes).toBe(0)
        expect(first.queue.take(0)).toBeUndefined()
        const arrived = new Map<string, number[]>()
        for (let values = second.step(); values !== undefined; values = second.step()) {
          for (const [channel, value] of values) {
            const { index, stream } = value as { index: number; stream: number }
            arrived.set(`${channel} ${stream}`, [...(arrived.get(`${channel} ${stream}`) ?? []), index])
          }
        }
        const expected = new Map<string, number[]>()
        acts.forEach(({ channel, stream }, index) => {
          if (!gone.has(index))
            expected.set(`${channel} ${stream}`, [...(expected.get(`${channel} ${stream}`) ?? []), index])
        })
        expect(arrived).toEqual(expected)
      }),
      { numRuns: 30 }
    )
  })

  test.each([
    ['a channel with higher priority', client, 0],
    ['a channel with lower priority', bulk, 0],
    ['its own channel, in another stream', store, 7]
  ] as const)('a small message on %s overtakes the rest of 8 MiB', (_name, channel, stream) => {
    const pipe = new Pipe()
    pipe.send(store, new Uint8Array(8 * MIB))
    expect(pipe.step()).toEqual([])
    pipe.send(channel, 'short', stream)
    expect(pipe.step()).toEqual([[channel, 'short']])
    let frames = 0
    for (let values = pipe.step(); values !== undefined; values = pipe.step()) frames++
    expect(frames).toBeGreaterThan(20)
  })

  test('later messages of a stream wait for its large message, even before that has started', () => {
    const pipe = new Pipe()
    const long = new Uint8Array(MIB)
    pipe.send(store, 'before', 3)
    pipe.send(store, long, 3)
    expect(pipe.queue.isBusy(store, 3)).toBe(true)
    expect([pipe.queue.isBusy(store, 4), pipe.queue.isBusy(client, 3)]).toEqual([false, false])
    pipe.send(store, 'behind', 3)
    pipe.send(store, 'other', 4)
    const arrived: unknown[] = []
    for (let values = pipe.step(); values !== undefined; values = pipe.step()) {
      for (const [, value] of values) arrived.push(value instanceof Uint8Array ? value.length : value)
      expect(pipe.queue.isBusy(store, 3)).toBe(!arrived.includes('behind'))
    }
    expect(arrived).toEqual(['before', 'other', MIB, 'behind'])
  })

  test('large messages are interleaved up to the number of slots, and the rest follow in order', () => {
    const pipe = new Pipe()
    const streams = Array.from({ length: SLOTS + 2 }, (_, index) => index)
    for (const stream of streams) pipe.send(store, [stream, new Uint8Array(MIB)], stream)
    pipe.send(store, [0, new Uint8Array(MIB)], 0)
    const arrived: number[] = []
    const frames: number[] = []
    for (let frame = 0, values = pipe.step(); values !== undefined; values = pipe.step(), frame++) {
      for (const [, value] of values) {
        arrived.push((value as [number])[0])
        frames.push(frame)
      }
    }
    // The second message of stream 0 waits until all other streams have had a slot.
    expect(arrived).toEqual([...streams, 0])
    expect(frames[SLOTS - 1]! - frames[0]!, 'messages that start together finish together').toBeLessThanOrEqual(SLOTS)
    expect(new Set(frames).size, 'each in a frame of its own').toBe(frames.length)
    expect(frames[0]!).toBeGreaterThan((SLOTS * MIB) / FRAME_BYTES_TARGET - 3)
  })

  test('two messages with the maximum number of values arrive, even among small messages', () => {
    const pipe = new Pipe()
    const most = new Array(999_999).fill(1) as number[]
    const arrived: number[] = []
    for (const stream of [1, 2]) pipe.send(client, most, stream)
    for (let values = pipe.step(); values !== undefined; values = pipe.step()) {
      for (const [, value] of values) if (value !== 'short') arrived.push((value as number[]).length)
      if (arrived.length < 2) pipe.send(client, 'short')
    }
    expect(arrived).toEqual([most.length, most.length])
  })

  test('a large message waits until it fits beside the messages in flight', () => {
    const pipe = new Pipe(3 * MIB)
    for (const stream of [1, 2, 3]) pipe.send(store, new Uint8Array(2 * MIB), stream)
    while (pipe.step() !== undefined) expect(pipe.incompleteBytes).toBeLessThanOrEqual(3 * MIB)
    expect(pipe.queue.bytes).toBe(0)
    expect(pipe.queue.push(store, encodeMessage(new Uint8Array(3 * MIB)), 0), 'larger than the limit').toBe(false)
  })

  test('a steady flow of small messages does not starve a large message', () => {
    const pipe = new Pipe()
    pipe.send(store, new Uint8Array(MIB), 1)
    let frames = 0
    for (let done = false; !done; frames++) {
      for (let index = 0; index < 10; index++) pipe.send(store, new Uint8Array(FRAME_BYTES_TARGET / 8))
      done = pipe.step(100_000)!.some(([, value]) => (value as Uint8Array).length === MIB)
      expect(frames).toBeLessThan(100)
    }
    expect(frames).toBe(Math.ceil((MIB + 1) / FRAGMENT_BYTES))
  })

  test('fragments wait for a backlogged socket or the next turn, and bulk fragments get no guaranteed share', () => {
    const pipe = new Pipe()
    pipe.send(client, new Uint8Array(MIB))
    expect(pipe.queue.take(300_000)).toBeUndefined()
    expect(pipe.queue.take(0, 0)).toBeUndefined()
    expect(pipe.queue.take(0, 1)!.fragmentBytes).toBe(FRAGMENT_BYTES + FRAGMENT_HEADER_BYTES)
    const shared = new Pipe()
    shared.send(bulk, new Uint8Array(MIB))
    for (let index = 0; index < 10; index++) shared.send(client, new Uint8Array(FRAME_BYTES_TARGET / 8))
    expect(shared.queue.take(100_000)!.fragmentBytes).toBe(0)
  })
})

const header = (channel: number, slot: number, total: number, offset: number): Buffer => {
  const bytes = Buffer.alloc(FRAGMENT_HEADER_BYTES)
  bytes[0] = channel | 0x40
  bytes[1] = slot
  bytes.writeUInt32BE(total, 2)
  bytes.writeUInt32BE(offset, 6)
  return bytes
}
const fragment = (
  channel: number,
  slot: number,
  total: number,
  offset = 0,
  bytes = Math.min(FRAGMENT_BYTES, total - offset)
): Buffer => Buffer.concat([header(channel, slot, total, offset), Buffer.alloc(bytes)])

describe('the decoder', () => {
  const total = 200_000
  const decoder = (...begun: readonly Buffer[]): FrameDecoder => {
    const fresh = new FrameDecoder(MIB)
    for (const bytes of begun) expect(fresh.decode(bytes)).toEqual([])
    return fresh
  }

  test.each([
    ['with a truncated header', header(2, 0, total, 0).subarray(0, 5)],
    ['that is truncated', fragment(2, 0, total, 0, 10)],
    ['of a message that is too small for fragments', fragment(2, 0, UNFRAGMENTED_BYTES_MAX)],
    ['of an empty message', fragment(2, 0, 0)],
    ['of a message above the size limit', fragment(2, 0, MIB + 1)],
    ['of 2^32-1 bytes', fragment(2, 0, 2 ** 32 - 1)],
    ['of a message that never started', fragment(2, 0, total, FRAGMENT_BYTES)],
    ['in an unknown slot', fragment(2, SLOTS, total)],
    ['on an unknown channel', fragment(9, 0, total)],
    ['that is marked as a delta', fragment(0x80, 0, total)]
  ])('rejects a fragment %s', (_name, bytes) => {
    const forged = decoder()
    expect(() => forged.decode(bytes)).toThrow(TypeError)
    expect(forged.incompleteBytes).toBe(0)
  })

  test.each([
    ['with another length', fragment(2, 0, total + 1, FRAGMENT_BYTES)],
    ['that is a duplicate', fragment(2, 0, total, 0)],
    ['after a gap', fragment(2, 0, total, 2 * FRAGMENT_BYTES)],
    ['beyond the end', fragment(2, 0, total, total, 0)],
    ['of a message on another channel', fragment(1, 0, total, FRAGMENT_BYTES)],
    ['in another slot', fragment(2, 1, total, FRAGMENT_BYTES)]
  ])('rejects a second fragment %s', (_name, bytes) => {
    const forged = decoder(fragment(2, 0, total))
    expect(() => forged.decode(bytes)).toThrow(TypeError)
  })

  test('limits the number and total size of incomplete messages', () => {
    const many = decoder(...Array.from({ length: SLOTS }, (_, slot) => fragment(2, slot, total)))
    expect(() => many.decode(fragment(2, SLOTS, total))).toThrow(TypeError)
    const long = decoder(fragment(2, 0, 600_000))
    expect(() => long.decode(fragment(2, 1, 600_000))).toThrow(TypeError)
    expect(long.incompleteBytes).toBe(600_000)
  })

  test('rejects anything after the last fragment of a message, including another last fragment', () => {
    const valid = encodeMessage(new Uint8Array(total))
    const parts = (slot: number): Buffer[] =>
      [0, 1, 2, 3].map(index =>
        Buffer.concat([
          header(2, slot, valid.length, index * FRAGMENT_BYTES),
          valid.subarray(index * FRAGMENT_BYTES, (index + 1) * FRAGMENT_BYTES)
        ])
      )
    const begun = [0, 1].flatMap(slot => parts(slot).slice(0, -1))
    expect(decoder(...begun).decode(parts(0).at(-1)!)).toHaveLength(2)
    expect(() => decoder(...begun).decode(Buffer.concat([0, 1].map(slot => parts(slot).at(-1)!)))).toThrow(
      'after the last fragment'
    )
    expect(() => decoder(...begun).decode(Buffer.concat([parts(0).at(-1)!, Buffer.of(2, 1)]))).toThrow(
      'after the last fragment'
    )
  })

  test("allocates a member's message once", () => {
    const reassembler = new Reassembler(32 * MIB)
    reassembler.read(fragment(2, 0, MIB, 0), 0, true)
    expect(reassembler.allocatedBytes).toBe(MIB)
  })

  test('takes a sender for a member only if it is told so, even without a heap limit', () => {
    const allocated = [true, false].map(isMember => {
      const decoder = new FrameDecoder(32 * MIB)
      decoder.decode(fragment(2, 0, MIB, 0), Infinity, isMember)
      return decoder.allocatedBytes
    })
    expect(allocated).toEqual([MIB, 2 * FRAGMENT_BYTES])
  })

  test('allocates at most twice the received bytes of an incomplete message', () => {
    const reassembler = new Reassembler(32 * MIB)
    const length = 31 * MIB
    for (let offset = 0; offset + FRAGMENT_BYTES < length; offset += FRAGMENT_BYTES) {
      expect(reassembler.read(fragment(2, 0, length, offset), 0).message).toBeUndefined()
      expect(reassembler.allocatedBytes).toBeLessThanOrEqual(2 * (offset + FRAGMENT_BYTES))
      expect(reassembler.bytes).toBe(length)
    }
    const { message } = reassembler.read(fragment(2, 0, length, length - FRAGMENT_BYTES), 0)
    expect([message!.length, message!.buffer.byteLength, reassembler.allocatedBytes]).toEqual([length, length, 0])
  })

  test('rejects reassembled bytes that are not a message', () => {
    const forged = decoder(
      fragment(2, 0, total),
      fragment(2, 0, total, FRAGMENT_BYTES),
      fragment(2, 0, total, 2 * FRAGMENT_BYTES)
    )
    expect(() => forged.decode(fragment(2, 0, total, 3 * FRAGMENT_BYTES))).toThrow('a reassembled message is invalid')
  })
})

test('does not copy a large byte array, and copies small arrays so that they do not keep it alive', () => {
  const pipe = new Pipe()
  pipe.send(store, {
    long: new Uint8Array(MIB).fill(1),
    list: [new Uint8Array(10).fill(2), 'text', { deep: new Uint8Array(20).fill(3) }]
  })
  let message: { long: Uint8Array; list: [Uint8Array, string, { deep: Uint8Array }] } | undefined
  for (let values = pipe.step(); values !== undefined; values = pipe.step()) message = values[0]?.[1] as typeof message
  const {
    long,
    list: [short, text, { deep }]
  } = message!
  expect([[...short], text, [...deep], long.length, long.every(byte => byte === 1)]).toEqual([
    new Array(10).fill(2),
    'text',
    new Array(20).fill(3),
    MIB,
    true
  ])
  expect(long.buffer.byteLength).toBeLessThan(MIB + 100)
  for (const bytes of [short, deep]) expect(bytes.buffer.byteLength).toBeLessThan(UNFRAGMENTED_BYTES_MAX)
})

test('renewals overtake the backlog of the client channel, but not membership messages', () => {
  const pipe = new Pipe()
  pipe.send(client, 'call')
  pipe.send(client, 'renewal', RENEWAL_STREAM)
  pipe.send(membership, 'probe')
  expect(pipe.step()!.map(([, message]) => message)).toEqual(['probe', 'renewal', 'call'])
})
