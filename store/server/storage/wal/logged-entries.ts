/**
 * Locates the values of entries in the write-ahead log, so that a data record can point to a large value instead of
 * holding a copy (Lu et al., "WiscKey: Separating Keys from Values in SSD-conscious Storage", FAST '16).
 *
 * Pure.
 */
import { Unpackr } from 'msgpackr'
import { Block } from '../../log/byte-pool.ts'
import { EncodedWrite, forEachChange, isOrdinaryKind } from '../../log/encoded-write.ts'
import type { EntryBody, EntryChange } from '../../log/entries.ts'
import { checksumOfRange } from '../../log/item-hashes.ts'
import { checksumOf, type HashedValue } from '../base/checksum.ts'
import type { Pointer } from '../base/layout.ts'

/** The log position of an entry's body, and the same bytes in memory. */
export interface LoggedBody extends Pick<Pointer, 'segment' | 'offset'> {
  readonly kind: 'logged'
  readonly bytes: Uint8Array
  /** The values in `bytes` whose checksums are known. */
  readonly values: readonly HashedValue[]
}

/**
 * From level 2, a value of this size is hashed once for its entry, its frame and its pointer (frames.ts). The number is
 * part of the format.
 */
export const HASHED_BYTES_MIN = 32 * 1024

export const NO_VALUES: readonly HashedValue[] = []

/** The entries of one `applied` record, in order. An entry that has a large value must be a `LoggedBody`. */
export type AppliedEntries = readonly (EntryBody | LoggedBody)[]

const NO_CHANGES: readonly EntryChange[] = []

/** Unlike the decoder of messages, it returns views instead of copies. */
const unpackr = new Unpackr({ useRecords: false, int64AsType: 'number', mapsAsObjects: true })

export const changesOf = (body: EntryBody): readonly EntryChange[] =>
  body.kind === 'write' ? body.operations! : NO_CHANGES

/** Returns the changes in a valid complete body (../../log/entry-codec.ts). Keys and values are views of `bytes`. */
export function changesIn(bytes: Uint8Array): readonly EntryChange[] {
  if (bytes.length === 0) return NO_CHANGES
  if (isOrdinaryKind(bytes[0])) return new EncodedWrite(new Block(bytes), 0, bytes.length).operations
  return changesOf(unpackr.unpack(bytes.subarray(1)) as EntryBody)
}

/** Hashes the values of a valid complete body that have at least `HASHED_BYTES_MIN`. */
export function hashValuesIn(body: Uint8Array): readonly HashedValue[] {
  if (body.length < HASHED_BYTES_MIN) return NO_VALUES
  const values: HashedValue[] = []
  const add = (start: number, end: number): void => {
    if (end - start >= HASHED_BYTES_MIN) values.push({ start, end, checksum: checksumOfRange(body, start, end) })
  }
  if (isOrdinaryKind(body[0])) forEachChange(body, 0, (_keyStart, _keyEnd, start, end) => add(start, end))
  else
    for (const change of changesIn(body)) {
      if (change.kind === 'del') continue
      const start = change.value.byteOffset - body.byteOffset
      add(start, start + change.value.length)
    }
  return values
}

/** False if all values of the entry are smaller than `valueBytesMin`. */
export function mayHaveLargeValue(body: EntryBody, valueBytesMin: number): boolean {
  if (body instanceof EncodedWrite) return body.length >= valueBytesMin
  return changesOf(body).some(change => change.kind === 'put' && change.value.length >= valueBytesMin)
}

/** @param value a view of `logged.bytes` */
export function pointerInto({ segment, offset, bytes, values }: LoggedBody, value: Uint8Array): Pointer {
  const start = value.byteOffset - bytes.byteOffset
  const checksum = values.find(hashed => hashed.start === start)?.checksum ?? checksumOf(value)
  return { segment, offset: offset + start, length: value.length, checksum }
}
