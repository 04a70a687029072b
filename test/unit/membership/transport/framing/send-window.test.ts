/** The send window fills a link without a long queue, and the send queue keeps each stream in order under it. */
import { expect, test } from 'vitest'
import { CHANNELS } from '../../../../../membership/environment/environment.ts'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { FRAGMENT_BYTES } from '../../../../../membership/transport/framing/fragments.ts'
import { SendQueue } from '../../../../../membership/transport/framing/send-queue.ts'
import { SendWindow } from '../../../../../membership/transport/framing/send-window.ts'

interface Path {
  readonly mbit: number
  readonly roundTripMs: number
  /** The length of a turn of the sender's event loop. */
  readonly turnMs?: number
  /** The probability that a packet is lost, which delays its fragment and the later ones by a round trip. */
  readonly loss?: number
  readonly connections?: number
}

/** Sends fragments for 30 s, and measures the last 20 s. `before` is the path of the first 2 s. */
function saturate(path: Path, before = path): { share: number; queueMs: number } {
  const random = new SeededRandom(1)
  const senders = Array.from({ length: path.connections ?? 1 }, () => ({
    window: new SendWindow(),
    pongs: [] as { at: number; count: number }[],
    count: 2 ** 32 - 10
  }))
  let [freeAt, busyMs, queueMs] = [0, 0, 0]
  for (let now = 0; now < 30_000; now += path.turnMs ?? 1) {
    const { mbit, roundTripMs, loss = 0 } = now < 2000 ? before : path
    const fragmentMs = FRAGMENT_BYTES / mbit / 125
    freeAt = Math.max(now, freeAt)
    for (const sender of senders) {
      const { window, pongs } = sender
      while ((pongs[0]?.at ?? Infinity) <= now) window.acked(now, pongs.shift()!.count)
      while (window.roomBytes > 0) {
        if (window.start(now, FRAGMENT_BYTES, sender.count))
          pongs.push({ at: freeAt + roundTripMs, count: sender.count })
        const count = (sender.count = (sender.count + 1) >>> 0)
        freeAt += fragmentMs
        const trips = random.chance((loss * FRAGMENT_BYTES) / 1448) ? 2 : 1
        if (window.sent(now, FRAGMENT_BYTES, count)) pongs.push({ at: freeAt + trips * roundTripMs, count })
        if (now < 10_000) continue
        busyMs += fragmentMs
        queueMs = Math.max(queueMs, freeAt - now)
      }
    }
  }
  return { share: busyMs / 20_000, queueMs }
}

const PATHS = [1, 3, 10, 20, 100].flatMap(mbit => [2, 40, 150, 600].map(roundTripMs => ({ mbit, roundTripMs })))

test.each<Path>([
  ...PATHS,
  { mbit: 10, roundTripMs: 40, connections: 6 },
  { mbit: 20, roundTripMs: 150, connections: 6 },
  { mbit: 10, roundTripMs: 40, loss: 0.01 },
  { mbit: 2, roundTripMs: 150, loss: 0.01 }
])('fills the link, with a queue of two fragments per connection and 100 ms: %j', path => {
  const { share, queueMs } = saturate(path)
  expect(share).toBeGreaterThan(0.85)
  expect(queueMs).toBeLessThan(100 + (2 * (path.connections ?? 1) * FRAGMENT_BYTES) / path.mbit / 125)
})

test.each([200, 1000])('fills a long link of %i Mbit/s, where fragments share pings', mbit => {
  expect(saturate({ mbit, roundTripMs: 150 }).share).toBeGreaterThan(0.85)
})

test('adapts to a route that has become longer', () => {
  expect(saturate({ mbit: 10, roundTripMs: 150 }, { mbit: 20, roundTripMs: 1 }).share).toBeGreaterThan(0.85)
})

test('stays open while a busy event loop delays the pongs', () => {
  const window = new SendWindow()
  let [now, count, fragments] = [0, 0, 0]
  for (const turnMs of [1, 400, 400, 400]) {
    for (fragments = 0; window.roomBytes > 0; fragments++) {
      window.start(now, FRAGMENT_BYTES, count)
      window.sent(now, FRAGMENT_BYTES, ++count)
    }
    window.acked((now += turnMs), count)
  }
  expect(fragments).toBeGreaterThan(16)
})

test.each([1, 2, 3])('every message is sent, and in the order of its stream, whatever the room (seed %i)', seed => {
  const random = new SeededRandom(seed)
  const queue = new SendQueue(Infinity, 1e6)
  const lanes = [CHANNELS.client, CHANNELS.store, CHANNELS.bulk].flatMap(channel =>
    [0, 1, 2].map(stream => ({ channel, stream, unsent: [] as ArrayBufferLike[] }))
  )
  for (let step = 0; step < 1500; step++) {
    if (step < 500) {
      const { channel, stream, unsent } = random.pick(lanes)
      const bytes = new Uint8Array(random.pick([10, 10, 20_000, 100_000, 140_000]))
      queue.push(channel, bytes, stream)
      unsent.push(bytes.buffer)
      if (stream > 0 && channel !== CHANNELS.bulk && bytes.length > 10) expect(queue.isBusy(channel, stream)).toBe(true)
    }
    for (const { bytes, fragment } of queue.take(0, Infinity, random.pick([0, 0, 0, 1, 100_000]))?.parts ?? []) {
      const lane = lanes.find(({ unsent }) => unsent[0] === bytes.buffer)
      expect(lane).toBeDefined()
      if (fragment === undefined || fragment.offset + bytes.length === fragment.total) lane!.unsent.shift()
    }
  }
  expect(queue.bytes).toBe(0)
  expect(lanes.filter(({ channel, stream, unsent }) => unsent.length > 0 || queue.isBusy(channel, stream))).toEqual([])
})

test("opens while a pong waits behind the peer's unpaced data, but not for the data of a peer that paces", () => {
  const window = new SendWindow()
  window.received(1e6)
  window.sent(0, FRAGMENT_BYTES, 1)
  window.received(2 * FRAGMENT_BYTES)
  expect(window.roomBytes).toBe(0)
  for (let count = 2; count < 10; count++) {
    window.received(FRAGMENT_BYTES)
    expect(window.roomBytes).toBeGreaterThan(0)
    window.sent(0, FRAGMENT_BYTES, count)
    expect(window.roomBytes).toBe(0)
  }
})

test("one channel's fragments do not starve those of another", () => {
  const queue = new SendQueue(Infinity, 1e6)
  const channels = [CHANNELS.client, CHANNELS.store, CHANNELS.bulk]
  for (const channel of channels) queue.push(channel, new Uint8Array(1e6), 1)
  const served = Array.from({ length: 4 }, () => queue.take(0, Infinity, 1)!.parts[0]!.channel)
  expect(new Set(served)).toEqual(new Set(channels))
})
