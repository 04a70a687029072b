/**
 * Repairs the keys whose versions a compaction under a snapshot has left in the wrong order, or has split over two
 * tables, so that a later compaction may do so (snapshot-guard.ts). Writing the newest version again hides all others.
 *
 * The database must be closed, because a compaction can drop the deletion that hides an old version. For the same
 * reason, the repairs are not written through LevelDB. They become its newest log, which appears atomically. Whichever
 * release opens the database next replays that log before it compacts or writes anything, and then deletes it. So a
 * repair is neither lost in a crash nor repeated after a later write.
 *
 * Owns: the temporary file. It keeps one chunk per level in memory, and the keys of LevelDB's logs.
 */
import { open, rename, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { writeVarint } from '../../../../membership/base/index.ts'
import { modesIn } from '../../../base/file-modes.ts'
import { syncDirectory, syncFile } from '../../../base/files.ts'
import { lockedError } from '../locks/directory-lock.ts'
import { type ClosedDatabase, currentOf, logsOf } from './closed-database.ts'
import type { TablePlace } from './level-manifest.ts'
import { BLOCK_BYTES, fileOfRecord } from './level-records.ts'
import { refuseIfLocked } from './level-storage.ts'
import type { Pace } from './level-tables.ts'
import { BATCH_HEADER_BYTES, chunksOfTable, KIND, levelFile, type Version, visitLog } from './level-versions.ts'

/** LevelDB deletes a leftover file with this name when it opens, and never uses the number 0 itself. */
const TEMPORARY = '000000.dbtmp'
/** The repairs are written in batches of about this size. */
const BATCH_BYTES = 1024 * 1024

export interface MisplacedCounts {
  /** The keys that were written again. */
  rewritten: number
  /** How many of them a lookup got wrong. */
  wrong: number
}

/** Steps through the tables of one level, or through one table of level 0. */
class Run {
  /** Undefined at the end. */
  head: Version | undefined
  /** The table that has `head`. */
  table = 0
  readonly #chunks: AsyncGenerator<readonly Version[], undefined>
  #versions: readonly Version[] = []
  #position = 0

  constructor(directory: string, tables: readonly TablePlace[], pace: Pace) {
    this.#chunks = this.#read(directory, tables, pace)
  }

  async *#read(
    directory: string,
    tables: readonly TablePlace[],
    pace: Pace
  ): AsyncGenerator<readonly Version[], undefined> {
    for (const { number } of tables) {
      this.table = number
      for await (const { versions, bytes } of chunksOfTable(directory, number)) {
        await pace(bytes)
        yield versions
      }
    }
  }

  /** Returns false if `load` must be called. */
  step(): boolean {
    return (this.head = this.#versions[++this.#position]) !== undefined
  }

  async load(): Promise<void> {
    this.#versions = (await this.#chunks.next()).value ?? []
    this.head = this.#versions[(this.#position = 0)]
  }
}

/** Groups the tables in the order in which a lookup consults them. */
function inLookupOrder(places: readonly TablePlace[]): TablePlace[][] {
  const overlapping = places.filter(({ level }) => level === 0).sort((a, b) => b.number - a.number)
  const sorted = places.toSorted(({ first: a }, { first: b }) =>
    a.key === b.key ? b.sequence - a.sequence : a.key < b.key ? -1 : 1
  )
  const levels = [...new Set(places.map(({ level }) => level))].filter(level => level > 0).sort((a, b) => a - b)
  return [...overlapping.map(table => [table]), ...levels.map(level => sorted.filter(table => table.level === level))]
}

/** Merges all tables, and yields the newest version of each key whose versions are out of order or split. */
async function* findMisplaced(
  { directory, manifest }: ClosedDatabase,
  pace: Pace
): AsyncGenerator<{ readonly newest: Version; readonly isWrong: boolean }> {
  const runs = inLookupOrder(manifest.places()).map(tables => new Run(directory, tables, pace))
  for (const run of runs) await run.load()
  for (;;) {
    let first: Version | undefined
    for (const { head } of runs) if (head !== undefined && (first === undefined || head.key < first.key)) first = head
    if (first === undefined) return
    let newest = first
    let previous = first
    let isMisplaced = false
    for (const run of runs) {
      for (const { table } = run; run.head?.key === first.key;) {
        const version: Version = run.head
        if (version.sequence > newest.sequence) newest = version
        isMisplaced ||= run.table !== table || version.sequence > previous.sequence
        previous = version
        if (!run.step()) await run.load()
      }
    }
    if (isMisplaced) yield { newest, isWrong: newest !== first }
  }
}

function withLength(bytes: Uint8Array): Uint8Array[] {
  const length: number[] = []
  writeVarint(length, 0, bytes.length)
  return [Uint8Array.from(length), bytes]
}

/** Encodes one write of a batch (`db/write_batch.cc`). */
const encodeWrite = ({ key, isDeletion, value }: Version): Buffer =>
  Buffer.concat([
    Uint8Array.of(isDeletion ? KIND.deletion : KIND.value),
    ...withLength(Buffer.from(key, 'latin1')),
    ...(isDeletion ? [] : withLength(value))
  ])

/** Encodes a batch as whole blocks of a log. LevelDB skips the zeros that fill the last block. */
function blocksOf(sequence: number, writes: readonly Buffer[]): Buffer {
  const header = Buffer.alloc(BATCH_HEADER_BYTES)
  header.writeUIntLE(sequence, 0, 6)
  header.writeUInt32LE(writes.length, 8)
  const record = fileOfRecord(Buffer.concat([header, ...writes]))
  return Buffer.concat([record], BLOCK_BYTES * Math.ceil(record.length / BLOCK_BYTES))
}

/** Yields the contents of the log of repairs. */
async function* repairsOf(
  database: ClosedDatabase,
  logs: readonly number[],
  counts: MisplacedCounts,
  pace: Pace
): AsyncGenerator<Buffer> {
  // A write in a log is newer than all tables, and hides their versions just as a repair does.
  const logged = new Set<string>()
  let { lastSequence } = database.manifest
  for (const log of logs) {
    await visitLog(database.directory, log, ({ key, sequence }) => {
      logged.add(key)
      lastSequence = Math.max(lastSequence, sequence)
    })
  }
  const writes: Buffer[] = []
  let bytes = 0
  const takeBatch = (): Buffer => blocksOf(lastSequence + 1 + counts.rewritten - writes.length, writes.splice(0))
  for await (const { newest, isWrong } of findMisplaced(database, pace)) {
    if (logged.has(newest.key)) continue
    counts.rewritten++
    if (isWrong) counts.wrong++
    writes.push(encodeWrite(newest))
    bytes += writes.at(-1)!.length
    if (bytes < BATCH_BYTES) continue
    bytes = 0
    yield takeBatch()
  }
  if (writes.length > 0) yield takeBatch()
}

/**
 * Only LevelDB can hold its lock, so another program may have opened the database while its tables were read.
 * @throws {StoreError} STORE_DIRECTORY_LOCKED
 */
async function requireUnchanged({ directory, manifest: { name, bytes } }: ClosedDatabase): Promise<void> {
  await refuseIfLocked(directory)
  if ((await currentOf(directory)) !== `${name}\n` || (await stat(join(directory, name))).size !== bytes)
    throw lockedError(directory, false)
}

/**
 * Leaves a log of repairs for the next open, if any are needed.
 * @throws {StoreError} STORE_DIRECTORY_DAMAGED, STORE_DIRECTORY_LOCKED
 * @throws the operating system's error
 */
export async function repairMisplacedVersions(database: ClosedDatabase, pace: Pace): Promise<MisplacedCounts> {
  const { directory, manifest } = database
  const logs = await logsOf(database)
  const counts = { rewritten: 0, wrong: 0 }
  const temporary = join(directory, TEMPORARY)
  try {
    const file = await open(temporary, 'w', modesIn(directory).file)
    try {
      for await (const blocks of repairsOf(database, logs, counts, pace)) await file.writeFile(blocks)
      await syncFile(file)
    } finally {
      await file.close()
    }
    if (counts.rewritten === 0) return counts
    await requireUnchanged(database)
    await rename(temporary, levelFile(directory, (logs.at(-1) ?? manifest.log) + 1, 'log'))
    await syncDirectory(directory)
    return counts
  } finally {
    await rm(temporary, { force: true })
  }
}
