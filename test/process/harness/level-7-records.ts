/**
 * The records that level 7 has added, as killed-release-program.ts writes them and killed-release.test.ts expects them.
 * The nodes need the commands of upgrade-commands.ts while they are written.
 */
import assert from 'node:assert/strict'
import { tracingChannel } from 'node:diagnostics_channel'
import { createSystemClock } from '../../../membership/environment/index.ts'
import { readState } from '../../../store/client/routing/router.ts'
import type { Client, Job, JobTrace, OperationTrace } from '../../../store/index.ts'
import { SERVICE_LIMITS } from '../../../store/protocol/service/service-limits.ts'
import { decodeSliced, encodeSliced } from '../../../store/protocol/service/state-format.ts'
import { StateStore } from '../../../store/service/state-store.ts'
import { runCli } from '../../../store/testing/verify/node-process.ts'
import type { Filing } from '../programs/upgrade-commands.ts'
import type { Acknowledged } from './killed-release-workload.ts'

/** All keys of this file start with it. */
export const LEVEL_7_PREFIX = 'seven/'

const REVOKED = 'shop'
const DECLARATION = { prefix: `${LEVEL_7_PREFIX}issues/{*}/`, fields: { size: 'number' }, search: ['title'] } as const
const SCHEDULE = { cron: '* * * * * *', timeZone: 'Europe/Berlin' }
const EMBEDDING = Float16Array.of(0.5, -2, 1024)
const TRACE_CONTEXT = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01'
/** Shorter than the downtime of the test. */
const DELAY_MS = 30 * 86_400_000
/** The test waits for this lease to expire. */
const LEASE_MS = 3000
/** It is sliced, and takes two pieces. */
const SERVICE_STATE = new Map([['log', 'x'.repeat(SERVICE_LIMITS.statePieceBytes + 1)]])
const COUNTERS = ['a', 'b', 'c', 'd'].map(name => `${LEVEL_7_PREFIX}counters/${name}`)
const SERIES = ['increments0', 'increments1', 'commands0', 'commands1', 'commands2', 'commands3']

const stateStoreOf = (client: Client): StateStore => new StateStore(client, createSystemClock(), 'rooms', 1, () => {})
const keyOf = (series: string, number: number): string => `${LEVEL_7_PREFIX}{${series}}/${number}`

function resultOf<Result>(steps: Generator<void, Result>): Result {
  for (;;) {
    const step = steps.next()
    if (step.done === true) return step.value
  }
}

/** Works on a queue until it has completed a job that `isWanted` accepts, and returns that job. */
async function nextJob(client: Client, queue: string, isWanted = (_job: Job): boolean => true): Promise<Job> {
  const found = new AbortController()
  await client.queue(queue).work(job => isWanted(job) && found.abort(job), { signal: found.signal })
  return found.signal.reason as Job
}

/** Leaves a worker behind, which holds a job until the client closes. */
export async function writeLevel7Records(client: Client, address: string): Promise<void> {
  assert.equal((await runCli(['revoke', REVOKED, '--node', address])).code, 0)

  await client.put(`${LEVEL_7_PREFIX}issues/{acme}/1`, JSON.stringify({ title: 'Login fails', size: 8 }))
  await client.put(`${LEVEL_7_PREFIX}issues/{zeta}/1`, JSON.stringify({ title: 'Slow login', size: 2 }))
  await client.createIndex('issues', DECLARATION)
  await client.createIndex('dropped', DECLARATION)
  await client.dropIndex('dropped')

  await client.queue('reports').schedule('often', 'stock', SCHEDULE)
  await nextJob(client, 'reports')

  const operations = tracingChannel<OperationTrace>('coterie:operation')
  const link = (trace: unknown): void => void ((trace as OperationTrace).traceContext = TRACE_CONTEXT)
  operations.start.subscribe(link)
  await client.queue('embeddings').add(EMBEDDING)
  operations.start.unsubscribe(link)

  await client.queue('reminders').add('later', { id: 'later', delayMs: DELAY_MS })

  const refreshes = client.queue('refreshes')
  const started = Promise.withResolvers<void>()
  await refreshes.add('first', { id: 'page' })
  const hold = (): Promise<never> => new Promise(() => started.resolve())
  refreshes.work(hold, { leaseMs: LEASE_MS }).catch(started.reject)
  await started.promise
  await refreshes.add('successor', { id: 'page' })

  assert.ok(await stateStoreOf(client).save(0, 1, { from: undefined, state: resultOf(encodeSliced(SERVICE_STATE)) }))
}

