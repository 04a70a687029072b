/**
 * The 32-bit and 64-bit xxHash (Y. Collet), usable as soon as this module is imported.
 *
 * The WebAssembly of `xxhash-wasm` compiles asynchronously. Until it is ready, and in processes without WebAssembly, a
 * JavaScript implementation is used. A top-level await would prevent `require()` from loading the package.
 *
 * Pure: both implementations give the same results on every platform.
 */
import loadXxhash from 'xxhash-wasm'

interface Hashes {
  h64(text: string, seed?: bigint): bigint
  h64Raw(bytes: Uint8Array, seed?: bigint): bigint
  h32Raw(bytes: Uint8Array, seed?: number): number
}

/** Up to this many bytes, JavaScript is faster than a view and a call into WebAssembly. */
const SHORT_BYTES = 128

const P1 = 0x9e37_79b1 | 0
const P2 = 0x85eb_ca77 | 0
const P3 = 0xc2b2_ae3d | 0
const P4 = 0x27d4_eb2f
const P5 = 0x1656_67b1
const PRIMES_64 = [
  0x9e37_79b1_85eb_ca87n,
  0xc2b2_ae3d_27d4_eb4fn,
  0x1656_67b1_9e37_79f9n,
  0x85eb_ca77_c2b2_ae63n,
  0x27d4_eb2f_1656_67c5n
] as const

const rotate32 = (value: number, bits: number): number => (value << bits) | (value >>> (32 - bits))
const wrap64 = (value: bigint): bigint => BigInt.asUintN(64, value)
const rotate64 = (value: bigint, bits: bigint): bigint => wrap64((value << bits) | (value >> (64n - bits)))

const wordAt = (bytes: Uint8Array, at: number): number =>
  bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)
const round32 = (lane: number, word: number): number => Math.imul(rotate32((lane + Math.imul(word, P2)) | 0, 13), P1)

function portable32(bytes: Uint8Array, start: number, end: number, seed: number): number {
  let hash = (seed + P5) | 0
  let at = start
  if (end - start >= 16) {
    let a = (seed + P1 + P2) | 0
    let b = (seed + P2) | 0
    let c = seed | 0
    let d = (seed - P1) | 0
    for (; at + 16 <= end; at += 16) {
      a = round32(a, wordAt(bytes, at))
      b = round32(b, wordAt(bytes, at + 4))
      c = round32(c, wordAt(bytes, at + 8))
      d = round32(d, wordAt(bytes, at + 12))
    }
    hash = (rotate32(a, 1) + rotate32(b, 7) + rotate32(c, 12) + rotate32(d, 18)) | 0
  }
  hash = (hash + end - start) | 0
  for (; at + 4 <= end; at += 4) hash = Math.imul(rotate32((hash + Math.imul(wordAt(bytes, at), P3)) | 0, 17), P4)
  for (; at < end; at++) hash = Math.imul(rotate32((hash + Math.imul(bytes[at]!, P5)) | 0, 11), P1)
  hash = Math.imul(hash ^ (hash >>> 15), P2)
  hash = Math.imul(hash ^ (hash >>> 13), P3)
  return (hash ^ (hash >>> 16)) >>> 0
}

function portable64(bytes: Uint8Array, seed = 0n): bigint {
  const [p1, p2, p3, p4, p5] = PRIMES_64
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  const round = (lane: bigint, input: bigint): bigint => wrap64(rotate64(wrap64(lane + input * p2), 31n) * p1)
  let hash = wrap64(seed + p5)
  let at = 0
  if (bytes.length >= 32) {
    const lanes = [wrap64(seed + p1 + p2), wrap64(seed + p2), wrap64(seed), wrap64(seed - p1)]
    for (; at + 32 <= bytes.length; at += 32) {
      for (let lane = 0; lane < 4; lane++) lanes[lane] = round(lanes[lane]!, view.getBigUint64(at + lane * 8, true))
    }
    const [a, b, c, d] = lanes as [bigint, bigint, bigint, bigint]
    hash = wrap64(rotate64(a, 1n) + rotate64(b, 7n) + rotate64(c, 12n) + rotate64(d, 18n))
    for (const lane of lanes) hash = wrap64((hash ^ round(0n, lane)) * p1 + p4)
  }
  hash = wrap64(hash + BigInt(bytes.length))
  for (; at + 8 <= bytes.length; at += 8)
    hash = wrap64(rotate64(hash ^ round(0n, view.getBigUint64(at, true)), 27n) * p1 + p4)
  if (at + 4 <= bytes.length) {
    hash = wrap64(rotate64(hash ^ wrap64(BigInt(view.getUint32(at, true)) * p1), 23n) * p2 + p3)
    at += 4
  }
  for (; at < bytes.length; at++) hash = wrap64(rotate64(hash ^ wrap64(BigInt(bytes[at]!) * p5), 11n) * p1)
  hash = wrap64((hash ^ (hash >> 33n)) * p2)
  hash = wrap64((hash ^ (hash >> 29n)) * p3)
  return hash ^ (hash >> 32n)
}

/** The implementation in plain JavaScript. Exported for tests, which compare it with the WebAssembly. */
export const PORTABLE_HASHES: Hashes = {
  h64: (text, seed) => portable64(new TextEncoder().encode(text), seed),
  h64Raw: portable64,
  h32Raw: (bytes, seed = 0) => portable32(bytes, 0, bytes.length, seed)
}

let hashes = PORTABLE_HASHES

/** Resolves once the WebAssembly is in use, if it is available. Only the speed differs, so waiting is optional. */
export const wasmLoaded: Promise<void> = (async () => {
  // Without WebAssembly (`node --jitless`) the JavaScript functions stay in use.
  if ('WebAssembly' in globalThis) hashes = await loadXxhash()
})()

/** xxh64 of a text as UTF-8. */
export const h64 = (text: string, seed?: bigint): bigint => hashes.h64(text, seed)

/** xxh64 of bytes. */
export const h64Raw = (bytes: Uint8Array, seed?: bigint): bigint => hashes.h64Raw(bytes, seed)

/** xxh32 of bytes. */
export const h32Raw = (bytes: Uint8Array, seed?: number): number => hashes.h32Raw(bytes, seed)

/** xxh32 of `bytes[start..end)`. A short range needs no allocation. */
export const h32Range = (bytes: Uint8Array, start: number, end: number, seed: number): number =>
  end - start <= SHORT_BYTES
    ? portable32(bytes, start, end, seed)
    : hashes.h32Raw(end - start === bytes.length ? bytes : bytes.subarray(start, end), seed >>> 0)
