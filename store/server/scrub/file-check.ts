/**
 * Verifies and repairs a node's own files: first the database's tables, then its lookups, the segments and the key
 * index.
 *
 * The order matters. Reading a damaged table through LevelDB can abort the process, so nothing else is read unless all
 * tables are intact (rule D4).
 */
import { count } from '../../../membership/base/index.ts'
import type { Damage } from '../../protocol/scrub-messages.ts'
import type { StorageEngine } from '../storage/engine.ts'
import type { Pace } from '../storage/leveldb/level-tables.ts'
import { segmentName } from '../storage/segments/segment-store.ts'

export type FileDamage = Pick<Damage, 'kind' | 'message' | 'state'>

/** @param rewrite replaces a segment, and resolves to true if it is gone within a few seconds */
export async function checkFiles(
  { inspector }: Pick<StorageEngine, 'inspector'>,
  rewrite: (segment: number) => Promise<boolean>,
  pace: Pace
): Promise<FileDamage[]> {
  const found = (await inspector.verifyTables(pace)).map(
    ({ message, isCorrected }): FileDamage => ({
      kind: 'table',
      message,
      state: isCorrected ? 'repaired' : 'unrepairable'
    })
  )
  if (found.some(({ state }) => state === 'unrepairable')) return found
  const keyIndex = inspector.keyIndexCheck(pace)
  const hidden = await inspector.repairLookups(pace, keyIndex.records)
  if (hidden > 0)
    found.push({
      kind: 'table',
      message: `lookups found old versions of ${count(hidden, 'record')}`,
      state: 'repaired'
    })
  for await (const { segment, offset } of inspector.invalidFrames(pace)) {
    const message = `${segmentName(segment)} has an invalid frame at offset ${offset}`
    found.push({ kind: 'segment', message, state: (await rewrite(segment)) ? 'repaired' : 'repairing' })
  }
  const keys = await keyIndex.run()
  if (keys > 0)
    found.push({ kind: 'index', message: `the key index was wrong for ${count(keys, 'key')}`, state: 'repaired' })
  return found
}
