/**
 * The fingerprints of the items that a full transfer has sent, so that the comparison before a handover checks the copy
 * itself, and the leader need not read its data again (rule D6).
 *
 * The chunks are read at different log indexes, all after `start`. Keys that change after `start` reach the receiver
 * through the log, so they are left out of the comparison (rule D1).
 *
 * Pure.
 */
import { ItemCursor } from './item-block.ts'
import { checksumOfRange, FingerprintWriter, keyHashOf, withoutKeys } from './item-hashes.ts'
import type { ReplicaData } from './replica-data.ts'
import { isExpiring } from '../../protocol/records/ephemeral-records.ts'
import { sameKey } from '../../protocol/records/key-range.ts'
import { PAGE } from '../../protocol/scrub-messages.ts'

/** Beyond this many pages or changed keys, the fingerprints are dropped. They take about 8 MiB and 1 MiB. */
export const SENT_MAX = Object.freeze({ pages: 1024, changedKeys: 32 * 1024 })

/** The items after the previous page, up to the key `upTo`, or to the end if that is null. */
export interface SentPage {
  readonly upTo: Uint8Array | null
  readonly fingerprints: Uint8Array
}

export class SentItems {
  /** The applied index when the first chunk was read. */
  readonly start: number
  readonly #data: ReplicaData
  #pages: SentPage[] = []
  #open = new FingerprintWriter()
  #openBytes = 0
  /** The last key that was sent. */
  #cursor: Uint8Array | null = null
  #isComplete = false
  /** The hashes of the keys that the entries after `start` change. Undefined once a limit is exceeded. */
  #changed: Set<number> | undefined = new Set()
  #trackedUpTo: number

  constructor(data: ReplicaData) {
    this.#data = data
    this.start = this.#trackedUpTo = data.applied
  }

  get pages(): readonly SentPage[] {
    return this.#pages
  }

  /** True if all items were sent, and can be compared. */
  get isComparable(): boolean {
    return this.#isComplete && this.#changed !== undefined
  }

  /** The hashes of the keys that have changed since `start`, or undefined if they are not known. */
  get changed(): ReadonlySet<number> | undefined {
    this.trackChanges()
    return this.#changed
  }

  /**
   * Adds a chunk. Returns false if it repeats a key range, because the receiver may then keep either version.
   * @param checksums by item, the checksums of the values that need not be hashed again
   */
  add(
    after: Uint8Array | null,
    items: Uint8Array,
    done: boolean,
    checksums: readonly (number | undefined)[] = []
  ): boolean {
    if (this.#isComplete || !sameKey(after, this.#cursor)) return false
    const item = new ItemCursor(items)
    const lastKey = (): Uint8Array => new Uint8Array(items.subarray(item.keyStart, item.valueStart))
    for (let index = 0; item.next(); index++) {
      const { keyStart, valueStart, end, seq, expires } = item
      const checksum = checksums[index] ?? checksumOfRange(items, valueStart, end)
      // The receiver derives its expiry index from the items.
      const indexedSeq = isExpiring(expires) ? seq : undefined
      this.#open.add(keyHashOf(items, keyStart, valueStart), seq, expires, checksum, indexedSeq)
      this.#openBytes += end - keyStart
      if (this.#open.count >= PAGE.records || this.#openBytes >= PAGE.bytes) this.#endPage(lastKey())
    }
    if (items.length > 0) this.#cursor = lastKey()
    if (done) this.#endPage(null)
    this.#isComplete = done
    return true
  }

  #endPage(upTo: Uint8Array | null): void {
    if (this.#pages.length >= SENT_MAX.pages) this.#giveUp()
    if (this.#changed !== undefined) this.#pages.push({ upTo, fingerprints: this.#open.written })
    this.#open = new FingerprintWriter()
    this.#openBytes = 0
  }

  /** Notes the keys of newly committed entries. Call it before the log evicts them. */
  trackChanges(): void {
    const { commit, log } = this.#data
    const changed = this.#changed
    if (changed === undefined) return
    if (this.#trackedUpTo < log.archivedIndex) return this.#giveUp()
    while (this.#trackedUpTo < commit) {
      const { body } = log.entry(++this.#trackedUpTo)!
      if (body.kind !== 'write') continue
      if (body.operations === null) return this.#giveUp()
      for (const { key } of body.operations) changed.add(keyHashOf(key))
    }
    if (changed.size > SENT_MAX.changedKeys) this.#giveUp()
  }

  #giveUp(): void {
    this.#changed = undefined
    this.#pages = []
  }

  /** True if a transfer that started no earlier has sent the same items, apart from those that have changed. */
  agreesWith(later: SentItems): boolean {
    const { changed } = this
    if (changed === undefined) return false
    const unchanged = ({ pages }: SentItems): Buffer =>
      Buffer.concat(pages.map(({ fingerprints }) => withoutKeys(fingerprints, changed)))
    return unchanged(this).equals(unchanged(later))
  }
}
