/** Purging and removing queues, and the rule that a queue with jobs is always listed. */
import { describe, expect, test } from 'vitest'
import { RECORDS } from '../../../../../store/client/calls/call.ts'
import { runCommand } from '../../../../../store/client/requests/commands.ts'
import { INTERNALS } from '../../../../../store/client/internals.ts'
import { ShardReader } from '../../../../../store/client/queue/inspect.ts'
import { occupiedQueues } from '../../../../../store/client/queue/occupancy.ts'
import { recordPages } from '../../../../../store/client/requests/records.ts'
import type { Client, Job, Queue } from '../../../../../store/index.ts'
import { prefixEnd } from '../../../../../store/protocol/records/key-range.ts'
import {
  nameKey,
  QUEUE_COMMAND,
  shardOfJob,
  shardPrefix,
  SHARDS
} from '../../../../../store/protocol/queue/queue-records.ts'
import { PURGE_STATES, PURGED_JOBS_MAX, SEAL_PATH } from '../../../../../store/protocol/queue/queue-removal.ts'
import { entriesOf } from '../../../../../store/protocol/scan-messages.ts'
import { WIRE_LIMITS } from '../../../../../store/protocol/records/wire-limits.ts'
import { createTestWorld } from '../../../../../store/testing/index.ts'
import { seedsToRun } from '../../../../effort.ts'
import { ifExtended } from '../../../../extended.ts'
import { inWorld, list, never, range } from './world.ts'

const NONE = { waiting: 0, delayed: 0, running: 0, dead: 0 }
const HOUR = 3_600_000
const SEALS = range(SHARDS).map(() => SEAL_PATH)

/** Leaves jobs in the inbox, as a client does that dies after its commit. */
async function enqueueAndDie(client: Client, delays: Record<string, number>): Promise<void> {
  const { runner } = client[INTERNALS]()
  const perform = runner.perform.bind(runner)
  runner.perform = (payload, ...rest) => (payload.kind === 'run' ? never() : perform(payload, ...rest))
  await client.transaction(async tx => {
    for (const [id, delayMs] of Object.entries(delays)) await tx.enqueue('jobs', null, { id, delayMs })
  })
}

test.each(['before', 'after'] as const)(
  'a job that leaves the inbox %s a listing has read the list is listed once',
  when =>
    inWorld(async ({ world, db, connect }) => {
      const queue = db.queue('jobs')
      await queue.add(null, { id: '{one}listed' })
      await enqueueAndDie(await connect(), { '{one}inbox': 0 })
      await world.sleep(1000)
      const { runner } = db[INTERNALS]()
      const [perform, tag] = [runner.perform.bind(runner), shardPrefix('jobs', shardOfJob('{one}inbox'))]
      const move = () => runCommand(runner, QUEUE_COMMAND, { inbox: ['{one}inbox'] }, { tag, ...RECORDS })
      runner.perform = async (payload, ...rest) => {
        const isList = payload.kind === 'scan' && Buffer.from(payload.scan.from).toString() === `${tag}waiting/`
        if (isList && when === 'before') await move()
        const response = await perform(payload, ...rest)
        if (isList && when === 'after') await move()
        return response
      }
      expect((await list(queue, 'waiting')).map(({ id }) => id)).toEqual(['{one}listed', '{one}inbox'])
      expect((await new ShardReader(runner, tag).state()).inbox).toEqual([])
    })
)

/** The paths of the records of the queue `jobs`. A TTL is marked, because it keeps its partition from idling. */
async function leftovers(db: Client): Promise<string[]> {
  const paths: string[] = []
  for (const shard of range(SHARDS)) {
    const from = Buffer.from(shardPrefix('jobs', shard))
    const pages = recordPages(db[INTERNALS]().runner, { from, to: prefixEnd(from) }, { returns: 'entries', limit: 100 })
    for await (const page of pages)
      for (const [index, [key]] of entriesOf(page).entries()) {
        const path = key.subarray(from.length).toString()
        paths.push(page.ttlsMs![index] === 0 ? path : `${path} with a TTL`)
      }
  }
  return paths
}

async function present(queue: Queue, ids: readonly string[]): Promise<string[]> {
  return (await Promise.all(ids.map(id => queue.get(id)))).flatMap(job => job?.id ?? [])
}

