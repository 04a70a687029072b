/**
 * Parses the body of `POST /batch`, a conditional atomic batch as JSON. keys.ts serves the route, and
 * batch-scanner.ts has bounded the nesting and the number of operations.
 *
 * Keys and values are encoded as in exports and event streams: as text, or as base64 if `keyEncoding` or
 * `valueEncoding` says so. The client validates conditions and TTLs.
 *
 * Pure.
 */
import { unknownNameProblem } from '../../membership/base/index.ts'
import type { ClientBatchOperation } from '../client/options.ts'
import { HttpError } from './responses.ts'

type Fields = Readonly<Record<string, unknown>>

const CHECK_FIELDS = ['type', 'key', 'keyEncoding', 'ifVersion', 'ifAbsent']
const FIELDS: ReadonlyMap<unknown, readonly string[]> = new Map([
  ['put', [...CHECK_FIELDS, 'value', 'valueEncoding', 'ttlMs', 'keepTtl']],
  ['del', ['type', 'key', 'keyEncoding', 'ifVersion']],
  ['check', CHECK_FIELDS]
])
const EXAMPLE = '{"operations":[{"type":"put","key":"a","value":"1"}]}'

export const NO_OPERATIONS = `The body must have a list of operations, as in ${EXAMPLE}.`
export const notAnOperation = (where: string): string => `${where} must be an object whose type is put, del or check.`

export function refuseBatch(message: string): never {
  throw new HttpError(400, 'STORE_INVALID_OPTIONS', message)
}

const isObject = (value: unknown): value is Fields =>
  typeof value === 'object' && value !== null && !Array.isArray(value)

/** @throws {HttpError} 400 */
export function parseBatch(body: Uint8Array): ClientBatchOperation<never, Buffer, Buffer>[] {
  let batch: unknown
  try {
    batch = JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(body))
  } catch {
    refuseBatch(`The body must be JSON in UTF-8, such as ${EXAMPLE}.`)
  }
  if (!isObject(batch) || !Array.isArray(batch.operations)) refuseBatch(NO_OPERATIONS)
  refuseUnknownFields(batch, ['operations'], 'The body')
  return batch.operations.map((operation, index) => parseOperation(operation, `Operation ${index}`))
}

function refuseUnknownFields(fields: Fields, known: readonly string[], where: string): void {
  const problem = unknownNameProblem(fields, known, 'field')
  // The message quotes the name, which may be as large as the body.
  if (problem !== undefined) refuseBatch(`${where}: ${problem.slice(0, 300)}`)
}

function parseOperation(fields: unknown, where: string): ClientBatchOperation<never, Buffer, Buffer> {
  const known = isObject(fields) ? FIELDS.get(fields.type) : undefined
  if (!isObject(fields) || known === undefined) refuseBatch(notAnOperation(where))
  refuseUnknownFields(fields, known, where)
  const { key, keyEncoding, value, valueEncoding, ...rest } = fields
  for (const [name, option] of Object.entries(rest)) {
    const type = name === 'type' ? 'string' : name === 'ifVersion' || name === 'ttlMs' ? 'number' : 'boolean'
    if (typeof option !== type) refuseBatch(`${where}: ${name} must be a ${type}.`)
  }
  const operation = {
    ...rest,
    key: decode(key, keyEncoding, where, 'key'),
    ...(rest.type === 'put' && { value: decode(value, valueEncoding, where, 'value') })
  }
  if (operation.key.length === 0) throw new HttpError(400, 'STORE_INVALID_KEY', `${where}: the key is empty.`)
  return operation as ClientBatchOperation<never, Buffer, Buffer>
}

function decode(text: unknown, encoding: unknown, where: string, name: 'key' | 'value'): Buffer {
  if (typeof text !== 'string') refuseBatch(`${where}: the ${name} must be a string.`)
  if (encoding === undefined || encoding === 'utf8') {
    if (/\p{Surrogate}/u.test(text))
      refuseBatch(`${where}: the ${name} has an unpaired surrogate. Use base64 for bytes.`)
    return Buffer.from(text)
  }
  if (encoding !== 'base64') refuseBatch(`${where}: ${name}Encoding must be "base64" or "utf8".`)
  const bytes = Buffer.from(text, 'base64')
  const canonical = bytes.toString('base64')
  if (canonical !== text.padEnd(canonical.length, '=')) refuseBatch(`${where}: the ${name} is not valid base64.`)
  return bytes
}
