/**
 * Turns a stored value into the columns of a record. It accepts any bytes, so no value can fail an index (rule I9).
 *
 * Pure.
 */
import { isUtf8 } from 'node:buffer'
import { asBuffer } from '../../../../membership/base/index.ts'
import { isArrayType } from '../../../protocol/indexes/declaration.ts'
import { INDEX_LIMITS } from '../../../protocol/indexes/limits.ts'
import { type Cell, cellOf, type Scalar } from '../../../protocol/indexes/order.ts'
import { isOfType } from '../../../protocol/indexes/query.ts'
import { recordWords } from '../../../protocol/indexes/words.ts'
import type { Field, Layout } from './layout.ts'
import { joinWords } from './rank.ts'
import type { Pace, Steps } from './steps.ts'

/** What the entries and the postings of a record are made from. */
export interface Columns {
  /** One for each field of the layout. */
  readonly fields: readonly Cell[]
  /** In the form of `joinWords`, or null if the index has no search. */
  readonly words: string | null
}

export interface Reading {
  /** Undefined if the key is left out. */
  readonly columns: Columns | undefined
  /** Why the key is invalid. It quotes nothing of the value. */
  readonly reason: string | undefined
}

type JsonObject = Readonly<Record<string, unknown>>

/** Splitting text into words costs about this many times as much as reading it. */
const SPLITTING_COST = 16

export function* readRecord(layout: Layout, key: Uint8Array, bytes: Uint8Array, pace: Pace): Steps<Reading> {
  if (!isUtf8(key)) return { columns: undefined, reason: 'the key is not UTF-8' }
  const value = parseObject(bytes)
  if (value === undefined) return { columns: undefined, reason: 'the value is not a JSON object' }
  let reason: string | undefined
  const fields = layout.fields.map(field => {
    const found = valueAt(value, field.path)
    const problem = found === null ? undefined : problemOf(field, found)
    if (problem === undefined) return columnOf(found as Scalar | Scalar[])
    reason ??= `'${field.name}' ${problem}`
    return null
  })
  if (layout.searchPaths.length === 0) return { columns: { fields, words: null }, reason }

  const words: string[] = []
  for (const path of layout.searchPaths) {
    const text = textIn(valueAt(value, path))
    if (text === undefined) reason ??= `'${path.join('.')}' is neither a string nor an array of strings`
    let own = ''
    for (const portion of recordWords(text ?? '')) {
      own += portion
      if (pace.spend(0, SPLITTING_COST * portion.length)) yield 'working'
    }
    words.push(own)
  }
  return { columns: { fields, words: joinWords(words) }, reason }
}

const isObject = (value: unknown): value is JsonObject =>
  typeof value === 'object' && value !== null && !Array.isArray(value)

function parseObject(bytes: Uint8Array): JsonObject | undefined {
  if (!isUtf8(bytes)) return undefined
  try {
    const value: unknown = JSON.parse(asBuffer(bytes).toString())
    return isObject(value) ? value : undefined
  } catch (error) {
    if (error instanceof SyntaxError) return undefined
    throw error
  }
}

/** Returns null if there is none. */
function valueAt(root: JsonObject, path: readonly string[]): unknown {
  let value: unknown = root
  for (const name of path) {
    if (!isObject(value) || !Object.hasOwn(value, name)) return null
    value = value[name]
  }
  return value
}

function problemOf({ type }: Field, value: unknown): string | undefined {
  const { elementsMax, stringBytesMax } = INDEX_LIMITS
  const elements = Array.isArray(value) ? (value as unknown[]) : [value]
  if (elements.length === 0) return undefined
  if (Array.isArray(value) !== isArrayType(type)) return `is not a ${type}`
  if (elements.length > elementsMax) return `has more than ${elementsMax} elements`
  for (const element of elements) {
    if (!isOfType(element, type)) return `is not a ${type}`
    // A UTF-16 unit takes at most three bytes.
    if (
      typeof element === 'string' &&
      3 * element.length > stringBytesMax &&
      Buffer.byteLength(element) > stringBytesMax
    )
      return `has a string of more than ${stringBytesMax} bytes`
  }
  return undefined
}

function columnOf(value: Scalar | Scalar[]): Cell {
  if (!Array.isArray(value)) return cellOf(value)
  return value.length === 0 ? null : JSON.stringify([...new Set(value.map(cellOf))])
}

function textIn(value: unknown): string | undefined {
  if (value === null) return ''
  if (typeof value === 'string') return value
  return Array.isArray(value) && value.every(element => typeof element === 'string') ? value.join(' ') : undefined
}
