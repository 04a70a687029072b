/**
 * Parses the JSON bodies of batches and calls. A scanner must have bounded the body first. Every refusal is an
 * `HttpError` with status 400.
 *
 * Pure.
 */
import { unknownNameProblem } from '../../../membership/base/index.ts'
import { decodeText } from '../../../membership/environment/index.ts'
import { HttpError } from './responses.ts'

export type Fields = Readonly<Record<string, unknown>>

export function refuseBody(message: string): never {
  throw new HttpError(400, 'STORE_INVALID_OPTIONS', message)
}

export const isObject = (value: unknown): value is Fields =>
  typeof value === 'object' && value !== null && !Array.isArray(value)

/** @param explains adds the parser's message, which quotes a few characters of the body */
export function parseJson(body: Uint8Array, example: string, explains = false): unknown {
  try {
    return JSON.parse(decodeText(body, 'It'))
  } catch (error) {
    refuseBody(`The body must be JSON in UTF-8, such as ${example}.${explains ? ` ${(error as Error).message}.` : ''}`)
  }
}

export function refuseUnknownFields(fields: Fields, known: readonly string[], where: string): void {
  const problem = unknownNameProblem(fields, known, 'field')
  // The message quotes the name, which may be as large as the body.
  if (problem !== undefined) refuseBody(`${where}: ${problem.slice(0, 300)}`)
}

/** Returns the bytes of a field, which is text, or base64 if its encoding says so. */
export function decodeField(text: unknown, encoding: unknown, where: string, name: string): Buffer {
  if (typeof text !== 'string') refuseBody(`${where}: the ${name} must be a string.`)
  if (encoding === undefined || encoding === 'utf8') {
    if (/\p{Surrogate}/u.test(text))
      refuseBody(`${where}: the ${name} has an unpaired surrogate. Use base64 for bytes.`)
    return Buffer.from(text)
  }
  if (encoding !== 'base64') refuseBody(`${where}: ${name}Encoding must be "base64" or "utf8".`)
  const bytes = Buffer.from(text, 'base64')
  const canonical = bytes.toString('base64')
  if (canonical !== text.padEnd(canonical.length, '=')) refuseBody(`${where}: the ${name} is not valid base64.`)
  return bytes
}
