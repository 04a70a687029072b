/** A request and its response cause no ping, and one side always notices a frame that is held up. */
import { expect, test } from 'vitest'
import { CHANNELS } from '../../../../../membership/environment/environment.ts'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { encodeMessage } from '../../../../../membership/transport/framing/message-codec.ts'
import type { ConnectionSocket } from '../../../../../membership/transport/websocket/connection-socket.ts'
import { FrameExchange } from '../../../../../membership/transport/websocket/frame-exchange.ts'
import type { StallClock } from '../../../../../membership/transport/websocket/stall-clock.ts'
import { STALL_TICKS } from '../../../../../membership/transport/websocket/stall-detector.ts'
import { TrafficCounter } from '../../../../../membership/transport/websocket/traffic.ts'

class Side {
  peer!: Side
  pings = 0
  /** What this side has written and the peer has not read yet. */
  readonly inFlight: { readonly isFrame: boolean; readonly deliver: () => void }[] = []
  readonly frames = new FrameExchange(
    {
      address: 'host:1',
      stallClock: { now: 0 } as StallClock,
      queueBytesMax: 1e6,
      frameBytesMax: 1e6,
      sent: new TrafficCounter(),
      received: new TrafficCounter()
    },
    { onFlushNeeded() {}, onRecovered() {}, onViolation() {} }
  )
  readonly socket = {
    bufferedBytes: 0,
    send: (frame: Buffer) => {
      this.inFlight.push({ isFrame: true, deliver: () => this.peer.frames.receive(frame, Infinity, true) })
    },
    ping: (payload: Buffer) => {
      this.pings++
      const deliver = (): void => {
        this.peer.frames.onAcknowledged()
        this.peer.inFlight.push({ isFrame: false, deliver: () => this.frames.onPong(payload) })
      }
      this.inFlight.push({ isFrame: false, deliver })
    }
  } as unknown as ConnectionSocket

  send(bytes = 1): void {
    this.frames.queue.push(CHANNELS.store, encodeMessage('x'.repeat(bytes)), 0)
    this.frames.flush(this.socket)
  }

  deliver(): void {
    this.inFlight.shift()?.deliver()
  }

  /** Whether the connection stalls on this side if nothing more arrives. */
  stalls(): boolean {
    return Array.from({ length: STALL_TICKS + 1 }, (_, now) => this.frames.checkStall(this.socket, now, false)).at(-1)!
  }
}

function pair(): [Side, Side] {
  const [a, b] = [new Side(), new Side()]
  a.peer = b
  b.peer = a
  return [a, b]
}

test('requests and their responses cause no ping', () => {
  const [a, b] = pair()
  for (const side of [a, b, a, b, b, a]) {
    side.send()
    side.deliver()
  }
  expect([a.stalls(), b.stalls(), a.pings, b.pings]).toEqual([false, false, 0, 0])
})

test('after any history, a frame that is held up stalls the connection on one side', () => {
  const random = new SeededRandom(1)
  for (let run = 0; run < 3000; run++) {
    const sides = pair()
    for (let steps = random.below(24); steps > 0; steps--) {
      const side = sides[random.below(2)]!
      if (random.chance(0.55)) side.deliver()
      else if (random.chance(0.2)) side.frames.ping(side.socket)
      else side.send(random.chance(0.1) ? 5000 : 1)
    }
    const isHeld = sides.some(({ inFlight }) => inFlight.some(({ isFrame }) => isFrame))
    expect(!isHeld || sides.some(side => side.stalls()), `run ${run}`).toBe(true)
  }
})
