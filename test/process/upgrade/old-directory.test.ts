/**
 * An old directory opens like a young one (rule S36), even if the process is killed or the disk fails meanwhile. Files
 * that a reader has made grow stop growing once it is gone.
 */
import { spawn, spawnSync } from 'node:child_process'
import {
  appendFileSync,
  cpSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  statSync,
  truncateSync
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { text } from 'node:stream/consumers'
import { pathToFileURL } from 'node:url'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { writeVarint } from '../../../membership/base/index.ts'
import type { Database } from '../../../membership/index.ts'
import { lmdbStorage } from '../../../store/engines/lmdb.ts'
import { sqliteStorage } from '../../../store/engines/sqlite.ts'
import { BLOCK_BYTES, fileOfRecord } from '../../../store/server/storage/leveldb/level-records.ts'
import { HISTORY_BYTES_MAX } from '../../../store/server/storage/leveldb/manifest-history.ts'
import { extendedTest } from '../../extended.ts'
import { findProgram } from '../../programs.ts'
import { age, entriesOf, manifestOf, plainLevel } from '../../unit/store/server/storage/leveldb/old-database.ts'
import { POSIX } from '../../platform.ts'

const MIB = 1024 * 1024
const STRACE = findProgram('strace')
const url = (path: string): string => JSON.stringify(pathToFileURL(resolve(path)))
const root = realpathSync(mkdtempSync(join(tmpdir(), 'coterie-old-')))
let number = 0
const newPath = (): string => join(root, `${number++}`)
afterAll(() => rmSync(root, { recursive: true, maxRetries: 10 }))

function run(program: string, prefix: readonly string[] = []): { stdout: string; signal: string | null } {
  const [command, ...rest] = [...prefix, process.execPath, '--input-type=module', '--eval', program]
  return spawnSync(command, rest, { encoding: 'utf8' })
}

const opening = (directory: string): string =>
  `import { levelStorage } from ${url('dist/store/index.js')}
  const database = levelStorage(${JSON.stringify(directory)})
  console.log(await database.open().then(() => 'opened', ({ cause }) => cause.code))
  await database.close()`

/** Appends compactions that each replace the tables of the one before, and pads the file with zeros. */
function lengthen(manifest: string, historyBytes: number, bytes: number): void {
  const [tables, key] = [2000, Buffer.alloc(30, 'k')]
  const pad = (): void => truncateSync(manifest, Math.ceil(statSync(manifest).size / BLOCK_BYTES) * BLOCK_BYTES)
  for (let first = 1e6, isLast = false; !isLast; first += tables) {
    isLast = statSync(manifest).size > historyBytes
    const record = Buffer.alloc(100 * tables)
    let at = 0
    const put = (...values: number[]): void => {
      for (const value of values) at = writeVarint(record, at, value)
    }
    for (let table = first; table < first + tables; table++) {
      put(6, 6, table - tables)
      if (isLast) continue
      put(7, 6, table, 2 * MIB)
      for (let side = 0; side < 2; side++) {
        put(key.length)
        at += key.copy(record, at)
      }
    }
    pad()
    appendFileSync(manifest, fileOfRecord(record.subarray(0, at)))
  }
  truncateSync(manifest, bytes)
}

extendedTest.runIf(POSIX)('a start needs no more memory with a manifest of over 2 GiB', async () => {
  const directory = newPath()
  const peakBytes = (): number =>
    1024 *
    Number(
      run(`import { startNode } from ${url('dist/store/index.js')}
      const log = { debug() {}, info() {}, warn() {}, error() {} }
      const node = await startNode(${JSON.stringify({ directory, dev: true, partitions: 4 })}, { log })
      await node.close()
      console.log(process.resourceUsage().maxRSS)`).stdout || NaN
    )
  const young = peakBytes()
  // LevelDB would replay this history in about 300 MB.
  lengthen(await manifestOf(directory), 100 * MIB, 2049 * MIB)
  expect(peakBytes() - young).toBeLessThan(150 * MIB)
})

describe('a manifest that real compactions wrote', () => {
  const old = newPath()
  let entries: [string, string][]
  let whileOpen: { readonly output: string; readonly bytes: number }

  beforeAll(async () => {
    // The other process starts first, or it would inherit a descriptor of LOCK. That would reveal the lock early, as
    // would a temporary directory.
    const other = spawn(process.execPath, ['--input-type=module'], { env: { ...process.env, TMPDIR: newPath() } })
    const database = plainLevel(old)
    entries = await age(database, 4, 1.5 * HISTORY_BYTES_MAX)
    other.stdin.end(opening(old))
    whileOpen = { output: (await text(other.stdout)).trim(), bytes: statSync(await manifestOf(old)).size }
    await database.close()
  }, 120_000)

  test('is not replaced while another program has the database open', () => {
    expect(whileOpen.output).toBe('STORE_DIRECTORY_LOCKED')
    expect(whileOpen.bytes).toBeGreaterThan(1.5 * HISTORY_BYTES_MAX)
  })

  /** Opens a copy under strace, which sees only the calls on the temporary file, the directory and the manifest. */
  async function traced(options: readonly string[]) {
    const [directory, trace] = [newPath(), newPath()]
    cpSync(old, directory, { recursive: true })
    const manifest = await manifestOf(directory)
    const paths = [join(directory, '000001.dbtmp'), directory, manifest].flatMap(path => ['-P', path])
    const result = run(opening(directory), [
      STRACE!,
      '-E',
      'UV_USE_IO_URING=0',
      '-fqqy',
      '-o',
      trace,
      ...paths,
      ...options
    ])
    return { ...result, directory, manifest, trace: readFileSync(trace, 'utf8') }
  }

  describe.skipIf(STRACE === undefined)('is replaced', () => {
    test('only once its replacement and the tables would survive a power loss', async () => {
      const { stdout, trace, directory } = await traced(['--trace=/^(write|fsync|rename.*)$'])
      expect(stdout).toBe('opened\n')
      expect(trace).toMatch(/^[^]*write\(\d+<.*dbtmp>[^]*fsync\(\d+<.*dbtmp>[^]*fsync\(\d+<.*\/\d+>[^]*rename.*dbtmp/)
      expect(await entriesOf(directory)).toEqual(entries)
    })

    test.each(['write', 'fsync', '/^rename', '/^unlink'])('without loss if the process is killed in %s', async call => {
      const { signal, directory } = await traced([`--trace=${call}`, `--inject=${call}:signal=KILL`])
      expect(signal).toBe('SIGKILL')
      expect(run(opening(directory)).stdout).toBe('opened\n')
      expect(await entriesOf(directory)).toEqual(entries)
    })

    test.each([
      ['write', 'ENOSPC'],
      ['fsync', 'EIO'],
      ['/^rename', 'EROFS'],
      ['pread64', 'ESTALE']
    ])('not at all if %s fails with %s, which is not damage', async (call, code) => {
      const { stdout, directory, manifest } = await traced([`--trace=${call}`, `--inject=${call}:error=${code}`])
      expect([`${code}\n`, 'STORE_DIRECTORY_INVALID\n']).toContain(stdout)
      expect(readFileSync(manifest).equals(readFileSync(await manifestOf(old)))).toBe(true)
      expect(readdirSync(directory).filter(name => name.endsWith('.dbtmp'))).toEqual([])
    })
  })
})

/** Overwrites the same megabyte of values again and again. */
async function overwrite(database: Database, times: number): Promise<void> {
  for (let time = 0; time < times; time++) {
    const value = Buffer.alloc(MIB / 16, time)
    await database.batch(Array.from({ length: 16 }, (_, key) => ({ type: 'put', key: Buffer.of(key), value })))
  }
}

test("SQLite's log shrinks after an iterator is closed", async () => {
  const directory = newPath()
  const database = sqliteStorage(directory)
  const logBytes = (): number => statSync(join(directory, 'data.sqlite-wal')).size
  await overwrite(database, 1)
  const iterator = database.iterator()
  await iterator.next()
  await overwrite(database, 24)
  expect(logBytes()).toBeGreaterThan(20 * MIB)
  await iterator.close()
  await overwrite(database, 3)
  expect(logBytes()).toBeLessThanOrEqual(16 * MIB)
  await database.close()
})

test('LMDB reuses its pages after another process was killed while reading', async () => {
  const directory = newPath()
  const database = lmdbStorage(directory)
  await overwrite(database, 1)
  const { stdout } = run(`import { writeSync } from 'node:fs'
    import { lmdbStorage } from ${url('dist/store/engines/lmdb.js')}
    const database = lmdbStorage(${JSON.stringify(directory)})
    await database.open()
    writeSync(1, String((await database.iterator().next())[1].length))
    process.kill(process.pid, 'SIGKILL')`)
  expect(stdout).toBe(`${MIB / 16}`)
  await overwrite(database, 30)
  expect(statSync(join(directory, 'data.lmdb')).size).toBeLessThan(15 * MIB)
  await database.close()
})
