/**
 * Converts values that cannot be sent unchanged, such as class instances, to plain data. The rules are those of the
 * MessagePack encoder, and programs depend on them. What that encoder refuses (a Date, a bigint of more than 64 bits, a
 * Map with objects as keys) keeps its type.
 *
 * Pure.
 */
import { types } from 'node:util'
import { VALUES_MAX } from '../../membership/transport/client.ts'

/** The `toJSON` of a direct instance of these classes is an ordinary property. */
const BUILT_IN_CLASSES: readonly unknown[] = ['Object', 'Map', 'Set', 'Date', 'Error', 'RegExp', 'ArrayBuffer']

/** @throws {TypeError} if no message can hold that many values */
export function checkValueCount(count: number): void {
  if (count > VALUES_MAX) throw new TypeError(`it contains more than ${VALUES_MAX} values`)
}

/** Converts `value` itself, but not the values that it contains. */
export function toPlainData(value: unknown): unknown {
  if (value === undefined || value === null) return null
  if (Object.is(value, -0)) return 0
  if (typeof value === 'bigint') return value >= -(2n ** 63n) && value < 2n ** 64n ? Number(value) : value
  if (typeof value !== 'object' && typeof value !== 'function') return value
  if (Array.isArray(value)) {
    // Each hole becomes a value.
    checkValueCount(value.length)
    return Array.from(value)
  }
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength)
  const { constructor, toJSON } = value as { readonly constructor?: unknown; readonly toJSON?: unknown }
  const type = typeof constructor === 'function' ? constructor.name : undefined
  if (typeof toJSON === 'function' && toJSON !== Date.prototype.toJSON && !BUILT_IN_CLASSES.includes(type)) {
    const json: unknown = toJSON.call(value)
    if (json !== value) return toPlainData(json)
  }
  if (typeof value === 'function') return null
  if (type === 'Map' && types.isMap(value)) return mapToPlainData(value)
  if (types.isSet(value)) return [...value]
  if (types.isDate(value)) return new Date(value.getTime())
  if (types.isRegExp(value)) return [value.source, value.flags]
  if (types.isArrayBuffer(value)) return new Uint8Array(value)
  if (value instanceof AggregateError) return [value.name, value.message, value.cause, value.errors]
  if (value instanceof Error || types.isNativeError(value)) return [value.name, value.message, value.cause]
  return Object.fromEntries(Object.entries(value))
}

function mapToPlainData(map: ReadonlyMap<unknown, unknown>): unknown {
  const entries = Array.from(map, ([key, item]) => [toPlainData(key), item] as const)
  const hasObjectKey = entries.some(([key]) => typeof key === 'object' && key !== null)
  return hasObjectKey ? new Map(map) : Object.fromEntries(entries as [PropertyKey, unknown][])
}
