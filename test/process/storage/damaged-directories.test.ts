/**
 * The first start repairs or reports the writes that release 0.7.0 has undone in a directory (rule D7), and scrubbing
 * notices a lookup that disagrees with an iterator (rule D8). damaged-directories-program.ts generates the fixture.
 */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { cp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { brotliDecompressSync } from 'node:zlib'
import { ClassicLevel } from 'classic-level'
import { afterAll, afterEach, beforeAll, expect, test, vi } from 'vitest'
import { type CoterieNode, startNode } from '../../../store/launch/start.ts'
import { Compactor } from '../../../store/server/storage/database/compactor.ts'
import {
  damageOfValue,
  decodeIdentity,
  decodeNumbers,
  encodeRecord,
  type Identity,
  identityKey,
  pointerIn,
  ranges,
  segmentKey,
  segmentOf,
  userKeyLength,
  userKeyOf
} from '../../../store/server/storage/base/layout.ts'
import { UpgradeCheck } from '../../../store/server/storage/directory/upgrade-check.ts'
import { weightOf } from '../../../store/server/storage/segments/segment-table.ts'
import { extendedCases, extendedTest } from '../../extended.ts'
import { freeAddress } from '../../real-io.ts'
import { KEYS, type ScenarioName, SCENARIOS } from '../harness/damaged-contents.ts'

type Level = ClassicLevel<Uint8Array, Uint8Array>
type Plugins = NonNullable<Parameters<typeof startNode>[1]>

const PATIENCE = { timeout: 60_000, interval: 200 }
const pathOf = (path: string): string => fileURLToPath(new URL(path, import.meta.url))

let root: string
let nodes: CoterieNode[] = []
let messages: string[] = []

beforeAll(() => {
  root = mkdtempSync(join(tmpdir(), 'coterie-damaged-'))
  const input = brotliDecompressSync(readFileSync(pathOf('../../fixtures/damaged-0.7.0.tar.br')))
  execFileSync('tar', ['-xf', '-', '-C', root], { input })
})

afterEach(async () => {
  vi.restoreAllMocks()
  await stop()
  rmSync(join(root, 'copy'), { recursive: true, force: true })
})

afterAll(() => rmSync(root, { recursive: true, force: true }))

/** Returns the damaged directory of a fresh copy, and the keys that are wrong in it. */
async function copyOf(name: ScenarioName): Promise<{ directory: string; wrong: string[] }> {
  rmSync(join(root, 'copy'), { recursive: true, force: true })
  await cp(join(root, name), join(root, 'copy'), { recursive: true })
  const wrong = JSON.parse(readFileSync(join(root, name, 'wrong.json'), 'utf8')) as number[]
  return { directory: join(root, 'copy', '0'), wrong: wrong.map(index => KEYS[index]!) }
}

async function start(directory: string, options: object = {}, plugins: Plugins = {}): Promise<CoterieNode> {
  const note = (_fields: object, message: string): void => void messages.push(message)
  const log = { debug() {}, info: note, warn: note, error: note }
  const fixed = { directory, listen: '127.0.0.1:0', membership: { preset: 'test' } } as const
  const node = await startNode({ ...fixed, ...options }, { log, ...plugins })
  nodes.push(node)
  return node
}

async function stop(): Promise<void> {
  await Promise.all(nodes.map(node => node.close()))
  nodes = []
  messages = []
}

const logged = (pattern: RegExp): string[] => messages.filter(message => pattern.test(message))

/** Returns the keys that a get or a scan finds with another value than `expected`. */
async function differing(node: CoterieNode, expected: string | undefined): Promise<string[]> {
  const db = await node.connect()
  try {
    const [values, scanned] = [await db.getMany([...KEYS]), new Map(await db.iterator().all())]
    return KEYS.filter((key, index) => values[index] !== expected || scanned.get(key) !== expected)
  } finally {
    await db.close()
  }
}

async function check(node: CoterieNode): Promise<readonly string[]> {
  const db = await node.connect()
  return (await db.check().finally(() => db.close())).damage.map(({ message }) => message)
}

function suspects(directory: string): unknown[] {
  const file = join(directory, 'suspect-keys.jsonl')
  const lines = existsSync(file) ? readFileSync(file, 'utf8').trim().split('\n') : []
  return [...new Set(lines)].map(line => JSON.parse(line) as unknown)
}

/** Opens a directory with LevelDB alone, as an earlier release does. */
async function withLevel<Result>(directory: string, use: (level: Level) => Promise<Result>): Promise<Result> {
  const level: Level = new ClassicLevel(directory, { keyEncoding: 'view', valueEncoding: 'view' })
  await level.open()
  return await use(level).finally(() => level.close())
}

const compactAll = (level: Level): Promise<void> => level.compactRange(Buffer.from('!'), Buffer.from('~'))

async function changeIdentity(level: Level, change: (identity: Identity) => Identity): Promise<void> {
  await level.put(identityKey, encodeRecord(identityKey, change(decodeIdentity((await level.get(identityKey))!))))
}

/** Each start of an earlier release writes the identity without the fields that it does not know. */
const rollBack = (level: Level): Promise<void> => changeIdentity(level, ({ checkedAt: _, ...known }) => known)

async function expectExactCounts(level: Level): Promise<void> {
  const counted = new Map<number, number>()
  for (const [key, record] of await level.iterator(ranges.data).all()) {
    expect(damageOfValue(key, record)).toBeUndefined()
    const { segment, length } = pointerIn(record) ?? {}
    if (segment !== undefined) counted.set(segment, (counted.get(segment) ?? 0) + weightOf(userKeyLength(key), length!))
  }
  const stored = (await level.iterator(ranges.segments).all()).map(
    ([key, record]) => [segmentOf(key), decodeNumbers<'live'>(key, record).live] as const
  )
  expect(new Map(stored.filter(([, live]) => live > 0))).toEqual(counted)
}

const PLUGIN: Plugins = { storage: directory => new ClassicLevel(directory) }

test.each([
  ['old-values', 'the default storage', {}],
  ['old-pointers', 'the default storage', {}],
  ['hidden-deletions', 'the default storage', {}],
  ['old-values', 'a plugin', PLUGIN],
  ['hidden-deletions', 'a plugin', PLUGIN]
] as const)('repairs %s for good, with %s', async (name, _storage, plugins) => {
  const { directory } = await copyOf(name)
  const node = await start(directory, {}, plugins)
  expect(await differing(node, SCENARIOS[name].after)).toEqual([])
  expect(logged(/^repaired \d+ records? that a bug in an earlier release/)).toHaveLength(1)
  expect(await check(node)).toEqual([])
  expect(suspects(directory)).toEqual([])
  await stop()
  await withLevel(directory, level => compactAll(level).then(() => expectExactCounts(level)))
  expect(await differing(await start(directory, {}, plugins), SCENARIOS[name].after)).toEqual([])
  expect(logged(/earlier release/)).toEqual([])
})

test('rewrites a key that is split over two tables, although lookups still get it right', async () => {
  await start((await copyOf('dropped-deletions')).directory)
  expect(logged(/^rewrote \d+ records? that older versions could have hidden later/)).toHaveLength(1)
})

test('lists a deleted key that has come back, and the list outlasts scrubbing', async () => {
  const { directory, wrong } = await copyOf('dropped-deletions')
  const node = await start(directory)
  expect(logged(/may have come back after a deletion, such as "1\d\d\d\//)).toHaveLength(1)
  await check(node)
  expect(suspects(directory)).toEqual(wrong.map(key => ({ key, problem: 'undeleted' })))
  expect(await differing(node, undefined)).toEqual(wrong)
})

test.each([
  ['dropped-pointers', 'removed'],
  ['lost-values', 'lost']
] as const)('deletes and lists records that point to deleted segments: %s', async (name, problem) => {
  const { directory, wrong } = await copyOf(name)
  const node = await start(directory)
  expect(suspects(directory)).toEqual(wrong.map(key => ({ key, problem })))
  expect(await differing(node, SCENARIOS[name].after)).toEqual(problem === 'lost' ? wrong : [])
  expect(await check(node)).toEqual([])
  await stop()
  await withLevel(directory, expectExactCounts)
})

test('recounts a segment whose values were subtracted twice, so that the collector keeps them', async () => {
  const { directory } = await copyOf('old-pointers')
  await start(directory)
  await stop()
  await withLevel(directory, async level => {
    const [, record] = (await level.iterator({ ...ranges.data, reverse: true, limit: 1 }).all())[0]!
    const key = segmentKey(pointerIn(record)!.segment)
    await level.put(key, encodeRecord(key, { ...decodeNumbers(key, (await level.get(key))!), live: 0 }))
    await rollBack(level)
  })
  await start(directory)
  await stop()
  await withLevel(directory, expectExactCounts)
})

test.each([['cluster-dropped-deletions', 'undeleted'], ...extendedCases(['cluster-lost-values', 'lost'])] as const)(
  'repairs %s from the other replicas, after a restart and without scrubbing',
  async (name, problem) => {
    const { directory, wrong } = await copyOf(name)
    const listen = await freeAddress()
    const startAll = (): Promise<CoterieNode[]> =>
      Promise.all(
        ['0', '1', '2'].map(index =>
          start(join(directory, '..', index), {
            replication: { scrubIntervalMs: 0 },
            ...(index === '0' ? { listen } : { seeds: [listen] })
          })
        )
      )
    // This process ends when the directory has been checked, so it compares nothing.
    expect(await killedStart(directory, Infinity)).toBe(false)
    expect(suspects(directory)).toEqual(wrong.map(key => ({ key, problem })))
    const [node] = await startAll()
    await vi.waitFor(() => expect(node!.status().scrub.repairs).toBe(1), PATIENCE)
    expect(await differing(node!, SCENARIOS[name].after)).toEqual([])
    expect(await check(node!)).toEqual([])
  },
  120_000
)

/** Returns true if the process was killed, and false if the check ended before that step. */
async function killedStart(directory: string, step: number): Promise<boolean> {
  const program = pathOf('../../../dist/test/process/programs/killed-start-program.js')
  const child = spawn(process.execPath, [program, directory, String(step)], { stdio: 'inherit' })
  const [code, signal] = (await once(child, 'exit')) as [number | null, string | null]
  expect(signal ?? code).toBeOneOf(['SIGKILL', 0])
  return signal !== null
}

extendedTest.each(['hidden-deletions', 'dropped-pointers'] as const)(
  'survives a kill at each step: %s',
  async name => {
    let step = 0
    for (let isKilled = true; isKilled; await stop()) {
      const { directory, wrong } = await copyOf(name)
      isKilled = await killedStart(directory, ++step)
      expect(await differing(await start(directory), undefined), `step ${step}`).toEqual([])
      const listed = name === 'dropped-pointers' ? wrong.map(key => ({ key, problem: 'removed' })) : []
      expect(suspects(directory), `step ${step}`).toEqual(listed)
    }
    expect(step).toBeGreaterThan(6)
  },
  300_000
)

test('an earlier release gets the repairs of a killed start, and they never undo its writes', async () => {
  const logsIn = (directory: string): number => readdirSync(directory).filter(name => name.endsWith('.log')).length
  const { directory, wrong } = await copyOf('old-values')
  const logs = logsIn(directory)
  for (let step = 1; logsIn(directory) === logs; step++) expect(await killedStart(directory, step)).toBe(true)
  vi.spyOn(UpgradeCheck.prototype, 'isDue').mockReturnValue(false)
  const earlier = await start(directory)
  expect(await differing(earlier, 'new')).toEqual([])
  const db = await earlier.connect()
  await db.batch(wrong.map(key => ({ type: 'put', key, value: 'later' })))
  await db.close()
  await stop()
  vi.restoreAllMocks()
  expect(await differing(await start(directory), 'new')).toEqual(wrong)
  expect(logged(/^checked the directory/)).toHaveLength(1)
})

test('a repair does not undo a write that is only in the log of LevelDB', async () => {
  const { directory, wrong } = await copyOf('old-values')
  await withLevel(directory, async level => {
    for (const key of await level.keys(ranges.data).all())
      if (wrong.includes(Buffer.from(userKeyOf(key)).toString())) await level.del(key)
  })
  const db = await (await start(directory)).connect()
  expect(await db.getMany(wrong).finally(() => db.close())).toEqual(wrong.map(() => undefined))
})

test('checks no new directory, and checks again after a rollback', async () => {
  const directory = join(root, 'copy')
  const checks = async (): Promise<number> => {
    await start(directory, { dev: true, partitions: 1 })
    const { length } = logged(/^check(ing|ed) the directory/)
    await stop()
    return length / 2
  }
  expect([await checks(), await checks()]).toEqual([0, 0])
  await withLevel(directory, compactAll)
  expect(await checks()).toBe(0)
  await withLevel(directory, rollBack)
  expect([await checks(), await checks()]).toEqual([1, 0])
  await withLevel(directory, level => rollBack(level).then(() => compactAll(level)))
  expect([await checks(), await checks()]).toEqual([1, 0])
})

test('a refused start leaves the check to the next one', async () => {
  const { directory } = await copyOf('hidden-deletions')
  await expect(start(directory, { clusterName: 'other' })).rejects.toMatchObject({ code: 'STORE_DIRECTORY_INVALID' })
  await withLevel(directory, compactAll)
  expect(await differing(await start(directory), undefined)).toEqual([])
  expect(logged(/^checked the directory/)).toHaveLength(1)
})

test('repairs lookups, but warns and stays unchecked, if a plugin returns a database that is already open', async () => {
  const { directory } = await copyOf('old-values')
  const level = new ClassicLevel(directory)
  await level.open()
  expect(await differing(await start(directory, {}, { storage: () => level }), 'new')).toEqual([])
  expect(logged(/^cannot check the tables/)).toHaveLength(1)
  expect(logged(/^checked the directory/)).toEqual([])
})

test.each(['old-values', 'hidden-deletions'] as const)('scrubbing notices and repairs %s', async name => {
  const { directory } = await copyOf(name)
  vi.spyOn(UpgradeCheck.prototype, 'isDue').mockReturnValue(false)
  // A compaction would rearrange the tables before the scrub reads them.
  vi.spyOn(Compactor.prototype, 'due').mockReturnValue(false)
  const node = await start(directory)
  expect(await check(node)).toEqual([expect.stringMatching(/lookups found old versions of \d+ record/)])
  expect(await differing(node, SCENARIOS[name].after)).toEqual([])
  expect(await check(node)).toEqual([])
})
