/**
 * Prepares errors and log fields for another thread. A structured clone would drop the class and the `code` of an
 * error, and fail on a function. A user's command can throw anything, so the size of the copy is limited.
 *
 * Pure.
 */
import { inspect, types } from 'node:util'
import { asBuffer, MembershipError, TransportError } from '../../membership/base/index.ts'
import { RingError } from '../../ring/index.ts'
import { StoreError } from '../base/errors.ts'

const DEPTH_MAX = 12
const VALUES_MAX = 10_000
/** The total length of all strings and byte arrays. */
const LENGTH_MAX = 64 * 1024
const OMITTED = '[omitted]'

const ERROR_CLASSES = Object.freeze({
  StoreError,
  MembershipError,
  TransportError,
  RingError,
  TypeError,
  RangeError,
  SyntaxError
})

/** Returns a copy that can be posted. In it, a `Map` stands for an error. It never throws. */
export function pack(root: unknown): unknown {
  let valuesLeft = VALUES_MAX
  let lengthLeft = LENGTH_MAX
  /** The number of characters or bytes to keep. Names and codes are kept even after a long value. */
  const take = (length: number): number => {
    const kept = Math.min(length, Math.max(lengthLeft, 256))
    lengthLeft -= kept
    return kept
  }
  const copyObject = (value: object, path: readonly object[]): unknown => {
    if (types.isUint8Array(value)) return Uint8Array.from(value.subarray(0, take(value.length)))
    if (Array.isArray(value)) return spend(value.length) ? value.map(item => copy(item, path)) : OMITTED
    const isError = value instanceof Error || types.isNativeError(value)
    if (!isError && ![Object.prototype, null].includes(Object.getPrototypeOf(value))) return copy(inspect(value), path)
    const hidden = isError ? ['name', 'code', 'message', 'stack', 'cause'].filter(name => name in value) : []
    const names = [...new Set([...hidden, ...Object.keys(value)])]
    if (!spend(names.length)) return OMITTED
    const entries = names.map(name => [name, copy(Reflect.get(value, name), path)] as const)
    return isError ? new Map(entries) : Object.fromEntries(entries)
  }
  const spend = (values: number): boolean => values <= valuesLeft && (valuesLeft -= values) >= 0
  const copy = (value: unknown, path: readonly object[]): unknown => {
    if (typeof value === 'string') return value.slice(0, take(value.length))
    try {
      if (typeof value === 'function' || typeof value === 'symbol') return inspect(value)
      if (typeof value !== 'object' || value === null) return value
      return path.length >= DEPTH_MAX || path.includes(value) ? OMITTED : copyObject(value, [...path, value])
    } catch {
      // A getter or a proxy has thrown. The rest of the value is still worth reporting.
      return '[unreadable]'
    }
  }
  return copy(root, [])
}

export function unpack(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value
  if (types.isUint8Array(value)) return asBuffer(value)
  if (Array.isArray(value)) return value.map(unpack)
  if (types.isMap(value)) return unpackError(value as ReadonlyMap<string, unknown>)
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, unpack(field)]))
}

function unpackError(fields: ReadonlyMap<string, unknown>): Error {
  const [, errorClass = Error] = Object.entries(ERROR_CLASSES).find(([name]) => name === fields.get('name')) ?? []
  const error = Reflect.construct(Error, [], errorClass) as Error
  for (const [name, field] of fields) {
    const enumerable = !['message', 'stack', 'cause'].includes(name)
    Object.defineProperty(error, name, { value: unpack(field), enumerable, writable: true, configurable: true })
  }
  return error
}
