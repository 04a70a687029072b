/** Decoding a frame returns the encoded messages, however similar they are, and invalid frames are rejected. */
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { type Channel, CHANNELS } from '../../../../../membership/environment/environment.ts'
import { FrameDecoder, FrameEncoder, type FramePart } from '../../../../../membership/transport/framing/frame-codec.ts'
import { encodeMessage } from '../../../../../membership/transport/framing/message-codec.ts'

const MIB = 1024 * 1024

interface Sent {
  readonly channel: Channel
  readonly message: unknown
}

function frameOf(encoder: FrameEncoder, sent: readonly Sent[]): Uint8Array {
  const messages: FramePart[] = sent.map(({ channel, message }) => ({ channel, bytes: encodeMessage(message) }))
  return encoder.encode(
    messages,
    messages.reduce((sum, { bytes }) => sum + bytes.length + 1, 0)
  )
}

const flat = (sent: readonly Sent[]): unknown[] => sent.flatMap(({ channel, message }) => [channel, message])

const probe = (sequence: number): Sent => ({
  channel: CHANNELS.membership,
  message: { kind: 'probe', sender: { id: 'a'.repeat(32), address: '127.0.0.1:7000' }, to: 'b'.repeat(32), sequence }
})
const reply = (sequence: number): Sent => ({
  channel: CHANNELS.membership,
  message: { kind: 'probe-reply', member: { id: 'a'.repeat(32), zone: 'rack 7' }, to: 'a'.repeat(32), sequence }
})

