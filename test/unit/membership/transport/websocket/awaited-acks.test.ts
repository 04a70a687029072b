/** A request and its response cause no ping, and one side always notices a frame that is held up. */
import { expect, test } from 'vitest'
import { type Channel, CHANNELS } from '../../../../../membership/environment/environment.ts'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { encodeMessage } from '../../../../../membership/transport/framing/message-codec.ts'
import type { ConnectionSocket } from '../../../../../membership/transport/websocket/connection-socket.ts'
import { CLIENT_GRACE, FrameExchange } from '../../../../../membership/transport/websocket/frame-exchange.ts'
import type { StallClock } from '../../../../../membership/transport/websocket/stall-clock.ts'
import { PING_TICKS, STALL_TICKS } from '../../../../../membership/transport/websocket/stall-detector.ts'
import { TrafficCounter } from '../../../../../membership/transport/websocket/traffic.ts'

class Side {
  peer!: Side
  pings = 0
  /** What this side has written and the peer has not read yet. */
  readonly inFlight: { readonly isFrame: boolean; readonly deliver: () => void }[] = []
  readonly clock = { now: 0 }
  readonly frames = new FrameExchange(
    {
      address: 'host:1',
      clock: { now: () => 250 * this.clock.now },
      stallClock: this.clock as StallClock,
      queueBytesMax: 1e6,
      frameBytesMax: 1e6,
      sent: new TrafficCounter(),
      received: new TrafficCounter()
    },
    { onFlushNeeded() {}, onChecksNeeded() {}, onRecovered() {}, onViolation() {} }
  )
  readonly socket = {
    bufferedBytes: 0,
    send: (frame: Buffer) => {
      this.inFlight.push({ isFrame: true, deliver: () => this.peer.frames.receive(frame, Infinity, true) })
    },
    sendReceipt: () => {
      this.inFlight.push({ isFrame: false, deliver: () => this.peer.frames.onPong(Buffer.alloc(0)) })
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

  send(bytes = 1, channel: Channel = CHANNELS.client): void {
    this.frames.queue.push(channel, encodeMessage('x'.repeat(bytes)), 0)
    this.frames.flush(this.socket)
  }

  deliver(): void {
    this.inFlight.shift()?.deliver()
  }

  /** Whether the connection stalls on this side if nothing more arrives. */
  stalls(): boolean {
    const check = (_: unknown, ticks: number): boolean =>
      this.frames.needsChecks && this.frames.checkStall(this.socket, this.clock.now + ticks, false)
    return Array.from({ length: STALL_TICKS + 1 }, check).at(-1)!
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

test.each([CHANNELS.membership, CHANNELS.store, CHANNELS.bulk])('a lone frame on channel %i draws no ping', channel => {
  const [a] = pair()
  a.send(1, channel)
  a.clock.now += 0.5
  a.send(1, channel)
  expect([a.stalls(), a.pings]).toEqual([false, 0])
  a.send(5000, channel)
  expect([a.stalls(), a.pings], 'a large frame is never lone').toEqual([true, 1])
})

test('after any history, a lone frame that is held up stalls the connection once it is retried', () => {
  const random = new SeededRandom(2)
  for (let run = 0; run < 3000; run++) {
    const sides = pair()
    for (let steps = random.below(24); steps > 0; steps--) {
      const side = sides[random.below(2)]!
      side.clock.now += random.next() / 2
      if (random.chance(0.55)) side.deliver()
      else if (random.chance(0.2)) side.frames.ping(side.socket)
      else side.send(1, random.chance(0.1) ? CHANNELS.client : CHANNELS.store)
    }
    const retrying = sides[random.below(2)]!
    for (let retry = 0; retry < 3; retry++) {
      retrying.send(1, CHANNELS.store)
      retrying.clock.now += 1.2
    }
    expect(retrying.stalls(), `run ${run}`).toBe(true)
  }
})

test('a client message that follows a lone frame of the peer is watched by its sender', () => {
  const [a, b] = pair()
  a.send(1, CHANNELS.store)
  a.deliver()
  b.send(1, CHANNELS.client)
  expect(b.stalls()).toBe(true)
})

test.each([
  { client: 'sends heartbeats', bytes: 200, heartbeatTicks: 21, pingTicks: undefined },
  { client: 'is silent', bytes: 200, heartbeatTicks: Infinity, pingTicks: CLIENT_GRACE.ticks - 1 + PING_TICKS },
  { client: 'gets large frames', bytes: CLIENT_GRACE.bytesMax, heartbeatTicks: 21, pingTicks: PING_TICKS }
])('a client that $client is first pinged after $pingTicks ticks', ({ bytes, heartbeatTicks, pingTicks }) => {
  const [node, client] = pair()
  let pingedAt: number | undefined
  for (let tick = 0; tick < 100 && pingedAt === undefined; tick++) {
    node.clock.now = client.clock.now = tick
    node.send(bytes)
    while (node.inFlight.length > 0) node.deliver()
    if ((tick + 1) % heartbeatTicks === 0) client.send()
    while (client.inFlight.length > 0) client.deliver()
    node.frames.checkStall(node.socket, tick, false, true)
    if (node.pings > 0) pingedAt = tick
  }
  expect(pingedAt).toBe(pingTicks)
})

test('a frame that arrives slowly stalls neither side, until it stops', () => {
  const [a, b] = pair()
  a.send(100_000)
  b.send()
  b.deliver()
  for (let tick = 1; tick < 5 * STALL_TICKS; tick++) {
    a.clock.now = b.clock.now = tick
    b.frames.onIncomingData(b.socket)
    while (b.inFlight.length > 0) b.deliver()
    for (const side of [a, b]) expect(side.frames.checkStall(side.socket, tick, false)).toBe(false)
  }
  expect([a.stalls(), b.stalls()]).toEqual([true, true])
})

test('a full send window opens when the connection moves, although its pongs are lost', () => {
  const [a] = pair()
  a.send(500_000)
  const { bytes } = a.frames.queue
  expect(bytes).toBeGreaterThan(400_000)
  a.frames.move(1, 0)
  a.frames.flush(a.socket)
  expect(a.frames.queue.bytes).toBeLessThan(bytes)
})

test('a closing connection does not wait for its send window', () => {
  const [a] = pair()
  a.send(200_000)
  expect(a.frames.queue.bytes).toBeGreaterThan(0)
  a.frames.flush(a.socket, true)
  expect(a.frames.queue.bytes).toBe(0)
})
