/**
 * Describes a query for the log and for status, without its values.
 *
 * Pure.
 */
import { asBuffer } from '../../../../membership/base/index.ts'
import { StoreError } from '../../../base/errors.ts'
import {
  type Declaration,
  isArrayType,
  KEY_FIELD,
  orderOf,
  TAG_FIELD,
  termText,
  typeOf
} from '../../../protocol/indexes/declaration.ts'
import { INDEX_LIMITS } from '../../../protocol/indexes/limits.ts'
import {
  type AggregateQuery,
  decodeQuery,
  type FindQuery,
  type Query,
  RANK_FIELD
} from '../../../protocol/indexes/query.ts'
import type { QueryShape } from '../calls.ts'

/** A larger query is not described, because this runs in the node's thread. */
const INPUT_BYTES_MAX = 256 * 1024

export function describeQuery(declaration: Declaration, input: Uint8Array): QueryShape {
  const query = input.length > INPUT_BYTES_MAX ? undefined : validQuery(declaration, input)
  if (query === undefined || query.kind === 'status') return { fields: [] }
  const others = query.kind === 'find' ? query.order.map(({ field }) => field) : [...query.groupBy, ...query.sum]
  const fields = new Set([
    ...query.conditions.map(({ field }) => field),
    ...others.filter(field => field !== KEY_FIELD && field !== RANK_FIELD)
  ])
  return { fields: [...fields], by: query.words === undefined ? missingBy(declaration, query) : undefined }
}

function validQuery(declaration: Declaration, input: Uint8Array): Query | undefined {
  try {
    return decodeQuery(declaration, asBuffer(input).toString())
  } catch (error) {
    // The store reports it to the caller.
    if (error instanceof StoreError) return undefined
    throw error
  }
}

function missingBy(declaration: Declaration, query: FindQuery | AggregateQuery): string[] | undefined {
  const conditions = query.conditions.filter(({ field }) => field !== KEY_FIELD && field !== TAG_FIELD)
  const isArray = (field: string): boolean => isArrayType(typeOf(declaration, field))
  const fixed = new Set(conditions.filter(({ operator }) => ['in', 'all'].includes(operator)).map(({ field }) => field))
  const array = [...fixed].find(isArray)
  const equal = [...fixed].filter(field => !isArray(field) || field === array)
  const bounded = conditions.filter(({ field, operator }) => !fixed.has(field) && operator !== '!=')
  const order = query.kind === 'find' ? query.order.filter(({ field }) => !fixed.has(field)) : []
  // The key needs no mention if it follows the direction of the last field.
  const named = order.filter(
    ({ field, isDescending }, at) => field !== KEY_FIELD || (at > 0 && isDescending !== order[at - 1]!.isDescending)
  )
  const rest = named.length > 0 ? named.map(termText) : bounded.slice(0, 1).map(({ field }) => field)
  const by = [...equal, ...rest].slice(0, INDEX_LIMITS.byFieldsMax)

  /** Equal for elements of `by` that differ only in the order of the equalities, or as forwards from backwards. */
  const essence = (texts: readonly string[]): string => {
    const terms = orderOf(declaration, texts)
    const { isDescending: isReversed } = terms.at(-1)!
    const free = terms.slice(equal.length).map(({ field, isDescending }) => [field, isDescending !== isReversed])
    const leading = terms.slice(0, equal.length).map(({ field }) => field)
    return JSON.stringify([leading.sort(), free])
  }
  return by.length === 0 || declaration.by.some(texts => essence(texts) === essence(by)) ? undefined : by
}