describe('purge', () => {
  const JOBS = {
    waiting: ['waiting', 'due', '{in}%box'],
    delayed: ['delayed', 'inbox later'],
    dead: ['dead'],
    running: ['running']
  }

  test.each([...PURGE_STATES, 'all'] as const)('deletes exactly what counts() calls %s', state =>
    inWorld(async ({ world, db, connect, work, until }) => {
      const queue = db.queue('jobs')
      await queue.add(null, { id: 'dead', attempts: 1 })
      const stop = work(({ id }) => (id === 'dead' ? Promise.reject(new Error('no')) : (void stop(), never())))
      await until(async () => (await queue.counts()).dead === 1)
      await queue.add(null, { id: 'running' })
      await world.sleep(500)
      for (const [id, delayMs] of Object.entries({ waiting: 0, delayed: HOUR, due: 100 }))
        await queue.add(null, { id, delayMs })
      await enqueueAndDie(await connect(), { '{in}%box': 0, 'inbox later': HOUR })
      await db.queue('jobs2').add(null)
      await world.sleep(1000)
      const [before, all] = [{ waiting: 3, delayed: 2, dead: 1, running: 1 }, Object.values(JOBS).flat()]
      expect(await queue.counts()).toMatchObject(before)
      if (state === 'all') {
        expect(await queue.remove()).toEqual({ count: 7, found: true, removed: true })
        await world.sleep(15_000)
        expect([await db.queues(), await leftovers(db)]).toEqual([['jobs2'], SEALS])
      } else {
        expect(await queue.purge(state)).toBe(before[state])
        expect(await queue.counts()).toMatchObject({ ...before, [state]: 0 })
        expect(await present(queue, all)).toEqual(all.filter(id => !JOBS[state].includes(id)))
      }
      expect(await db.queue('jobs2').counts()).toMatchObject({ waiting: 1 })
    })
  )

  test('includes the jobs of any number of dead workers', () =>
    inWorld(async ({ world, db, connect, until }) => {
      const [queue, dying] = [db.queue('jobs'), await connect()]
      for (const number of range(10)) await queue.add(null, { id: `{a}${number}` })
      const workers = Promise.allSettled(range(10).map(() => dying.queue('jobs').work(never, { leaseMs: 1000 })))
      await until(async () => (await queue.counts()).running === 10)
      await Promise.all([dying.close(), workers, world.sleep(3000)])
      expect(await queue.purge('waiting')).toBe(10)
    }))

  test('takes several batches, and ends beside a producer', () =>
    inWorld(async ({ db }) => {
      const queue = db.queue('jobs')
      let [added, isDone] = [0, false]
      const add = (): Promise<string> => queue.add(null, { id: `{a}${added++}` })
      await Promise.all(range(PURGED_JOBS_MAX + 1).map(add))
      const purging = queue.purge('waiting').finally(() => (isDone = true))
      while (!isDone) await add()
      expect(await purging).toBeGreaterThan(PURGED_JOBS_MAX)
      expect(await queue.counts()).toMatchObject({ waiting: added - (await purging) })
    }))

  test('refuses bad arguments, and deletes nothing', () =>
    inWorld(async ({ db }) => {
      const queue = db.queue('jobs')
      const id = await queue.add(null)
      const refused = { code: 'STORE_INVALID_OPTIONS', definite: true }
      for (const state of ['running', 'failed', undefined, ['dead']])
        await expect(queue.purge(state as never)).rejects.toMatchObject(refused)
      for (const options of [id, '', 7, [], { id }, { deadlineMs: -1 }])
        await expect(queue.remove(options as never)).rejects.toMatchObject(refused)
      await expect(queue.remove({ signal: AbortSignal.abort() })).rejects.toMatchObject({ code: 'STORE_ABORTED' })
      expect(await queue.counts()).toMatchObject({ waiting: 1 })
    }))
})

