/** What tokens may do with declared indexes, and what a tenant can learn about the others. */
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { INTERNALS } from '../../../../../store/client/internals.ts'
import { RECORDS } from '../../../../../store/client/calls/call.ts'
import { readCatalog } from '../../../../../store/client/indexes/catalog.ts'
import { indexOf, listIndexVersions } from '../../../../../store/client/index-versions.ts'
import type { Client, Index } from '../../../../../store/index.ts'
import { CATALOG_KEY } from '../../../../../store/protocol/indexes/catalog-record.ts'
import { checkDeclaration, fingerprintOf } from '../../../../../store/protocol/indexes/declaration.ts'
import { Grants } from '../../../../../store/server/access/grants.ts'
import { SecuredCluster } from './cluster.ts'

const ISSUES = { prefix: 'issue/{*}/', fields: { size: 'number' } } as const
const notesOf = (tenant: string) => ({ prefix: `note/{${tenant}}/`, fields: { size: 'number' } }) as const
const FORBIDDEN = { code: 'STORE_FORBIDDEN' }

const cluster = new SecuredCluster()
let admin: Client
let acme: Client
let rivalNotes: Index

beforeAll(async () => {
  await cluster.form(2, { partitions: 2, replicas: 1 })
  admin = await cluster.as('admin', { admin: true })
  acme = await cluster.as('acme', { read: ['issue/{acme}/', 'note/{acme}/'] })
  for (const key of ['issue/{acme}/1', 'issue/{rival}/1', 'issue/{rival}/2']) await admin.put(key, '{"size":1}')
  await admin.put('bad/{rival}/1', 'no JSON')
  await admin.createIndex('issues', ISSUES)
  await admin.createIndex('notes', notesOf('acme'))
  rivalNotes = await admin.createIndex('notes', notesOf('rival'))
  await admin.createIndex('rival-only', notesOf('rival'))
})
afterAll(() => cluster.close())

test('a tenant opens an index, repeats its creation, and queries its own tag only', async () => {
  for (const issues of [await acme.openIndex('issues'), await acme.createIndex('issues', ISSUES)]) {
    const page = await issues.find({ tag: 'acme', limit: 10 })
    expect(page.entries).toEqual([{ key: 'issue/{acme}/1', value: { size: 1 } }])
    await expect(issues.count({ tag: 'rival' })).rejects.toMatchObject(FORBIDDEN)
    await expect(issues.count({ tag: 'acme2' })).rejects.toMatchObject(FORBIDDEN)
    await expect(issues.count({ allTags: true })).rejects.toMatchObject(FORBIDDEN)
    await expect(issues.status()).rejects.toMatchObject(FORBIDDEN)
  }
  await expect(acme.createIndex('issues', { ...ISSUES, search: ['title'] })).rejects.toMatchObject(FORBIDDEN)
  await expect(acme.dropIndex('issues')).rejects.toMatchObject(FORBIDDEN)
})

test('a tenant sees neither the versions of others nor when any was used', async () => {
  const catalog = await readCatalog(acme[INTERNALS]().runner, {})
  expect(JSON.stringify(catalog)).not.toContain('rival')
  expect([catalog.changedAt, catalog.entries[0]!.idleMs]).toEqual([0, 0])
  expect((await listIndexVersions(acme)).map(({ name }) => name)).toEqual(['issues', 'notes'])
  expect((await admin.openIndex('notes')).fingerprint).toBe(rivalNotes.fingerprint)
  expect((await acme.openIndex('notes')).fingerprint).toBe(fingerprintOf('notes', checkDeclaration(notesOf('acme'))))
})

test("another tenant's version fails like one that does not exist", async () => {
  const outcomesFor = async (name: string, tenant: string): Promise<string[]> => {
    const fingerprint = fingerprintOf(name, checkDeclaration(notesOf(tenant)))
    const withOwnPrefix = indexOf(acme, { name, fingerprint, declaration: checkDeclaration(notesOf('acme')) })
    const calls = [acme.openIndex(name), acme.createIndex(name, notesOf(tenant)), withOwnPrefix.count()]
    return await Promise.all(
      calls.map(call =>
        call.then(JSON.stringify, (error: Error) =>
          String(error).replaceAll(name, 'NAME').replaceAll(tenant, 'TENANT').replaceAll(fingerprint, 'FINGERPRINT')
        )
      )
    )
  }
  expect(await outcomesFor('rival-only', 'rival')).toEqual(await outcomesFor('never-made', 'nobody'))
})

