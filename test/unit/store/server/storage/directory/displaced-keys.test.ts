/**
 * A user's keys whose names became reserved after 0.1.0 are saved and reported, and do not disturb the records that
 * now use those names.
 *
 * The fixture is the directory of a node of commit 3586704 with two partitions. It was killed while it held the lock
 * `held`, and before it had applied its last writes: the put of `coterie.transaction/5`, and the delete of
 * `coterie.transaction/2`.
 */
import { execFileSync } from 'node:child_process'
import { mkdtemp, readFile, rm, truncate } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { expect, onTestFinished, test } from 'vitest'
import { silentLog } from '../../../../../../membership/index.ts'
import { type Client, connect, startNode } from '../../../../../../store/index.ts'

const FIXTURE = fileURLToPath(new URL('../../../../../fixtures/reserved-keys.tar.gz', import.meta.url))
const KEYS = ['coterie.lock/{a}.queue', 'coterie.elect/{a}.wake/b'].concat(
  ['slots', 0, 1, 5, 7, 70_000].map(name => `coterie.transaction/${name}`)
)

test('keys with reserved names are saved once, and reported until the file is emptied', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'coterie-displaced-'))
  onTestFinished(() => rm(directory, { recursive: true, force: true }))
  // The `tar` of Git for Windows would take a drive letter for a host name.
  execFileSync('tar', ['-xzf', '-'], { cwd: directory, input: await readFile(FIXTURE) })
  const file = join(directory, 'reserved-keys.jsonl')

  /** Runs the node, and returns its number of warnings about the file. */
  async function run(work: (db: Client) => Promise<unknown>): Promise<number> {
    let warnings = 0
    const log = { ...silentLog, warn: (_: unknown, message: string) => void (warnings += +message.includes(file)) }
    await using node = await startNode({ directory, membership: { preset: 'test' } }, { log })
    await using db = await connect([node.address])
    await work(db)
    return warnings
  }
  const read = async (db: Client) =>
    expect(await db.get('coterie.transaction/x')).toBe('value of coterie.transaction/x')
  /** Writes the records of transactions in both partitions, and the queue of the lock. */
  async function overwrite(db: Client): Promise<void> {
    await db.batch([...'abcdefgh'].map(key => ({ type: 'put', key, value: key })))
    await (await db.lock('a')).release()
  }

  expect(await run(read)).toBe(1)
  const saved = await readFile(file, 'utf8')
  const records = saved.split('\n').flatMap(line => (line === '' ? [] : [JSON.parse(line) as unknown]))
  expect(records).toHaveLength(KEYS.length + 2)
  expect(records).toEqual(
    expect.arrayContaining([
      ...KEYS.map(key => ({ key, value: `value of ${key}` })),
      { key: 'coterie.transaction/3', value: 'x'.repeat(100_000) },
      { key: 'coterie.transaction/4', value: 'expires', ttlMs: expect.closeTo(1e10, -9) as number }
    ])
  )

  // As after a migration by a release that did not save the keys.
  await rm(file)
  expect(await run(overwrite)).toBe(1)
  const savedAgain = await readFile(file, 'utf8')
  expect(savedAgain.split('\n')).toHaveLength(saved.split('\n').length)
  expect(await run(overwrite)).toBe(1)
  expect(await readFile(file, 'utf8')).toBe(savedAgain)
  await truncate(file)
  expect(await run(read)).toBe(0)
})
