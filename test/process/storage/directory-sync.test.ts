/** A node does not start on a new directory that a power loss could take away. strace makes the syncs fail. */
import { spawn } from 'node:child_process'
import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { describe, expect, test } from 'vitest'
import { findProgram } from '../../programs.ts'
import { scratchPaths } from '../../unit/store/backup/scratch.ts'
import { resultOf } from '../harness/cli.ts'

const STRACE = findProgram('strace')
const newPath = scratchPaths()
const url = (path: string): string => JSON.stringify(pathToFileURL(resolve(path)))

const STORAGES = {
  level: 'undefined',
  sqlite: `(await import(${url('dist/store/engines/sqlite.js')})).sqliteStorage`,
  lmdb: `(await import(${url('dist/store/engines/lmdb.js')})).lmdbStorage`,
  plugin: `path => new Level(path)`
}

/** Starts a node three times in one process, while each thread's first sync of `parent` fails. */
async function startRepeatedly(storage: string, parent: string, directory: string) {
  const program = `${newPath()}.mjs`
  writeFileSync(
    program,
    `import { Level } from ${url('node_modules/level/index.js')}
    import { startNode } from ${url('dist/store/index.js')}
    const [options, storage] = [${JSON.stringify({ directory, dev: true, partitions: 4 })}, ${storage}]
    const start = () => startNode(options, { storage }).then(node => node.close(), error => error.code + error.message)
    console.log(JSON.stringify({ errors: [await start(), await start(), await start()] }))`
  )
  const faults = ['-fqq', '--seccomp-bpf', '-P', parent, '--trace=fsync', '--inject=fsync:error=EIO:when=1']
  const env = { ...process.env, UV_THREADPOOL_SIZE: '1' }
  const { stdout, stderr } = await resultOf(spawn(STRACE!, [...faults, process.execPath, program], { env }))
  return { ...JSON.parse(stdout), syncs: stderr.match(/fsync\(.*= -?\d/g)?.map(call => call.endsWith('= 0')) }
}

describe.runIf(STRACE !== undefined)('a failed sync of the parent of a new directory', () => {
  test.each(Object.keys(STORAGES))('fails the start on %s, and the next start syncs it again', async name => {
    const parent = newPath()
    mkdirSync(parent)
    const directory = join(parent, name === 'level' ? 'new/data' : 'data')
    const { errors, syncs } = await startRepeatedly(STORAGES[name as keyof typeof STORAGES], parent, directory)
    expect(errors[0]).toMatch(/^STORE_DIRECTORY_INVALID.*EIO.*the disk has failed/)
    expect(errors.filter(Boolean)).toHaveLength(syncs.filter((succeeded: boolean) => !succeeded).length)
    expect([errors.at(-1), syncs.at(-1)]).toEqual([null, true])
    expect(existsSync(directory)).toBe(true)
  })
})