test('no other request reads or writes the record, even with all keys granted', async () => {
  const writer = await cluster.as('writer', { write: [''], index: ['*'], run: ['*'] })
  const { runner } = writer[INTERNALS]()
  const payloads = [
    { kind: 'read', keys: [CATALOG_KEY, CATALOG_KEY] },
    { kind: 'read', keys: [CATALOG_KEY], lengthsOnly: true },
    { kind: 'read', keys: [CATALOG_KEY], bytesMax: 10 },
    { kind: 'write', operations: [{ kind: 'del', key: CATALOG_KEY }] }
  ] as const
  for (const payload of payloads) {
    const performed = runner.perform(payload, runner.router.partitionOf(CATALOG_KEY), 0, RECORDS)
    await expect(performed).rejects.toMatchObject(FORBIDDEN)
  }
  await using watcher = writer.watch('')
  await watcher.ready()
  await admin.createIndex('watched', ISSUES)
  await admin.put('{coterie.service.indexes}after', '1')
  expect((await watcher.next()).value).toMatchObject({ key: '{coterie.service.indexes}after' })
})

test('run opens no declared index', async () => {
  const runner = await cluster.as('runner', { run: ['*'] })
  const [issues] = await listIndexVersions(admin)
  await expect(runner.openIndex('issues')).rejects.toMatchObject({ code: 'INDEX_UNKNOWN' })
  await expect(indexOf(runner, issues!).count({ tag: 'acme' })).rejects.toMatchObject(FORBIDDEN)
  await expect(runner.query('issues', {}, { allTags: true })).rejects.toMatchObject({ code: 'INDEX_UNKNOWN' })
})

test('index alone reveals no data, and allows only its name', async () => {
  const bad = { prefix: 'bad/{*}/' }
  const blind = await cluster.as('blind', { index: ['bad'], read: ['bad/{acme}/'] })
  const deploy = await cluster.as('deploy', { index: ['bad'], read: ['bad/'] })
  await expect(blind.createIndex('bad', bad)).rejects.toMatchObject(FORBIDDEN)
  await expect(deploy.createIndex('other', bad)).rejects.toMatchObject(FORBIDDEN)
  await expect(deploy.createIndex('bad', bad)).rejects.toThrow('bad/{rival}/1')
  await admin.put('bad/{rival}/1', '{}')
  const index = await deploy.createIndex('bad', bad)
  await blind.dropIndex('bad')
  await expect(index.count({ allTags: true })).rejects.toMatchObject({ code: 'INDEX_UNKNOWN' })
})

test("a tenant's handle cannot declare a retired version again, and works once another has", async () => {
  const dev = new SecuredCluster()
  onTestFinished(() => dev.close())
  await dev.form(1, { dev: true, partitions: 2, replicas: 1 })
  const [owner, tenant] = [await dev.as('admin', { admin: true }), await dev.as('acme', { read: ['issue/{acme}/'] })]
  const owned = await owner.createIndex('issues', ISSUES)
  const opened = await tenant.openIndex('issues')
  for (const field of ['a', 'b', 'c', 'd']) await owner.createIndex('issues', { ...ISSUES, search: [field] })
  await expect(opened.count({ tag: 'acme' })).rejects.toMatchObject({ code: 'INDEX_UNKNOWN', cause: FORBIDDEN })
  await owned.count({ tag: 'acme' })
  expect(await opened.count({ tag: 'acme' })).toBe(0)
})

test.each([
  ['issue/{*}/', '', true],
  ['issue/{*}/', 'issue/', true],
  ['issue/{*}/', 'issue/{', true],
  ['issue/{*}/', 'issue/{é', true],
  ['issue/{*}/', 'issue/{é}', true],
  ['issue/{*}/', 'issue/{é}/', true],
  ['issue/{*}/', 'issue/{é}/open/', false],
  ['issue/{*}/', 'issue/{é}:', false],
  ['issue/{*}/', 'issues/', false],
  ['issue/{a}/', 'issue/{a}/', true],
  ['issue/{a}/', 'issue/{b}/', false],
  ['issue/', 'issue/{a}/', false]
])('whether an index of %j is visible with --read %j', (prefix, read, isVisible) => {
  const permissions = { read: [Buffer.from(read).toString('latin1')] }
  expect(new Grants({ kind: 'token', name: 'test', permissions }).seesIndex(prefix)).toBe(isVisible)
})
