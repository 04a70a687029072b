/** Tests queues, fenced writes and ephemeral keys with tokens that have permissions for prefixes. */
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { INTERNALS } from '../../../../../store/client/internals.ts'
import { recordPages } from '../../../../../store/client/requests/records.ts'
import type { Client } from '../../../../../store/index.ts'
import { SESSIONS_PREFIX } from '../../../../../store/protocol/records/ephemeral-records.ts'
import { prefixEnd } from '../../../../../store/protocol/records/key-range.ts'
import { SecuredCluster } from './cluster.ts'

const FORBIDDEN = { code: 'STORE_FORBIDDEN', definite: true }
const EPHEMERAL = { ephemeral: true }

const cluster = new SecuredCluster()
let admin: Client
let app: Client

beforeAll(async () => {
  await cluster.form(2, { replicas: 2 })
  admin = await cluster.as('admin', { admin: true })
  app = await cluster.as('app', { read: ['r/'], write: ['a/'] })
  for (const name of ['r/jobs', 'z/jobs']) await admin.queue(name).add('theirs', { id: 'job' })
})

afterAll(() => cluster.close())

describe('queues', () => {
  test('the permission to write a prefix of the name covers producers and workers', async () => {
    const queue = app.queue<string>('a/jobs')
    const [stop, seen] = [new AbortController(), [] as string[]]
    const working = queue.work(
      async job => {
        await job.transaction(tx => tx.put(`a/done/${job.value}`, ''))
        if (seen.push(job.value) === 2) stop.abort()
      },
      { signal: stop.signal }
    )
    await queue.add('added')
    await app.transaction(tx => tx.enqueue('a/jobs', 'enqueued', { id: 'one' }))
    await working
    expect(await app.keys({ prefix: 'a/done/' }).all()).toEqual(['a/done/added', 'a/done/enqueued'])
    expect(await queue.cancel(await queue.add('later', { delayMs: 3_600_000 }))).toBe(true)
    expect(await queue.purge('waiting')).toBe(0)
    await queue.schedule('nightly', 'mine', { cron: '@yearly' })
    expect(await queue.remove()).toMatchObject({ removed: true })
    await app.transaction(tx => tx.enqueue(queue, 'again'))
  })

  test.each(['r/jobs', 'z/jobs', 'a'])('the queue %s cannot be changed', async name => {
    const queue = app.queue(name)
    const calls = [
      () => queue.add('mine'),
      () => app.transaction(tx => tx.enqueue(name, 'mine')),
      () => queue.work(() => {}),
      () => queue.purge('waiting'),
      () => queue.remove(),
      () => queue.schedule('nightly', 'mine', { cron: '@daily' }),
      () => queue.unschedule('nightly'),
      () => queue.cancel('job'),
      () => queue.retry('job'),
      () => queue.delete('job')
    ]
    const message = expect.stringContaining(`the queue "${name}"`) as string
    for (const call of calls) await expect(call()).rejects.toMatchObject({ ...FORBIDDEN, message })
    expect(await admin.queue(name).counts()).toMatchObject({ waiting: name === 'a' ? 0 : 1, running: 0 })
  })

  test('counting, listing and looking up jobs need the permission to read', async () => {
    const reads = (name: string): Promise<unknown>[] => {
      const queue = app.queue(name)
      return [queue.counts(), queue.get('job'), queue.jobs('waiting').next(), queue.schedules()]
    }
    expect(await Promise.all(reads('r/jobs'))).toMatchObject([
      { waiting: 1 },
      { id: 'job' },
      { value: { id: 'job' } },
      []
    ])
    await Promise.all(reads('z/jobs').map(read => expect(read).rejects.toMatchObject(FORBIDDEN)))
  })

  test('the names of all queues need the permission to monitor, or to read everything', async () => {
    await expect(app.queues()).rejects.toMatchObject(FORBIDDEN)
    const [monitor, reader] = [await cluster.as('m', { monitor: true }), await cluster.as('r', { read: [''] })]
    for (const db of [monitor, reader]) expect(await db.queues()).toContain('z/jobs')
    await expect(monitor.queue('z/jobs').get('job')).rejects.toMatchObject(FORBIDDEN)
    await expect(monitor.queue('z/jobs').schedules()).rejects.toMatchObject(FORBIDDEN)
  })

  test('the prefix of the internal keys covers no queue', async () => {
    const db = await cluster.as('internal', { write: ['{coterie.', 'coterie.', 'q'] })
    await expect(db.queue('z/jobs').cancel('job')).rejects.toMatchObject(FORBIDDEN)
    await expect(db.queue('z/jobs').counts()).rejects.toMatchObject(FORBIDDEN)
  })
})

describe('fenced writes', () => {
  test('need the permission for the key, and to read the lock', async () => {
    const [own, foreign] = [await app.lock('a/lock'), await admin.lock('z/lock')]
    await app.put('a/fenced', 'yes', { lock: own })
    await expect(app.put('z/fenced', 'no', { lock: own })).rejects.toMatchObject(FORBIDDEN)
    await expect(app.put('a/fenced', 'no', { lock: foreign })).rejects.toMatchObject(FORBIDDEN)
    expect(await admin.getMany(['a/fenced', 'z/fenced'])).toEqual(['yes', undefined])
  })
})

describe('ephemeral keys', () => {
  test('need only the permission for the key, and are deleted when the client closes', async () => {
    const db = await cluster.as('server', { write: ['online/'] })
    await db.put('online/1', 'here', EPHEMERAL)
    await expect(db.put('z/online', 'here', EPHEMERAL)).rejects.toMatchObject(FORBIDDEN)
    expect(await admin.getMany(['online/1', 'z/online'])).toEqual(['here', undefined])
    await db.close()
    expect(await admin.has('online/1')).toBe(false)
  })

  test('are refused for a token that may only read', async () => {
    const db = await cluster.as('reader', { read: [''] })
    await expect(db.put('online/2', 'here', EPHEMERAL)).rejects.toMatchObject(FORBIDDEN)
  })

  test('no token may list the sessions, whose numbers are secret', async () => {
    const range = { from: SESSIONS_PREFIX, to: prefixEnd(SESSIONS_PREFIX) }
    for (const db of [app, admin]) {
      const pages = recordPages(db[INTERNALS]().runner, range, { returns: 'entries', limit: 10 })
      await expect(pages.next()).rejects.toMatchObject(FORBIDDEN)
    }
  })
})