describe('the frame codec', () => {
  test.each([0, 255, 256, 65_535, 65_536])('encodes %i bytes as MessagePack does, and checks their length', length => {
    const message = Buffer.alloc(length, 7)
    // The first byte is the header of the array.
    expect(Buffer.compare(encodeMessage(message), encodeMessage([message]).subarray(1))).toBe(0)
    const frame = frameOf(new FrameEncoder(), [{ channel: CHANNELS.store, message }])
    const [channel, decoded] = new FrameDecoder(MIB).decode(frame)
    expect([channel, message.equals(decoded as Uint8Array)]).toEqual([CHANNELS.store, true])
    expect(() => new FrameDecoder(MIB).decode(frame.subarray(0, -1))).toThrow('invalid message')
  })

  test('decodes byte arrays among other messages, and copies those that would keep a larger buffer alive', () => {
    const messages = [Buffer.alloc(1000, 1), Buffer.alloc(100, 2), { kind: 'object' }, Buffer.alloc(3, 3)]
    const sent = [...messages.map(message => ({ channel: CHANNELS.client, message })), probe(1)]
    const encoded = frameOf(new FrameEncoder(), sent)
    const frame = Buffer.alloc(encoded.length, encoded)
    const values = new FrameDecoder(MIB).decode(frame)
    expect(values).toEqual(flat(sent))
    expect([1, 3].map(index => (values[index] as Uint8Array).buffer === frame.buffer)).toEqual([true, false])
  })

  test('encodes repeated probes and replies in at most 12 bytes each', () => {
    const [encoder, decoder] = [new FrameEncoder(), new FrameDecoder(MIB)]
    const sizes: number[] = []
    for (let round = 0; round < 400; round++) {
      for (const sent of [[probe(round)], [reply(round * 3)]]) {
        const frame = frameOf(encoder, sent)
        sizes.push(frame.length)
        expect(decoder.decode(frame)).toEqual(flat(sent))
      }
    }
    expect(sizes[0]).toBeGreaterThan(100)
    expect(Math.max(...sizes.slice(2))).toBeLessThanOrEqual(12)
  })

  test('keeps messages small across a view change, and keeps probes in the history', () => {
    const encoder = new FrameEncoder()
    const size = (epoch: number, message: object): number => {
      const position = { epoch, configurationId: String(epoch).repeat(22), clusterId: 'c'.repeat(22) }
      const sender = { id: 'a'.repeat(32), address: '127.0.0.1:7000' }
      return frameOf(encoder, [{ channel: CHANNELS.membership, message: { ...message, position, sender } }]).length
    }
    const probeOf = (sequence: number): object => ({ kind: 'probe', to: 'b'.repeat(32), sequence })
    const alerts = { kind: 'alerts', reports: [], removals: [0, 7, 1] }
    expect(size(1, probeOf(1))).toBeGreaterThan(200)
    expect(size(1, alerts)).toBeLessThan(50)
    expect(size(1, probeOf(2))).toBeLessThan(10)
    expect(size(2, probeOf(3))).toBeLessThan(80)
    expect(size(2, alerts)).toBeLessThan(80)
    expect(size(2, probeOf(4))).toBeLessThan(10)
  })

  test('returns any messages on any channels unchanged and in order', async () => {
    const part = fc
      .oneof(
        fc.nat(300).map(probe),
        fc.nat(70_000).map(reply),
        fc.record({ channel: fc.constantFrom(...Object.values(CHANNELS)), message: fc.jsonValue({ maxDepth: 3 }) }),
        fc.record({
          channel: fc.constant(CHANNELS.membership),
          message: fc.record({ text: fc.string({ maxLength: 2000 }), tail: fc.constant('same') })
        }),
        fc.record({ channel: fc.constant(CHANNELS.membership), message: fc.uint8Array({ maxLength: 600, max: 2 }) })
      )
      .map(({ channel, message }) => ({ channel, message: normal(message) }))
    await fc.assert(
      fc.property(fc.array(fc.array(part, { maxLength: 12 }), { maxLength: 12 }), frames => {
        const [encoder, decoder] = [new FrameEncoder(), new FrameDecoder(MIB)]
        for (const sent of frames)
          expect(decoder.decode(frameOf(encoder, sent)).map(plain)).toEqual(flat(sent).map(plain))
      }),
      { numRuns: 300 }
    )
  })

  test('does not change a decoded message when later frames arrive', () => {
    const [encoder, decoder] = [new FrameEncoder(), new FrameDecoder(MIB)]
    const bytes = (last: number): Sent => ({
      channel: CHANNELS.membership,
      message: Uint8Array.from([...new Array<number>(100).fill(7), last])
    })
    const [, first] = decoder.decode(frameOf(encoder, [bytes(1)])) as [number, Uint8Array]
    const [, second] = decoder.decode(frameOf(encoder, [bytes(2)])) as [number, Uint8Array]
    decoder.decode(frameOf(encoder, [bytes(3)]))
    expect([first.at(-1), second.at(-1)]).toEqual([1, 2])
  })

  test('rejects a delta that has no base, exceeds its base, is too long or is truncated', () => {
    const known = encodeMessage('x'.repeat(40))
    const bad = [
      [0x80],
      [0x80, 0],
      [0x80, 0, 1, 1],
      [0x80, 1, 10, 10, 0],
      [0x80, 0, 30, 30, 0],
      [0x80, 0, 0x80],
      [0x80, 0, 0xff, 0xff, 0, 0],
      [0x80, 0, 10, 10, 5, 1],
      [0x82, 0, 20, 20, 0],
      [0x81, 0, 0, 0, 0],
      [0xff, 0, 0, 0, 0],
      [0x80, 0, 1, 0, 0],
      [4, 1]
    ]
    for (const bytes of bad) {
      const decoder = new FrameDecoder(MIB)
      decoder.decode(Uint8Array.from([CHANNELS.membership, ...known]))
      expect(() => decoder.decode(Uint8Array.from(bytes)), bytes.join()).toThrow(TypeError)
      expect(() => new FrameDecoder(MIB).decode(Uint8Array.from(bytes)), bytes.join()).toThrow(TypeError)
    }
  })

  test('rejects small deltas that expand to more values than a frame may have', () => {
    const decoder = new FrameDecoder(MIB)
    const known = encodeMessage(new Array<number>(1000).fill(0))
    decoder.decode(Uint8Array.from([CHANNELS.membership, ...known]))
    const again = Uint8Array.from([0x80, 0, ...length(known.length), 0, 0])
    const frame = Buffer.concat(new Array<Uint8Array>(1100).fill(again))
    expect(() => decoder.decode(frame)).toThrow(TypeError)
  })

  test('throws only TypeErrors for arbitrary bytes', async () => {
    await fc.assert(
      fc.property(fc.array(fc.uint8Array({ maxLength: 60 }), { maxLength: 4 }), frames => {
        const decoder = new FrameDecoder(MIB)
        decoder.decode(Uint8Array.from([CHANNELS.membership, ...encodeMessage('x'.repeat(40))]))
        for (const frame of frames) {
          try {
            decoder.decode(frame)
          } catch (error) {
            expect(error).toBeInstanceOf(TypeError)
            return
          }
        }
      }),
      { numRuns: 2000 }
    )
  })
})

const length = (value: number): number[] => (value < 0x80 ? [value] : [0x80 | (value & 0x7f), value >>> 7])

/** Removes what messages do not preserve: negative zero and `__proto__`. */
function normal(value: unknown): unknown {
  if (Object.is(value, -0)) return 0
  if (Array.isArray(value)) return value.map(normal)
  if (value instanceof Uint8Array || typeof value !== 'object' || value === null) return value
  return Object.fromEntries(
    Object.entries(value)
      .filter(([name]) => name !== '__proto__')
      .map(([name, field]) => [name, normal(field)])
  )
}

/** Converts byte arrays to lists, so that Buffers and Uint8Arrays compare equal. */
const plain = (value: unknown): unknown => (value instanceof Uint8Array ? [...value] : value)
