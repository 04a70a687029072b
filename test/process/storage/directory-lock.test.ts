/** Rule S22: a start that is refused because the directory is in use changes no byte of it. */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdirSync, renameSync, rmSync, symlinkSync } from 'node:fs'
import { join, relative, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { isDeepStrictEqual } from 'node:util'
import { Worker } from 'node:worker_threads'
import * as fc from 'fast-check'
import { Level } from 'level'
import { MemoryLevel } from 'memory-level'
import { afterAll, describe, expect, onTestFinished, test } from 'vitest'
import { silentLog, type StorageFactory } from '../../../membership/index.ts'
import { DirectoryLock } from '../../../store/server/storage/locks/directory-lock.ts'
import { CLI } from '../../../store/testing/verify/node-process.ts'
import { StoppedDirectory } from '../../../store/testing/verify/stopped-directory.ts'
import { failure, Nodes } from '../../bad-input/nodes.ts'
import { LINUX, POSIX } from '../../platform.ts'
import { launchCli, resultOf } from '../harness/cli.ts'
import { ENGINES, hashFiles, STORAGES } from '../harness/directories.ts'

const LOCKED = 'STORE_DIRECTORY_LOCKED'
const DEV = { dev: true, partitions: 4 }
/** The namespaces that separate containers. */
const UNSHARE = [...(process.getuid?.() === 0 ? [] : ['--map-root-user']), '--net', '--pid', '--fork', '--kill-child']
const hasContainers = spawnSync('unshare', [...UNSHARE, 'true']).status === 0

const nodes = await Nodes.create()
afterAll(() => nodes.close())

const secondCopy = nodes.directory()
for (const name of ['package.json', 'dist'])
  cpSync(name, join(secondCopy, name), { recursive: true, filter: path => !/\.(map|ts)$|dist.test$/.test(path) })
symlinkSync(resolve('node_modules'), join(secondCopy, 'node_modules'), 'junction')

const startArgs = (directory: string, engine = 'level'): string[] => [
  ...'start --dev --partitions 4 --listen 127.0.0.1:0'.split(' '),
  ...['--storage', engine, '--directory', directory]
]

/** A module that starts a node from the package at `root`. */
function starter(root: string, directory: string, engine: string): URL {
  const url = (path: string): string => JSON.stringify(pathToFileURL(resolve(root, 'dist/store', path)))
  const source = `import { startNode } from ${url('index.js')}
    import { ${engine}Storage as storage } from ${url(engine === 'level' ? 'index.js' : `engines/${engine}.js`)}
    export const start = () => startNode(${JSON.stringify({ ...DEV, directory })}, { storage })`
  return new URL(`data:text/javascript,${encodeURIComponent(source)}`)
}

function startInWorker(directory: string, engine: string): Worker {
  const source = `const { parentPort, workerData } = require('node:worker_threads')
    import(workerData).then(({ start }) => start()).then(() => 'started', error => error.code)
      .then(result => parentPort.postMessage(result))`
  const worker = new Worker(source, { eval: true, workerData: starter('.', directory, engine).href })
  onTestFinished(async () => void (await worker.terminate()))
  return worker
}

/** Blocks this thread, so that its own node writes nothing meanwhile. */
function errorOf(program: string, args: readonly string[]): string {
  const { stderr } = spawnSync(program, args, { encoding: 'utf8', timeout: 60_000, killSignal: 'SIGKILL' })
  return /^[A-Z]+_[A-Z_]+/m.exec(stderr)?.[0] ?? stderr
}

/** Repeats the attempt if a file changed, which may be a checkpoint of the running node. A harmful start never passes. */
async function expectHarmless(directory: string, name: string, attempt: () => unknown): Promise<void> {
  for (let round = 1; ; round++) {
    const before = hashFiles(directory)
    expect(await attempt(), name).toBe(LOCKED)
    const after = hashFiles(directory)
    if (round === 5 || isDeepStrictEqual(after, before)) return expect(after, name).toEqual(before)
  }
}

const codeOf = async (promise: Promise<unknown>): Promise<string> => (await failure(promise)).code

describe.each(ENGINES)('%s', engine => {
  const plugins = { storage: STORAGES[engine] }

  test('a refused start changes no file, and the node keeps its data', async () => {
    const [directory, link] = [nodes.directory(), nodes.directory()]
    const node = await nodes.start({ ...DEV, directory }, plugins)
    symlinkSync(directory, link, 'junction')
    const db = await node.connect()
    await db.put('before', '1')
    const start = (path: string, given = plugins) => codeOf(nodes.start({ ...DEV, directory: path }, given))
    const copy = await import(/* @vite-ignore */ starter(secondCopy, directory, engine).href)
    const repair = ['start', '--repair', '--seed', node.address, '--storage', engine, '--directory', link]
    const attempts = {
      'the same thread': () => start(directory),
      'a symbolic link': () => start(link),
      'a relative path': () => start(relative('.', directory)),
      'another engine': () => start(directory, { storage: engine === 'lmdb' ? STORAGES.sqlite : STORAGES.lmdb }),
      'a worker thread': async () => (await once(startInWorker(directory, engine), 'message'))[0],
      'a second copy of the package': () => codeOf(copy.start()),
      'coterie start': () => errorOf(process.execPath, [CLI, ...startArgs(directory, engine)]),
      'coterie start --repair': () => errorOf(process.execPath, [CLI, ...repair]),
      'the disk check of coterie verify': () => codeOf(StoppedDirectory.open(directory, plugins.storage))
    }
    for (const [name, attempt] of Object.entries(attempts)) await expectHarmless(directory, name, attempt)
    await db.put('after', '2')
    await db.close()
    await node.close()
    const again = await (await nodes.start({ ...DEV, directory: link }, plugins)).connect()
    expect(await again.getMany(['before', 'after'])).toEqual(['1', '2'])
    await again.close()
  })

  test.runIf(hasContainers)('nor does a start in another container', async () => {
    const directory = nodes.directory()
    await nodes.start({ ...DEV, directory }, plugins)
    const args = [...UNSHARE, process.execPath, CLI, ...startArgs(directory, engine)]
    await expectHarmless(directory, engine, () => errorOf('unshare', args))
  })

  test('exactly one of several simultaneous starts gets a new directory', async () => {
    const directory = nodes.directory()
    const starts = await Promise.allSettled([1, 2, 3].map(() => nodes.start({ ...DEV, directory }, plugins)))
    expect(starts.flatMap(start => (start.status === 'rejected' ? start.reason.code : []))).toEqual([LOCKED, LOCKED])
  })

  test.runIf(POSIX)('a suspended process keeps the lock, and a killed one frees it at once', async () => {
    const directory = nodes.directory()
    const { child, result } = launchCli(startArgs(directory, engine))
    onTestFinished(() => void child.kill('SIGKILL'))
    await once(child.stdout, 'data')
    child.kill('SIGSTOP')
    await expectHarmless(directory, engine, () => codeOf(nodes.start({ ...DEV, directory }, plugins)))
    child.kill('SIGKILL')
    await result
    expect((await nodes.start({ ...DEV, directory }, plugins)).status().state).toBe('ready')
  })
})

test('a terminated worker thread frees the lock', async () => {
  const directory = nodes.directory()
  const worker = startInWorker(directory, 'level')
  expect(await once(worker, 'message')).toEqual(['started'])
  await worker.terminate()
  expect((await nodes.start({ ...DEV, directory })).status().state).toBe('ready')
})

test.each(['.', 'below'])("a plugin's directory is locked if its files are in '%s'", async place => {
  const directory = nodes.directory()
  const storage = ((path: string) => new Level(join(path, place))) as unknown as StorageFactory
  await nodes.start({ ...DEV, directory }, { storage })
  await expectHarmless(directory, place, () => codeOf(nodes.start({ ...DEV, directory }, { storage })))
})

test('in-memory databases can share a directory', async () => {
  const directory = nodes.directory()
  mkdirSync(directory)
  const storage = (() => new MemoryLevel()) as unknown as StorageFactory
  for (const _ of [1, 2]) expect((await nodes.start({ ...DEV, directory }, { storage })).status().state).toBe('ready')
})

test("a process that has only LevelDB's lock is not disturbed", async () => {
  const directory = nodes.directory()
  const source = "new (require('level').Level)(process.argv[1]).open().then(console.log); process.stdin.resume()"
  const child = spawn(process.execPath, ['-e', source, directory])
  onTestFinished(() => void child.kill('SIGKILL'))
  await once(child.stdout, 'data')
  const before = hashFiles(directory)
  expect(await codeOf(nodes.start({ ...DEV, directory }))).toBe(LOCKED)
  expect(hashFiles(directory)).toEqual(before)
})

describe.runIf(LINUX)('on Linux', () => {
  test('nor is a database that this process has opened under another path', async () => {
    const directory = nodes.directory()
    const database = new Level(relative('.', directory))
    await database.open()
    await expectHarmless(directory, 'level', () => codeOf(nodes.start({ ...DEV, directory })))
    await database.close()
  })

  test.each(['--no-fork', '--close'])('a node starts under flock %s on its own directory', async flag => {
    const directory = nodes.directory()
    mkdirSync(directory)
    const child = spawn('flock', [flag, directory, process.execPath, CLI, ...startArgs(directory)], { detached: true })
    const result = resultOf(child)
    child.stdout.once('data', () => process.kill(-child.pid!, 'SIGKILL'))
    expect((await result).stdout).toContain('joined at')
  })
})

test.runIf(POSIX)(
  'a lock is refused exactly while that directory is locked, through renames and deletions',
  async () => {
    const step = fc.tuple(fc.constantFrom('take', 'take', 'release', 'recreate', 'swap'), fc.nat(1))
    const property = fc.property(fc.array(step, { minLength: 12 }), async steps => {
      const paths = [nodes.directory(), nodes.directory(), nodes.directory()]
      for (const path of paths.slice(0, 2)) mkdirSync(path)
      const holders: (DirectoryLock | undefined)[] = [undefined, undefined]
      const all: DirectoryLock[] = []
      for (const [action, index] of steps) {
        const path = paths[index]!
        if (action === 'take') {
          const taking = DirectoryLock.take(path, silentLog)
          if (holders[index] === undefined) all.push((holders[index] = await taking))
          else expect(await codeOf(taking)).toBe(LOCKED)
        } else if (action === 'swap') {
          for (const from of [0, 1, 2]) renameSync(paths[from]!, paths[(from + 2) % 3]!)
          holders.reverse()
        } else {
          if (action === 'release') await holders[index]?.release()
          else rmSync(path, { recursive: true })
          mkdirSync(path, { recursive: true })
          holders[index] = undefined
        }
      }
      for (const lock of all) await lock.release()
    })
    await fc.assert(property, { seed: 22, numRuns: 15 })
  }
)
