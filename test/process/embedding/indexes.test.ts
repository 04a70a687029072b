/** Indexes in processes of their own, on real nodes, through every interface. */
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, onTestFinished, test } from 'vitest'
import type { Match } from '../../../examples/search/search.ts'
import { silentLog } from '../../../membership/index.ts'
import {
  backup,
  type Client,
  connect,
  type CoterieNode,
  createSecret,
  createToken,
  type IndexStatus,
  type NodeStatus,
  restore,
  startNode,
  startNodeInThread
} from '../../../store/index.ts'
import { runCli } from '../../../store/testing/verify/node-process.ts'
import { LINUX, POSIX } from '../../platform.ts'
import { connected, formCluster } from '../harness/cluster.ts'

const SEARCH = resolve('dist/examples/search/search.js')
const FRAGILE = resolve('dist/test/process/programs/fragile-index.js')
const PATIENT = Object.freeze({ deadlineMs: 60_000 })

async function scratch(): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'coterie-index-'))
  onTestFinished(() => rm(directory, { recursive: true, force: true, maxRetries: 10 }))
  return directory
}

/** A process whose parent has died may stay a zombie, if nothing adopts it. */
function isRunning(pid: number): boolean {
  try {
    return LINUX ? !/\) Z/.test(readFileSync(`/proc/${pid}/stat`, 'utf8')) : process.kill(pid, 0)
  } catch {
    return false
  }
}

const indexAt = async (db: Client, address: string): Promise<IndexStatus> =>
  ((await db.nodeStatus(address)) as NodeStatus).indexes![0]!

const load = (db: Client, count: number): Promise<unknown> =>
  db.batch(
    Array.from({ length: count }, (_, key) => ({
      type: 'put',
      key: `docs/${key}`,
      value: JSON.stringify({ text: key % 10 === 0 ? 'a compiler' : 'an editor' })
    }))
  )

async function matches(db: Client): Promise<number> {
  const { parts } = await db.query<Match[]>('search', 'compiler', PATIENT)
  return parts.reduce((sum, { value }) => sum + (value[0]?.total ?? 0), 0)
}

const rowCount = async (db: Client): Promise<number> =>
  (await db.query<number>('fragile', null, PATIENT)).parts.reduce((sum, { value }) => sum + value, 0)

test('SQLite resumes after a kill, is built again by reindex and after a restore, and serves every interface', async () => {
  const args = ['--index', SEARCH]
  const cluster = await formCluster({ nodes: 3, args, waitsForMissingNodes: true })
  const db = await connected(cluster.addresses)
  const address = cluster.address(0)
  await load(db, 3000)
  await db.put('docs/bad', 'not JSON')
  expect(await matches(db)).toBe(300)
  await expect.poll(() => indexAt(db, address)).toMatchObject({ state: 'current', lagEntries: 0, rejected: 1 })

  const status = await runCli(['status', '--node', address])
  expect(status.stdout).toMatch(/^search +module 1 +\w+ +3 /m)
  expect(await (await fetch(`http://${address}/metrics`)).text()).toContain(
    'coterie_index_rejected_keys_total{index="search"} 1'
  )
  const printed = await runCli(['query', 'search', '"compiler"', '--tag', 'docs/10', '--node', address])
  expect(JSON.parse(printed.stdout)).toContainEqual(
    expect.objectContaining({ key: expect.stringMatching(/^docs\/\d*0$/) as string })
  )
  const wrong = await runCli(['query', 'search', '"a AND"', '--json', '--node', address])
  expect([wrong.code, JSON.parse(wrong.stdout)]).toMatchObject([
    1,
    { code: 'QUERY_FAILED', cause: { message: expect.stringContaining('syntax error') as string } }
  ])
  const post = (name: string, body: string): Promise<Response> =>
    fetch(`http://${address}/query/${name}`, { method: 'POST', headers: { 'coterie-write': '1' }, body })
  expect(await (await post('search', '{"input":"compiler"}')).json()).toMatchObject({
    missing: [],
    parts: expect.arrayContaining([expect.objectContaining({ version: 1 })]) as unknown
  })
  const refused = await Promise.all([
    post('other', ''),
    post('search', '{"input":"("}'),
    post('search', '{"limit":1}'),
    post('a%20b', '')
  ])
  expect(refused.map(response => response.status)).toEqual([404, 422, 400, 400])

  await cluster.node(0).kill()
  expect(await matches(db)).toBe(300)
  await cluster.restart(0).event('ready')
  await db.waitFor('healthy', PATIENT)
  expect(await indexAt(db, address)).toMatchObject({ state: 'current', starting: false, builds: 0, rejected: 1 })

  const root = join(cluster.directory(0), 'indexes/search')
  const copy = (await indexAt(db, address)).fingerprint!
  writeFileSync(join(root, copy, 'stray'), '')
  expect(await runCli(['reindex', 'search', '--node', address])).toMatchObject({ code: 0 })
  expect(await matches(db)).toBe(300)
  await expect.poll(() => indexAt(db, address)).toMatchObject({ state: 'current', builds: 16 })
  const directories = readdirSync(root).filter(name => !name.startsWith('ledger.db'))
  expect([directories, existsSync(join(root, copy, 'stray'))]).toEqual([[copy], false])
  expect((await runCli(['reindex', 'other', '--node', address])).stderr).toContain('INDEX_UNKNOWN')

  const directory = join(await scratch(), 'backup')
  await backup(db, directory)
  const restored = await connected((await formCluster({ nodes: 1, replicas: 1, args })).addresses)
  await restore(restored, directory)
  expect(await matches(restored)).toBe(300)
})

