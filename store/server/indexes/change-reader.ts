/**
 * Reads what an index needs from one replica's data: the keys that the log has changed, their values, and the pages of
 * a build. Everything that it returns is committed.
 *
 * Values never come from the log. The latest value of a key is all that an index needs, it is available even if the log
 * has dropped the values, and it lets an overwrite cure a key that the index fails on.
 */
import { changedKeysOf } from '../log/entries.ts'
import type { StoredValues } from '../log/item-block.ts'
import type { ReplicaData } from '../log/replica-data.ts'
import type { IndexPrefix } from '../../protocol/indexes/prefix.ts'
import { keyText } from '../../protocol/records/key-range.ts'
import { entriesOf } from '../../protocol/scan-messages.ts'
import type { StorageEngine } from '../storage/engine.ts'
import type { StoredUpdate } from './calls.ts'

export type Change = StoredUpdate['changes'][number]

/** The keys that the entries up to `seq` have changed. */
export interface Backlog {
  readonly keys: readonly Uint8Array[]
  readonly seq: number
}

/** What is left of a call of `apply`. A read ends with the value that uses up its bytes. */
export interface Room {
  readonly changes: number
  readonly bytes: number
}

/** Maximum number of keys that one read looks up on disk. The room limits only the values in segments. */
const LOOKUPS_MAX = 256
/** Limits one read of the archived log. */
const ARCHIVE = Object.freeze({ entries: 4096, bytes: 2 ** 20 })

export const bytesOf = (changes: readonly Change[]): number =>
  changes.reduce((sum, [, value]) => sum + (value?.length ?? 0), 0)

export class ChangeReader {
  readonly data: ReplicaData
  readonly #reader: StorageEngine['reader']
  readonly #partition: number
  readonly #prefix: IndexPrefix

  constructor(reader: StorageEngine['reader'], partition: number, data: ReplicaData, prefix: IndexPrefix) {
    this.data = data
    this.#reader = reader
    this.#partition = partition
    this.#prefix = prefix
  }

  /**
   * Reads the committed entries after `after`, until they have `keysMax` keys. Returns undefined if the log no longer
   * knows which keys have changed.
   */
  async changedKeys(after: number, keysMax: number): Promise<Backlog | undefined> {
    const { log, id } = this.data
    const keys = new Map<string, Uint8Array>()
    const add = (key: Uint8Array): void => {
      if (this.#prefix.covers(key)) keys.set(keyText(key), key)
    }
    let seq = after
    while (seq < this.data.commit && keys.size < keysMax) {
      if (seq >= log.archivedIndex) {
        if (!log.forEachKey(++seq, (bytes, start, end) => add(bytes.subarray(start, end)))) return undefined
        continue
      }
      if (log.hasCompactedChangesAfter(seq)) return undefined
      if (seq < log.compactedIndex) {
        seq = log.compactedIndex
        continue
      }
      const to = Math.min(log.archivedIndex, seq + ARCHIVE.entries)
      const spec = { from: seq + 1, to, bytesMax: ARCHIVE.bytes, keysOnly: false }
      const entries = await this.#reader.entries(this.#partition, id, spec)
      // The entries may have been compacted meanwhile, which does no harm if they changed no key.
      if (entries[0]?.seq !== seq + 1 && log.compactedIndex <= seq) return undefined
      for (const entry of entries) {
        if (keys.size >= keysMax || entry.seq !== seq + 1) break
        const changed = changedKeysOf(entry)
        if (changed === undefined) return undefined
        changed.keys.forEach(add)
        seq++
      }
    }
    return { keys: [...keys.values()], seq }
  }

  /**
   * Returns the committed values of the leading keys, at least one. The data must be `readable`.
   * @returns also a log index that none of these values is newer than
   */
  async values(keys: readonly Uint8Array[], bytesMax: number): Promise<{ changes: Change[]; newest: number }> {
    const { data } = this
    const { applied } = data
    const unapplied = keys.map(key => data.unappliedChange(key))
    const onDisk = keys.filter((_, at) => unapplied[at] === undefined)
    const release = data.retainChanges()
    try {
      const changes: Change[] = []
      let stored: StoredValues = []
      let [newest, bytes, taken, fetched] = [0, 0, 0, 0]
      for (const [at, key] of keys.entries()) {
        if (unapplied[at] === undefined && taken === stored.length) {
          stored = await this.#fetch(onDisk.slice(fetched, fetched + LOOKUPS_MAX), bytesMax - bytes)
          fetched += stored.length
          taken = 0
        }
        // The disk does not say when a key was deleted. Unless a change has been retained, that was before this call.
        const found = unapplied[at] ?? stored[taken++] ?? data.unappliedChange(key)
        const value = found?.value ?? null
        changes.push([key, value])
        newest = Math.max(newest, found?.seq ?? Math.max(applied, data.installed))
        bytes += value?.length ?? 0
        if (bytes >= bytesMax) break
      }
      return { changes, newest }
    } finally {
      release()
    }
  }

  async #fetch(keys: readonly Uint8Array[], bytesMax: number): Promise<StoredValues> {
    const [stored] = await this.#reader.fetch([{ partition: this.#partition, dataId: this.data.id, keys, bytesMax }])
    return stored!
  }

  /** Returns the next keys with their values, and where the next page begins. The data must be `readable`. */
  async page(from: Uint8Array, room: Room): Promise<{ changes: Change[]; next: Uint8Array | null }> {
    const partition = this.#partition
    const range = { from, to: this.#prefix.range.to }
    const dataIds: number[] = []
    dataIds[partition] = this.data.id
    const unapplied = [{ partition, changes: this.data.changesWithin(range) }]
    const page = await this.#reader.pages.read(
      { ...range, reverse: false, returns: 'entries', limit: room.changes, bytesMax: room.bytes },
      { partitions: [partition], dataIds, unapplied, remainingMs: () => 0 }
    )
    // A page ends before a value that does not fit. If that is its first, it needs a page of its own.
    if (page.count === 0 && page.nextBytes !== undefined)
      return await this.page(page.next!, { changes: 1, bytes: page.nextBytes })
    return { changes: entriesOf(page).filter(([key]) => this.#prefix.covers(key)), next: page.next }
  }
}
