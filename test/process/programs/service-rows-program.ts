/**
 * Generates the fixture of service-rows.test.ts: three nodes of 0.7.0 run the service of its example `own-data-store`,
 * and are killed at each step of a move. After a build, run:
 *
 *     node dist/test/process/programs/service-rows-program.js test/fixtures/service-rows-0.7.0.tar.br
 *
 * Each step runs in a child process that hosts all three nodes, so that one SIGKILL stops them at the same moment.
 */
import { execFileSync, spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { brotliCompressSync, constants } from 'node:zlib'
import type * as Coterie from 'coterie'
import { silentLog } from '../../../membership/environment/index.ts'
import type { StoredHomes } from '../../../store/protocol/service/home-record.ts'
import { buildRelease, RELEASE_COMMITS } from '../harness/released-build.ts'
import { type Killed, NODES, PARTITIONS, type Step, STEPS } from '../harness/service-rows-contents.ts'

/** The option `data` of 0.7.0. */
interface Data {
  export(partition: number, context: { readonly since: unknown }): Iterable<unknown>
  import(partition: number, chunks: AsyncIterable<unknown>): Promise<void>
  drop(partition: number): unknown
}
type Users = Coterie.CreateServiceOptions & { readonly data: Data }

/** A partition then has several chunks of the example's export, and several pages of the manual's script. */
const ROWS = 150 * PARTITIONS
/** The two moves before this one give the second and the third node a partition. */
const INTERRUPTED_MOVE = 3

const build = await buildRelease(RELEASE_COMMITS['0.7.0'])
const load = (path: string): Promise<unknown> => import(pathToFileURL(join(build, 'dist', path)).href)
const never = (): Promise<never> => new Promise(() => {})

async function runUntilKilled(root: string, step: Step): Promise<void> {
  const { createService, startNode } = (await load('store/index.js')) as typeof Coterie
  const { usersIn } = (await load('examples/own-data-store/users.js')) as { usersIn: (file: string) => Users }
  const nodes: Coterie.CoterieNode[] = []
  for (const name of NODES) {
    const place = nodes.length === 0 ? { found: true } : { seeds: [nodes[0]!.address] }
    const options = { directory: join(root, name), listen: '127.0.0.1:0', partitions: 4, http: false, ...place }
    nodes.push(await startNode(options, { log: silentLog }))
  }
  await nodes[0]!.waitFor('balanced')

  const rows = new Map<string, string>()
  /** The partitions whose export has begun. The first node sends them all, one at a time. */
  const moves: number[] = []
  const isInterrupted = (partition: number): boolean => partition === moves[INTERRUPTED_MOVE - 1]

  async function write(name: string, profile: string | null): Promise<void> {
    await users.call(name, { profile })
    if (profile === null) rows.delete(name)
    else rows.set(name, profile)
  }

  /**
   * Makes every copy stale but the one that is served. The example cuts text at a NUL when it exports it, so such rows
   * are written only now.
   */
  async function changeRows(isServed: (partition: number) => boolean = () => true): Promise<void> {
    for (let index = 0; index < ROWS; index += 10) {
      const changes = [
        [`user-${index}`, 'changed'],
        [`user-${index + 1}`, null],
        [`{user-${index}}\0é😀`, `left\0right ${index}`],
        [`user-${index + 3}`, '']
      ] as const
      for (const [name, profile] of changes) if (isServed(users.partitionOf(name))) await write(name, profile)
    }
  }

  function kill(): Promise<never> {
    const killed: Killed = { partition: moves[INTERRUPTED_MOVE - 1]!, rows: [...rows] }
    writeFileSync(join(root, 'killed.json'), JSON.stringify(killed))
    process.kill(process.pid, 'SIGKILL')
    return never()
  }

  const isOnDisk = (text: string): boolean =>
    NODES.flatMap(name => readdirSync(join(root, name), { recursive: true, withFileTypes: true })).some(
      entry => entry.isFile() && readFileSync(join(entry.parentPath, entry.name)).includes(text)
    )

  /** A client that stops at the write of the record that changes the partition's home. */
  async function watchedClient(node: Coterie.CoterieNode): Promise<Coterie.Client> {
    const client = await node.connect()
    const putEntry = client.putEntry.bind(client) as (key: string, value: string, options: object) => Promise<unknown>
    async function watched(key: string, value: string, options: object): Promise<unknown> {
      const { stores, homes, revision } = JSON.parse(value) as StoredHomes
      const isSwitch = homes.some((home, at) => isInterrupted(at) && stores[home]!.storeId !== nodes[0]!.storeId)
      if (!isSwitch || (step !== 'imported' && step !== 'switching')) return await putEntry(key, value, options)
      await changeRows(partition => !isInterrupted(partition))
      if (step === 'switching') {
        void putEntry(key, value, options)
        while (!isOnDisk(`"revision":${revision},`)) await setImmediate()
      }
      return await kill()
    }
    return Object.assign(client, { putEntry: watched })
  }

  async function startService(index: number): Promise<Coterie.Service> {
    const example = usersIn(join(root, `${NODES[index]!}.sqlite`))
    async function* interruptible(partition: number, chunks: AsyncIterable<unknown>): AsyncGenerator {
      for await (const chunk of chunks) {
        yield chunk
        if (isInterrupted(partition) && step === 'abandoned') throw new Error('the import has failed')
        if (isInterrupted(partition) && step === 'copying') await changeRows().then(kill)
      }
    }
    const data = {
      ...example.data,
      export(partition: number, context: { readonly since: unknown }): Iterable<unknown> | Promise<never> {
        if (context.since === undefined) moves.push(partition)
        return moves.length > INTERRUPTED_MOVE ? never() : example.data.export(partition, context)
      },
      import: (partition: number, chunks: AsyncIterable<unknown>) =>
        example.data.import(partition, interruptible(partition, chunks)),
      async drop(partition: number): Promise<void> {
        if (!isInterrupted(partition) || step === 'dropped') example.data.drop(partition)
        if (isInterrupted(partition)) await changeRows().then(kill)
      }
    }
    const node = nodes[index]!
    // The long lease and deadline keep a busy machine from abandoning the move.
    const patience = { leaseMs: 10_000, deadlineMs: 120_000 }
    const options = { ...example, ...patience, partitions: PARTITIONS, client: await watchedClient(node), data }
    return await createService(node, options)
  }

  const users = await startService(0)
  for (let index = 0; index < ROWS; index++) await write(`user-${index}`, `profile ${index}`)
  for (let index = 2; index < ROWS; index += 10) await write(`user-${index}`, null)
  await Promise.all([startService(1), startService(2)])
}

function generate(archive: string): void {
  const root = mkdtempSync(join(tmpdir(), 'coterie-service-rows-'))
  try {
    for (const step of STEPS) {
      mkdirSync(join(root, step))
      const args = [process.argv[1]!, join(root, step), step]
      const { signal } = spawnSync(process.execPath, args, { stdio: 'inherit', timeout: 300_000 })
      if (signal !== 'SIGKILL') throw new Error(`the move did not reach the step '${step}'`)
    }
    // LevelDB's LOG names paths of the machine.
    const tar = execFileSync('tar', ['-c', '--exclude', 'LOG*', '-C', root, ...STEPS], { maxBuffer: Infinity })
    const params = { [constants.BROTLI_PARAM_QUALITY]: 9, [constants.BROTLI_PARAM_LGWIN]: 24 }
    writeFileSync(archive, brotliCompressSync(tar, { params }))
  } finally {
    rmSync(root, { recursive: true, force: true })
  }
}

const [path, step] = process.argv.slice(2)
if (path === undefined) throw new Error('name the archive to write')
if (step === undefined) generate(path)
else await runUntilKilled(path, step as Step)
