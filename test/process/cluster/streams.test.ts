/** Tests how the built CLI handles closed pipes, terminal hangups and signals from shells and supervisors. */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { beforeEach, expect, onTestFinished, test } from 'vitest'
import { CLI, type Exit, NodeProcess, runCli as run } from '../../../store/testing/verify/node-process.ts'
import { extendedTest } from '../../extended.ts'
import { LINUX, POSIX } from '../../platform.ts'

let folder: string

beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), 'coterie-streams-'))
  onTestFinished(() => rm(folder, { recursive: true, force: true }))
})

/** Runs a bash command line in which "$@" is the CLI with `args`. */
function shell(
  line: string,
  args: readonly string[]
): { child: ChildProcess; exit: Promise<Exit>; lines: () => Promise<string> } {
  const child = spawn('bash', ['-c', line, 'bash', process.execPath, CLI, ...args], {
    stdio: ['ignore', 'pipe', 'pipe']
  })
  onTestFinished(() => void child.kill('SIGKILL'))
  const reader = createInterface({ input: child.stdout! })[Symbol.asyncIterator]()
  const exit = new Promise<Exit>(resolve => {
    child.once('exit', (code, signal) => {
      resolve({ code, signal })
    })
  })
  return { child, exit, lines: async () => (await reader.next()).value as string }
}

/** Runs a command with a deadline that is long enough for a newly started node on a busy machine. */
const runCli = (args: readonly string[]): ReturnType<typeof run> => run([...args, '--deadline', '60s'])

const founder = (): string[] => [
  'start',
  '--json',
  '--directory',
  join(folder, 'a'),
  '--listen',
  '127.0.0.1:0',
  '--found',
  '--partitions',
  '8'
]
const addressIn = (line: string): string => (JSON.parse(line) as { address: string }).address

test.runIf(POSIX)('a node keeps running when its output is closed, and shuts down cleanly', async () => {
  const { child, exit, lines } = shell('exec "$@"', [...founder(), '--log', 'json'])
  const address = addressIn(await lines())
  child.stdout!.destroy()
  child.stderr!.destroy()
  // Each update is a view change, which the node logs.
  for (const rack of ['1', '2', '3'])
    expect(await runCli(['update', '--tag', `rack=${rack}`, '--node', address])).toMatchObject({ code: 0 })
  expect(await runCli(['put', 'a', 'b', '--node', address])).toMatchObject({ code: 0 })
  child.kill('SIGTERM')
  expect(await exit).toEqual({ code: 0, signal: null })
})

extendedTest.runIf(POSIX)('a node serves with its standard streams closed from the start', async () => {
  const directory = join(folder, 'a')
  const first = new NodeProcess(founder().slice(2))
  const { address } = await first.event('ready')
  // npx delivers one Ctrl-C twice.
  first.signal('SIGINT')
  first.signal('SIGINT')
  expect(await first.exit()).toEqual({ code: 0, signal: null })
  expect(await first.event('closed')).toMatchObject({ address })
  const { child, exit } = shell('exec "$@" <&- >&- 2>&-', ['start', '--directory', directory, '--listen', address])
  expect(await runCli(['put', 'a', 'b', '--node', address])).toMatchObject({ code: 0 })
  child.kill('SIGHUP')
  expect(await exit, 'SIGHUP triggers a graceful shutdown').toEqual({ code: 0, signal: null })
})

extendedTest.runIf(LINUX).each([
  ['nohup', 'nohup "$@" & echo "$!"; wait'],
  ['a parent that ignores it', 'trap "" HUP; "$@" & echo "$!"; wait']
])('SIGHUP is ignored under %s', async (_name, line) => {
  const { exit, lines } = shell(line, founder())
  const pid = Number(await lines())
  const address = addressIn(await lines())
  process.kill(pid, 'SIGHUP')
  expect(await runCli(['put', 'a', 'b', '--node', address])).toMatchObject({ code: 0 })
  process.kill(pid, 'SIGTERM')
  expect(await exit).toMatchObject({ signal: null })
})

extendedTest.runIf(POSIX)("a test node keeps running when its parent's shell exits", async () => {
  const node = new NodeProcess(founder().slice(2))
  try {
    const { address } = await node.event('ready')
    // The kernel sends SIGHUP to a node that is paused at that moment.
    node.signal('SIGHUP')
    expect(await runCli(['put', 'a', 'b', '--node', address])).toMatchObject({ code: 0 })
    expect(node.exited).toBe(false)
  } finally {
    await node.kill()
  }
})

test.runIf(POSIX)('a node that is still joining exits on SIGTERM', async () => {
  const { child, exit } = shell('exec "$@"', [
    'start',
    '--directory',
    join(folder, 'b'),
    '--listen',
    '127.0.0.1:0',
    '--seed',
    '127.0.0.1:1',
    '--log-level',
    'info'
  ])
  let stderr = ''
  child.stderr!.on('data', (data: Buffer) => {
    stderr += data.toString()
  })
  await expect.poll(() => stderr).toContain('no seed responded (asked 127.0.0.1:1)')
  child.kill('SIGTERM')
  expect(await exit).toEqual({ code: 0, signal: null })
})

test.runIf(LINUX)('client commands exit quietly on a closed pipe, and fail on any other write error', async () => {
  const { child, lines } = shell('exec "$@"', founder())
  const address = addressIn(await lines())
  for (const key of ['a', 'b', 'c'])
    expect(await runCli(['put', key, 'x'.repeat(100_000), '--node', address])).toMatchObject({ code: 0 })
  const piped = shell('"$@" | head -c 5 >&2; echo "${PIPESTATUS[0]}"', ['scan', '--node', address])
  let stderr = ''
  piped.child.stderr!.on('data', (data: Buffer) => {
    stderr += data.toString()
  })
  expect(await piped.lines()).toBe('0')
  await piped.exit
  expect(stderr).toBe('a\txxx')
  const full = shell('"$@" > /dev/full; echo "$?"', ['scan', '--node', address])
  let error = ''
  full.child.stderr!.on('data', (data: Buffer) => {
    error += data.toString()
  })
  expect(await full.lines()).toBe('1')
  await full.exit
  expect(error).toMatch(/^ENOSPC: cannot write to standard output: .*\nnext: /)
  child.kill('SIGTERM')
})

test.runIf(POSIX).each(['cli/run', 'launch/start'])(
  'SIGTERM while %s loads ends a node before it creates its directory',
  name => {
    const preload = `data:text/javascript,${encodeURIComponent(`import { registerHooks } from 'node:module'
    registerHooks({ load (url, context, next) {
      if (url.endsWith('/${name}.js')) process.kill(process.pid, 'SIGTERM')
      return next(url, context)
    } })`)}`
    const directory = join(folder, 'data')
    const args = ['start', '--found', '--directory', directory, '--listen', '127.0.0.1:0', '--json']
    const { status, signal, stdout } = spawnSync(process.execPath, ['--import', preload, CLI, ...args], {
      encoding: 'utf8'
    })
    expect({ status, signal }).toEqual({ status: 0, signal: null })
    expect(JSON.parse(stdout)).toMatchObject({ event: 'closed' })
    expect(existsSync(directory)).toBe(false)
  }
)
