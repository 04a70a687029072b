/** What `add` and `tx.enqueue` accept, and how they report a job that already has the ID. */
import { describe, expect, test } from 'vitest'
import { checkDelayMs } from '../../../../../store/protocol/queue/job-options.ts'
import type { Client, DuplicateJob, JobOptions } from '../../../../../store/index.ts'
import { inWorld, never } from './world.ts'

const INVALID = { code: 'STORE_INVALID_OPTIONS' }

describe.each<[string, (db: Client, options: JobOptions) => Promise<string>]>([
  ['add', (db, options) => db.queue('jobs').add(null, options)],
  ['tx.enqueue', (db, options) => db.transaction(tx => tx.enqueue('jobs', null, options))]
])('%s', (_, add) => {
  test('reports the state of a duplicate, or else fails for a dead letter', () =>
    inWorld(async ({ world, db, work, warnings }) => {
      const seen: DuplicateJob[] = []
      const onDuplicate = (job: DuplicateJob): number => seen.push(job)
      const ids = ['dead', 'running', 'waiting', 'delayed']
      work(({ id }) => (id === 'dead' ? Promise.reject(new Error('no')) : never()), { onError: () => {} })
      for (const id of ids) {
        await add(db, { id, attempts: 1, delayMs: id === 'delayed' ? 60_000.5 : 0, onDuplicate })
        await world.sleep(1000)
      }
      for (const id of ids) expect(await add(db, { id, onDuplicate })).toBe(id)
      expect(seen).toEqual(ids.map(id => ({ id, state: id })))
      for (const id of ids.slice(1)) await add(db, { id })
      await expect(add(db, { id: 'dead' })).rejects.toMatchObject({
        code: 'CONDITION_FAILED',
        definite: true,
        message: expect.stringContaining("the job 'dead' was not added to the queue 'jobs'") as string
      })
      expect(warnings).toEqual([])
    }))

  test('fails only the call whose onDuplicate throws, or is no function', () =>
    inWorld(async ({ db }) => {
      const reason = new Error('taken')
      const onDuplicate = (): Promise<never> => Promise.reject(reason)
      const outcomes = await Promise.allSettled(['{a}1', '{a}1', '{a}2'].map(id => add(db, { id, onDuplicate })))
      expect(outcomes.filter(({ status }) => status === 'rejected')).toEqual([{ status: 'rejected', reason }])
      await expect(add(db, { onDuplicate: 'throw' as never })).rejects.toMatchObject(INVALID)
      expect(await db.queue('jobs').counts()).toMatchObject({ waiting: 2 })
    }))
})

test('add fails for the ID of a job whose worker died in its last attempt, although no other worker has noticed', () =>
  inWorld(async ({ world, db, connect }) => {
    const [queue, dying] = [db.queue('jobs'), await connect()]
    await queue.add(null, { id: 'a', attempts: 1 })
    void dying.queue('jobs').work(never, { leaseMs: 2000 })
    await world.sleep(500)
    world.crash(dying)
    await world.sleep(15_000)
    expect(await queue.counts()).toMatchObject({ dead: 1 })
    await expect(queue.add(null, { id: 'a' })).rejects.toThrow('a dead letter has its ID')
    expect(await queue.purge('dead')).toBe(1)
  }))

test('tx.enqueue takes a queue, and checks the type of the job', () =>
  inWorld(async ({ db }) => {
    const emails = db.queue<{ to: string }>('emails')
    await db.transaction(async tx => {
      await tx.enqueue(emails, { to: 'ada' })
      // @ts-expect-error -- a field has another type
      await tx.enqueue(emails, { to: 7 })
      // @ts-expect-error -- a field is missing
      await tx.enqueue(emails, {})
      await tx.enqueue('emails', 7)
    })
    expect(await emails.counts()).toMatchObject({ waiting: 4 })
    for (const queue of [{ name: 'emails' }, null, 7])
      await expect(db.transaction(tx => tx.enqueue(queue as never, null))).rejects.toMatchObject(INVALID)
  }))

test('a fractional delay is rounded up', () => {
  expect([0, 0.01, 1.5, 2].map(ms => checkDelayMs(ms, 'delayMs'))).toEqual([0, 1, 2, 2])
  for (const ms of [-0.5, Number.NaN, Infinity, '1']) expect(() => checkDelayMs(ms, 'delayMs')).toThrow('delayMs must')
})
