/**
 * Saves the user's keys that Coterie 0.1.0 stored under names that are now reserved
 * (../../../protocol/records/internal-keys.ts).
 *
 * Such a key cannot stay in use, because any node may overwrite it with a record of a transaction or a lock. So before
 * a node serves anything, it copies these keys to a file that `coterie import` reads. It looks for them at every start,
 * because the release that migrated the directory may not have done so.
 *
 * Owns that file.
 */
import { open, rename, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { jsonField } from '../../../../membership/base/index.ts'
import type { Database, Log } from '../../../../membership/environment/index.ts'
import { modesIn } from '../../../base/file-modes.ts'
import { createDirectory, syncDirectory, syncFile } from '../../../base/files.ts'
import { type EntryChange, plainEntry } from '../../log/entries.ts'
import { WIRE_LIMITS } from '../../../protocol/client-messages.ts'
import { isInternalKey } from '../../../protocol/records/internal-keys.ts'
import { isQueue } from '../../../protocol/records/lock-records.ts'
import { isRecord, isRecordKey, isSlotCount, SLOT_COUNT_KEY } from '../../../protocol/transaction-records.ts'
import { pagesOf } from '../base/batches.ts'
import { dataKey, userKeyOf } from '../base/layout.ts'
import type { OpenedStore } from './open.ts'

const DISPLACED_KEYS_FILE = 'reserved-keys.jsonl'

/** The reserved keys that were free in 0.1.0 lie between these two. */
const [FROM, TO] = [Buffer.from('coterie.elect/'), Buffer.from('coterie.transaction0')]

interface DisplacedKey {
  readonly key: Buffer
  readonly value: Buffer
  readonly ttlMs: number | undefined
}

/** True if the key is reserved, was free in 0.1.0, and has a value that Coterie would not have written there. */
function isDisplaced(key: Buffer, value: Buffer): boolean {
  if (isRecordKey(key)) return !(key.equals(SLOT_COUNT_KEY) ? isSlotCount(value) : isRecord(value))
  const name = key.toString('latin1')
  return name.includes('}.wake/') || (name.endsWith('}.queue') && !isQueue(value.toString()))
}

/** Returns a test for whether a range has no keys. One read answers for all the ranges before the key that it finds. */
function emptinessTest(database: Database): (gte: Uint8Array, lt: Uint8Array) => Promise<boolean> {
  let gap: { gte: Uint8Array; lt: Uint8Array } | undefined
  const isInGap = (gte: Uint8Array, lt: Uint8Array): boolean =>
    gap !== undefined && Buffer.compare(gap.gte, gte) <= 0 && Buffer.compare(lt, gap.lt) <= 0
  return async (gte, lt) => {
    if (isInGap(gte, lt)) return true
    // The first byte of a key is its kind.
    gap = { gte, lt: Uint8Array.of(gte[0]! + 1) }
    for await (const [first] of pagesOf(database, { ...gap, limit: 1, values: false })) gap.lt = first![0]
    return isInGap(gte, lt)
  }
}

async function* findDisplacedKeys(
  database: Database,
  { engine, partitions }: OpenedStore
): AsyncGenerator<DisplacedKey> {
  const isEmpty = emptinessTest(database)
  for (const [partition, { state, entries, archive }] of partitions) {
    const { dataId, applied } = state
    if (dataId === undefined) continue
    let { time } = archive
    const unapplied = new Map<string, EntryChange>()
    for (const { seq, body } of entries.map(plainEntry)) {
      if (body.kind !== 'stop') time = Math.max(time, body.time ?? 0)
      if (body.kind !== 'write' || seq <= applied) continue
      for (const change of body.operations ?? [])
        if (isInternalKey(change.key)) unapplied.set(Buffer.from(change.key).toString('latin1'), change)
    }
    const displaced = (key: Uint8Array, item: { readonly value: Uint8Array; readonly expires?: number }) => {
      const ttlMs =
        item.expires === undefined ? undefined : Math.min(Math.max(1, item.expires - time), WIRE_LIMITS.ttlMsMax)
      const found = { key: Buffer.from(key), value: Buffer.from(item.value), ttlMs }
      return isDisplaced(found.key, found.value) ? [found] : []
    }
    const range = { gte: dataKey(partition, dataId, FROM), lt: dataKey(partition, dataId, TO), values: false }
    const pages = (await isEmpty(range.gte, range.lt)) ? [] : pagesOf(database, range)
    for await (const page of pages) {
      for (const key of page.map(([stored]) => userKeyOf(stored)).filter(isInternalKey)) {
        if (unapplied.has(Buffer.from(key).toString('latin1'))) continue
        const [values] = await engine.reader.fetch([{ partition, dataId, keys: [key] }])
        yield* displaced(key, values![0]!)
      }
    }
    for (const change of unapplied.values()) if (change.kind === 'put') yield* displaced(change.key, change)
  }
}

/**
 * Writes the displaced keys of a store to a file in its directory, and warns as long as that file is not empty. An
 * existing file is never replaced, because some of its keys may have been overwritten since.
 */
export async function saveDisplacedKeys(
  directory: string,
  database: Database,
  store: OpenedStore,
  log: Log
): Promise<void> {
  const keys = findDisplacedKeys(database, store)
  try {
    const first = await keys.next()
    if (first.done === true) return
    const file = join(directory, DISPLACED_KEYS_FILE)
    const existing = await stat(file).catch((error: NodeJS.ErrnoException) => {
      if (error.code !== 'ENOENT') throw error
    })
    if (existing?.size === 0) return
    if (existing === undefined) await writeKeys(file, first.value, keys)
    log.warn(
      { file, next: `import them under a prefix with coterie import ${file} --prefix old/, and then empty the file` },
      `keys from Coterie 0.1.0, such as ${JSON.stringify(first.value.key.toString())}, have names that are now reserved ` +
        `and can no longer be read; all of them are saved in ${file}`
    )
  } finally {
    await keys.return(undefined)
  }
}

const lineOf = ({ key, value, ttlMs }: DisplacedKey): string =>
  `${JSON.stringify({ ...jsonField('key', key), ...jsonField('value', value), ttlMs })}\n`

/** The file appears only when all of its contents are durable. */
async function writeKeys(file: string, first: DisplacedKey, rest: AsyncIterable<DisplacedKey>): Promise<void> {
  createDirectory(dirname(file))
  const handle = await open(`${file}.partial`, 'w', modesIn(dirname(file)).file)
  try {
    await handle.writeFile(lineOf(first))
    for await (const key of rest) await handle.writeFile(lineOf(key))
    await syncFile(handle)
  } finally {
    await handle.close()
  }
  await rename(`${file}.partial`, file)
  await syncDirectory(dirname(file))
}
