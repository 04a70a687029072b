/**
 * Runs the procedures of store/docs/operations/recover.md. Each test causes a disaster in one shared cluster of
 * processes, and then runs the `sh runbook` blocks of a section as they are written, with loopback addresses.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { fetchStatuses } from '../../store/cli/cluster/connection.ts'
import { type Client, connect } from '../../store/index.ts'
import { eventually, WAIT_TIMEOUT_MS } from '../../store/testing/verify/eventually.ts'
import { POSIX } from '../platform.ts'
import { read } from '../unit/repository.ts'
import { blocksOf } from './markdown.ts'
import { Project, withFreePorts } from './project.ts'

const NAMES = ['a', 'b', 'c'] as const
type Name = (typeof NAMES)[number]
const KEYS = Array.from({ length: 40 }, (_, index) => `users/${index}`)
const WITH_COTERIE = 'PATH=$PWD/node_modules/.bin:$PATH\n'

const project = new Project()
const processes = new Map<Name, { readonly child: ChildProcess; readonly exited: Promise<unknown>; output: string }>()
/** The sections of the page that have commands and have not run yet, by heading. */
const sections = new Map<string, string[]>()
let addresses: Record<Name, string>
let db: Client
let version = 0

const directoryOf = (name: Name): string => join(project.directory, 'data', name)

/** Runs a `coterie start` in the background, and waits until the node serves or waits for an operator. */
async function start(command: string, waits = /--restored|--join-timeout/.test(command)): Promise<void> {
  const name = /--directory data\/(\w)/.exec(command)![1] as Name
  const env = { PATH: process.env['PATH'], NODE_COMPILE_CACHE: process.env['NODE_COMPILE_CACHE'] }
  const child = spawn('bash', ['-c', `${WITH_COTERIE}exec ${command}`], { cwd: project.directory, env })
  const node = { child, exited: once(child, 'close'), output: '' }
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (text: Buffer) => (node.output += String(text)))
  processes.set(name, node)
  await eventually(WAIT_TIMEOUT_MS, async () => {
    const [report] = await fetchStatuses([addresses[name]], { nodes: [], deadlineMs: 500 })
    const isUp =
      'status' in report! && (waits ? report.status.awaitsQuorum !== undefined : report.status.state === 'ready')
    return isUp ? undefined : `${command}\n${node.output}`
  })
}

async function kill(...names: Name[]): Promise<void> {
  for (const name of names) processes.get(name)?.child.kill('SIGKILL')
  for (const name of names) await processes.get(name)?.exited
}

async function lose(...names: Name[]): Promise<void> {
  await kill(...names)
  for (const name of names) rmSync(directoryOf(name), { recursive: true })
}

/** Runs the next block of a section. Consecutive `coterie start` commands run at once, as on separate machines. */
async function runBlock(heading: string): Promise<void> {
  const blocks = sections.get(heading)!
  const commands = blocks.shift()!.split(/^(?=coterie )/m)
  if (blocks.length === 0) sections.delete(heading)
  const starts: Promise<void>[] = []
  for (const command of commands) {
    if (command.startsWith('coterie start')) starts.push(start(command.trim()))
    else {
      await Promise.all(starts)
      await project.runScript(WITH_COTERIE + command)
    }
  }
  await Promise.all(starts)
}

/** Checks that all keys are there, and that versions have not fallen. */
async function expectData(): Promise<void> {
  expect(await db.getMany(KEYS)).toEqual(KEYS)
  const next = await db.putEntry('counter', '')
  expect(next).toBeGreaterThan(version)
  version = next
}

beforeAll(async () => {
  const [first, ...rest] = (
    await withFreePorts(`10.0.0.1:7000 10.0.0.2:7000 10.0.0.3:7000\n## ${read('store/docs/operations/recover.md')}`)
  ).split('\n## ')
  const [a, b, c] = first!.split(' ') as [string, string, string]
  addresses = { a, b, c }
  for (const section of rest) {
    const blocks = blocksOf(section).filter(({ language }) => language === 'sh')
    if (blocks.length > 0)
      sections.set(
        section.split('\n')[0]!,
        blocks.map(({ code }) => code)
      )
  }
  const options = `--expect 3 --partitions 8 --seed ${a} --seed ${b} --seed ${c}`
  await Promise.all(
    NAMES.map(name => start(`coterie start --directory data/${name} --listen ${addresses[name]} ${options}`))
  )
  db = await connect([a, b, c], { deadlineMs: WAIT_TIMEOUT_MS })
  await Promise.all(KEYS.map(key => db.put(key, key)))
  await expectData()
}, 2 * WAIT_TIMEOUT_MS)

