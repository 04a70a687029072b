/** When a connection moves between WebSockets, each frame arrives once and in order, even if the counts wrap around. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { ACK_BYTES, ResendBuffer } from '../../../../../membership/transport/framing/resend-buffer.ts'

/** One side of a connection, with its frames in transit and the frames that it has received. */
class Side {
  readonly buffer: ResendBuffer
  readonly arrived: number[] = []
  wire: Buffer[] = []
  #next = 0

  constructor(first: number) {
    this.buffer = new ResendBuffer(first)
  }

  send(): void {
    const hasAck = this.buffer.owesAck
    const frame = Buffer.alloc((hasAck ? ACK_BYTES : 0) + 2)
    frame.writeUInt16BE(this.#next++, frame.length - 2)
    if (hasAck) this.buffer.writeAck(frame)
    this.buffer.add(frame)
    this.wire.push(frame)
  }

  receive(from: Side): void {
    const frame = from.wire.shift()
    const received = frame === undefined ? undefined : this.buffer.receive(frame)
    if (received !== undefined) this.arrived.push(frame!.readUInt16BE(received.start))
  }

  get sent(): number[] {
    return Array.from({ length: this.#next }, (_, index) => index)
  }
}

test('delivers each frame once and in order across any number of moves, and frees acknowledged frames', async () => {
  const step = fc.constantFrom('send', 'receive', 'sendBack', 'receiveBack', 'ask', 'offer', 'move')
  await fc.assert(
    fc.property(fc.constantFrom(0, 0xfffffff8), fc.array(step, { maxLength: 200 }), (first, steps) => {
      const [a, b] = [new Side(first), new Side(first)]
      /** The count of received frames that b reported when a offered to move. */
      let offered: number | undefined
      const move = (received: number): void => {
        const frames = a.buffer.move(received, a.buffer.received)
        const back = b.buffer.move(a.buffer.received, a.buffer.acked)
        a.wire = frames.map(frame => Buffer.from(frame))
        b.wire = back.map(frame => Buffer.from(frame))
        offered = undefined
      }
      for (const kind of steps) {
        if (kind === 'send') a.send()
        else if (kind === 'sendBack') b.send()
        else if (kind === 'receive') b.receive(a)
        else if (kind === 'receiveBack') a.receive(b)
        else if (kind === 'ask' && a.wire.length === 0) a.buffer.onPong(a.buffer.pingPayload())
        else if (kind === 'offer') offered = b.buffer.received
        else if (kind === 'move' && offered !== undefined) move(offered)
      }
      move(b.buffer.received)
      while (a.wire.length > 0) b.receive(a)
      while (b.wire.length > 0) a.receive(b)
      expect(b.arrived).toEqual(a.sent)
      expect(a.arrived).toEqual(b.sent)
      a.buffer.onPong(a.buffer.pingPayload())
      expect([a.buffer.unackedCount, a.buffer.unackedBytes]).toEqual([0, 0])
    }),
    { numRuns: 1000 }
  )
})

test('rejects a count that includes frames that were never sent', () => {
  const [a, b] = [new Side(0), new Side(0)]
  a.send()
  expect(() => b.buffer.move(1, 0)).toThrow(TypeError)
  expect(() => a.buffer.receive(Buffer.from([0x20, 0, 0, 0, 2, 0]))).toThrow(TypeError)
  expect(() => a.buffer.receive(Buffer.from([0x20, 0]))).toThrow(TypeError)
})
