/**
 * The records of the large data benchmarks: hashed 14-byte keys and incompressible 1,000-byte values. The Go driver
 * generates the same records.
 */
import { randomBytes } from 'node:crypto'

export const KEY_BYTES = 14
export const VALUE_BYTES = 1000
export const RECORD_BYTES = KEY_BYTES + VALUE_BYTES
export const LARGE_VALUE_BYTES = 1_000_000
export const BATCH_RECORDS = 1000
/** The number of batches in flight during a bulk load. */
export const BATCH_CONCURRENCY = 4

const NOISE_BYTES = 16 * 2 ** 20
const ZIPFIAN_EXPONENT = 0.99

let noise: Buffer | undefined

export const randomBelow = (count: number): number => Math.floor(Math.random() * count)

/** A slice of random bytes, which costs nothing to generate. */
export function randomValue(bytes = VALUE_BYTES): Buffer {
  noise ??= randomBytes(NOISE_BYTES)
  const offset = randomBelow(NOISE_BYTES - bytes)
  return noise.subarray(offset, offset + bytes)
}

/**
 * Scatters consecutive indexes over the key space. Each step is a bijection on 32 bits, so no two indexes have the same
 * key.
 */
export function keyOf(index: number): string {
  let hash = Math.imul(index + 1, 0x9e3779b1)
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b)
  return `user${String((hash ^ (hash >>> 13)) >>> 0).padStart(10, '0')}`
}

/** Puts zeros between a prefix and a name, if the key would be shorter than `bytes`. */
export const paddedKey = (prefix: string, name: string, bytes: number): string =>
  prefix + name.padStart(bytes - prefix.length, '0')

/** The indexes of the batch that begins at `first`, below `end`. */
export function indexesFrom(first: number, end: number, batchRecords = BATCH_RECORDS): number[] {
  return Array.from({ length: Math.min(batchRecords, end - first) }, (_, offset) => first + offset)
}

/**
 * Returns a generator of ranks below `count`, in which the frequency of a rank is proportional to (rank + 1) ^ -0.99.
 */
export function zipfian(count: number): () => number {
  const cumulative = new Float64Array(count)
  let total = 0
  for (let rank = 0; rank < count; rank++) cumulative[rank] = total += (rank + 1) ** -ZIPFIAN_EXPONENT
  return () => {
    const target = Math.random() * total
    let first = 0
    for (let last = count - 1; first < last;) {
      const middle = (first + last) >>> 1
      if (cumulative[middle]! >= target) last = middle
      else first = middle + 1
    }
    return first
  }
}
