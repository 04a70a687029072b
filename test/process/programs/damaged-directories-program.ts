/**
 * Generates the fixture of damaged-directories.test.ts with release 0.7.0. To regenerate it, with that release in BUILD:
 *
 *     git worktree add BUILD 8dba06be && (cd BUILD && npm run build)
 *     node dist/test/process/programs/damaged-directories-program.js BUILD OUT test/fixtures/damaged-0.7.0.tar.br
 *
 * The nodes, the client and LevelDB all come from that build, and no file is edited. The program only chooses when
 * LevelDB compacts which range on the leader, so that megabytes of writes are enough. The leader's directory is `0`, and
 * `wrong.json` lists the positions of the keys that lookups get wrong there.
 */
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { brotliCompressSync, constants } from 'node:zlib'
import type { ClassicLevel } from 'classic-level'
import type * as Coterie from 'coterie'
import { KEYS, type Scenario, SCENARIOS } from '../harness/damaged-contents.ts'

type Level = ClassicLevel<Buffer, Buffer>

const [build = '', out = '', archive = ''] = process.argv.slice(2).map(path => resolve(path))
const { startNode } = (await import(pathToFileURL(join(build, 'dist/store/index.js')).href)) as typeof Coterie
const log = { debug() {}, info() {}, warn() {}, error() {} }
const BUFFERS = { keyEncoding: 'buffer', valueEncoding: 'buffer' }
const DATA = { gte: Buffer.from('d'), lt: Buffer.from('e'), ...BUFFERS }

const databases = new Map<string, Level>()
const { prototype } = (createRequire(join(build, 'package.json'))('classic-level') as Record<string, object>)
  .ClassicLevel as { prototype: Record<'_open' | 'compactRange', (this: Level, ...rest: unknown[]) => Promise<void>> }
const { _open: open, compactRange } = prototype
prototype._open = function (options) {
  databases.set(this.location, this)
  return open.call(this, options)
}
// The node's own compactions would come at other moments in each run.
prototype.compactRange = async () => {}

async function until(isDone: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await isDone())) await sleep(100)
}

async function damage(root: string, { nodes: count, before, after, movesLater, collects }: Scenario): Promise<void> {
  const directoryOf = (index: number): string => join(root, `node-${index}`)
  const start = (index: number, options: object): Promise<Coterie.CoterieNode> =>
    startNode(
      {
        directory: directoryOf(index),
        listen: '127.0.0.1:0',
        // The log keeps 32 times this much for 30 seconds, which is when the collector starts.
        replication: collects === true ? { logDiskBytes: 1024 * 1024 } : {},
        ...options
      },
      { log }
    )
  const first = await start(0, { found: true, expect: count, replicas: count, partitions: 1 })
  const others = Array.from({ length: count - 1 }, (_, index) => start(index + 1, { seeds: [first.address] }))
  const nodes = [first, ...(await Promise.all(others))]
  const db = await first.connect()
  await db.put('0', 'first')
  // Only the leader holds a snapshot.
  const leads = (node: Coterie.CoterieNode): boolean => node.status().partitions.settled > 0
  await until(() => nodes.some(leads))
  const leader = nodes.findIndex(leads)
  const level = databases.get(directoryOf(leader))!
  const compact = (from: Buffer, to = from): Promise<void> => compactRange.call(level, from, to, BUFFERS)
  const flush = (): Promise<void> => compact(Buffer.from('~'))
  let rounds = 0
  const write = async (value: string | undefined, keys = KEYS): Promise<void> => {
    for (let from = 0; from < keys.length; from += 100)
      await db.batch(
        keys
          .slice(from, from + 100)
          .map(key => (value === undefined ? { type: 'del', key } : { type: 'put', key, value }))
      )
    // The writes are in LevelDB once a later one is.
    const round = `round ${rounds++}`
    await db.put('0', round)
    await until(async () => (await level.values({ ...DATA, limit: 1 }).all())[0]?.includes(round) === true)
  }

  await write(before)
  await flush()
  await write(before, KEYS.slice(0, 1))
  await compact(Buffer.from('!'), Buffer.from('~')) // To several tables in level 2.
  await write(before)
  await flush() // To level 1.
  const stored = (await level.keys(DATA).all()).slice(1)
  const snapshot = db.snapshot()
  await snapshot.ready()
  await write(after)
  await compact(Buffer.from('m')) // Splits versions in level 1.
  if (movesLater) await snapshot.close()
  if (movesLater) await db.get('0')
  await compact(stored[0]!) // Moves only the first tables down.
  await snapshot.close()

  const found = await level.getMany(stored, BUFFERS)
  const newest = new Map((await level.iterator(DATA).all()).map(([key, record]) => [key.toString('latin1'), record]))
  const wrong = [...stored.keys()].filter(index => {
    const record = found[index]
    return (
      record !== undefined && (after === undefined || !record.equals(newest.get(stored[index]!.toString('latin1'))!))
    )
  })
  if (wrong.length === 0) throw new Error(`${root} is not damaged`)
  if (after === undefined && movesLater && newest.size === 1) throw new Error(`${root} still has its deletions`)
  writeFileSync(join(root, 'wrong.json'), JSON.stringify(wrong))

  // These writes turn the rest of the segments into garbage.
  if (collects === true && after !== undefined)
    await write(
      after,
      KEYS.filter((_, index) => !wrong.includes(index))
    )
  if (collects === true) {
    const segment = newest.get(stored[wrong[0]!]!.toString('latin1'))!.readUInt32BE(6)
    await until(() => !existsSync(join(directoryOf(leader), `${String(segment).padStart(6, '0')}.wal`)))
  }
  await db.close()
  await Promise.all(nodes.map(node => node.close()))
  for (let index = 0; index < count; index++) renameSync(directoryOf((leader + index) % count), join(root, `${index}`))
}

mkdirSync(out)
await Promise.all(Object.entries(SCENARIOS).map(([name, scenario]) => damage(join(out, name), scenario)))
const tar = execFileSync('tar', ['-cf', '-', '-C', out, '.'], { maxBuffer: Infinity })
const params = { [constants.BROTLI_PARAM_QUALITY]: 9, [constants.BROTLI_PARAM_LGWIN]: 24 }
writeFileSync(archive, brotliCompressSync(tar, { params }))