describe('remove', () => {
  test('an unknown queue leaves no records', () =>
    inWorld(async ({ db }) => {
      expect(await db.queue('jobs').purge('dead')).toBe(0)
      expect(await db.queue('jobs').remove()).toEqual({ count: 0, found: false, removed: false })
      expect([await db.queues(), await leftovers(db)]).toEqual([[], []])
    }))

  test('workers lose their jobs, and continue with new ones', () =>
    inWorld(async ({ db, work, until }) => {
      const [queue, jobs] = [db.queue('jobs'), [] as Job[]]
      await Promise.all(range(40).map(number => queue.add(null, { id: `{a}${number}` })))
      const stops = range(40).map(() => work(job => (jobs.push(job) > 40 ? null : until(() => job.signal.aborted))))
      await until(() => jobs.length === 40)
      expect(await queue.remove()).toMatchObject({ count: 40, removed: true })
      await expect(jobs[0]!.transaction(tx => tx.put('effect', ''))).rejects.toMatchObject({ code: 'JOB_LOST' })
      await until(() => jobs.every(job => job.signal.aborted))
      expect([await db.queues(), await leftovers(db)]).toEqual([[], SEALS])
      await queue.add(null, { id: '{a}0', delayMs: 500 })
      await until(() => jobs.length === 41)
      await Promise.all(stops.map(stop => stop()))
      expect(await queue.counts()).toMatchObject(NONE)
    }))

  test.each<[string, (client: Client) => Promise<unknown>]>([
    ['add', client => client.queue('jobs').add(null)],
    ['a commit just before its death', client => enqueueAndDie(client, { id: 0 })]
  ])('a client that registered the name earlier lists it again with %s', (_, add) =>
    inWorld(async ({ db, connect }) => {
      const other = await connect()
      await other.queue('jobs').add(null)
      await db.queue('jobs').remove()
      await add(other)
      expect(await db.queues()).toEqual(['jobs'])
      expect(await db.queue('jobs').counts()).toMatchObject({ waiting: 1 })
    })
  )

  test('a job that arrives between the last seal and the deletion of the name keeps the name', () =>
    inWorld(async ({ db, connect }) => {
      const other = (await connect()).queue('jobs')
      await other.add(null)
      const { runner } = db[INTERNALS]()
      const perform = runner.perform.bind(runner)
      runner.perform = async (payload, ...rest) => {
        if (payload.kind === 'write') await other.add(null)
        return await perform(payload, ...rest)
      }
      expect(await db.queue('jobs').remove()).toEqual({ count: 1, found: true, removed: false })
      expect(await db.queues()).toEqual(['jobs'])
    }))

  test('a sealed shard takes no job while the name cannot be written', () =>
    inWorld(
      async ({ world, db, connect, holderOf }) => {
        const [queue, names] = [db.queue('jobs'), holderOf(nameKey('jobs'))]
        const id = range(100)
          .map(String)
          .find(each => holderOf(shardPrefix('jobs', shardOfJob(each))) !== names)!
        await queue.add(null)
        await (await connect()).queue('jobs').remove()
        world.crash(names)
        await expect(queue.add(null, { id, deadlineMs: 3000 })).rejects.toMatchObject({
          code: 'STORE_DEADLINE_EXCEEDED'
        })
        expect(await queue.get(id)).toBeUndefined()
        await Promise.all([queue.add(null, { id, deadlineMs: 60_000 }), world.startNode(names)])
        expect(await db.queues()).toEqual(['jobs'])
      },
      { nodes: ['a', 'b', 'c'], replicas: 1 }
    ))

  test('the check of the seal does not count against the size of a transaction', () =>
    inWorld(async ({ db }) => {
      await db.transaction(async tx => {
        await Promise.all(range(WIRE_LIMITS.transactionStepsMax - 3).map(number => tx.del(`{a}${number}`)))
        await tx.enqueue('jobs', null)
      })
      expect(await db.queue('jobs').counts()).toMatchObject({ waiting: 1 })
    }))
})

test.each(seedsToRun(ifExtended(3, 1)))(
  'in races, earlier jobs go, later jobs stay, and a queue with jobs is listed (seed %i)',
  async seed => {
    const world = createTestWorld(seed)
    await world.run(async () => {
      const nodes = ['a', 'b', 'c']
      await world.startCluster(nodes)
      const clients = await Promise.all(range(3).map(() => world.connect({ deadlineMs: 120_000 })))
      const pick = <T>(items: readonly T[]): T => items[Math.floor(world.random() * items.length)]!
      const queue = clients[0]!.queue('jobs')
      let model: { id: string; state: string; from: number; to: number }[] = []
      for (const round of range(15)) {
        const deletions: { state: string; from: number; to: number; count: number }[] = []
        const add = async (number: number): Promise<void> => {
          await world.sleep(world.random() * 300)
          const [db, state, from] = [pick(clients), pick(['waiting', 'delayed']), world.now]
          const options = { id: `${round}-${number}`, delayMs: state === 'delayed' ? HOUR : 0 }
          await (world.random() < 0.5
            ? db.queue('jobs').add(null, options)
            : db.transaction(tx => tx.enqueue('jobs', null, options)))
          model.push({ id: options.id, state, from, to: world.now })
        }
        const clean = async (): Promise<void> => {
          await world.sleep(world.random() * 200)
          const [own, state, from] = [
            pick(clients.slice(1)).queue('jobs'),
            pick(['all', 'all', 'waiting', 'delayed'] as const),
            world.now
          ]
          const count = state === 'all' ? (await own.remove()).count : await own.purge(state)
          deletions.push({ state, from, to: world.now, count })
        }
        const restart = async (node: string): Promise<void> => {
          await world.sleep(world.random() * 300)
          world.crash(node)
          await world.startNode(node)
        }
        await Promise.all([
          ...range(pick([1, 1, 5])).map(add),
          clean(),
          clean(),
          round % 5 === 4 && restart(pick(nodes))
        ])

        const left = await present(
          queue,
          model.map(({ id }) => id)
        )
        for (const { id, state, from, to } of model) {
          const matching = deletions.filter(deletion => [state, 'all'].includes(deletion.state))
          if (matching.some(deletion => deletion.from > to)) expect(left).not.toContain(id)
          if (matching.every(deletion => deletion.to < from)) expect(left).toContain(id)
        }
        expect(deletions[0]!.count + deletions[1]!.count).toBe(model.length - left.length)
        model = model.filter(({ id }) => left.includes(id))
        const waiting = model.filter(({ state }) => state === 'waiting').length
        expect(await queue.counts()).toMatchObject({ ...NONE, waiting, delayed: left.length - waiting })
        if (left.length > 0) expect(await clients[0]!.queues()).toEqual(['jobs'])
      }
    })
  }
)

