/**
 * The map that a cluster must agree with, and the random keys and values that fill it.
 *
 * The keys are drawn once and sorted, so a key is an index and a range is a pair of indexes. A value is stored as its
 * recipe, so a copy of the map is cheap even if its values take hundreds of megabytes.
 *
 * Pure.
 */
import type { SeededRandom } from '../../../membership/environment/seeded-random.ts'

export interface Value {
  /** The number of the write. The value begins with it, which tells an old value from a damaged one. */
  readonly write: number
  readonly bytes: number
  readonly ttlMs: number | undefined
}

/** The value of each key at one moment. */
export type Contents = readonly (Value | undefined)[]

export interface Change {
  readonly index: number
  /** Undefined for a deletion. */
  readonly value: Value | undefined
}

/** The keys from index `from` up to, but not including, index `to`. */
export interface Span {
  readonly from: number
  readonly to: number
}

export const PREFIXES = Object.freeze(['a', 'doc/', 'doc/draft/', 'session:', 'user/', 'z'])
/** No run lasts this long, so a key with this TTL must stay. */
const LONG_TTL_MS = 30 * 86_400_000
const NOISE_BYTES = 4 * 1024 * 1024
const WRITE_NUMBER_BYTES = 4
/** LMDB accepts keys of 4,013 bytes, including the prefix. */
const KEY_BYTES_MAX = 4000
const VALUE_BYTES = Object.freeze({ short: 300, long: 8192, huge: 1024 * 1024 })
const HUGE_VALUE_SHARE = 0.0005

/** An integer in [low, high), for which each order of magnitude is equally likely. */
export const logUniform = (random: SeededRandom, low: number, high: number): number =>
  Math.floor(low * (high / low) ** random.next())

export class Model {
  readonly keys: readonly Buffer[]
  readonly contents: (Value | undefined)[]
  /** Keys and values are slices of these random bytes, so that no engine can compress them. */
  readonly #noise: Buffer
  readonly #longValueShare: number
  #writes = 0

  /** Draws keys until they would take `bytes` with their values. The seed sets the shares of long keys and values. */
  constructor(random: SeededRandom, bytes: number) {
    this.#noise = Buffer.alloc(NOISE_BYTES + VALUE_BYTES.huge)
    for (let at = 0; at < this.#noise.length; at += 4) this.#noise.writeUInt32BE(random.word(), at)
    this.#longValueShare = random.between(0.05, 0.4)
    const longKeyShare = random.between(0.2, 0.8)
    const keys: Buffer[] = []
    for (let total = 0; total < bytes;) {
      const start = random.below(NOISE_BYTES)
      const length = random.chance(longKeyShare) ? 1 + random.below(KEY_BYTES_MAX) : logUniform(random, 1, 64)
      keys.push(Buffer.concat([Buffer.from(random.pick(PREFIXES)), this.#noise.subarray(start, start + length)]))
      total += length + this.#valueBytes(random)
    }
    this.keys = keys.sort(Buffer.compare).filter((key, index) => index === 0 || !key.equals(keys[index - 1]!))
    this.contents = this.keys.map(() => undefined)
  }

  #valueBytes(random: SeededRandom): number {
    const { short, long, huge } = VALUE_BYTES
    if (random.chance(HUGE_VALUE_SHARE)) return logUniform(random, long, huge)
    return random.chance(this.#longValueShare) ? logUniform(random, short, long) : random.below(short)
  }

  newValue(random: SeededRandom, ttlMs = random.chance(0.05) ? LONG_TTL_MS : undefined): Value {
    return { write: ++this.#writes, bytes: this.#valueBytes(random), ttlMs }
  }

  bytesOf({ write, bytes }: Value): Buffer {
    const start = (Math.imul(write, 0x9e3779b1) >>> 0) % NOISE_BYTES
    const value = Buffer.from(this.#noise.subarray(start, start + bytes))
    if (bytes >= WRITE_NUMBER_BYTES) value.writeUInt32BE(write)
    return value
  }

  matches(found: Buffer | undefined, value: Value | undefined): boolean {
    return found === undefined || value === undefined ? found === value : found.equals(this.bytesOf(value))
  }

  /** @throws {Error} unless `found` is one of the `allowed` values of the key */
  require(reader: string, index: number, found: Buffer | undefined, ...allowed: (Value | undefined)[]): void {
    if (allowed.some(value => this.matches(found, value))) return
    const write = found !== undefined && found.length >= WRITE_NUMBER_BYTES ? found.readUInt32BE() : 'unknown'
    const expected = allowed.map(value => (value ? `write ${value.write} (${value.bytes} bytes)` : 'nothing'))
    const actual = found === undefined ? 'nothing' : `write ${write} (${found.length} bytes)`
    throw new Error(`${reader} returned ${actual} for ${this.describe(index)}, instead of ${expected.join(' or ')}`)
  }

  describe(index: number): string {
    const key = this.keys[index]!
    return `key ${index} (${key.length} bytes, 0x${key.toString('hex', 0, 16)})`
  }

  sizeOf({ index, value }: Change): number {
    return this.keys[index]!.length + (value?.bytes ?? 0)
  }

  apply(changes: readonly Change[]): void {
    for (const { index, value } of changes) this.contents[index] = value
  }

  /** The size of the records of an earlier moment that have since been overwritten or deleted. */
  bytesChangedSince(moment: Contents): number {
    return moment.reduce(
      (sum, value, index) => (value && value !== this.contents[index] ? sum + this.sizeOf({ index, value }) : sum),
      0
    )
  }

  get all(): Span {
    return { from: 0, to: this.keys.length }
  }

  /** A span of at least one key, and at most the given share of all keys. */
  randomSpan(random: SeededRandom, shareMax: number): Span {
    const length = logUniform(random, 1, this.keys.length * shareMax)
    const from = random.below(this.keys.length - length + 1)
    return { from, to: from + length }
  }

  /** Range options that select the span. Each bound is inclusive or exclusive at random. */
  boundsOf(random: SeededRandom, { from, to }: Span): { gt?: Buffer; gte?: Buffer; lt?: Buffer; lte?: Buffer } {
    const { keys } = this
    const lower = from === 0 ? {} : random.chance(0.5) ? { gte: keys[from]! } : { gt: keys[from - 1]! }
    const upper = to === keys.length ? {} : random.chance(0.5) ? { lte: keys[to - 1]! } : { lt: keys[to]! }
    return { ...lower, ...upper }
  }
}

export const indexesOf = ({ from, to }: Span): number[] => Array.from({ length: to - from }, (_, at) => from + at)

export const presentIn = (contents: Contents, span: Span): number[] =>
  indexesOf(span).filter(index => contents[index] !== undefined)
