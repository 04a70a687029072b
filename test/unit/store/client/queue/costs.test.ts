/** The commands and reads that jobs cost, and how busy a worker stays, in virtual time. */
import { afterEach, describe, expect, test, vi } from 'vitest'
import { INTERNALS } from '../../../../../store/client/internals.ts'
import { ShardReader } from '../../../../../store/client/queue/inspect.ts'
import { ShardLink } from '../../../../../store/client/queue/shard-link.ts'
import { Slots } from '../../../../../store/client/queue/slots.ts'
import { Distances } from '../../../../../store/client/routing/distances.ts'
import { Shard } from '../../../../../store/server/commands/queue/shard.ts'
import { QUEUE_LIMITS, shardOfJob, SHARDS } from '../../../../../store/protocol/queue/queue-records.ts'
import { inWorld, list, never, range } from './world.ts'

afterEach(() => void vi.restoreAllMocks())

const perShard = (ids: readonly string[]): number[] =>
  range(SHARDS).map(shard => ids.filter(id => shardOfJob(id) === shard).length)

describe('listing jobs', () => {
  /** Lists jobs with values of these sizes from one shard. Returns the number of requests, and of keys in its reads. */
  async function listingCost(sizes: readonly number[]): Promise<{ requests: number; keys: number }> {
    const cost = { requests: 0, keys: 0 }
    await inWorld(async ({ db }) => {
      const queue = db.queue('jobs')
      await Promise.all(sizes.map((bytes, index) => queue.add('x'.repeat(bytes), { id: `{one}${index}` })))
      const { runner } = db[INTERNALS]()
      const [perform, performEach] = [vi.spyOn(runner, 'perform'), vi.spyOn(runner, 'performEach')]
      const jobs = await list(queue, 'waiting')
      expect(jobs.map(({ id, value }) => `${id} ${(value as string).length}`).sort()).toEqual(
        sizes.map((bytes, index) => `{one}${index} ${bytes}`).sort()
      )
      const payloads = [
        ...perform.mock.calls.map(([payload]) => payload),
        ...performEach.mock.calls.flatMap(([parts]) => parts.map(({ payload }) => payload))
      ]
      cost.requests = payloads.length
      for (const payload of payloads) if (payload.kind === 'read') cost.keys += payload.keys.length
    })
    return cost
  }

  test('reads each small job once, and 256 of them in two requests', async () => {
    const { requests, keys } = await listingCost(range(1024).map(() => 10))
    expect(keys).toBe(2 * 1024)
    // Each shard's state and first page, and the steps that double from 32 jobs.
    expect(requests).toBeLessThanOrEqual(2 * SHARDS + 2 * 4 + 3)
  })

  test('jobs of very uneven sizes waste a bounded share of the reads', async () => {
    const sizes = range(400).map(index => (index % 100 > 97 ? 2_500_000 : 10))
    expect((await listingCost(sizes)).keys).toBeLessThanOrEqual(3 * 2 * sizes.length)
  })
})

describe('adding jobs without IDs', () => {
  test('64 at a time takes at most one command per 32 jobs, in each queue', () =>
    inWorld(async ({ db }) => {
      const commands = vi.spyOn(Shard.prototype, 'save')
      await Promise.all(
        range(64).map(async caller => {
          for (const _ of range(10)) await db.queue(`jobs-${caller % 2}`).add(caller)
        })
      )
      expect(commands).toHaveBeenCalledTimes(20)
      expect(await db.queue('jobs-0').counts()).toMatchObject({ waiting: 320 })
    }))

  test.each([
    { each: 32, bytes: 10 },
    { each: 1, bytes: 40_000 }
  ])('a burst of values of $bytes bytes gives $each to each shard', ({ each, bytes }) =>
    inWorld(async ({ db }) => {
      const ids = await Promise.all(range(each * SHARDS).map(() => db.queue('jobs').add('x'.repeat(bytes))))
      expect(perShard(ids)).toEqual(range(SHARDS).map(() => each))
      for (const id of ids) expect(id).toMatch(/^[0-9a-f]{32}$/)
    })
  )

  test('separate calls do not share a shard', () =>
    inWorld(async ({ db }) => {
      const ids: string[] = []
      for (const _ of range(32)) ids.push(await db.queue('jobs').add(null))
      expect(Math.max(...perShard(ids))).toBeLessThan(10)
    }))
})

