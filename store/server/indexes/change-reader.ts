/**
 * Reads what an index needs from one replica's data: the keys that the log has changed, their values, and the pages of
 * a build. Everything that it returns is committed.
 *
 * Values never come from the log. The latest value of a key is all that an index needs, it is available even if the log
 * has dropped the values, and it lets an overwrite cure a key that the index fails on.
 */
import { changedKeysOf } from '../log/entries.ts'
import type { ReplicaData } from '../log/replica-data.ts'
import { isInternalKey } from '../../protocol/records/internal-keys.ts'
import { isWithin, type KeyRange, keyText } from '../../protocol/records/key-range.ts'
import { entriesOf, PAGE_BYTES_MAX } from '../../protocol/scan-messages.ts'
import type { StorageEngine } from '../storage/engine.ts'
import type { StoredUpdate } from './opened-index.ts'

export type Change = StoredUpdate['changes'][number]

/** The keys that the entries up to `seq` have changed. */
export interface Backlog {
  readonly keys: readonly Uint8Array[]
  readonly seq: number
}

/** A read ends with the value that reaches this size. */
export const READ_BYTES = 2 ** 20
/** Maximum number of keys that one read looks up on disk. `READ_BYTES` limits only the values in segments. */
const LOOKUPS_MAX = 256
/** Maximum number of entries that one read examines. */
const ENTRIES_MAX = 4096

export class ChangeReader {
  readonly data: ReplicaData
  readonly #reader: StorageEngine['reader']
  readonly #partition: number
  readonly #range: KeyRange

  constructor(reader: StorageEngine['reader'], partition: number, data: ReplicaData, range: KeyRange) {
    this.data = data
    this.#reader = reader
    this.#partition = partition
    this.#range = range
  }

  /**
   * Reads entries after `after` until they have `keysMax` keys. Returns undefined if the log no longer knows which keys
   * have changed.
   */
  async changedKeys(after: number, keysMax: number): Promise<Backlog | undefined> {
    const { log, id } = this.data
    const keys = new Map<string, Uint8Array>()
    const add = (key: Uint8Array): void => {
      if (this.#covers(key)) keys.set(keyText(key), key)
    }
    if (log.hasCompactedChangesAfter(after)) return undefined
    let seq = Math.max(after, log.compactedIndex)
    const to = Math.min(this.data.commit, seq + ENTRIES_MAX)
    if (seq < log.archivedIndex) {
      const spec = { from: seq + 1, to: Math.min(to, log.archivedIndex), bytesMax: READ_BYTES, keysOnly: false }
      const entries = await this.#reader.entries(this.#partition, id, spec)
      // The entries may have been compacted meanwhile, which does no harm if they changed no key.
      if (entries[0]?.seq !== seq + 1)
        return log.compactedIndex > seq ? await this.changedKeys(seq, keysMax) : undefined
      for (const entry of entries) {
        if (keys.size >= keysMax || entry.seq !== seq + 1) break
        const changed = changedKeysOf(entry)
        if (changed === undefined) return undefined
        changed.keys.forEach(add)
        seq++
      }
    } else {
      while (seq < to && keys.size < keysMax)
        if (!log.forEachKey(++seq, (bytes, start, end) => add(bytes.subarray(start, end)))) return undefined
    }
    return { keys: [...keys.values()], seq }
  }

  /** Returns the latest values of the leading keys, at least one. The data must be `readable`. */
  async values(keys: readonly Uint8Array[]): Promise<Change[]> {
    const unapplied = keys.map(key => this.data.unappliedChange(key))
    const onDisk = keys.filter((_, at) => unapplied[at] === undefined)
    const wanted = {
      partition: this.#partition,
      dataId: this.data.id,
      keys: onDisk.slice(0, LOOKUPS_MAX),
      bytesMax: READ_BYTES
    }
    const [stored = []] = onDisk.length === 0 ? [] : await this.#reader.fetch([wanted])
    const changes: Change[] = []
    for (let next = 0, bytes = 0; changes.length < keys.length && bytes < READ_BYTES;) {
      const found = unapplied[changes.length] ?? stored[next++]
      if (found === undefined) break
      const value = found?.value ?? null
      changes.push([keys[changes.length]!, value])
      bytes += value?.length ?? 0
    }
    return changes
  }

  /** Returns up to `limit` keys with their values, and where the next page begins. The data must be `readable`. */
  async page(from: Uint8Array, limit: number): Promise<{ changes: Change[]; next: Uint8Array | null }> {
    const partition = this.#partition
    const range = { from, to: this.#range.to }
    const dataIds: number[] = []
    dataIds[partition] = this.data.id
    const unapplied = [{ partition, changes: this.data.changesWithin(range) }]
    const page = await this.#reader.pages.read(
      { ...range, reverse: false, returns: 'entries', limit, bytesMax: PAGE_BYTES_MAX },
      { partitions: [partition], dataIds, unapplied, remainingMs: () => 0 }
    )
    return { changes: entriesOf(page).filter(([key]) => this.#covers(key)), next: page.next }
  }

  #covers(key: Uint8Array): boolean {
    return isWithin(key, this.#range) && !isInternalKey(key)
  }
}
