/**
 * Item blocks: the keys and values of a chunk of a full transfer in one buffer. The sender reads values from its disk
 * straight into the block, and the receiver appends the block to its write-ahead log as it is, so neither creates
 * objects for each key.
 *
 *     { <key length:2> <value length:4> <seq:6> <expires + 1, or 0:6> <key> <value> }
 *
 * Pure.
 */
import { WIRE_LIMITS } from '../../protocol/client-messages.ts'
import { read16, read32, read48, write16, write32, write48 } from './big-endian.ts'
import { copyBytes } from './byte-writer.ts'
import { entryChecks } from './encoded-write.ts'
import { NUMBER_MAX } from './entries.ts'

/** A key with its value. `seq` is its version: the index of the entry that wrote it. */
export interface Item {
  readonly key: Uint8Array
  readonly value: Uint8Array
  readonly seq: number
  /** The partition time from which the value may be removed, if it has a TTL. */
  readonly expires?: number
}

/**
 * The values read from disk, in the order of the requested keys, with null for a missing key. May cover only the first
 * keys.
 */
export type StoredValues = readonly (Omit<Item, 'key'> | null)[]

export const ITEM_HEADER_BYTES = 18

/**
 * Writes an item's header and key, and returns the offset for its value.
 * @param keyStart the offset at which the item's key starts in `key`
 */
export function writeItemHead(
  block: Uint8Array,
  at: number,
  key: Uint8Array,
  valueLength: number,
  seq: number,
  expires?: number,
  keyStart = 0
): number {
  const end = write48(block, write32(block, write16(block, at, key.length - keyStart), valueLength), seq)
  return copyBytes(block, write48(block, end, expires === undefined ? 0 : expires + 1), key, keyStart)
}

export function packItems(items: readonly Item[]): Uint8Array {
  const block = Buffer.allocUnsafe(
    items.reduce((bytes, { key, value }) => bytes + ITEM_HEADER_BYTES + key.length + value.length, 0)
  )
  let at = 0
  for (const { key, value, seq, expires } of items)
    at = copyBytes(block, writeItemHead(block, at, key, value.length, seq, expires), value)
  return block
}

/**
 * Iterates over a block without allocating. The key of the current item is `[keyStart, valueStart)`, and its value
 * `[valueStart, end)`.
 */
export class ItemCursor {
  readonly #block: Uint8Array
  keyStart = 0
  valueStart = 0
  end = 0
  seq = 0
  expires: number | undefined

  constructor(block: Uint8Array) {
    this.#block = block
  }

  /**
   * Moves to the next item. Returns false at the end of the block.
   * @throws {StoreError} STORE_INVALID_MESSAGE
   */
  next(): boolean {
    const block = this.#block
    const at = this.end
    if (at === block.length) return false
    this.keyStart = at + ITEM_HEADER_BYTES
    if (this.keyStart > block.length) entryChecks.fail('an item is truncated')
    const [keyLength, valueLength, expires] = [read16(block, at), read32(block, at + 2), read48(block, at + 12)]
    this.valueStart = this.keyStart + keyLength
    this.end = this.valueStart + valueLength
    this.seq = read48(block, at + 6)
    this.expires = expires === 0 ? undefined : expires - 1
    if (this.end > block.length) entryChecks.fail('an item is truncated')
    if (
      keyLength > WIRE_LIMITS.keyBytesMax ||
      valueLength > WIRE_LIMITS.valueBytesMax ||
      this.seq > NUMBER_MAX ||
      expires - 1 > NUMBER_MAX
    ) {
      entryChecks.fail('an item exceeds a limit')
    }
    return true
  }
}

/** Keys and values are views of the block. @throws {StoreError} STORE_INVALID_MESSAGE */
export function unpackItems(block: Uint8Array): Item[] {
  const items: Item[] = []
  for (const cursor = new ItemCursor(block); cursor.next();) {
    const { keyStart, valueStart, end, seq, expires } = cursor
    const item = { key: block.subarray(keyStart, valueStart), value: block.subarray(valueStart, end), seq }
    items.push(expires === undefined ? item : { ...item, expires })
  }
  return items
}

export interface ItemSummary {
  /** Total size of the keys and values. */
  readonly bytes: number
  readonly records: number
  /** A copy of the last key; undefined for an empty block. */
  readonly lastKey: Uint8Array | undefined
}

/** Also validates the block. @throws {StoreError} STORE_INVALID_MESSAGE */
export function summarizeItems(block: Uint8Array): ItemSummary {
  const cursor = new ItemCursor(block)
  let bytes = 0
  let records = 0
  for (; cursor.next(); records++) bytes += cursor.end - cursor.keyStart
  return {
    bytes,
    records,
    lastKey: block.length === 0 ? undefined : new Uint8Array(block.subarray(cursor.keyStart, cursor.valueStart))
  }
}
