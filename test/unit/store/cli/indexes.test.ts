/** Tests `coterie index` and `coterie find` on a real node. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { type Client, connect } from '../../../../store/index.ts'
import { SecuredCluster } from '../server/access/cluster.ts'
import { runInTerminal } from './terminal.ts'

const ISSUES = {
  prefix: 'issue/{*}/',
  fields: { status: 'string', size: 'number' },
  by: [['status', 'size']],
  search: ['title']
}

const cluster = new SecuredCluster()
const directory = mkdtempSync(join(tmpdir(), 'coterie-cli-'))
let admin: string
let db: Client

const cli = (args: string[], token = admin): ReturnType<typeof runInTerminal> =>
  runInTerminal(args, { environment: { COTERIE_NODE: cluster.addresses[0], COTERIE_TOKEN: token } })

const json = async (...args: string[]): Promise<Record<string, unknown>[]> =>
  (await cli([...args, '--json'])).out.map(line => JSON.parse(line) as Record<string, unknown>)

function fileWith(content: string | Buffer | object): string {
  const path = join(directory, 'declaration.json')
  writeFileSync(path, typeof content === 'string' || Buffer.isBuffer(content) ? content : JSON.stringify(content))
  return path
}

beforeAll(async () => {
  await cluster.form(1)
  admin = cluster.token('admin', { admin: true })
  db = await connect(cluster.addresses, { token: admin })
  await db.put('issue/{acme}/1', '{"title":"Login fails","status":"open","size":8}')
  await db.put('issue/{acme}/2', '{\r\n  "title": "A \u202e login",\n\t"size": 5, "id": 9007199254740993}')
  await db.put('issue/{acme}/3', '{"status":"open","size":"5"}')
  await db.put('issue/{zeta}/1', '{"title":"Slow","status":"done","size":2}')
  expect(await cli(['index', 'create', 'issues', fileWith(ISSUES)])).toMatchObject({
    code: 0,
    out: [expect.stringMatching(/is ready, as version \w{16}, with 4 keys/)],
    errors: ['1 key with invalid data: see coterie index list issues']
  })
})

afterAll(async () => {
  await db.close()
  await cluster.close()
  rmSync(directory, { recursive: true })
})

test('find prints each record on one safe line, with all its digits', async () => {
  expect((await cli(['find', 'issues', '--tag', 'acme', '--where', 'size>=5', '--order-by=-size'])).out).toEqual([
    'issue/{acme}/1\t{"title":"Login fails","status":"open","size":8}',
    'issue/{acme}/2\t{"title": "A \\u202e login","size": 5, "id": 9007199254740993}'
  ])
})

test('find continues after the cursor that a limit has printed', async () => {
  const query = ['find', 'issues', '--all-tags', '--order-by', 'size', '--limit', '3']
  const first = await json(...query)
  const second = await json(...query, `--after=${first.at(-1)!.cursor as string}`)
  expect(first.map(({ key, count }) => key ?? count)).toEqual(['issue/{acme}/3', 'issue/{zeta}/1', 'issue/{acme}/2', 3])
  expect(second).toEqual([
    expect.objectContaining({ key: 'issue/{acme}/1' }),
    { count: 1, examined: expect.any(Number) }
  ])
  expect((await cli(query)).errors).toEqual([`there are more records: add --after=${first.at(-1)!.cursor as string}`])
})

test('find lists more than a page', async () => {
  const keys = Array.from({ length: 1100 }, (_, at) => `many/${String(at).padStart(4, '0')}`)
  await db.batch(keys.map(key => ({ type: 'put', key, value: '{}' })))
  await db.createIndex('many', { prefix: 'many/' })
  expect((await cli(['find', 'many'])).out).toEqual(keys.map(key => `${key}\t{}`))
  expect((await cli(['find', 'many', '--limit', '1001'])).out).toHaveLength(1001)
  await db.dropIndex('many')
})

test('find counts, groups and sums', async () => {
  expect((await cli(['find', 'issues', '--tag', 'acme', '--search', 'LOGIN', '--count', '--stale'])).out).toEqual(['2'])
  expect((await cli(['find', 'issues', '--all-tags', '--group-by', 'status', '--sum', 'size'])).out).toEqual([
    'status     count  sum of size',
    '(missing)  1      5',
    'done       1      2',
    'open       2      8'
  ])
  expect(await json('find', 'issues', '--tag', 'zeta', '--sum', 'size')).toEqual([
    { groups: [{ group: {}, count: 1, sum: { size: 2 } }] }
  ])
})

test.each([
  [['find', 'issues'], 2, 'pass either --tag or --all-tags'],
  [['find', 'issues', '--tag', 'a', '--count', '--limit', '1'], 2, '--limit does not apply'],
  [['find', 'issues', '--tag', 'a', '--limit', '0'], 2, 'at least 1'],
  [['find', 'issues', '--tag', 'a', '--after', 'x'], 2, 'cursor'],
  [['find', 'isues'], 1, 'the declared indexes are issues'],
  [['index', 'list', 'isues'], 3, "no index 'isues'"],
  [['index', 'create', 'issues'], 2, 'expected: coterie index create <name> <file>'],
  [['index', 'drop', 'issues', '--fingerprint='], 2, '16 hexadecimal digits']
])('%j fails', async (args, code, message) => {
  const result = await cli(args)
  expect(result.errors.join('\n')).toContain(message)
  expect(result.code).toBe(code)
})

test("a tenant's token finds only its own records", async () => {
  const token = cluster.token('acme', { read: ['issue/{acme}/'] })
  expect((await cli(['find', 'issues', '--tag', 'acme', '--count'], token)).out).toEqual(['3'])
  expect((await cli(['find', 'issues', '--tag', 'zeta'], token)).errors[0]).toContain('STORE_FORBIDDEN')
  expect((await cli(['index', 'list', 'issues'], token)).errors[0]).toContain('STORE_FORBIDDEN')
})

test('a declaration may be saved as Windows does, and have comments', async () => {
  const text = `\ufeff// Issues\r\n${JSON.stringify({ $comment: 'x', ...ISSUES }).replace(/}$/, ',}')}\r\n`
  const [created] = await json('index', 'create', 'issues', fileWith(Buffer.from(text, 'utf16le')))
  expect(created).toEqual({
    name: 'issues',
    fingerprint: (await db.openIndex('issues')).fingerprint,
    keys: 4,
    invalid: 1
  })
})

test.each([
  ['{"prefix":"a","fields":{"x":"string","x":"number"}}', "has 'x' more than once"],
  ['{"prefix":"a","field":{}}', "declaration.json: unknown option 'field'"],
  ["{\nprefix: 'a'}", 'on line 2']
])('the declaration %s is refused', async (text, message) => {
  const { code, errors } = await cli(['index', 'create', 'other', fileWith(text)])
  expect([code, errors[0]]).toEqual([2, expect.stringContaining(message)])
})

test('list shows versions and invalid keys, find uses the newest version, and drop removes one or all', async () => {
  const [older] = await json('index', 'create', 'two', fileWith(ISSUES))
  const [newer] = await json('index', 'create', 'two', fileWith({ ...ISSUES, prefix: 'issue/{zeta}/' }))
  expect((await cli(['find', 'two', '--count'])).out).toEqual(['1'])
  expect((await cli(['index', 'create', 'two', fileWith(ISSUES)])).errors.at(-1)).toContain(newer!.fingerprint)
  expect((await cli(['index', 'list'])).out.filter(line => line.startsWith('two'))).toEqual([
    expect.stringMatching(`${older!.fingerprint as string} +ready +issue`),
    expect.stringMatching(`${newer!.fingerprint as string} +ready, newest`)
  ])

  await cli(['index', 'drop', 'two', '--fingerprint', newer!.fingerprint as string])
  expect((await cli(['index', 'list', 'two'])).out.slice(-2)).toEqual([
    '4 keys, 1 with invalid data',
    expect.stringMatching(/^issue\/\{acme\}\/3\t.*size/)
  ])
  expect(await json('index', 'drop', 'two')).toEqual([{ name: 'two', dropped: [older!.fingerprint] }])
  expect(await cli(['index', 'drop', 'two'])).toMatchObject({ code: 0, out: [] })
})
