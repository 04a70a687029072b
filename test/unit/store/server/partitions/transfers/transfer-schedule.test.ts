/**
 * The order and rate of transfers: permits by urgency, a token bucket, and a lower rate while clients wait in a queue.
 *
 * Mutations caught: the least urgent transfer goes first; every request gets a permit; the rate never drops; records
 * cost no work; entries count as a quarter of their size.
 */
import { describe, expect, test } from 'vitest'
import type { StoreId } from '../../../../../../membership/model/index.ts'
import { foldPlacement } from '../../../../../../ring/index.ts'
import { keepOrder } from '../../../../../../ring/keep-order.ts'
import type { Controls } from '../../../../../../store/protocol/cluster/cluster-change.ts'
import { TransferSchedule } from '../../../../../../store/server/partitions/transfers/transfer-schedule.ts'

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

/** Sends chunks as fast as allowed for a given time. Returns the bytes sent. */
function send(node: TransferSchedule, from: number, ms: number): number {
  let sent = 0
  for (let now = from; now < from + ms; now += 10)
    for (; node.isUnthrottled(now, false); sent += 10_000) node.rate.sentChunk(now, 10_000)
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
})

describe('the work limit', () => {
  const UNLIMITED = 1e9

  /** A node that has been at rest for a while. */
  function rested(normalCommitMs = 1) {
    const node = new TransferSchedule({ transfersMax: 16, transferBytesPerSecondMax: UNLIMITED, chunkBytes: 262_144 })
    let now = 0
    /** Moves up to 100 replicas of 500 records per second. Returns the replicas per second. */
    const run = (
      seconds: number,
      { lateMs = 1, commitMs = normalCommitMs, hasClients = true, bytes = 100_000 } = {}
    ) => {
      let replicas = 0
      for (const end = now + 1000 * seconds; now < end; now += 10) {
        if (now % 100 === 0) node.rate.ticked(now, lateMs)
        if (hasClients) node.rate.served()
        node.rate.committed(commitMs)
        if (bytes === 0 || !node.isUnthrottled(now, false)) continue
        node.rate.worked(now, { bytes, records: 500, replicas: 1 })
        replicas++
      }
      return replicas / seconds
    }
    run(5, { bytes: 0 })
    return { node, run }
  }

  /** A node whose event loop has been saturated until the time 15,000. */
  function slowed(): ReturnType<typeof rested> {
    const scene = rested()
    scene.run(10, { lateMs: 50 })
    return scene
  }

  test('does not apply without a queue, without clients, or to a disk that is always slow', () => {
    expect(rested().run(10, { lateMs: 4, commitMs: 7 })).toBe(100)
    expect(rested().run(10, { lateMs: 50, commitMs: 500, hasClients: false })).toBe(100)
    expect(rested(200).run(10, { commitMs: 400 })).toBe(100)
  })

  test.each([{ lateMs: 12 }, { commitMs: 30 }])('halves the achieved rate each second at %o', queue => {
    const { node, run } = rested()
    for (const replicas of [100, 50, 25]) expect(run(1, queue)).toBeCloseTo(replicas, -1)
    expect(node.status(8000).bytesPerSecondMax).toBeLessThan(UNLIMITED / 10)
  })

  test('is not lowered by a queue while nothing moves', () => {
    const { run } = rested()
    run(10, { lateMs: 50, bytes: 0 })
    expect(run(1)).toBe(100)
  })

  test('leaves a move a tenth of a core, however busy the event loop is', () => {
    expect(slowed().run(20, { lateMs: 50 })).toBeCloseTo(10, 0)
  })

  test('gets used to a disk that has become slow by itself, and to its recovery', () => {
    const { run } = rested()
    run(25, { commitMs: 100 })
    expect(run(1, { commitMs: 100 })).toBe(100)
    run(2)
    expect(run(4, { commitMs: 100 })).toBeLessThan(50)
  })

  test('counts a comparison as a part of a move', () => {
    const [moving, comparing] = [slowed().node, slowed().node]
    moving.rate.worked(17_000, { bytes: 0, records: 4000, replicas: 0 })
    comparing.rate.compared(17_000, 0, 10_000)
    const waitsMs = [moving, comparing].map(({ rate }) => rate.work.availableInMs(17_000))
    expect(waitsMs[0]).toBeGreaterThan(250)
    expect(waitsMs[1]).toBe(waitsMs[0])
  })

  test.each([
    { gone: 'the queue', seconds: 15, load: {} },
    { gone: 'the last client', seconds: 5, load: { lateMs: 50, hasClients: false } }
  ])('ends once $gone is gone', ({ seconds, load }) => {
    const { run } = slowed()
    run(seconds, load)
    expect(run(1, load)).toBe(100)
  })

  test('does not hold back a repair', () => {
    const { node } = slowed()
    node.rate.worked(15_000, { bytes: 0, records: 10_000, replicas: 0 })
    expect([node.isUnthrottled(15_000, false), node.isUnthrottled(15_000, true)]).toEqual([false, true])
    expect(node.rate.bytes.rate).toBe(UNLIMITED)
    for (const waiting of [claim(0, 3), claim(1, 2), claim(2, 2)]) node.throttle({}, waiting)
    expect(node.takeThrottled(15_000).map(([, { partition }]) => partition)).toEqual([1, 2])
    expect(node.takeThrottled(17_000).map(([, { partition }]) => partition)).toEqual([0])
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
