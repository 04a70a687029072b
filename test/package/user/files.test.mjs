// Uses what writes files or loads the package again. Yarn's Plug'n'Play replaces both the file system and the loader.
import { backup, checkBackup, restore, startNodeInThread } from 'coterie'
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { test } from 'node:test'
import { coterie, withNode } from './cli.mjs'

const LARGE = 'x'.repeat(100_000)

async function withThread(work) {
  const node = await startNodeInThread(
    { directory: 'thread', dev: true, partitions: 4 },
    { module: resolve('commands.mjs') }
  )
  const db = await node.connect()
  try {
    await work(db)
  } finally {
    await db.close()
    await node.close()
  }
}

test('a node in a thread restarts, and is backed up and restored', async () => {
  writeFileSync('commands.mjs', "export const commands = { hello: () => 'hello' }\n")
  await withThread(async db => {
    await db.put('small', 'value')
    await db.put('large', LARGE)
    assert.equal(await db.run('hello', null, { tag: 'tag' }), 'hello')
  })
  await withThread(async db => {
    await backup(db, 'backup')
    await checkBackup('backup')
    await db.clear()
    await restore(db, 'backup')
    assert.deepEqual(await db.getMany(['small', 'large']), ['value', LARGE])
  })
})

test('the command line imports, exports over an existing file, backs up and checks', async () => {
  writeFileSync('towns.csv', 'name,people\nOslo,717710\n')
  await withNode(['--directory', 'files'], {}, async address => {
    const run = async (...args) => {
      const { code, stdout, stderr } = await coterie(...args, '--node', address)
      assert.equal(code, 0, stderr)
      return stdout
    }
    await run('import', 'towns.csv', '--key', '${name}')
    writeFileSync('towns.jsonl', '')
    await Promise.all([run('export', 'towns.jsonl'), run('backup', 'towns'), run('check')])
    await run('del', 'Oslo')
    await run('import', 'towns.jsonl')
    assert.match(await run('get', 'Oslo'), /717710/)
  })
})
