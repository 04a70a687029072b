/** Tests where the nodes of test clusters keep the files of their indexes. */
import { existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import type { IndexDefinition } from '../../../../store/index.ts'
import { startTestCluster } from '../../../../store/testing/index.ts'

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