test('a probe tells the queues with jobs from purged and unknown ones', () =>
  inWorld(async ({ db }) => {
    const names = ['waiting', 'purged', 'delayed']
    for (const name of names) await db.queue(name).add(null, { delayMs: name === 'delayed' ? HOUR : 0 })
    await db.queue('purged').purge('waiting')
    const found = await occupiedQueues(db[INTERNALS]().runner, [...names, 'unknown'], {}, () => expect.unreachable())
    expect(found).toEqual(new Set(['waiting', 'delayed']))
  }))

describe('the message for a lost job', () => {
  const commit = (job: Job): Promise<void> => job.transaction(tx => tx.put('effect', ''))
  const failure = (code: string, text: string): object => ({ code, message: expect.stringContaining(text) })

  test.each([
    [false, "the job's queue was removed"],
    [true, 'most likely because its queue was removed']
  ])('names the removal of its queue (used again: %s)', (isReused, text) =>
    inWorld(async ({ world, db, work, until }) => {
      const [queue, jobs, errors] = [db.queue('jobs'), [] as Job[], [] as unknown[]]
      for (const id of ['{a}0', '{a}1']) await queue.add(null, { id })
      const stop = work(job => (jobs.push(job), world.sleep(20_000)), {
        concurrency: 2,
        onError: error => void errors.push(error)
      })
      await until(() => jobs.length === 2)
      await queue.remove()
      if (isReused) await queue.add(null, { id: '{a}0', delayMs: HOUR })
      await expect(commit(jobs[0]!)).rejects.toMatchObject(failure('JOB_LOST', text))
      await until(() => jobs[0]!.signal.aborted)
      await stop()
      // The second handler has noticed nothing, and succeeds.
      expect(errors).toMatchObject([failure('STORE_ABORTED', text), failure('JOB_LOST', text)])
    })
  )

  test('names the lease if another worker has completed the job', () =>
    inWorld(async ({ world, db, connect, work, until }) => {
      const [queue, cutOff, jobs] = [db.queue('jobs'), await connect(), [] as Job[]]
      const id = await queue.add(null)
      const stops = [work(job => (jobs.push(job), world.sleep(20_000)), { leaseMs: 1000 }, cutOff)]
      await until(() => jobs.length === 1)
      const { runner } = cutOff[INTERNALS]()
      const [perform, healed] = [runner.perform.bind(runner), until(async () => (await queue.get(id)) === undefined)]
      runner.perform = (...call) => healed.then(() => perform(...call))
      stops.push(work(() => null))
      await healed
      await expect(commit(jobs[0]!)).rejects.toMatchObject(failure('JOB_LOST', 'lease has expired'))
      expect(jobs[0]!.signal.reason).toMatchObject(failure('STORE_ABORTED', 'lease was not renewed'))
      await Promise.all(stops.map(stop => stop()))
    }))

  test("names the handler's other transaction", () =>
    inWorld(async ({ db, work, until }) => {
      const errors: unknown[] = []
      await db.queue('jobs').add(null)
      const stop = work(job => Promise.all([commit(job), commit(job)]).catch((error: unknown) => errors.push(error)))
      await until(() => errors.length > 0)
      await stop()
      expect(errors).toMatchObject([failure('JOB_LOST', 'job.transaction')])
    }))
})
