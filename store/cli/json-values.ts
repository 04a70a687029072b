/**
 * Converts between JSON and the values of server-side commands and jobs.
 *
 * Pure.
 */
import { UsageError } from './command.ts'
import { jsonValue } from './commands/data.ts'

/** @param what names the value in the error @param example a valid command line @throws {UsageError} */
export function parseJson(text: string, what: string, example: string): unknown {
  try {
    return JSON.parse(text) as unknown
  } catch (error) {
    throw new UsageError(
      `${what} is not valid JSON: ${(error as Error).message}`,
      `wrap it in single quotes, and use double quotes for strings: ${example}`
    )
  }
}

/**
 * Converts a value for JSON output. Bytes become a string if they are valid UTF-8 and `{ base64 }` otherwise. A Map
 * becomes an array of pairs, a Set or typed array an array, a Date or bigint a string, and undefined becomes null.
 */
export function toJson(value: unknown): unknown {
  if (value instanceof Uint8Array) {
    const { value: text, encoding } = jsonValue(Buffer.from(value))
    return encoding === 'utf8' ? text : { base64: text }
  }
  if (typeof value === 'bigint') return String(value)
  if (typeof value !== 'object' || value === null || value instanceof Date) return value ?? null
  if (value instanceof ArrayBuffer) return toJson(new Uint8Array(value))
  if (Symbol.iterator in value) return Array.from(value as Iterable<unknown>, toJson)
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, toJson(field)]))
}
