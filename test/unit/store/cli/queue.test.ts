/** Tests `coterie queue`, and what a token for monitoring sees of queues. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { Terminal } from '../../../../store/cli/base/command.ts'
import { type Client, connect } from '../../../../store/index.ts'
import type { QueueReport } from '../../../../store/protocol/queue/queue-count.ts'
import { WAIT_TIMEOUT_MS } from '../../../../store/testing/verify/eventually.ts'
import { SecuredCluster } from '../server/access/cluster.ts'
import { runInTerminal } from './terminal.ts'

const cluster = new SecuredCluster()
let token: string
let db: Client

beforeAll(async () => {
  await cluster.form(1)
  token = cluster.token('app', { write: [''] })
  db = await connect(cluster.addresses, { token })
})

afterAll(async () => {
  await db.close()
  await cluster.close()
})

const queue = (args: string[], terminal: Partial<Terminal> = {}) =>
  runInTerminal(['queue', ...args], {
    environment: { COTERIE_NODE: cluster.addresses[0], COTERIE_TOKEN: token },
    input: () => Promise.resolve(Buffer.from('[1]')),
    ...terminal
  })

const json = async (...args: string[]): Promise<unknown[]> =>
  (await queue([...args, '--json'])).out.map(line => JSON.parse(line) as unknown)

/** Adds jobs that fail their only attempt. */
async function addDead(name: string, ids: string[], value: unknown = null): Promise<void> {
  await Promise.all(ids.map(id => db.queue(name).add(value, { id, attempts: 1 })))
  const stop = new AbortController()
  let left = ids.length
  const onError = (): void => {
    if (--left === 0) stop.abort()
  }
  const handler = (): Promise<never> => Promise.reject(new Error('no\tdata\n\u001b[2J'))
  await db.queue(name).work(handler, { concurrency: 16, signal: stop.signal, onError })
}

test('adds, counts, lists, shows and cancels jobs', async () => {
  expect(await queue([])).toMatchObject({ code: 0, out: ['no queues'] })
  const later = ['add', 'emails', '{"to":"ada"}', '--id', 'a', '--delay', '1h', '--attempts', '2']
  expect(await json('add', 'emails', '0', '--id', 'a')).toEqual([{ queue: 'emails', id: 'a', added: true }])
  expect(await queue(later)).toEqual({ code: 0, out: ['a'], errors: [] })
  expect(await json(...later)).toEqual([{ queue: 'emails', id: 'a', added: false }])
  expect((await queue([])).out).toEqual([
    'QUEUE   WAITING  DELAYED  RUNNING  DEAD  OLDEST',
    'emails  0        1        0        0     -'
  ])
  const [id] = (await queue(['add', 'emails', '--stdin'])).out
  expect(await json('show', 'emails')).toMatchObject([{ queues: [{ name: 'emails', waiting: 1, delayed: 1 }] }])
  expect(await json('waiting', 'emails')).toMatchObject([{ id, value: [1] }, { count: 1 }])
  expect((await queue(['delayed', 'emails'])).out).toEqual(['a\t0/2\t{"to":"ada"}\t'])
  expect(await json('show', 'emails', 'a')).toMatchObject([{ found: true, state: 'delayed', value: { to: 'ada' } }])
  expect(await queue(['cancel', 'emails', 'a'])).toMatchObject({ code: 0, out: ['cancelled 1 job'] })
  for (const action of ['show', 'cancel', 'retry', 'delete'])
    expect(await queue([action, 'emails', 'a']), action).toMatchObject({ code: 3, out: [] })
})

test('prints a dead letter as one line of plain text, whatever its value and error', async () => {
  await addDead('odd', ['a\u202e'], [1n, 'x'.repeat(100)])
  expect((await queue(['dead', 'odd'])).out).toEqual([
    `a\\u202e\t1/1\t["1","${'x'.repeat(54)}…\tError: no\\tdata\\n\\x1b[2J`
  ])
})

test('retries and deletes one dead letter or all, and asks before deleting all', async () => {
  const ids = Array.from({ length: 40 }, (_, index) => String(index))
  await addDead('reports', ids)
  expect((await json('dead', 'reports', '--limit', '2')).at(-1)).toEqual({ count: 2 })
  expect((await queue(['delete', 'reports', '0'])).out).toEqual(['deleted 1 dead letter'])
  expect((await queue(['delete', 'reports', '--all'])).code).toBe(2)
  expect((await queue(['delete', 'reports', '--all'], { confirm: () => Promise.resolve(false) })).code).toBe(1)
  expect(await json('retry', 'reports', '1')).toEqual([{ queue: 'reports', id: '1', count: 1 }])
  expect((await queue(['retry', 'reports', '--all'])).out).toEqual(['retried 38 dead letters'])
  expect(await db.queue('reports').counts()).toMatchObject({ waiting: 39, dead: 0 })

  await addDead('trash', ['a', 'b'])
  await db.queue('trash').add('kept')
  expect((await queue(['delete', 'trash', '--all', '--yes'])).out).toEqual(['deleted 2 dead letters'])
  expect(await db.queue('trash').counts()).toMatchObject({ waiting: 1, dead: 0 })
})

