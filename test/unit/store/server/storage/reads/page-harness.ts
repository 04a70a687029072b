/** Helpers for tests that read pages from a storage engine, or check its key index. */
import { isInternalKey } from '../../../../../../store/protocol/records/internal-keys.ts'
import { KeyMap } from '../../../../../../store/protocol/records/key-map.ts'
import { EVERYTHING, rest } from '../../../../../../store/protocol/records/key-range.ts'
import { LENGTHS_PER_ITEM, type Page } from '../../../../../../store/protocol/scan-messages.ts'
import type { StorageEngine } from '../../../../../../store/server/storage/engine.ts'
import { decodeIndexRecord, sizeClassOf } from '../../../../../../store/server/storage/database/key-index.ts'
import {
  replicaOf,
  isDataKey,
  isIndexKey,
  userKeyOf,
  userKeyOfIndex
} from '../../../../../../store/server/storage/base/layout.ts'
import type { PageResult, PageSpec } from '../../../../../../store/protocol/scan-messages.ts'
import type { PageChange, PageSource } from '../../../../../../store/server/storage/reads/page-reader.ts'

/** The items of a page, each as `[key]` or `[key, value]`. */
export function unpackPage(
  { bytes, lengths }: Pick<Page, 'bytes' | 'lengths'>,
  returns: PageSpec['returns']
): Buffer[][] {
  const items: Buffer[][] = []
  let at = 0
  lengths.forEach((length, index) => {
    if (index % LENGTHS_PER_ITEM[returns] === 0) items.push([])
    items.at(-1)!.push(Buffer.from(bytes.subarray(at, (at += length))))
  })
  return items
}

const DEFAULTS: PageSpec = { ...EVERYTHING, reverse: false, returns: 'entries', limit: 100, bytesMax: 2 ** 20 }

function latestInOrder(changes: readonly PageChange[]): PageChange[] {
  const latest = new KeyMap<PageChange>()
  for (const change of changes) latest.set(change)
  return latest.within(EVERYTHING)
}

/** @param replicas the data ID of each covered partition */
export function readPage(
  engine: StorageEngine,
  replicas: ReadonlyMap<number, number>,
  request: Partial<PageSpec> = {},
  unapplied: PageSource['unapplied'] = [],
  overdueTimes: ReadonlyMap<number, number> = new Map()
): Promise<PageResult> {
  const dataIds: number[] = []
  for (const [partition, dataId] of replicas) dataIds[partition] = dataId
  const source = {
    partitions: [...replicas.keys()],
    dataIds,
    unapplied: unapplied.map(({ partition, changes }) => ({ partition, changes: latestInOrder(changes) })),
    isCurrent: true,
    overdueTimes,
    remainingMs: (_: number, expires: number) => expires
  }
  return engine.reader.pages.read({ ...DEFAULTS, ...request }, source)
}

/** Reads a range page by page, as a client would. */
export async function readRange(
  engine: StorageEngine,
  replicas: ReadonlyMap<number, number>,
  request: Partial<PageSpec> = {},
  unapplied: PageSource['unapplied'] = []
): Promise<Buffer[][]> {
  const first = { ...DEFAULTS, ...request }
  const items: Buffer[][] = []
  for (let scan = first; ;) {
    const page = await readPage(engine, replicas, scan, unapplied)
    items.push(...unpackPage(page, scan.returns))
    if (page.next === null) return items
    scan = { ...first, ...rest(scan, scan.reverse, page.next), bytesMax: Math.max(first.bytesMax, page.nextBytes ?? 0) }
  }
}

/**
 * Describes a difference between the key index and the data in the records of a database; undefined if there is none.
 */
export function keyIndexProblem(records: Iterable<readonly [Uint8Array, Uint8Array]>): string | undefined {
  const [expected, indexed] = [new Set<string>(), new Set<string>()]
  const name = (key: Uint8Array, partition: number, replica: number, sizeClass: number | undefined): string =>
    `${JSON.stringify(Buffer.from(key).toString('latin1'))} of replica ${partition}/${replica} in size class ${sizeClass}`
  for (const [key, record] of records) {
    if (isDataKey(key) && !isInternalKey(userKeyOf(key)))
      expected.add(name(userKeyOf(key), replicaOf(key).partition, replicaOf(key).dataId, sizeClassOf(record)))
    if (!isIndexKey(key)) continue
    const entries = decodeIndexRecord(key, record)
    if (entries.length === 0) return 'the key index has an empty record'
    for (const { partition, dataId: replica, sizeClass } of entries)
      indexed.add(name(userKeyOfIndex(key), partition, replica, sizeClass))
  }
  for (const entry of expected) if (!indexed.delete(entry)) return `the key index lacks ${entry}`
  return indexed.size === 0 ? undefined : `the key index has ${[...indexed][0]}, which is not in the data`
}
