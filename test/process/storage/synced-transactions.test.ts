/**
 * Rule X12, checked with a trace of system calls: with `--durability os`, every engine syncs the file that received a
 * transaction's value before the node acknowledges the transaction.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, test } from 'vitest'
import { partitionOf } from '../../../ring/index.ts'
import { CLI } from '../../../store/testing/verify/node-process.ts'
import { findProgram } from '../../programs.ts'
import { scratchPaths } from '../../unit/store/backup/scratch.ts'

const STRACE = findProgram('strace')
const newPath = scratchPaths()
const PARTITIONS = 4
const TRANSACTIONS = 10
const KEYS = Array.from({ length: 20 }, (_, index) => `key${index}`)
const valueOf = (number: number): string => `value-of-${number}.`

interface SystemCall {
  readonly name: string
  readonly path: string
  readonly text: string
}

/** Returns the calls on files and sockets. A sync counts when it has ended, and a write when it starts. */
function parseTrace(trace: string): SystemCall[] {
  const calls: SystemCall[] = []
  const syncing = new Map<string, SystemCall>()
  for (const text of trace.split('\n')) {
    const [, thread = '', name, path = ''] = /^(\d+) +(?:(\w+)\(\d+<([^>]*)>)?/.exec(text) ?? []
    const call = name === undefined ? syncing.get(thread) : { name, path, text }
    syncing.delete(thread)
    if (call === undefined) continue
    if (call.name.endsWith('sync') && text.endsWith('<unfinished ...>')) syncing.set(thread, call)
    else calls.push(call)
  }
  return calls
}

/** Runs a node under strace, calls `work` with its address, and returns what the node did. */
async function trace(options: readonly string[], work: (address: string) => Promise<void>): Promise<SystemCall[]> {
  const file = newPath()
  const tracing = ['-f', '-qq', '--seccomp-bpf', '-y', '-s', '70000', '-o', file]
  const calls = ['-e', 'trace=write,writev,pwrite64,pwritev,fsync,fdatasync']
  const start = [CLI, 'start', '--found', '--listen=127.0.0.1:0', '--log=text']
  const child = spawn(STRACE!, [...tracing, ...calls, process.execPath, ...start, ...options], { detached: true })
  await once(child, 'spawn')
  const closed = once(child, 'close')
  try {
    let output = ''
    for (const stream of [child.stdout, child.stderr]) stream.on('data', bytes => (output += bytes))
    await expect.poll(() => output).toMatch(/ready at \S+\s/)
    await work(/ready at ([\d.:]+\d)/.exec(output)![1]!)
  } finally {
    if (child.exitCode === null) process.kill(-child.pid!, 'SIGTERM')
    await closed
  }
  return parseTrace(readFileSync(file, 'latin1'))
}

async function transact(address: string, value: string): Promise<void> {
  const response = await fetch(`http://${address}/batch`, {
    method: 'POST',
    headers: { 'coterie-write': '1' },
    body: JSON.stringify({ operations: KEYS.map(key => ({ type: 'put', key, value })) })
  })
  expect(response.status, await response.text()).toBe(200)
}

const isSync = ({ name }: SystemCall): boolean => name.endsWith('sync')

/** The calls from the first write of `value` to a file until the next response. */
function untilAcknowledged(calls: readonly SystemCall[], value: string): SystemCall[] {
  const rest = calls.slice(calls.findIndex(({ path, text }) => path.startsWith('/') && text.includes(value)))
  return rest.slice(
    0,
    rest.findIndex(({ text }) => text.includes('HTTP/1.1 200'))
  )
}

const nodeOptions = (directory: string, storage: string): string[] => [
  `--directory=${directory}`,
  `--storage=${storage}`,
  `--partitions=${PARTITIONS}`,
  '--durability=os'
]

test.skipIf(STRACE === undefined).each(['level', 'sqlite', 'lmdb'])(
  '%s syncs a transaction, and a new directory, in time',
  async storage => {
    expect(new Set(KEYS.map(key => partitionOf(Buffer.from(key), PARTITIONS))).size).toBeGreaterThan(1)
    const directory = newPath()
    const calls = await trace(nodeOptions(directory, storage), async address => {
      for (let number = 0; number < TRANSACTIONS; number++) await transact(address, valueOf(number))
    })
    for (let number = 0; number < TRANSACTIONS; number++) {
      const [write, ...later] = untilAcknowledged(calls, valueOf(number))
      expect(later.filter(isSync).map(({ path }) => path)).toContain(write!.path)
    }
    const synced = calls.filter(isSync).map(({ path }) => path)
    expect(synced).toEqual(expect.arrayContaining([directory, dirname(directory)]))
  }
)

test('a node syncs all logs of a plugin that is a LevelDB, which itself syncs only the newest', async () => {
  const [directory, module] = [newPath(), `${newPath()}.mjs`]
  const level = pathToFileURL(createRequire(import.meta.url).resolve('level')).href
  writeFileSync(module, `import { Level } from '${level}'\nexport default directory => new Level(directory)`)
  // Stands in for a log that LevelDB has replaced, but not yet flushed to a table.
  const otherLog = `${directory}/999999.log`
  const calls = await trace(nodeOptions(directory, module), async address => {
    writeFileSync(otherLog, '')
    await transact(address, valueOf(0))
  })
  const synced = untilAcknowledged(calls, valueOf(0)).filter(isSync)
  expect(synced.map(({ path }) => path)).toContain(otherLog)
})
