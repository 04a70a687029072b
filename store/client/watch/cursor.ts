/**
 * The progress of a watch, and its encoding as a cursor: one log position for each watched partition.
 *
 * The first byte of a cursor names its format:
 *
 * 1. One varint per position. Only decoded.
 * 2. The same information, compressed. Used whenever it fits into CURSOR_LENGTH_MAX.
 * 3. Only the low bits of each position, and a checksum of the full positions. A cursor is of use only while the logs
 *    still reach back to it, so the high bits follow from the current end of each log. If a partition has advanced too
 *    far for that, the checksum does not match, and the result is WATCH_TOO_OLD.
 *
 * Pure.
 */
import { createHash } from 'node:crypto'
import { constants, deflateRawSync, inflateRawSync } from 'node:zlib'
import { ByteReader, writeVarint } from '../../../membership/base/index.ts'
import { checks } from '../../base/validation.ts'
import { StoreError } from '../../base/errors.ts'
import { FORMAT_VERSIONS } from '../../protocol/cluster/versions.ts'

const FORMATS = Object.freeze({ plain: 1, compressed: 2, truncated: FORMAT_VERSIONS.watchCursor })

/** Maximum length of a cursor for up to 2,048 partitions. It is half of the 8 KB that nginx allows for a header. */
const CURSOR_LENGTH_MAX = 4096
const CURSOR_BYTES_MAX = (CURSOR_LENGTH_MAX * 3) / 4
/** With 11 bits a cursor reaches back 2,047 entries per partition, which covers the default log of 1,024. */
const POSITION_BITS = Object.freeze({ min: 11, max: 40 })
const SCOPE_HASH_BYTES = 6
const CHECKSUM_BYTES = 12

/** A journal is replaced after this many steps, or after one step per partition if that is more. */
const JOURNAL_STEPS_MIN = 256

/** Identifies what is watched. A cursor of a different scope is rejected. */
export interface WatchScope {
  readonly clusterId: string
  readonly prefix: Uint8Array
  /** A shorter prefix that the streams use instead. The feed then skips the changes that lack the full prefix. */
  readonly streamPrefix?: Uint8Array
  /** Set for a worker whose streams carry wakes instead of changes. */
  readonly wakes?: true
  /** A single partition, or all partitions in order. */
  readonly partitions: readonly number[]
}

export interface WatchPlace {
  /** By index in the scope's partitions: the log index up to which all changes were delivered. */
  readonly positions: Float64Array
  /**
   * By the same index: how many changes of the next entry were delivered, if it was delivered in part. Several
   * partitions can have a skip, because a resumed watch may deliver other partitions before the rest of such an entry.
   */
  readonly skips: ReadonlyMap<number, number>
}

/** Returns the cursor for a place that was marked earlier. */
export type CursorMark = () => string

/**
 * Completes a cursor of format 3, given the current commit index of each partition.
 * @throws {StoreError} WATCH_TOO_OLD
 */
export type TruncatedPlace = (currentPositions: Float64Array) => WatchPlace

/** A place, and the steps since then. Each step is three numbers: index, position and skip. */
interface Journal {
  readonly base: WatchPlace
  readonly steps: number[]
}

function setSkip(skips: Map<number, number>, index: number, skip: number): void {
  if (skip > 0) skips.set(index, skip)
  else if (skips.size > 0) skips.delete(index)
}

/**
 * Tracks the place of a watch. Every event has a cursor, but few cursors are ever read. So a mark only records a length
 * of the journal, and the steps up to there are replayed when the cursor is needed.
 */
export class WatchProgress {
  /** The current positions. Only `advance` may change them. */
  readonly positions: Float64Array
  readonly #skips: Map<number, number>
  readonly #scope: WatchScope
  #journal: Journal

  constructor(scope: WatchScope, base: WatchPlace) {
    this.#scope = scope
    this.positions = base.positions.slice()
    this.#skips = new Map(base.skips)
    this.#journal = { base, steps: [] }
  }

  skipOf(index: number): number {
    return this.#skips.size === 0 ? 0 : (this.#skips.get(index) ?? 0)
  }

