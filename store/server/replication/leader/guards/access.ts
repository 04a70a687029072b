/**
 * The keys and ranges that a request reads and writes, and whether two requests conflict.
 *
 * Nearly all requests have a key or two in a partition, and are compared with a few others. So keys are compared as
 * bytes, and only a long list gets a set of their texts.
 *
 * Pure.
 */
import type { TransactionStep } from '../../../../protocol/client-messages.ts'
import { isBelow, isWithin, type KeyRange, keyText } from '../../../../protocol/records/key-range.ts'

/** A list of up to this many keys is searched without a set. */
const SEARCHED_MAX = 8

class KeyList {
  readonly keys: Uint8Array[] = []
  /** The texts of the first `#indexed` keys. */
  #texts: Set<string> | undefined
  #indexed = 0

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
  #writes: KeyList | undefined
  #reads: KeyList | undefined
  #ranges: KeyRange[] | undefined

  static of(steps: readonly TransactionStep[]): Access {
    const access = new Access()
    for (const step of steps) {
      if (step.kind === 'checkRange') access.readRange({ from: step.key, to: step.to })
      else if (step.kind === 'check') access.read([step.key])
      else access.write(step.key)
    }
    return access
  }

  write(key: Uint8Array): void {
    this.#writes ??= new KeyList()
    this.#writes.keys.push(key)
  }

  read(keys: readonly Uint8Array[]): this {
    for (const key of keys) (this.#reads ??= new KeyList()).keys.push(key)
    return this
  }

  readRange(range: KeyRange): this {
    if (isBelow(range.from, range.to)) (this.#ranges ??= []).push(range)
    return this
  }

  /** True if it reads the key or the whole range of a check. */
  covers(step: TransactionStep): boolean {
    if (step.kind !== 'checkRange') return this.#reads?.has(step.key) === true
    return (this.#ranges ?? []).some(
      range => isWithin(step.key, range) && (range.to === null || (step.to !== null && !isBelow(range.to, step.to)))
    )
  }

  conflictsWith(other: Access): boolean {
    if (this.#writes !== undefined && other.#writes?.intersects(this.#writes) === true) return true
    return this.#writesIntoReads(other) || other.#writesIntoReads(this)
  }

  #writesIntoReads(other: Access): boolean {
    const writes = this.#writes
    if (writes === undefined) return false
    if (other.#reads?.intersects(writes) === true) return true
    return other.#ranges?.some(range => writes.keys.some(key => isWithin(key, range))) === true
  }
}
