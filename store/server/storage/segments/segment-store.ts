/**
 * The interface to segments, which are numbered, append-only byte sequences.
 *
 * The write-ahead log is a chain of consecutively numbered segments. Value segments hold the values that the collector
 * has moved out of older segments. By default segments are files (segment-files.ts). With a storage plugin they are
 * database records (database-segments.ts).
 *
 * Pure.
 */
import { type Completion, completionOf } from '../base/completions.ts'
import type { WriteProgress } from '../base/large-writes.ts'

export interface SegmentAppender {
  /**
   * Appends at `offset`, which must be the end of the segment. With `sync`, the new bytes are durable when it
   * completes, but earlier bytes may not be.
   * @param progress given for a large write. An appender may ignore it.
   */
  write(offset: number, bytes: Uint8Array, sync: boolean, done: Completion, progress?: WriteProgress): void
  /** Makes every completed write durable. */
  sync(): Promise<void>
  close(): Promise<void>
}

/** `SegmentAppender.write` as a promise. */
export const appendTo = (appender: SegmentAppender, offset: number, bytes: Uint8Array, sync: boolean): Promise<void> =>
  completionOf(done => appender.write(offset, bytes, sync, done))

export interface SegmentStore {
  /**
   * Values of at least this size stay in their segments, and the database stores a pointer. It must never increase for
   * an existing directory, because the collector ignores smaller values.
   */
  readonly valueBytesMin: number
  /** The size of every segment, by number. */
  list(): Promise<Map<number, number>>
  /**
   * Creates a segment, or truncates it to `size`. The segment and its first `size` bytes are durable on return, except
   * for bytes whose sync has failed.
   */
  append(segment: number, size: number): Promise<SegmentAppender>
  /**
   * Overwrites a part of a segment with the bytes that were read from it, and makes them durable even if their sync has
   * failed before. A store needs no such method if it never returns those bytes.
   */
  rewrite?(segment: number, offset: number, bytes: Uint8Array): Promise<void>
  /** Fills `target` from an offset. Returns the number of bytes read, which is less only at the end of the segment. */
  read(segment: number, offset: number, target: Uint8Array): Promise<number>
  readSync?(segment: number, offset: number, target: Uint8Array): number
  /** The segment may reappear after a power loss, until the next call of `append` has returned. */
  remove(segment: number): Promise<void>
  close(): Promise<void>
}

/** Log segments are numbered from 1, and value segments from this number plus 1. */
export const VALUE_SEGMENTS = 2 ** 31

export const isLogSegment = (segment: number): boolean => segment < VALUE_SEGMENTS

/** A segment's file name, which error messages also use. */
export const segmentName = (segment: number): string =>
  `${String(segment % VALUE_SEGMENTS).padStart(6, '0')}.${isLogSegment(segment) ? 'wal' : 'values'}`

/** The inverse of `segmentName`. Returns undefined for any other name. */
export function parseSegmentName(name: string): number | undefined {
  const [, digits, kind] = /^(\d{6,10})\.(wal|values)$/.exec(name) ?? []
  const segment = Number(digits) + (kind === 'values' ? VALUE_SEGMENTS : 0)
  return digits !== undefined && segmentName(segment) === name ? segment : undefined
}