// Each procedure needs the cluster that the previous one has left.
let hasFailed = false
beforeEach(({ onTestFailed, skip }) => {
  if (hasFailed) skip()
  onTestFailed(() => {
    hasFailed = true
  })
})

afterAll(async () => {
  await kill(...NAMES)
  project[Symbol.dispose]()
  await db.close()
})

test.runIf(POSIX)('replaces a lost disk', async () => {
  await lose('c')
  await runBlock('Replace a disk')
  await expectData()
})

test.runIf(POSIX)('forgets a node, which can still return', async () => {
  await kill('c')
  await eventually(WAIT_TIMEOUT_MS, async () => {
    const [report] = await fetchStatuses([addresses.a], { nodes: [], deadlineMs: 500 })
    return 'status' in report! && report.status.members === 2 ? undefined : 'c is still a member'
  })
  await runBlock('Forget a node')
  expect(await project.runScript(`${WITH_COTERIE}coterie status --json --node ${addresses.a} || true`)).not.toContain(
    '"slots"'
  )
  await start(`coterie start --directory data/c --listen ${addresses.c} --seed ${addresses.a}`)
  await db.waitFor('healthy')
  await expectData()
})

test.runIf(POSIX)('checks the replicas, and repairs a damaged directory', async () => {
  await runBlock('Repair a damaged directory')
  await kill('b')
  for (const file of readdirSync(directoryOf('b')))
    if (file.startsWith('MANIFEST')) writeFileSync(join(directoryOf('b'), file), 'garbage')
  await runBlock('Repair a damaged directory')
  expect(processes.get('b')!.output).toContain('STORE_DIRECTORY_DAMAGED')
  await expectData()
})

test.runIf(POSIX)('brings back keys after an accidental clear', async () => {
  await runBlock('Undo a deletion')
  await db.clear()
  await runBlock('Undo a deletion')
  await expectData()
})

test.runIf(POSIX)('rebuilds a lost cluster from the backup', async () => {
  await db.close()
  await lose(...NAMES)
  // The procedure begins with a link to this command, which runs on each machine.
  const section = read('store/docs/operations/deploy.md').split('\n## Start a cluster\n')[1]!
  // The other procedures omit the credentials, which loopback does not need. Few partitions save CPU time.
  const command = blocksOf(section)[0]!
    .code.replace('--secret-file secret', '--partitions 8')
    .replace(/10\.0\.0\.(\d):7000/g, (_, n) => addresses[NAMES[Number(n) - 1]!])
  await Promise.all(
    NAMES.map(name =>
      start(command.replace(/--directory \S+ --listen \S+/, `--directory data/${name} --listen ${addresses[name]}`))
    )
  )
  await runBlock('Rebuild the cluster from a backup')
  db = await connect(Object.values(addresses), { deadlineMs: WAIT_TIMEOUT_MS })
  await expectData()
})

test.runIf(POSIX)('continues with one survivor of three, which was restarted', async () => {
  // The survivor must have the last write, or that write would be lost.
  await eventually(WAIT_TIMEOUT_MS, async () => {
    const reports = await fetchStatuses(Object.values(addresses), { nodes: [], deadlineMs: WAIT_TIMEOUT_MS })
    return reports.every(report => 'status' in report && report.status.partitions.busy === 0) ? undefined : 'busy'
  })
  await Promise.all([kill('a'), lose('b', 'c')])
  await runBlock('Give up on lost nodes')
  await runBlock('Give up on lost nodes')
  await expectData()
})

test.runIf(POSIX)('restores file-system snapshots from different moments with higher versions', async () => {
  for (const name of NAMES) {
    // A stopped process does not change its files, so the copy is as atomic as a snapshot.
    const { child } = processes.get(name)!
    child.kill('SIGSTOP')
    await eventually(WAIT_TIMEOUT_MS, () =>
      project.runScript(`ps -o stat= -p ${child.pid}`).then(state => (state.startsWith('T') ? undefined : state))
    )
    cpSync(directoryOf(name), `${directoryOf(name)}.snapshot`, { recursive: true })
    child.kill('SIGCONT')
    for (let writes = 0; writes < 10; writes++) await expectData()
  }
  await lose(...NAMES)
  for (const name of NAMES) cpSync(`${directoryOf(name)}.snapshot`, directoryOf(name), { recursive: true })
  await runBlock('Restore file-system snapshots')
  await expectData()
})

test.runIf(POSIX)('deletes keys to free a disk', async () => {
  // test/process/storage/full-disk.test.ts shows that deletions work on a disk that is really full, if it may mount
  // one.
  await db.put('cache/1', 'large')
  await runBlock('Free a full disk')
  expect(await db.get('cache/1')).toBeUndefined()
  await expectData()
})

test.runIf(POSIX)('has run every procedure of the page', () => {
  expect([...sections.keys()]).toEqual([])
})
