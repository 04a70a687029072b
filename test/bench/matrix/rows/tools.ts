/** Backups, imports and scrubbing, through the library and the command line. */
import { equal, ok } from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { createReadStream, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { cliOf } from '../../compare/checkout.ts'
import { load } from '../load.ts'
import { ALL_RECORDS, type Baseline, onLevel, type Row, type Rows, SCAN, type Use } from '../row.ts'
import type { Scene } from '../scene.ts'
import { type Cluster, newDirectory, newLevel, RECORD_PREFIX, startCluster } from '../systems.ts'

const newPath = (): string => join(newDirectory(), 'data')

async function runNode(...args: string[]): Promise<string> {
  return (await promisify(execFile)(process.execPath, args, { maxBuffer: Infinity })).stdout
}

const runCli = ({ systems }: Scene, args: readonly string[], { addresses } = systems.cluster): Promise<string> =>
  runNode(cliOf(systems.root), ...args, '--node', addresses[0]!)

const EMPTY_PROGRAM: Baseline = ['empty program', () => () => runNode('--eval', '')]

const reading = (use: Use): Row => ({ size: ALL_RECORDS, isSlow: true, baseline: onLevel(SCAN[1], 'level scan'), use })

/** A row that writes all records into a new cluster. */
const loading = (
  prepare: (scene: Scene) => Promise<string> | string,
  write: (scene: Scene, source: string, target: Cluster) => Promise<unknown>
): Row => ({
  size: ALL_RECORDS,
  isSlow: true,
  baseline: [
    'level load',
    s => {
      const level = s.own(newLevel(s.systems.root))
      return () => load(level as never, s.keysUnder(RECORD_PREFIX), s.value)
    }
  ],
  async use(s) {
    const [source, target] = [await prepare(s), s.own(await startCluster(s.systems.coterie))]
    s.defer(async () => equal(await target.db.count({ prefix: RECORD_PREFIX }), s.n))
    return () => write(s, source, target)
  }
})

async function backUp(s: Scene, options: { from?: string } = {}): Promise<string> {
  const directory = newPath()
  await s.systems.coterie.backup(s.db, directory, options)
  return directory
}

const backingUp = (isIncremental: boolean): Row =>
  reading(async s => {
    const options = isIncremental ? { from: await backUp(s) } : {}
    return async () => {
      const directory = await backUp(s, options)
      s.defer(() => s.systems.coterie.checkBackup(directory))
    }
  })

function writeLines(s: Scene): string {
  const path = newPath()
  writeFileSync(
    path,
    s
      .keysUnder(RECORD_PREFIX)
      .map(key => `${JSON.stringify({ key, value: s.value })}\n`)
      .join('')
  )
  return path
}

export const TOOL_ROWS: Rows = {
  backup: backingUp(false),
  'backup-unchanged': backingUp(true),
  scrub: reading(s => async () => ok((await s.db.check()).ok)),
  restore: loading(backUp, (s, directory, { db }) => s.systems.coterie.restore(db, directory)),
  import: loading(writeLines, ({ systems: { coterie } }, path, { db }) =>
    new coterie.Importer(db).run(coterie.readRecords(createReadStream(path)))
  ),
  'cli-import': loading(writeLines, (s, path, target) => runCli(s, ['import', path], target)),
  'cli-export': reading(s => async () => {
    const path = newPath()
    await runCli(s, ['export', path])
    s.defer(() => equal(readFileSync(path, 'utf8').split(`"${RECORD_PREFIX}`).length - 1, s.n))
  }),
  'cli-get': {
    baseline: EMPTY_PROGRAM,
    use: s => async () => equal((await runCli(s, ['get', s.anyKey()])).trim(), s.value)
  },
  'cli-status': {
    isSlow: true,
    baseline: EMPTY_PROGRAM,
    use: s => async () => ok((await runCli(s, ['status'])).includes(s.systems.cluster.addresses[0]!))
  }
}