test('a key or a query that kills the process takes down nothing else', async () => {
  const cluster = await formCluster({
    nodes: 1,
    replicas: 1,
    args: ['--index', `fragile=${FRAGILE}`, '--index', SEARCH]
  })
  const db = await connected(cluster.addresses)
  await load(db, 100)
  expect(await rowCount(db)).toBe(100)
  await expect(db.query('fragile', 'crash')).rejects.toMatchObject({
    code: 'INDEX_FAILED',
    message: expect.stringContaining('exited with code 3') as string
  })
  expect(await rowCount(db)).toBe(100)

  const hang = { hang: join(cluster.root, 'hangs') }
  await expect(db.query('fragile', hang, { deadlineMs: 1000 })).rejects.toThrow("the index 'fragile' did not answer")
  // Otherwise the process would be killed only after a minute.
  expect((await db.query('fragile', null, { deadlineMs: 40_000 })).missing).toEqual([])

  await db.put('docs/deadly', 'crash')
  await expect(rowCount(db)).rejects.toMatchObject({ code: 'INDEX_FAILED' })
  expect(cluster.node(0).errors).toContain('docs/deadly')
  expect(await matches(db)).toBe(10)
  await db.del('docs/deadly')
  await expect.poll(() => rowCount(db).catch(String)).toBe(100)
  expect(await indexAt(db, cluster.address(0))).toMatchObject({ state: 'current' })
})

test.runIf(POSIX)(
  'the process ignores the signals for its node, and ends after kill -9 of the node although it hangs',
  async () => {
    const cluster = await formCluster({ nodes: 1, replicas: 1, args: ['--index', `fragile=${FRAGILE}`] })
    const db = await connected(cluster.addresses)
    await rowCount(db)
    const { pid } = await indexAt(db, cluster.address(0))
    for (const signal of ['SIGINT', 'SIGTERM']) process.kill(pid!, signal)
    const hang = join(cluster.root, 'hangs')
    void db.query('fragile', { hang }, PATIENT).catch(String)
    await expect.poll(() => existsSync(hang)).toBe(true)
    expect(isRunning(pid!)).toBe(true)
    cluster.node(0).signal('SIGKILL')
    await expect.poll(() => isRunning(pid!)).toBe(false)
  }
)

test('a node in a thread runs an index under access control, and ends its process', async () => {
  const directory = await scratch()
  const module = join(directory, 'plugins.mjs')
  writeFileSync(module, `export const indexes = { search: new URL(${JSON.stringify(pathToFileURL(SEARCH))}) }`)
  const secret = createSecret()
  const node = await startNodeInThread({ directory: join(directory, 'data'), dev: true, secret }, { module })
  onTestFinished(() => node.close())
  async function as(permissions: object): Promise<Client> {
    const db = await connect([node.address], { token: createToken('user', { secret, ...permissions }) })
    onTestFinished(() => db.close())
    return db
  }
  const writer = await as({ write: [''] })
  await load(writer, 100)
  await expect(matches(writer)).rejects.toMatchObject({
    code: 'STORE_FORBIDDEN',
    message: expect.stringContaining('query the index "search"') as string
  })
  expect(await matches(await as({ run: ['search'] }))).toBe(10)
  const { pid } = (await node.status()).indexes![0]!
  expect(isRunning(pid!)).toBe(true)
  await node.close()
  expect(isRunning(pid!)).toBe(false)
})

