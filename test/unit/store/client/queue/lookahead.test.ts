import { expect, test } from 'vitest'
import { Lookahead } from '../../../../../store/client/queue/lookahead.ts'
import { QUEUE_LIMITS } from '../../../../../store/protocol/queue/queue-records.ts'
import { inWorld, never, range } from './world.ts'

test.each([
  { concurrency: 1, bytes: 100, ahead: 128 },
  { concurrency: 16, bytes: 100, ahead: 256 },
  { concurrency: 1000, bytes: 100, ahead: 1024 },
  { concurrency: 1000, bytes: 2048, ahead: 512 },
  { concurrency: 1000, bytes: 1_000_000, ahead: 128 }
])('$concurrency empty handlers claim $ahead jobs of $bytes bytes ahead', ({ concurrency, bytes, ahead }) => {
  const lookahead = new Lookahead(concurrency)
  lookahead.record(0.01, bytes, 0)
  expect(lookahead.jobs(concurrency, concurrency, 0)).toBe(ahead)
})

test('a worker claims nothing ahead while all its handlers outlast the mean, but does while its claims are slow', () => {
  const lookahead = new Lookahead(2)
  lookahead.record(0.01, 100, 0)
  expect([lookahead.jobs(2, 2, 1000), lookahead.jobs(2, 1, 1000)]).toEqual([0, 128])
})

test('jobs that were claimed ahead pass to another worker if a handler turns out to be slow', () =>
  inWorld(async ({ world, db, work, connect, until }) => {
    const queue = db.queue<number>('jobs')
    await Promise.all(range(40).map(number => queue.add(number, { id: `{t}${number}` })))
    const seen: string[] = []
    work<number>(({ value, attempt }) => (seen.push(`${value}/${attempt}`), value === 10 ? never() : world.sleep(5)))
    await until(() => seen.length === 11)
    expect((await queue.counts()).running).toBeGreaterThan(1)
    await world.sleep(1000)
    expect(await queue.counts()).toMatchObject({ running: 1, waiting: 29 })
    work<number>(({ value, attempt }) => seen.push(`${value}/${attempt}`), {}, await connect())
    await until(() => seen.length === 40)
    expect(seen).toEqual(range(40).map(number => `${number}/1`))
  }))

test('a crash does not use up the only attempt of a job that has not started', () =>
  inWorld(async ({ world, db, work, connect, until }) => {
    const queue = db.queue<number>('jobs')
    await Promise.all(range(40).map(number => queue.add(number, { id: `{t}${number}`, attempts: number > 10 ? 1 : 5 })))
    const [dying, started] = [await connect(), new Set<unknown>()]
    const handler = ({ value }: { readonly value: number }): Promise<void> => {
      const crashes = value === 10 && !started.has(value)
      started.add(value)
      if (crashes) world.crash(dying)
      return crashes ? never() : world.sleep(5)
    }
    work(handler, {}, dying)
    await until(() => started.has(10))
    work(handler)
    await world.sleep(15_000)
    expect(await queue.counts()).toMatchObject({ waiting: 0, running: 0, dead: 0 })
    expect(started.size).toBe(40)
  }))

test('the jobs of a full claim survive a crash, and those that had not started keep their attempt', () =>
  inWorld(async ({ world, db, work, connect, until }) => {
    const [queue, count, fatal] = [db.queue<number>('jobs'), 600, 70]
    await Promise.all(range(count).map(number => queue.add(number, { id: `{t}${number}` })))
    const dying = await connect()
    let hasCrashed = false
    const handler = ({ value }: { readonly value: number }): unknown => {
      if (value === fatal) world.crash(dying)
      return (hasCrashed ||= value === fatal) ? never() : undefined
    }
    work(handler, { concurrency: 64 }, dying)
    await until(() => hasCrashed)
    expect(await queue.counts()).toMatchObject({ running: QUEUE_LIMITS.batchMax })
    const attempts = new Map<number, number>()
    work<number>(({ value, attempt }) => attempts.set(value, attempt), { concurrency: 64 })
    await world.sleep(15_000)
    expect(await queue.counts()).toMatchObject({ waiting: 0, running: 0, dead: 0 })
    const unstarted = range(count).slice(fatal + 64)
    expect(unstarted.map(number => attempts.get(number))).toEqual(unstarted.map(() => 1))
    expect(attempts.has(fatal)).toBe(true)
  }))

test('a crash does not bury a last attempt that has succeeded', () =>
  inWorld(async ({ world, db, work, connect, until }) => {
    const queue = db.queue<number>('jobs')
    await Promise.all(range(8).map(number => queue.add(number, { id: `{t}${number}`, attempts: number < 2 ? 1 : 5 })))
    const dying = await connect()
    let hasCrashed = false
    work<number>(
      ({ value }) => (value === 6 ? (world.crash(dying), (hasCrashed = true), never()) : undefined),
      {},
      dying
    )
    await until(() => hasCrashed)
    work(() => {})
    await world.sleep(15_000)
    expect(await queue.counts()).toMatchObject({ waiting: 0, running: 0, dead: 0 })
  }))

test('a worker does not hoard jobs that take longer than it expected', () =>
  inWorld(async ({ world, db, work, connect, until }) => {
    const queue = db.queue<number>('jobs')
    await Promise.all(range(70).map(number => queue.add(number, { id: `{t}${number}` })))
    const done = { slow: 0, wide: 0 }
    const handler = (name: keyof typeof done) => async (job: { readonly value: number }) => {
      if (job.value > 1) await world.sleep(180)
      done[name]++
    }
    const other = await connect()
    work(handler('slow'))
    await until(() => done.slow > 1)
    work(handler('wide'), { concurrency: 16 }, other)
    await until(() => done.slow + done.wide === 70)
    expect(done.slow).toBeLessThan(15)
  }))

test('a last attempt is claimed only for a free slot', () =>
  inWorld(async ({ world, db, work, until }) => {
    const queue = db.queue<number>('jobs')
    await Promise.all(range(40).map(number => queue.add(number, { id: `{t}${number}`, attempts: number > 10 ? 1 : 5 })))
    let latest = 0
    work<number>(({ value }) => ((latest = value) === 10 ? never() : world.sleep(5)))
    await until(() => latest === 10)
    expect(await queue.counts()).toMatchObject({ waiting: 29 })
  }))
