/** Looks into the directory of a running node, for proof that a run has reached the engine's background work. */
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { lmdbStorage } from 'coterie/engines/lmdb'
import { sqliteStorage } from 'coterie/engines/sqlite'
import { createSystemClock } from '../../../membership/environment/index.ts'
import { INFO_LOG_BYTES_MAX, readTail } from '../../../store/server/storage/leveldb/info-log.ts'
import { DatabaseSegments } from '../../../store/server/storage/segments/database-segments.ts'
import { isLogSegment, parseSegmentName } from '../../../store/server/storage/segments/segment-store.ts'

export const ENGINES = Object.freeze(['level', 'sqlite', 'lmdb'] as const)
export type Engine = (typeof ENGINES)[number]

/** The most levels below level 0 that had tables after one compaction, according to LevelDB's info log. */
export async function compactedLevels(directory: string): Promise<number> {
  const logs = await Promise.all(['LOG.old', 'LOG'].map(name => readTail(join(directory, name), INFO_LOG_BYTES_MAX)))
  const lines = logs.join('\n').matchAll(/compacted to: files\[ \d+ ([\d ]+) \]/g)
  return Math.max(0, ...Array.from(lines, ([, counts]) => counts!.split(' ').filter(count => count !== '0').length))
}

async function segmentsIn(engine: Engine, directory: string): Promise<number[]> {
  if (engine === 'level') {
    // Unlike `SegmentFiles.list`, this does not fail if the collector deletes a file meanwhile.
    return (await readdir(directory)).flatMap(name => parseSegmentName(name) ?? [])
  }
  // Both engines let a second process read.
  const database = (engine === 'sqlite' ? sqliteStorage : lmdbStorage)(directory)
  await database.open()
  try {
    return [...(await new DatabaseSegments({ database, clock: createSystemClock() }).list()).keys()]
  } finally {
    await database.close()
  }
}

/** The number of log segments that the collector has deleted. They are numbered from 1, without gaps. */
export async function collectedSegments(engine: Engine, directory: string): Promise<number> {
  const segments = (await segmentsIn(engine, directory)).filter(isLogSegment)
  return Math.max(0, ...segments) - segments.length
}
