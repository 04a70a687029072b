/**
 * The order and rate of transfers: permits by urgency, a token bucket, and a lower rate while client latency is high.
 *
 * Mutations caught: the least urgent transfer goes first; every request gets a permit; the rate never drops; a window
 * with transfers sets the normal latency; chunks count as half their size.
 */
import { describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/index.ts'
import type { StoreId } from '../../../../membership/model/index.ts'
import { foldPlacement, keepOrder } from '../../../../ring/index.ts'
import type { Controls } from '../../../../store/protocol/cluster-change.ts'
import { TransferSchedule } from '../../../../store/partitions/transfer-schedule.ts'

const MAX = 1_000_000
const schedule = (transfersMax = 2): TransferSchedule =>
  new TransferSchedule({ transfersMax, transferBytesPerSecondMax: MAX, chunkBytes: MAX / 4 })
const claim = (partition: number, liveReplicas: number, rank = 0) => ({
  partition,
  liveReplicas,
  rank,
  isRepair: liveReplicas < 3
})

describe('permits', () => {
  test('are limited, and go to the partition with the fewest live replicas, then to the earliest request', () => {
    const places = schedule()
    const holders = [3, 3, 3, 2, 1, 2].map((liveReplicas, partition) => ({ partition, liveReplicas }))
    const ask = ({ partition }: { partition: number }): boolean =>
      places.acquire(holders[partition]!, { ...claim(partition, holders[partition]!.liveReplicas), isRepair: true })
    expect(holders.map(ask)).toEqual([true, true, false, false, false, false])
    const order: number[] = []
    for (const held of [0, 1]) {
      places.release(holders[held]!)
      const next = places.next()!
      // A request out of turn does not get the permit.
      expect(ask(holders[2]!)).toBe(false)
      expect(ask(holders[next]!)).toBe(true)
      order.push(next)
    }
    for (const held of [4, 3]) {
      places.release(holders[held]!)
      order.push(places.next()!)
      ask(holders[order.at(-1)!]!)
    }
    expect(order).toEqual([4, 3, 5, 2])
    expect(places.next()).toBeUndefined()
  })

  test('are lent to repairs, and their holders send nothing meanwhile', () => {
    const places = schedule()
    const [moves, repairs] = [
      [{}, {}],
      [{}, {}, {}]
    ] as const
    for (const move of moves) places.acquire(move, claim(0, 3))
    expect(places.acquire({}, { ...claim(9, 10), isRepair: true }), 'a full receiver borrows nothing').toBe(false)
    expect(repairs.map((repair, partition) => places.acquire(repair, claim(partition, 2)))).toEqual([true, true, false])
    expect(places.status(0)).toMatchObject({ running: 2, waiting: 4 })
    places.throttle(moves[0], claim(0, 3))
    expect([places.isUnthrottled(0, true), places.takeThrottled(0)]).toEqual([true, []])
    places.release(repairs[0])
    expect(places.next()).toBe(2)
    for (const repair of repairs) places.release(repair)
    expect(places.takeThrottled(0)).toHaveLength(1)
  })

  test('are not held up by a withdrawn request', () => {
    const places = schedule(1)
    const [running, urgent, other] = [{}, {}, {}]
    places.acquire(running, claim(0, 2))
    places.acquire(urgent, claim(1, 1))
    places.acquire(other, claim(2, 3))
    places.release(running)
    places.release(urgent)
    expect(places.next()).toBe(2)
    expect(places.acquire(other, claim(2, 3))).toBe(true)
    expect(places.status(0)).toMatchObject({ running: 1, waiting: 0 })
  })
})

/** Sends chunks as fast as allowed for a given time, while clients write. Returns the bytes sent. */
function send(rate: TransferSchedule, from: number, ms: number, latencyMs?: number, copying = true): number {
  let sent = 0
  for (let now = from; now < from + ms; now += 10) {
    if (copying)
      while (rate.isUnthrottled(now, false)) {
        rate.rate.sentChunk(now, 10_000)
        sent += 10_000
      }
    if (latencyMs !== undefined) rate.rate.answered(now, latencyMs)
  }
  return sent
}

describe('the rate', () => {
  test('stays within the limit, whatever the chunk size', () => {
    const rate = schedule()
    send(rate, 0, 1000)
    expect(send(rate, 1000, 10_000) / 10).toBeGreaterThan(0.95 * MAX)
    expect(send(rate, 11_000, 10_000) / 10).toBeLessThanOrEqual(1.02 * MAX)
  })

  test.each([0.2, 0.5, 1, 30])(
    'leaves chunks the rest, and at least half, beside entries at %f times the limit',
    share => {
      const node = schedule()
      send(node, 0, 1000)
      let sent = 0
      for (let now = 1000; now < 11_000; now += 10) {
        node.rate.sent(now, (share * MAX) / 100)
        sent += send(node, now, 10)
      }
      expect(sent / 10 / MAX).toBeCloseTo(Math.max(0.5, 1 - share), 2)
      send(node, 11_000, 2000)
      expect(send(node, 13_000, 1000) / MAX).toBeCloseTo(1, 1)
    }
  )

  test('drops while write latency is well above the normal value, and rises again afterwards', () => {
    const rate = schedule()
    send(rate, 0, 5000, 20, false)
    send(rate, 5000, 8000, 60)
    expect(rate.status(13_000).bytesPerSecondMax).toBe(Math.round(MAX / 28))
    // It never stops.
    expect(send(rate, 13_000, 5000, 60)).toBeGreaterThan(((5 * MAX) / 28) * 0.8)
    send(rate, 18_000, 20_000, 30)
    expect(rate.status(38_000).bytesPerSecondMax).toBe(MAX)
  })

  test.each([1, 2, 3, 4, 5])('follows any sequence of latencies by the documented rule, seed %i', seed => {
    const random = new SeededRandom(seed)
    const node = schedule()
    send(node, 0, 5000, 20, false)
    let expected = MAX
    for (let now = 5000; now < 400_000; now += 1000) {
      const latencyMs = [15, 30, 31, 37, 44, 45, 200][Math.floor(7 * random.next())]!
      const achieved = 1 + Math.floor(expected * random.next())
      node.rate.sent(now, achieved)
      for (let write = 0; write < 4; write++) node.rate.answered(now, latencyMs)
      const floor = latencyMs > 44 ? MAX / 28 : Math.min(MAX / 19, 1.25 * expected)
      expected = latencyMs > 30 ? Math.max(floor, Math.min(expected, achieved) / 2) : Math.min(MAX, 1.25 * expected)
      expect(node.status(now + 1000).bytesPerSecondMax).toBe(Math.round(expected))
    }
  })

  test('falls below what a saturated node achieves, although that is far below the limit and few writes complete', () => {
    const rate = schedule()
    send(rate, 0, 5000, 20, false)
    for (let now = 5000; now < 6000; now += 200) {
      rate.rate.sent(now, MAX / 25)
      rate.rate.answered(now, 200)
    }
    expect(rate.status(6000).bytesPerSecondMax).toBe(MAX / 10)
  })

  test.each([
    { latencyMs: 900, limit: Math.round(MAX / 28) },
    { latencyMs: 60, limit: MAX }
  ])('with one write of $latencyMs ms in a second, becomes $limit', ({ latencyMs, limit }) => {
    const rate = schedule()
    send(rate, 0, 5000, 20, false)
    rate.rate.sent(5000, MAX / 25)
    rate.rate.answered(5900, latencyMs)
    expect(rate.status(6000).bytesPerSecondMax).toBe(limit)
  })

  test('falls although a bulk load and a view change had made writes slow before', () => {
    const rate = schedule()
    send(rate, 0, 5000, 500, false)
    send(rate, 5000, 2000, 10, false)
    send(rate, 7000, 2000, 200, false)
    send(rate, 9000, 8000, 50)
    expect(rate.status(17_000).bytesPerSecondMax).toBe(Math.round(MAX / 28))
  })

  test('recovers once clients stop writing', () => {
    const rate = schedule()
    send(rate, 0, 5000, 20, false)
    send(rate, 5000, 8000, 60)
    send(rate, 13_000, 6000)
    expect(rate.status(19_000).bytesPerSecondMax).toBe(MAX)
  })

  test('does not fall if writes are as slow without transfers, or still fast', () => {
    const slow = schedule()
    send(slow, 0, 5000, 300, false)
    send(slow, 5000, 5000, 400)
    expect(slow.status(10_000).bytesPerSecondMax).toBe(MAX)
    const fast = schedule()
    send(fast, 0, 5000, 1, false)
    send(fast, 5000, 5000, 9)
    expect(fast.status(10_000).bytesPerSecondMax).toBe(MAX)
    const unknown = schedule()
    send(unknown, 0, 5000, 300)
    expect(unknown.status(5000).bytesPerSecondMax).toBe(MAX)
  })

  test('does not measure the normal latency during transfers', () => {
    const rate = schedule()
    send(rate, 0, 5000, 20, false)
    for (let start = 5000; start < 60_000; start += 2000) {
      // With occasional chunks, half of the windows have none, but clients are still affected by earlier chunks.
      send(rate, start, 1000, 100)
      send(rate, start + 1000, 1000, 100, false)
    }
    expect(rate.status(60_000).bytesPerSecondMax).toBe(Math.round(MAX / 28))
  })
})

describe('the work limit', () => {
  const unlimited = (): TransferSchedule =>
    new TransferSchedule({ transfersMax: 16, transferBytesPerSecondMax: 1e9, chunkBytes: 262_144 })

  /** Moves up to 100 replicas of 500 records per second, while clients write. Returns the records per second. */
  function move(node: TransferSchedule, from: number, ms: number, latencyMs: number, recordBytes = 100): number {
    let records = 0
    for (let now = from; now < from + ms; now += 10) {
      if (node.isUnthrottled(now, false)) {
        node.rate.worked(now, { bytes: 500 * recordBytes, records: 500, replicas: 1 })
        records += 500
      }
      node.rate.answered(now, latencyMs)
    }
    return (1000 * records) / ms
  }

  /** A node whose clients have suffered from a move until the limit was at its minimum. */
  function slowed(recordBytes?: number): TransferSchedule {
    const node = unlimited()
    send(node, 0, 5000, 5, false)
    move(node, 5000, 10_000, 50, recordBytes)
    return node
  }

  test('does not apply while clients are served as usual', () => {
    const node = unlimited()
    send(node, 0, 5000, 20, false)
    expect(move(node, 5000, 10_000, 30)).toBe(50_000)
  })

  test.each([
    { latencyMs: 50, recordsPerSecond: [5200, 3750] },
    { latencyMs: 14, recordsPerSecond: [8200, 5950] }
  ])(
    'slows down small records, far below the byte limit, but never stops them, at a latency of $latencyMs ms',
    ({ latencyMs, recordsPerSecond }) => {
      const [small, large] = [100, 1000].map(bytes => move(slowed(bytes), 15_000, 20_000, latencyMs, bytes))
      expect(small).toBeCloseTo(recordsPerSecond[0]!, -2.5)
      expect(large).toBeCloseTo(recordsPerSecond[1]!, -2.5)
    }
  )

  test('counts a comparison as a part of a move', () => {
    const [moving, comparing] = [slowed(), slowed()]
    moving.rate.worked(17_000, { bytes: 4e6, records: 4000, replicas: 0 })
    comparing.rate.compared(17_000, 1e7, 10_000)
    const waitsMs = [moving, comparing].map(({ rate }) => rate.work.availableInMs(17_000))
    expect(waitsMs[0]).toBeGreaterThan(250)
    expect(waitsMs[1]).toBe(waitsMs[0])
  })

  test.each([
    { readMs: 0.1, lateMs: 1, isSlowed: false },
    { readMs: 0.1, lateMs: 12, isSlowed: true },
    { readMs: 12, lateMs: 1, isSlowed: true },
    { readMs: undefined, lateMs: 12, isSlowed: false }
  ])(
    'with reads of $readMs ms and ticks that are $lateMs ms late, applies: $isSlowed',
    ({ readMs, lateMs, isSlowed }) => {
      const node = unlimited()
      let replicas = 0
      for (let now = 0; now < 20_000; now += 10) {
        const isMoving = now >= 5000
        if (isMoving && node.isUnthrottled(now, false)) {
          node.rate.worked(now, { bytes: 50_000, records: 500, replicas: 1 })
          if (now >= 19_000) replicas++
        }
        if (readMs !== undefined) node.rate.answeredRead(now, isMoving ? readMs : 0.1)
        if (now % 100 === 0) node.rate.ticked(now, isMoving ? lateMs : 1)
      }
      expect(replicas).toBeGreaterThan(isSlowed ? 10 : 99)
      expect(replicas).toBeLessThan(isSlowed ? 20 : 101)
    }
  )

  test('ends once clients are fast again', () => {
    const node = slowed()
    move(node, 15_000, 15_000, 6)
    expect(move(node, 30_000, 1000, 6)).toBe(50_000)
  })

  test('does not hold back a repair', () => {
    const node = slowed()
    node.rate.worked(15_000, { bytes: 0, records: 10_000, replicas: 0 })
    expect([node.isUnthrottled(15_000, false), node.isUnthrottled(15_000, true)]).toEqual([false, true])
    for (const waiting of [claim(0, 3), claim(1, 2), claim(2, 2)]) node.throttle({}, waiting)
    expect(node.takeThrottled(15_000).map(([, { partition }]) => partition)).toEqual([1, 2])
    expect(node.takeThrottled(17_000).map(([, { partition }]) => partition)).toEqual([0])
  })

  test('protects a joiner, which takes the latency at the lowest limit for normal', () => {
    const joiner = unlimited()
    move(joiner, 0, 4000, 40)
    expect(move(joiner, 4000, 1000, 40)).toBeLessThan(12_000)
    move(joiner, 5000, 20_000, 40)
    expect(move(joiner, 25_000, 1000, 40)).toBe(50_000)
    move(joiner, 26_000, 6000, 100)
    expect(move(joiner, 32_000, 1000, 100)).toBeLessThan(10_000)
  })
})

describe('among equally urgent transfers', () => {
  test('a permit goes to the replica that its receiver keeps longest', () => {
    const places = schedule(1)
    const [running, late, early, repair] = [{}, {}, {}, {}]
    places.acquire(running, claim(0, 3))
    places.acquire(late, claim(1, 3, 40))
    places.acquire(early, claim(2, 3, 7))
    places.release(running)
    expect([places.next(), places.acquire(late, claim(1, 3, 40))]).toEqual([2, false])
    expect(places.acquire(repair, claim(3, 2, 90))).toBe(true)
  })

  test('so does the rate limit, which admits only the chunks that it has room for', () => {
    const places = schedule()
    const take = (now: number): number[] => places.takeThrottled(now).map(([, { partition }]) => partition)
    places.rate.sentChunk(0, MAX)
    const withdrawn = {}
    places.throttle(withdrawn, claim(9, 1))
    for (const waiting of [claim(0, 3, 40), claim(1, 3, 7), claim(2, 2, 90), claim(3, 3, 8)])
      places.throttle({}, waiting)
    places.release(withdrawn)
    expect(take(0)).toEqual([])
    expect(places.isUnthrottled(400, false)).toBe(false)
    expect(take(400)).toEqual([2, 1])
    expect(take(400)).toEqual([3, 0])
    expect(places.isUnthrottled(400, false)).toBe(true)
  })
})

test("a sender serves a receiver's partitions in its keep order", () => {
  const members = ['a', 'b', 'c', 'd'].map(name => ({
    storeId: name as StoreId,
    incarnation: 1,
    metadata: { zone: '', weight: 1 }
  }))
  const placement = foldPlacement.next(foldPlacement.first({ epoch: 1, members: members.slice(0, 3) }), {
    epoch: 2,
    members
  })
  const [transfers, receiver] = [schedule(), 'd' as StoreId]
  transfers.changeView(placement, {} as Controls)
  const order = keepOrder(placement, receiver)
  expect(order.map(partition => transfers.rankOf(partition, receiver))).toEqual([...order.keys()])
})
