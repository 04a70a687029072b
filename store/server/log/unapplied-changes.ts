/**
 * Indexes by key the changes that are committed but not applied yet, so that reads need not wait for the disk.
 *
 * The index is updated lazily, when it is read. Followers and write-only partitions therefore never build it.
 *
 * Pure.
 */
import { KeyMap } from '../../protocol/records/key-map.ts'
import type { KeyRange } from '../../protocol/records/key-range.ts'
import type { PartitionLog } from './log.ts'
import type { LogAccount } from './log-memory.ts'

/** The latest committed change of a key. A null value is a deletion. */
export interface UnappliedChange {
  readonly key: Uint8Array
  readonly seq: number
  readonly value: Uint8Array | null
  readonly expires?: number | undefined
}

/** Approximate heap size of one change, in bytes. The value is not included, because the log already counts it. */
const CHANGE_BYTES = 400

export class UnappliedChanges {
  readonly #log: PartitionLog
  readonly #account: LogAccount
  /** By key, the latest change up to `#indexed`. Undefined while empty, to keep idle partitions small. */
  #changes: KeyMap<UnappliedChange> | undefined
  #indexed = 0

  constructor(log: PartitionLog, account: LogAccount) {
    this.#log = log
    this.#account = account
  }

  /** Indexes the entries after `applied`, up to `commit`. */
  update(applied: number, commit: number): void {
    for (let seq = Math.max(this.#indexed, applied) + 1; seq <= commit; seq++) {
      const { body } = this.#log.entry(seq)!
      if (body.kind !== 'write') continue
      const changes = (this.#changes ??= new KeyMap<UnappliedChange>())
      const before = changes.size
      for (const change of body.operations!) {
        const { key } = change
        changes.set(
          change.kind === 'put' ? { key, seq, value: change.value, expires: change.expires } : { key, seq, value: null }
        )
      }
      this.#account.add(CHANGE_BYTES * (changes.size - before))
    }
    this.#indexed = commit
  }

  get(key: Uint8Array): UnappliedChange | undefined {
    return this.#changes?.get(key)
  }

  /** Returns the changes in a range, in key order. */
  within(range: KeyRange): UnappliedChange[] {
    return this.#changes?.within(range) ?? []
  }

  /** Forgets the changes made by the entries up to `seq`. */
  drop(seq: number): void {
    const changes = this.#changes
    if (changes === undefined) return
    const before = changes.size
    changes.deleteWhere(change => change.seq <= seq)
    this.#account.add(CHANGE_BYTES * (changes.size - before))
    if (changes.size === 0) this.#changes = undefined
  }
}