  /** Records that a partition was delivered up to `position`, plus the first `skip` changes of the next entry. */
  advance(index: number, position: number, skip = 0): void {
    if (this.#journal.steps.length >= 3 * Math.max(JOURNAL_STEPS_MIN, this.positions.length))
      this.#journal = { base: { positions: this.positions.slice(), skips: new Map(this.#skips) }, steps: [] }
    this.#journal.steps.push(index, position, skip)
    this.positions[index] = position
    setSkip(this.#skips, index, skip)
  }

  mark(): CursorMark {
    const { base, steps } = this.#journal
    const { length } = steps
    return () => {
      const place = { positions: base.positions.slice(), skips: new Map(base.skips) }
      for (let at = 0; at < length; at += 3) {
        place.positions[steps[at]!] = steps[at + 1]!
        setSkip(place.skips, steps[at]!, steps[at + 2]!)
      }
      return encodeCursor(this.#scope, place)
    }
  }
}

// Encoding

function varint(value: number): number[] {
  const bytes: number[] = []
  writeVarint(bytes, 0, value)
  return bytes
}

const encodeSkips = (skips: WatchPlace['skips']): number[] => [
  ...varint(skips.size),
  ...[...skips].sort(([a], [b]) => a - b).flatMap(([index, skip]) => [...varint(index), ...varint(skip)])
]

/**
 * Writes the lowest position, and then the offset of each position from it: first the lowest byte of every offset, then
 * the next byte of every offset, and so on. Positions tend to be similar, so this order compresses well.
 */
function packPositions(positions: Float64Array): Buffer {
  let [lowest, highest] = [Infinity, 0]
  for (const position of positions) [lowest, highest] = [Math.min(lowest, position), Math.max(highest, position)]
  let planes = 0
  for (let rest = highest - lowest; rest >= 1; rest /= 256) planes++
  const bytes = Buffer.alloc(planes * positions.length)
  for (let index = 0; index < positions.length; index++) {
    let offset = positions[index]! - lowest
    for (let plane = 0; plane < planes; plane++, offset = Math.floor(offset / 256))
      bytes[plane * positions.length + index] = offset % 256
  }
  return Buffer.concat([Buffer.from([...varint(lowest), planes]), bytes])
}

/** A program may save a cursor for every change. These settings take about 30 µs, a quarter of zlib's defaults. */
const COMPRESSION = Object.freeze({ strategy: constants.Z_RLE, windowBits: 10, memLevel: 4 })

function encodeCompressed({ clusterId, prefix, partitions }: WatchScope, { positions, skips }: WatchPlace): Buffer {
  const id = Buffer.from(clusterId)
  const head = [...varint(id.length), ...id, ...varint(prefix.length), ...prefix]
  head.push(...varint(partitions.length), ...varint(partitions[0]!), ...encodeSkips(skips))
  const body = deflateRawSync(Buffer.concat([Buffer.from(head), packPositions(positions)]), COMPRESSION)
  return Buffer.concat([Buffer.of(FORMATS.compressed), body])
}

const digest = (data: string | Uint8Array, length: number): Buffer =>
  createHash('sha256').update(data).digest().subarray(0, length)

const scopeHash = ({ clusterId, prefix, partitions }: WatchScope): Buffer =>
  digest(`${clusterId} ${Buffer.from(prefix).toString('hex')} ${partitions.length}`, SCOPE_HASH_BYTES)

function checksum(positions: Float64Array): Buffer {
  const bytes = Buffer.allocUnsafe(8 * positions.length)
  for (let index = 0; index < positions.length; index++) bytes.writeDoubleBE(positions[index]!, 8 * index)
  return digest(bytes, CHECKSUM_BYTES)
}

function encodeTruncated(scope: WatchScope, { positions, skips }: WatchPlace): Buffer {
  const bytes = [FORMATS.truncated, ...scopeHash(scope), ...checksum(positions), ...encodeSkips(skips)]
  const fitting = Math.floor((8 * (CURSOR_BYTES_MAX - bytes.length - 1)) / positions.length)
  const bits = Math.max(POSITION_BITS.min, Math.min(POSITION_BITS.max, fitting))
  bytes.push(bits)
  // The accumulator has at most 7 + POSITION_BITS.max bits, which a double holds exactly.
  let [accumulator, held] = [0, 0]
  for (const position of positions) {
    accumulator += (position % 2 ** bits) * 2 ** held
    for (held += bits; held >= 8; held -= 8, accumulator = Math.floor(accumulator / 256)) bytes.push(accumulator % 256)
  }
  if (held > 0) bytes.push(accumulator)
  return Buffer.from(bytes)
}

export function encodeCursor(scope: WatchScope, place: WatchPlace): string {
  const compressed = encodeCompressed(scope, place)
  const truncated = compressed.length > CURSOR_BYTES_MAX ? encodeTruncated(scope, place) : compressed
  return (truncated.length < compressed.length ? truncated : compressed).toString('base64url')
}

// Decoding

const { fail } = checks(
  problem => new StoreError('STORE_INVALID_OPTIONS', `since is not a cursor of this watch: ${problem}`)
)

class CursorReader extends ByteReader {
  constructor(bytes: Buffer) {
    super(bytes, () => fail('it is incomplete'))
  }

  override varint(): number {
    const value = super.varint(Infinity)
    return Number.isSafeInteger(value) ? value : fail('a position is out of range')
  }

  skips(partitions: number): Map<number, number> {
    const skips = new Map<number, number>()
    for (let left = this.varint(), previous = -1; left > 0; left--) {
      const [index, skip] = [this.varint(), this.varint()]
      if (index <= previous || index >= partitions || skip === 0) return fail('a partition is out of range')
      skips.set((previous = index), skip)
    }
    return skips
  }

  end(): void {
    if (this.left > 0) fail('it is too long')
  }
}

function inflate(body: Buffer, { clusterId, prefix, partitions }: WatchScope): Buffer | undefined {
  // Room for a position and a skip per partition. This bounds the memory that an invalid cursor can take.
  const maxOutputLength = 4 * clusterId.length + prefix.length + 64 + 24 * partitions.length
  try {
    const { buffer, engine } = inflateRawSync(body, { info: true, maxOutputLength }) as unknown as {
      buffer: Buffer
      engine: { bytesWritten: number }
    }
    return engine.bytesWritten === body.length ? buffer : undefined
  } catch {
    return undefined
  }
}

function decodeExact(
  reader: CursorReader,
  { clusterId, prefix, partitions }: WatchScope,
  isPlain: boolean
): WatchPlace {
  if (Buffer.from(reader.bytes(reader.varint())).toString() !== clusterId) return fail('it belongs to another cluster')
  if (Buffer.compare(reader.bytes(reader.varint()), prefix) !== 0) return fail('it belongs to another prefix')
  if (reader.varint() !== partitions.length || reader.varint() !== partitions[0])
    return fail('it covers other partitions')
  const skips = reader.skips(partitions.length)
  const positions = new Float64Array(partitions.length)
  if (isPlain) for (const index of positions.keys()) positions[index] = reader.varint()
  else {
    positions.fill(reader.varint())
    const planes = reader.byte()
    for (let plane = 0, factor = 1; plane < planes; plane++, factor *= 256)
      for (const index of positions.keys()) positions[index]! += reader.byte() * factor
    if (!positions.every(Number.isSafeInteger)) return fail('a position is out of range')
  }
  reader.end()
  return { positions, skips }
}

function decodeTruncated(reader: CursorReader, scope: WatchScope): TruncatedPlace {
  if (!scopeHash(scope).equals(reader.bytes(SCOPE_HASH_BYTES))) return fail('it belongs to another cluster or prefix')
  const expected = reader.bytes(CHECKSUM_BYTES)
  const skips = reader.skips(scope.partitions.length)
  const bits = reader.byte()
  if (bits < POSITION_BITS.min || bits > POSITION_BITS.max) return fail('it is malformed')
  const modulus = 2 ** bits
  let [accumulator, held] = [0, 0]
  const lowBits = scope.partitions.map(() => {
    for (; held < bits; held += 8) accumulator += reader.byte() * 2 ** held
    const low = accumulator % modulus
    accumulator = Math.floor(accumulator / modulus)
    held -= bits
    return low
  })
  reader.end()
  return currentPositions => {
    const positions = currentPositions.map(
      (end, index) => end - (((end % modulus) - lowBits[index]! + modulus) % modulus)
    )
    if (checksum(positions).equals(expected)) return { positions, skips }
    throw new StoreError(
      'WATCH_TOO_OLD',
      `the cursor is too old: it reaches back at most ${modulus - 1} writes in each partition`
    )
  }
}

/** @throws {StoreError} STORE_INVALID_OPTIONS if the cursor is malformed, or belongs to another scope */
export function decodeCursor(cursor: string, scope: WatchScope): WatchPlace | TruncatedPlace {
  const bytes = Buffer.from(cursor, 'base64url')
  if (cursor === '' || bytes.toString('base64url') !== cursor) return fail('it is malformed')
  const body = bytes.subarray(1)
  switch (bytes[0]) {
    case FORMATS.plain:
      return decodeExact(new CursorReader(body), scope, true)
    case FORMATS.compressed: {
      const inflated = inflate(body, scope) ?? fail('it is incomplete, or belongs to another watch')
      return decodeExact(new CursorReader(inflated), scope, false)
    }
    case FORMATS.truncated:
      return decodeTruncated(new CursorReader(body), scope)
    default:
      return fail('its format is unknown')
  }
}
