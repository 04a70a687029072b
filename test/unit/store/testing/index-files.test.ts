/** Tests indexes in test clusters and test worlds, and where their files are. */
import { existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import type { Client, IndexDefinition } from '../../../../store/index.ts'
import { createTestWorld, startTestCluster } from '../../../../store/testing/index.ts'

/** Returns an empty directory, which is the system's temporary one until the test ends. */
function ownTemporaryDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'coterie-test-'))
  for (const name of ['TMPDIR', 'TEMP']) vi.stubEnv(name, directory)
  onTestFinished(() => {
    vi.unstubAllEnvs()
    rmSync(directory, { recursive: true })
  })
  return directory
}

const place: IndexDefinition = {
  prefix: '',
  open: ({ directory }) => ({ apply() {}, drop() {}, query: () => directory })
}

test('each test cluster has its own temporary files, which close removes', async () => {
  const temporary = ownTemporaryDirectory()
  await using first = await startTestCluster({ plugins: { indexes: { place } } })
  await using second = await startTestCluster({ plugins: { indexes: { place } } })
  const one = (await first.db.query<string>('place')).parts[0]!.value
  const other = (await second.db.query<string>('place')).parts[0]!.value
  expect([one, other].map(path => path.startsWith(temporary))).toEqual([true, true])

  await first.close()
  expect([one, other].map(existsSync)).toEqual([false, true])
  await second.close()
  expect(readdirSync(temporary)).toEqual([])
  expect(existsSync('node-1')).toBe(false)
})

test('a test cluster without an index writes no files', async () => {
  const temporary = ownTemporaryDirectory()
  await using cluster = await startTestCluster()
  await cluster.db.put('key', 'value')
  expect(readdirSync(temporary)).toEqual([])
  expect(existsSync('node-1')).toBe(false)
})

const USERS = { prefix: 'users/', fields: { age: 'number' } } as const

async function namesByAge(db: Client): Promise<string[]> {
  const users = await db.createIndex('users', USERS)
  const { entries } = await users.find({ orderBy: 'age', limit: 10 })
  return entries.map(({ key }) => key)
}

test('two test clusters keep their declared indexes apart, under fake timers', async () => {
  const temporary = ownTemporaryDirectory()
  vi.useFakeTimers()
  onTestFinished(() => void vi.useRealTimers())
  await using first = await startTestCluster()
  await using second = await startTestCluster()
  await first.db.put('users/ada', '{"age":36}')
  await second.db.put('users/ben', '{"age":17}')
  expect(await Promise.all([namesByAge(first.db), namesByAge(second.db)])).toEqual([['users/ada'], ['users/ben']])
  await Promise.all([first.close(), second.close()])
  expect(readdirSync(temporary)).toEqual([])
})

test('a declared index survives a crash in a test world, and the same seed gives the same run', async () => {
  const digestOfRun = async (): Promise<string> => {
    const world = createTestWorld(5)
    await world.run(async () => {
      await world.startCluster(['a', 'b', 'c'], { partitions: 4 })
      const db = await world.connect()
      await db.put('users/ada', '{"age":36}')
      expect(await namesByAge(db)).toEqual(['users/ada'])
      world.crash('a', { power: true })
      await db.put('users/ben', '{"age":17}')
      await world.startNode('a')
      world.crash('b')
      expect(await namesByAge(db)).toEqual(['users/ben', 'users/ada'])
      await db.close()
    })
    return world.digest
  }
  expect(await digestOfRun()).toBe(await digestOfRun())
})