describe('a worker', () => {
  test.each([
    { latencyMs: 6, bytes: 100, busyMin: 0.95, readsMax: 0 },
    { latencyMs: 30, bytes: 100, busyMin: 0.95, readsMax: 0 },
    { latencyMs: 15, bytes: 3000, busyMin: 0.95, readsMax: 0.12 },
    { latencyMs: 140, bytes: 3000, busyMin: 0.2, readsMax: 0.12 }
  ])(
    'with handlers of 10 ms, values of $bytes bytes and $latencyMs ms of latency shares each round among four jobs',
    ({ latencyMs, bytes, busyMin, readsMax }) =>
      inWorld(async ({ world, db, work, until }) => {
        await Promise.all(range(1024).map(() => db.queue('jobs').add('x'.repeat(bytes))))
        world.disturb({ latencyMs, jitterMs: 1 })
        let done = 0
        work(() => world.sleep(10).then(() => done++))
        await until(() => done >= 200)
        const [rounds, reads] = [vi.spyOn(ShardLink.prototype, 'nextRound'), vi.spyOn(ShardReader.prototype, 'values')]
        done = 0
        await world.sleep(3000)
        expect(done / 300).toBeGreaterThan(busyMin)
        expect(rounds.mock.calls.length / done).toBeLessThan(0.25)
        expect(reads.mock.calls.length / done).toBeLessThanOrEqual(readsMax)
      })
  )

  test('with empty handlers shares each round among 100 jobs, and keeps several claims in flight', () =>
    inWorld(async ({ world, db, work, until }) => {
      const count = 8192
      await Promise.all(range(count).map(() => db.queue('jobs').add(null)))
      world.disturb({ latencyMs: 5, jitterMs: 0 })
      const rounds = vi.spyOn(ShardLink.prototype, 'nextRound')
      const startedAt = world.now
      let done = 0
      work(() => done++, { concurrency: 64 })
      await until(() => done === count)
      expect(count / rounds.mock.calls.length).toBeGreaterThan(100)
      const roundTrips = (world.now - startedAt) / 10
      expect(count / roundTrips).toBeGreaterThan(QUEUE_LIMITS.batchMax)
    }))

  test('with long handlers claims at most 64 jobs from a shard at once', () =>
    inWorld(async ({ db, work, until }) => {
      await Promise.all(range(200).map(number => db.queue('jobs').add(null, { id: `{t}${number}` })))
      const rounds = vi.spyOn(ShardLink.prototype, 'nextRound')
      let started = 0
      work(() => (started++, never()), { concurrency: 200 })
      await until(() => started === 200)
      expect(Math.max(...rounds.mock.calls.map(([, , { limit, ahead }]) => limit + ahead))).toBe(64)
    }))

  test.each([
    { idLength: 32, claimed: QUEUE_LIMITS.batchMax },
    { idLength: QUEUE_LIMITS.idLengthMax, claimed: QUEUE_LIMITS.claimedAtLeast }
  ])('gets $claimed jobs and their values in a claim if IDs have $idLength characters', ({ idLength, claimed }) =>
    inWorld(async ({ db, work, until }) => {
      const values = range(600).map(number => `${number}`.padEnd(8192 / claimed - 3))
      await Promise.all(
        values.map((value, number) => db.queue('jobs').add(value, { id: `{t}${number}`.padEnd(idLength, '語') }))
      )
      const [claims, reads] = [vi.spyOn(Slots.prototype, 'accept'), vi.spyOn(ShardReader.prototype, 'values')]
      const seen: unknown[] = []
      work(({ value }) => seen.push(value), { concurrency: 64 })
      await until(() => seen.length === values.length)
      expect(seen).toEqual(values)
      expect(Math.max(...claims.mock.calls.map(([, jobs]) => jobs.length))).toBe(claimed)
      expect(reads).not.toHaveBeenCalled()
    })
  )

  test('that has been idle leaves the rest of a burst to other workers, however short its earlier jobs were', () =>
    inWorld(async ({ world, db, work, until }) => {
      let started = 0
      const handle = ({ value }: { value: unknown }) => {
        started++
        return world.sleep(value as number)
      }
      for (const _ of range(8)) work(handle, { concurrency: 4 })
      await Promise.all(range(400).map(number => db.queue('jobs').add(10, { id: `${number}` })))
      await until(() => started === 400)
      await world.sleep(2000)
      await Promise.all(range(32).map(() => db.queue('jobs').add(3000)))
      await world.sleep(250)
      expect(started).toBe(432)
    }))

  test('probes a node with erratic round trips once a second, and still follows its distance', () => {
    let probes = 0
    const distances = new Distances(() => ++probes)
    for (let now = 0; now < 10_000; now += 100) {
      distances.measure(now, ['a:1'])
      distances.receive(now + (now < 3000 ? 1 : 10) * 3 ** (probes % 3), probes)
    }
    expect(probes).toBe(5 + 9)
    expect(distances.farthestMs).toBe(10)
  })

  test('reports each outcome within 100 ms and two round trips', () =>
    inWorld(async ({ world, db, work, until }) => {
      const queue = db.queue('jobs')
      await Promise.all(range(200).map(number => queue.add(null, { id: `${number}` })))
      world.disturb({ latencyMs: 10, jitterMs: 0 })
      const found: Promise<unknown>[] = []
      work(async ({ id }) => {
        await world.sleep(10)
        found.push(world.sleep(140).then(() => queue.get(id)))
      })
      await until(() => found.length === 200)
      expect((await Promise.all(found)).filter(job => job !== undefined)).toEqual([])
    }))

  test.each([
    { bytes: 120, reads: 0 },
    { bytes: 130, reads: 1 }
  ])('takes $reads reads for a full claim with the longest IDs and values of $bytes bytes', ({ bytes, reads }) =>
    inWorld(async ({ db, work, until }) => {
      const { claimedAtLeast: claimMax, idLengthMax } = QUEUE_LIMITS
      const values = range(claimMax).map(number => `${number}`.padEnd(bytes))
      const seen: unknown[] = []
      work(({ value }) => seen.push(value), { concurrency: claimMax })
      // A worker that has read no value yet sends several requests at once (worker-values.test.ts).
      await db.queue('jobs').add('x'.repeat(10_000))
      await until(() => seen.pop())
      const read = vi.spyOn(ShardReader.prototype, 'values')
      await Promise.all(
        values.map((value, number) => db.queue('jobs').add(value, { id: `{t}${number}`.padEnd(idLengthMax, '語') }))
      )
      await until(() => seen.length === claimMax)
      expect(seen).toEqual(values)
      expect(read).toHaveBeenCalledTimes(reads)
    })
  )
})
