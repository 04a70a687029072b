/** Builds LevelDB directories whose manifests real compactions wrote, and asks plain LevelDB what it finds in them. */
import { createHash } from 'node:crypto'
import { cp, readFile, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { ClassicLevel } from 'classic-level'
import { SeededRandom } from '../../../../../../membership/environment/seeded-random.ts'
import { BLOCK_BYTES, RecordReader } from '../../../../../../store/server/storage/leveldb/level-records.ts'

/** The manifest has two keys for each table, so long keys make it grow quickly. */
const keyOf = (index: number): string => String(index).padStart(3, '0').padEnd(12_000, '.')
const KEYS = 60

export const manifestOf = async (directory: string): Promise<string> =>
  join(directory, (await readFile(join(directory, 'CURRENT'), 'latin1')).trim())

export const plainLevel = (directory: string): ClassicLevel => new ClassicLevel(directory, { writeBufferSize: 1 })

/** Writes, deletes and compacts at random until the manifest has the given size. Returns the expected entries. */
export async function age(database: ClassicLevel, seed: number, bytes: number): Promise<[string, string][]> {
  const random = new SeededRandom(seed)
  const pick = (count: number): number => Math.floor(random.next() * count)
  const model = new Map<string, string>()
  await database.open()
  const manifest = await manifestOf(database.location)
  for (let round = 0; ; round++) {
    const first = pick(KEYS)
    for (let left = 1 + pick(8); left > 0; left--) {
      const key = keyOf(first + pick(4))
      if (pick(4) === 0) {
        model.delete(key)
        await database.del(key)
      } else {
        model.set(key, `${round}`)
        await database.put(key, `${round}`)
      }
    }
    // The last writes stay in the log.
    if ((await stat(manifest)).size > bytes) return [...model].sort(([a], [b]) => (a < b ? -1 : 1))
    if (pick(2) === 0) await database.compactRange(keyOf(first), keyOf(first + pick(4)))
  }
}

export async function entriesOf(directory: string): Promise<[string, string][]> {
  const database = plainLevel(directory)
  const entries = await database.iterator().all()
  await database.close()
  return entries
}

/**
 * Returns the state that LevelDB recovers from a copy of the directory, or its error code. An open writes that state to
 * a new manifest: the tables and compaction pointers in the first record, and the counters in the second.
 */
export async function recoveredState(directory: string): Promise<string> {
  const copy = `${directory}-copy`
  await cp(directory, copy, { recursive: true })
  try {
    const database = plainLevel(copy)
    const failure = await database.open().catch((error: unknown) => (error as { cause: { code: string } }).cause.code)
    if (failure !== undefined) return failure
    await database.close()
    const [bytes, reader] = [await readFile(await manifestOf(copy)), new RecordReader()]
    const records: Buffer[] = []
    for (let at = 0; at < bytes.length; at += BLOCK_BYTES)
      records.push(...reader.read(bytes.subarray(at, at + BLOCK_BYTES)))
    return createHash('sha256').update(records[0]!).update(records[1]!).digest('hex')
  } finally {
    await rm(copy, { recursive: true })
  }
}
