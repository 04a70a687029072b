/** The warnings for write options that have no effect. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import { silentLog } from '../../../../../membership/environment/index.ts'
import type { Client } from '../../../../../store/index.ts'
import { startTestCluster, type TestCluster } from '../../../../../store/testing/index.ts'

let cluster: TestCluster
beforeAll(async () => {
  cluster = await startTestCluster({ nodes: 1, partitions: 4 })
})
afterAll(() => cluster.close())

async function warningsOf(work: (db: Client) => Promise<unknown>): Promise<string[]> {
  const warnings: string[] = []
  const log = { ...silentLog, warn: (_: object, message: string) => void warnings.push(message) }
  await work(await cluster.connect({ log, deadlineMs: 60_000 }))
  return warnings
}

const put = { type: 'put', key: 'k', value: 'v' } as const

test.each([
  [{ expireIn: 1, PX: 1, px: 1, lease: '7', maxAge: 1, expiresIn: 1, time_to_live: 1 }, /ttlMs.* in milliseconds$/],
  [{ expirationTtl: 1, EX: 1, ex: 1, expires: 1, lifetime: 1 }, /ttlMs.* milliseconds \(seconds times 1000\)/],
  [{ expiration: { type: 'EX', value: 1 }, EXAT: 1, PXAT: 1, expiresAt: 1 }, /ttlMs.* milliseconds from now/],
  [{ NX: true, nx: true, onlyIfNew: true, overwrite: false, condition: 'NX', prevExist: false }, /ifAbsent: true/],
  [{ XX: true, cas: '1', versionstamp: '1', version: 1, modRevision: 1 }, /ifVersion/],
  [{ ignoreLease: true, kepTtl: true }, /keepTtl/],
  [{ tllMs: 1, TLMS: 1 }, /did you mean 'ttlMs'/],
  [{ isAbsent: true }, /did you mean 'ifAbsent'/],
  [{ timeout: 1, deadlineMS: 1 }, /deadlineMs/]
])('warns once of each of %j', async (options, advice) => {
  const warnings = await warningsOf(async db => {
    for (const value of ['1', '2']) await db.put('k', value, options as object)
  })
  expect(warnings).toEqual(Object.keys(options).map(name => expect.stringContaining(`'${name}'`)))
  for (const warning of warnings) expect(warning).toMatch(advice)
})

const WRITES: Record<string, (db: Client, options: never) => Promise<unknown>> = {
  put: (db, options) => db.put('k', 'v', options),
  putEntry: (db, options) => db.putEntry('k', 'v', options),
  del: (db, options) => db.del('k', options),
  delEntry: (db, options) => db.delEntry('k', options),
  batch: (db, options) => db.batch([put], options),
  batchEntries: (db, options) => db.batchEntries([put], options),
  'a chained put': (db, options) => db.batch().put('k', 'v', options).write(),
  'a chained del': (db, options) => db.batch().del('k', options).write(),
  'a chained write': (db, options) => db.batch().put('k', 'v').write(options)
}

async function sublevelOf(db: Client): Promise<Client> {
  const level = db.sublevel('a').sublevel('b')
  await level.open()
  return level as unknown as Client
}

test.each(Object.entries(WRITES))('%s warns, also in a sublevel and of positional arguments', async (_, write) => {
  for (const levelOf of [(db: Client) => db, sublevelOf]) {
    const warnings = await warningsOf(async db => {
      const level = await levelOf(db)
      for (const options of [{ EX: 1 }, 60_000, 1000, 'NX']) await write(level, options as never)
    })
    expect(warnings).toEqual(
      [/^the option 'EX'/, /^a number.*ttlMs/, /^'NX'.*ifAbsent/].map(text => expect.stringMatching(text))
    )
  }
})

test('the operations of batches and transactions warn', async () => {
  const warnings = await warningsOf(async db => {
    await db.batch([{ ...put, EX: 1 } as typeof put])
    await db.transaction(tx =>
      Promise.all([tx.put('k', 'v', { PX: 1 } as object), tx.del('l', { XX: true } as object)])
    )
  })
  expect(warnings).toEqual(['EX', 'PX', 'XX'].map(name => expect.stringContaining(`'${name}'`)))
})

test('options of the client, of LevelDB and of hooks, and options that are turned off cause no warning', async () => {
  const options = {
    ttlMs: 60_000,
    deadlineMs: 60_000,
    atomic: true,
    sync: true,
    author: 'ada',
    NX: false,
    EX: undefined
  }
  expect(await warningsOf(async db => db.batch([{ ...put, sublevel: db.sublevel('a') }], options))).toEqual([])
})

test.each(['put', 'batch', 'a chained write'])(
  '%s does not pass its options on to a put that a hook adds',
  async name => {
    for (const levelOf of [(db: Client) => db, sublevelOf]) {
      const warnings = await warningsOf(async db => {
        const level = await levelOf(db)
        await db.clear()
        db.hooks.prewrite.add((_op, batch) => batch.add({ type: 'put', key: 'index', value: '' }))
        for (const options of [{ ifAbsent: true }, {}, { ttlMs: 60_000 }, { ttlMs: 60_000 }])
          await WRITES[name]!(level, options as never)
        expect(await db.getEntry('index')).not.toHaveProperty('ttlMs')
      })
      expect(warnings).toEqual([])
    }
  }
)

test('a hook that passes the options on gets their effect, without a warning', async () => {
  const warnings = await warningsOf(async db => {
    db.hooks.prewrite.add((op, batch) =>
      batch.add({ type: 'put', key: 'passed', value: '', ...{ ttlMs: op.ttlMs, ifAbsent: op.ifAbsent } })
    )
    await db.put('first', '', { ttlMs: 60_000, ifAbsent: true })
    expect(await db.getEntry('passed')).toHaveProperty('ttlMs')
    await expect(db.put('second', '', { ifAbsent: true })).rejects.toMatchObject({ code: 'CONDITION_FAILED' })
  })
  expect(warnings).toEqual([])
})
