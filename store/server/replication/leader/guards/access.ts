/**
 * The keys and ranges that a request reads and writes, and whether two requests conflict. An increment conflicts like a
 * write, except with other increments (rule X17).
 *
 * Nearly all requests have a key or two in a partition, and are compared with a few others, with which they have no
 * key in common. So each key sets one bit of a mask, and only if two masks overlap are the keys compared: as bytes, or
 * for a long list, in a set of their texts.
 *
 * Pure.
 */
import { keyFingerprint } from '../../../log/fingerprint.ts'
import type { IncrementStep, TransactionStep } from '../../../../protocol/client-messages.ts'
import { isBelow, isWithin, type KeyRange, keyText } from '../../../../protocol/records/key-range.ts'

/** A list of up to this many keys is searched without a set. */
const SEARCHED_MAX = 8
/** V8 stores a mask of this many bits as a small integer. */
const MASK_BITS = 30
const ALL_BITS = 2 ** MASK_BITS - 1
/** The bit of a key depends on this many of its last bytes. */
const HASHED_BYTES_MAX = 16

const bitOf = (key: Uint8Array): number =>
  1 << (keyFingerprint(key, Math.max(0, key.length - HASHED_BYTES_MAX)) % MASK_BITS)

class KeyList {
  readonly keys: Uint8Array[]
  /** The texts of the first `#indexed` keys. */
  #texts: Set<string> | undefined
  #indexed = 0

  constructor(first: Uint8Array) {
    this.keys = [first]
  }

  has(key: Uint8Array): boolean {
    const { keys } = this
    if (keys.length <= SEARCHED_MAX) {
      for (const own of keys) if (isSame(own, key)) return true
      return false
    }
    const texts = (this.#texts ??= new Set())
    while (this.#indexed < keys.length) texts.add(keyText(keys[this.#indexed++]!))
    return texts.has(keyText(key))
  }

  intersects(other: KeyList): boolean {
    if (this.keys.length > other.keys.length) return other.intersects(this)
    for (const key of this.keys) if (other.has(key)) return true
    return false
  }
}

/** Compares from the end, where keys with a common prefix differ. */
function isSame(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) return false
  for (let at = a.length - 1; at >= 0; at--) if (a[at] !== b[at]) return false
  return true
}

/** It keeps the keys that it is given, which must not change afterwards. */
export class Access {
  /** The sum of the absolute values of its increments. */
  addsAtMost = 0
  /** Invariant: each has the bits of its keys, and counters count as written. A range sets all bits. */
  #writeMask = 0
  #readMask = 0
  #writes: KeyList | undefined
  #counters: KeyList | undefined
  #reads: KeyList | undefined
  #ranges: KeyRange[] | undefined

  static of(steps: readonly TransactionStep[]): Access {
    const access = new Access()
    for (const step of steps) {
      if (step.kind === 'checkRange') access.readRange({ from: step.key, to: step.to })
      else if (step.kind === 'check') access.#read(step.key)
      else if (step.kind === 'increment') access.#increment(step)
      else access.write(step.key)
    }
    return access
  }

  write(key: Uint8Array): void {
    this.#writeMask |= bitOf(key)
    if (this.#writes === undefined) this.#writes = new KeyList(key)
    else this.#writes.keys.push(key)
  }

  #increment({ key, by }: IncrementStep): void {
    this.addsAtMost += Math.abs(by)
    this.#writeMask |= bitOf(key)
    if (this.#counters === undefined) this.#counters = new KeyList(key)
    else this.#counters.keys.push(key)
  }

  #read(key: Uint8Array): void {
    this.#readMask |= bitOf(key)
    if (this.#reads === undefined) this.#reads = new KeyList(key)
    else this.#reads.keys.push(key)
  }

  read(keys: readonly Uint8Array[]): this {
    for (const key of keys) this.#read(key)
    return this
  }

  readRange(range: KeyRange): this {
    if (!isBelow(range.from, range.to)) return this
    this.#readMask = ALL_BITS
    this.#ranges ??= []
    this.#ranges.push(range)
    return this
  }

  /** True if it increments a key that the other reads or writes. */
  incrementsKeyOf(other: Access): boolean {
    const counters = this.#counters
    return counters !== undefined && (other.#writes?.intersects(counters) === true || other.#readsAnyOf(counters))
  }

  /** True if it reads the key or the whole range of a check. */
  covers(step: TransactionStep): boolean {
    if (step.kind !== 'checkRange') return this.#reads?.has(step.key) === true
    return (this.#ranges ?? []).some(
      range => isWithin(step.key, range) && (range.to === null || (step.to !== null && !isBelow(range.to, step.to)))
    )
  }

  conflictsWith(other: Access): boolean {
    if (((this.#writeMask & (other.#writeMask | other.#readMask)) | (this.#readMask & other.#writeMask)) === 0)
      return false
    if (this.#writes !== undefined && other.#writes?.intersects(this.#writes) === true) return true
    return this.#disturbs(other) || other.#disturbs(this)
  }

  /** True if it changes what the other reads, or increments what the other writes. */
  #disturbs(other: Access): boolean {
    return other.#readsAnyOf(this.#writes) || this.incrementsKeyOf(other)
  }

  #readsAnyOf(list: KeyList | undefined): boolean {
    if (list === undefined) return false
    if (this.#reads?.intersects(list) === true) return true
    return this.#ranges?.some(range => list.keys.some(key => isWithin(key, range))) === true
  }
}
