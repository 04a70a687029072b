/**
 * The prefix of an index, in which `{*}` stands for any tag.
 *
 * Pure.
 */
import { asBuffer } from '../../../membership/base/index.ts'
import { routingKey } from '../../../ring/index.ts'
import { isInternalKey } from '../records/internal-keys.ts'
import { isWithin, type KeyRange, prefixEnd } from '../records/key-range.ts'
import { WIRE_LIMITS } from '../records/wire-limits.ts'

const ANY_TAG = '{*}'
const CLOSE_BRACE = 0x7d

/** The text that decides a key's partition: that in its first braces, or else the whole key. */
export const tagOf = (key: string): string => routingKey(key)

/** Returns what is wrong with a prefix, as the end of a sentence about it. */
export function prefixProblem(prefix: unknown): string | undefined {
  if (typeof prefix !== 'string' || !prefix.isWellFormed() || Buffer.byteLength(prefix) > WIRE_LIMITS.keyBytesMax)
    return 'must be the text that its keys begin with'
  if (prefix.includes(ANY_TAG) && prefix.lastIndexOf(ANY_TAG) !== prefix.indexOf('{'))
    return 'may have {*} only as its first braces, where a key has its tag'
  return undefined
}

export class IndexPrefix {
  readonly text: string
  /** The text before `{*}`, or all of it. */
  readonly head: string
  /** Contains all keys with the prefix. With `{*}`, it contains others too. */
  readonly range: KeyRange
  /** The text after `{*}`. */
  readonly #tail: Buffer | undefined

  /** @param text has no `prefixProblem` */
  constructor(text: string) {
    const [head = '', tail] = text.split(ANY_TAG)
    const from = Buffer.from(tail === undefined ? head : `${head}{`)
    this.text = text
    this.head = head
    this.range = { from, to: prefixEnd(from) }
    this.#tail = tail === undefined ? undefined : Buffer.from(tail)
  }

  /** True if the prefix has `{*}`. */
  get isPerTag(): boolean {
    return this.#tail !== undefined
  }

  /** What the keys of one tag begin with. */
  filled(tag: string): string {
    return this.#tail === undefined ? this.text : `${this.head}{${tag}}${this.#tail.toString()}`
  }

  covers(key: Uint8Array): boolean {
    if (!isWithin(key, this.range) || isInternalKey(key)) return false
    const tail = this.#tail
    if (tail === undefined) return true
    const tagAt = this.range.from.length
    const tailAt = key.indexOf(CLOSE_BRACE, tagAt) + 1
    const end = tailAt + tail.length
    return tailAt > tagAt + 1 && end <= key.length && asBuffer(key).compare(tail, 0, tail.length, tailAt, end) === 0
  }
}