test.each([
  ['a syntax error', 'export const prefix = ', /Unexpected end/],
  ['no prefix', 'export const open = () => ({})', /the prefix of its module/],
  ['no query', "export const prefix = '', open = () => ({ apply() {}, drop() {} })", /query/],
  ['an exit', 'process.exit(1)', /exited with code 1/]
])('a module with %s keeps its node unready but serving, until it is fixed', async (_, source, reason) => {
  const directory = await scratch()
  const module = join(directory, 'broken.mjs')
  writeFileSync(module, source)
  const node = await startNode(
    { directory: join(directory, 'data'), dev: true, partitions: 4 },
    { indexes: { search: module }, log: silentLog }
  )
  onTestFinished(() => node.close())
  const db = await connected([node.address])
  await load(db, 100)
  await expect(matches(db)).rejects.toMatchObject({
    code: 'INDEX_FAILED',
    message: expect.stringMatching(reason) as string
  })
  expect(await node.readiness()).toMatchObject({
    ok: false,
    reason: expect.stringContaining("'search' has failed") as string
  })
  writeFileSync(module, `export * from ${JSON.stringify(pathToFileURL(SEARCH))}`)
  await expect.poll(() => node.readiness()).toMatchObject({ ok: true })
  expect(await matches(db)).toBe(10)
})

test('a module is built again when a file that it imports changes, and proven code never keeps its node unready', async () => {
  const directory = await scratch()
  const write = (name: string, source: string): void => {
    mkdirSync(dirname(join(directory, name)), { recursive: true })
    writeFileSync(join(directory, name), source)
  }
  write(
    'index.mjs',
    `import { existsSync } from 'node:fs'
    import { factor } from './factor.cjs'
    import 'library'
    if (existsSync(new URL('down', import.meta.url))) process.exit(7)
    export const prefix = '', concurrent = true
    export const open = async () => ({
      ...(await import('./late.mjs')),
      query: (waits, _, { signal }) => (waits ? new Promise(end => signal.addEventListener('abort', () => end())) : factor)
    })`
  )
  const plugins = { indexes: { search: join(directory, 'index.mjs') }, log: silentLog }
  const start = (): Promise<CoterieNode> =>
    startNode({ directory: join(directory, 'data'), dev: true, partitions: 2 }, plugins)
  async function run(work: (node: CoterieNode) => Promise<void> = async () => {}): Promise<string | undefined> {
    const node = await start()
    try {
      await expect.poll(() => node.readiness()).toMatchObject({ ok: true })
      await work(node)
      return node.status().indexes![0]!.fingerprint
    } finally {
      await node.close()
    }
  }
  write('factor.cjs', "exports.factor = require('./value.json')")
  write('value.json', '1')
  write('late.mjs', 'export function apply() {}\nexport function drop() {}')
  write('node_modules/library/index.js', '')
  const first = await run(async node => {
    const db = await connected([node.address])
    const aborting = new AbortController()
    const waiting = db.query('search', true, { ...PATIENT, signal: aborting.signal }).catch(String)
    await expect.poll(() => node.status().indexes![0]!.running).toHaveLength(1)
    expect((await db.query('search', false, PATIENT)).parts[0]!.value).toBe(1)
    aborting.abort()
    await waiting
    await expect.poll(() => node.status().indexes![0]).toMatchObject({ running: [], restarts: 0 })
    await db.close()
  })
  write('node_modules/library/index.js', '// A new release.')
  expect(await run()).toBe(first)
  write('value.json', '100')
  const second = await run()
  write('late.mjs', 'export const apply = () => {}, drop = apply')
  expect(new Set([first, second, await run()]).size).toBe(3)
  write('down', '')
  await run(async node => expect(node.status().indexes![0]!.problem).toContain('code 7'))

  // A package is part of the code, although not of the fingerprint.
  write('node_modules/library/index.js', "throw new Error('a broken release')")
  const node = await start()
  onTestFinished(() => node.close())
  await expect.poll(() => node.status().indexes![0]).toMatchObject({ state: 'failed', starting: true })
  await expect.poll(() => node.status().indexes![0]!.restarts).toBeGreaterThan(1)
  expect(await node.readiness()).toMatchObject({ ok: false })
})

test('coterie start refuses a missing module, and a name that it cannot use', async () => {
  const start = async (...indexes: string[]): Promise<string> => {
    const { code, stderr } = await runCli([
      'start',
      '--dev',
      '--directory',
      await scratch(),
      '--listen',
      '127.0.0.1:0',
      ...indexes.map(index => `--index=${index}`)
    ])
    return `${code} ${stderr}`
  }
  expect(await start('search=none.mjs')).toMatch(/^2 .*the index module does not exist/)
  expect(await start(`a.b=${SEARCH}`)).toMatch(/^2 .*the name of an index/)
  expect(await start(SEARCH, `search=${FRAGILE}`)).toMatch(/^2 .*two indexes have the name 'search'/)
})