test('fails if a dead letter has the ID, and asks before it purges or removes a queue', async () => {
  await addDead('old', ['a', 'b'])
  await db.queue('old').add('waiting')
  const add = ['add', 'old', 'null', '--id', 'a']
  const { code, out, errors } = await queue(add)
  expect([code, out]).toEqual([1, []])
  expect(errors.join('\n')).toMatch(/a dead letter has[^]*coterie queue retry/)
  for (const line of ['purge old dead', 'remove old']) {
    expect((await queue(line.split(' '))).code).toBe(2)
    expect((await queue(line.split(' '), { confirm: () => Promise.resolve(false) })).code).toBe(1)
  }
  expect(await json('purge', 'old', 'dead', '--yes')).toEqual([{ queue: 'old', state: 'dead', count: 2 }])
  expect(await queue(['remove', 'old', '--yes'])).toMatchObject({
    code: 0,
    out: ["removed the queue 'old' with 1 job"]
  })
  expect(await queue(['remove', 'old', '--yes'])).toMatchObject({ code: 3, errors: ["the queue 'old' does not exist"] })
  for (const line of ['show old', 'purge old dead'])
    expect(await queue(line.split(' '))).toMatchObject({ code: 0, errors: [expect.stringContaining('does not exist')] })
})

test('declares, lists and deletes schedules', async () => {
  expect((await queue(['schedules'])).out).toEqual(['no schedules'])
  const declaration = ['schedule', 'timed', 'noon', '[7]', '--cron', '0 12 1 1 *', '--time-zone', 'Asia/Tokyo']
  expect(await queue(declaration)).toEqual({ code: 0, out: ["scheduled 'noon'"], errors: [] })
  expect((await queue(['schedules'])).out.map(line => line.split(/  +/))).toEqual([
    ['QUEUE', 'SCHEDULE', 'CRON', 'TIME ZONE', 'NEXT RUN', 'LAST RUN'],
    ['timed', 'noon', '0 12 1 1 *', 'Asia/Tokyo', expect.stringMatching(/^\d{4}-01-01T03:00:00Z$/), '-']
  ])
  expect(await json('schedules', 'timed')).toMatchObject([{ schedules: [{ queue: 'timed', id: 'noon', value: [7] }] }])
  expect((await queue(['remove', 'timed'])).errors.join()).toContain('0 jobs and 1 schedule')
  expect(await queue(['unschedule', 'timed', 'noon'])).toMatchObject({ code: 0, out: ["unscheduled 'noon'"] })
  expect((await queue(['unschedule', 'timed', 'noon'])).code).toBe(3)
})

test.each([
  ['schedule emails a 1', '--cron is required'],
  ['schedule emails a 1 --cron daily', 'STORE_INVALID_OPTIONS'],
  ['purge emails', 'expected: coterie queue purge <name> <state>'],
  ['purge emails running', 'one of waiting, delayed, dead'],
  ['remove emails a', 'expected: coterie queue remove <name>'],
  ['emails', "unknown action 'emails'"],
  ['dead', 'expected: coterie queue dead <name>'],
  ['dead emails a', 'expected: coterie queue dead <name>'],
  ['dead emails --limit 0', '--limit must be at least 1'],
  ['retry emails', 'either the ID of a job or --all'],
  ['delete emails a --all', 'either the ID of a job or --all'],
  ['cancel emails a --all', '--all does not apply'],
  ['add emails', 'either as an argument or with --stdin'],
  ['add emails hello', 'not valid JSON'],
  ['add emails 1 --attempts 0', 'STORE_INVALID_OPTIONS'],
  ['show {emails}', 'STORE_INVALID_OPTIONS']
])('refuses coterie queue %s', async (line, message) => {
  const { code, errors } = await queue(line.split(' '))
  expect([code, errors[0]]).toEqual([2, expect.stringContaining(message)])
})

test('a token for monitoring gets the counts from the metrics and the dashboard, but not from the CLI', async () => {
  const name = 'a"b\\n'
  await db.queue(name).add(1)
  await db.queue(name).schedule('nightly', 'a secret', { cron: '@daily' })
  const monitor = cluster.token('prometheus', { monitor: true })
  const get = (path: string): Promise<Response> =>
    fetch(`http://${cluster.addresses[0]}${path}`, { headers: { authorization: `Bearer ${monitor}` } })
  await expect
    .poll(async () => (await get('/metrics')).text(), { timeout: WAIT_TIMEOUT_MS })
    .toContain('\ncoterie_queue_jobs{queue="a\\"b\\\\n",state="waiting"} 1\n')
  const { queues } = (await (await get('/overview')).json()) as { queues: QueueReport }
  const schedule = { queue: name, id: 'nightly', cron: '@daily', timeZone: 'UTC' }
  expect(queues.schedules).toEqual({ listed: [{ ...schedule, nextRunAt: expect.any(Number) as number }], omitted: 0 })
  expect(queues.queues[0]).toMatchObject({ name, counts: { waiting: 1 } })
  expect((await queue(['--token', monitor])).errors[0]).toMatch(/^STORE_FORBIDDEN/)
})