/**
 * Uses the records up.
 * @param reminder the state of the delayed job, which depends on whether downtime has counted
 */
export async function expectLevel7Records(client: Client, reminder: 'waiting' | 'delayed'): Promise<void> {
  await client.refresh()
  assert.deepEqual(readState(client.view!).controls.revoked, [REVOKED])

  const issues = await client.openIndex('issues')
  assert.equal(await issues.count({ allTags: true, search: 'login' }), 2)
  assert.equal(await issues.count({ tag: 'acme', where: { size: 8 } }), 1)
  await assert.rejects(client.openIndex('dropped'), { code: 'INDEX_UNKNOWN' })

  const [schedule] = await client.queue('reports').schedules()
  assert.partialDeepStrictEqual(schedule, { id: 'often', value: 'stock', ...SCHEDULE })
  const lastRunAt = schedule!.lastRunAt!
  assert.ok(lastRunAt > 0)
  assert.equal((await nextJob(client, 'reports', job => job.scheduledAt! > lastRunAt)).value, 'stock')

  const jobs = tracingChannel<JobTrace>('coterie:job')
  const contexts: unknown[] = []
  const record = (trace: unknown): void => void contexts.push((trace as JobTrace).traceContext)
  jobs.start.subscribe(record)
  const { value } = await nextJob(client, 'embeddings').finally(() => jobs.start.unsubscribe(record))
  assert.deepEqual([value, contexts], [EMBEDDING, [TRACE_CONTEXT]])

  assert.partialDeepStrictEqual(await client.queue('reminders').get('later'), { state: reminder, value: 'later' })
  assert.equal((await nextJob(client, 'refreshes', job => job.value === 'successor')).id, 'page')

  const saved = await stateStoreOf(client).take(0, 2)
  assert.ok(typeof saved === 'object')
  assert.deepEqual(resultOf(decodeSliced(saved.state!)), SERVICE_STATE)
}

/**
 * Writes batches with increments, and runs commands that add delayed jobs, until the signal is aborted. Each of them
 * also writes a key, which shows whether it has committed.
 */
export async function writeLevel7Series(client: Client, signal: AbortSignal): Promise<Acknowledged> {
  const acknowledged = Object.fromEntries(SERIES.map(series => [series, 0]))
  const writeOne = (series: string, key: string): Promise<unknown> => {
    if (series.startsWith('commands')) {
      const filing: Filing = { key, queue: 'filings', options: { id: jobIdOf(key), delayMs: DELAY_MS } }
      return client.run('file', filing, { tag: series, signal })
    }
    const increments = COUNTERS.map(key => ({ type: 'increment' as const, key, by: 3 }))
    return client.batch([{ type: 'put', key, value: 'counted' }, ...increments], { signal })
  }
  const write = async (series: string): Promise<void> => {
    for (let number = 0; ; acknowledged[series] = ++number) await writeOne(series, keyOf(series, number))
  }
  await Promise.all(SERIES.map(write)).catch((error: unknown) => {
    if (!signal.aborted) throw error
  })
  return acknowledged
}

/** Without the key's tag, the jobs of a series spread over the shards. */
const jobIdOf = (key: string): string => key.replace(/[{}]/g, '')

/** Checks that each acknowledged write of the series is there, and all or nothing of each one in flight. */
export async function expectLevel7Series(client: Client, acknowledged: Acknowledged): Promise<void> {
  let batches = 0
  for (const series of SERIES) {
    const keys = Array.from({ length: acknowledged[series]! + 1 }, (_, number) => keyOf(series, number))
    const found = await client.hasMany(keys)
    assert.ok(found.slice(0, -1).every(Boolean), `an acknowledged write of ${series} is missing`)
    if (series.startsWith('increments')) {
      batches += found.filter(Boolean).length
      continue
    }
    const jobs = await Promise.all(keys.map(key => client.queue('filings').get(jobIdOf(key))))
    assert.deepEqual(
      jobs.map(job => job?.value),
      keys.map((key, index) => (found[index] === true ? key : undefined))
    )
  }
  // An increment would not wait for a lock that an interrupted one has left.
  await client.transaction(async tx => {
    for (const key of COUNTERS) {
      assert.equal(await tx.get(key), String(3 * batches))
      await tx.del(key)
    }
  })
}
