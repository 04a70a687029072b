/** Backups and exports leave out ephemeral keys and the records of sessions (rules B10 and E1). */
import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import { Exporter } from '../../../../store/bulk/exporter.ts'
import { INTERNALS } from '../../../../store/client/internals.ts'
import { backup, checkBackup, type Client, restore, StoreError } from '../../../../store/index.ts'
import { startTestCluster, type TestCluster } from '../../../../store/testing/index.ts'
import { contentsOf, fill, scratchPaths } from './scratch.ts'

const newPath = scratchPaths()
const EPHEMERAL = { ephemeral: true }
const LASTING = { a: 'first', z: 'last' }
let cluster: TestCluster
let db: Client

beforeEach(async () => {
  cluster = await startTestCluster({ partitions: 2 })
  db = cluster.db
  await fill(db, LASTING)
})
afterEach(() => cluster.close())

async function expectBackup(directory: string, expected: Record<string, string>): Promise<void> {
  const keys = Object.keys(expected).length
  expect(await checkBackup(directory)).toMatchObject({ keys })
  const target = await startTestCluster({ partitions: 1 })
  try {
    expect(await restore(target.db, directory)).toMatchObject({ keys, expired: 0 })
    expect(await contentsOf(target.db)).toEqual(expected)
  } finally {
    await target.close()
  }
}

test('a backup neither contains nor counts ephemeral keys', async () => {
  await db.put('online', 'yes', EPHEMERAL)
  const directory = newPath()
  expect(await backup(db, directory)).toMatchObject({ keys: 2, bytes: 'afirstzlast'.length })
  await expectBackup(directory, LASTING)
})

test('incremental backups follow a key that becomes ephemeral, and lasting again', async () => {
  let from = newPath()
  await backup(db, from)
  for (const ephemeral of [false, true, true, false]) {
    await db.put('changing', 'same', { ephemeral })
    const directory = newPath()
    expect(await backup(db, directory, { from })).toMatchObject({ warnings: [] })
    await expectBackup(directory, ephemeral ? LASTING : { ...LASTING, changing: 'same' })
    from = directory
  }
})

test.each([true, false])('an export skips a whole page of ephemeral keys; with a snapshot: %s', async hasSnapshot => {
  const online = Array.from({ length: 1200 }, (_, index) => ({ type: 'put' as const, key: String(index), value: '' }))
  await db.batch(online, EPHEMERAL)
  await db.put('999', 'taken over', { ttlMs: 3_600_000 })
  await db.queue('jobs').add('hidden')
  const { runner } = db[INTERNALS]()
  const exporter = new Exporter(runner, Buffer.alloc(0), {
    deadlineMs: 60_000,
    signal: new AbortController().signal,
    inconsistent: true,
    warn: () => {}
  })
  if (!hasSnapshot) {
    // Taking the snapshot starts with this call.
    vi.spyOn(runner, 'countdown').mockImplementationOnce(() => {
      throw new StoreError('SNAPSHOT_FAILED', 'no snapshot could be taken')
    })
  }
  const items: unknown[] = []
  for await (const page of exporter.items())
    for (const [key, value, ttlMs] of page) items.push([String(key), String(value), ttlMs !== undefined])
  expect(exporter.isConsistent).toBe(hasSnapshot)
  expect(items).toEqual([
    ['999', 'taken over', true],
    ['a', 'first', false],
    ['z', 'last', false]
  ])
})
