/**
 * In a directory that was set up for another user, that user can read all that nodes, backups and exports create, and
 * no third user can. The tests act as these users, so they are skipped unless they run as root.
 */
import { execFileSync, spawnSync } from 'node:child_process'
import { mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Level } from 'level'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { silentLog } from '../../../membership/environment/system.ts'
import type { StorageFactory } from '../../../membership/index.ts'
import { lmdbStorage } from '../../../store/engines/lmdb.ts'
import { sqliteStorage } from '../../../store/engines/sqlite.ts'
import { backup, levelStorage, startNode } from '../../../store/index.ts'
import { startTestCluster } from '../../../store/testing/index.ts'
import { NodeProcess, runCli } from '../../../store/testing/verify/node-process.ts'
import { extendedCases } from '../../extended.ts'
import { findProgram } from '../../programs.ts'

const [READER, STRANGER] = [61_001, 61_002]
const ACL = `setfacl -m u:${READER}:rx,d:u:${READER}:rx .`
/** Shell commands that prepare the current directory. */
const SETUPS = {
  'a setgid group': `chgrp ${READER} . && chmod 2750 .`,
  'a setgid group, open to others': `chgrp ${READER} . && chmod 2775 .`,
  'a group without setgid': `chgrp ${READER} . && chmod 750 .`,
  'a default ACL': `chmod 700 . && ${ACL}`,
  'a default ACL, open to others': `chmod 755 . && ${ACL}`
}

function directoryWith(setup: string): string {
  const directory = mkdtempSync(join(tmpdir(), 'coterie-shared-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  execFileSync('sh', ['-c', setup], { cwd: directory })
  return directory
}

const filesIn = (directory: string): string[] =>
  readdirSync(directory, { recursive: true, encoding: 'utf8' })
    .map(name => join(directory, name))
    .filter(path => statSync(path).isFile())

function readableBy(user: number, files: readonly string[]): string[] {
  const script = 'for file; do if head -c 1 "$file" > /dev/null; then echo "$file"; fi; done'
  const { stdout } = spawnSync('sh', ['-c', script, 'sh', ...files], {
    uid: user,
    gid: user,
    cwd: '/',
    encoding: 'utf8'
  })
  return stdout.split('\n').slice(0, -1)
}

function expectReaders(directory: string, isShared: boolean): void {
  const files = filesIn(directory)
  expect(files).not.toEqual([])
  expect(readableBy(READER, files)).toEqual(isShared ? files : [])
  expect(readableBy(STRANGER, files)).toEqual([])
}

async function useApi(root: string): Promise<void> {
  const plugin: StorageFactory = directory => new Level(directory)
  for (const [name, storage] of Object.entries({ levelStorage, sqliteStorage, lmdbStorage, plugin })) {
    const options = { directory: join(root, 'nodes', name), listen: '127.0.0.1:0', found: true, partitions: 1 }
    for (let run = 0; run < 2; run++) await (await startNode(options, { storage, log: silentLog })).close()
  }
  const cluster = await startTestCluster({ partitions: 2 })
  onTestFinished(() => cluster.close())
  await cluster.db.put('key', 'value')
  const from = join(directoryWith('chmod 700 .'), 'private')
  await backup(cluster.db, from)
  await backup(cluster.db, join(root, 'after a private one'), { from })
  await backup(cluster.db, join(root, 'linked'), { from: join(root, 'after a private one') })
}

async function useCli(root: string): Promise<void> {
  const node = new NodeProcess(['--directory', join(root, 'cli'), '--listen=127.0.0.1:0', '--found', '--partitions=2'])
  try {
    const { address } = await node.event('ready')
    const commands = [
      ['put', 'key', 'value'],
      ['backup', join(root, 'backup')],
      ['export', join(root, 'export.jsonl')]
    ]
    for (const words of commands) expect(await runCli([...words, '--node', address])).toMatchObject({ code: 0 })
  } finally {
    await node.kill()
  }
}

describe.skipIf(process.getuid?.() !== 0 || findProgram('setfacl') === undefined)('with the usual umask', () => {
  let umask: number
  beforeAll(() => {
    umask = process.umask(0o022)
  })
  afterAll(() => {
    process.umask(umask)
  })

  test.each([
    'a setgid group',
    'a default ACL',
    ...extendedCases('a setgid group, open to others', 'a group without setgid', 'a default ACL, open to others')
  ] as const)('a directory with %s shares its new files', async name => {
    const root = directoryWith(SETUPS[name])
    await Promise.all([useApi(root), useCli(root)])
    expectReaders(root, true)
    expect(Math.max(...filesIn(join(root, 'linked')).map(path => statSync(path).nlink))).toBe(2)
  })

  test('an ordinary directory does not, even with its group', async () => {
    const root = directoryWith(`chgrp ${READER} . && chmod 775 .`)
    await Promise.all([useApi(root), useCli(root)])
    expectReaders(root, false)
  })

  test('a stricter umask still applies', async () => {
    const root = directoryWith(SETUPS['a setgid group'])
    process.umask(0o077)
    onTestFinished(() => void process.umask(0o022))
    await useCli(root)
    expectReaders(root, false)
  })
})
