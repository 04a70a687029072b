/**
 * Parses the body of `POST /batch`, a conditional atomic batch as JSON. keys.ts serves the route, and
 * batch-scanner.ts has bounded the nesting and the number of operations.
 *
 * Keys and values are encoded as in exports and event streams: as text, or as base64 if `keyEncoding` or
 * `valueEncoding` says so. The client validates conditions and TTLs.
 *
 * Pure.
 */
import type { ClientBatchOperation } from '../../client/base/options.ts'
import { decodeField, isObject, parseJson, refuseBody, refuseUnknownFields } from '../base/json-body.ts'
import { HttpError } from '../base/responses.ts'

const CHECK_FIELDS = ['type', 'key', 'keyEncoding', 'ifVersion', 'ifAbsent']
const FIELDS: ReadonlyMap<unknown, readonly string[]> = new Map([
  ['put', [...CHECK_FIELDS, 'value', 'valueEncoding', 'ttlMs', 'keepTtl']],
  ['del', ['type', 'key', 'keyEncoding', 'ifVersion']],
  ['increment', ['type', 'key', 'keyEncoding', 'by']],
  ['check', CHECK_FIELDS]
])
const NUMBER_FIELDS = ['ifVersion', 'ttlMs', 'by']
const EXAMPLE = '{"operations":[{"type":"put","key":"a","value":"1"}]}'

export const NO_OPERATIONS = `The body must have a list of operations, as in ${EXAMPLE}.`
export const notAnOperation = (where: string): string =>
  `${where} must be an object whose type is put, del, increment or check.`

/** @throws {HttpError} 400 */
export function parseBatch(body: Uint8Array): ClientBatchOperation<never, Buffer, Buffer>[] {
  const batch = parseJson(body, EXAMPLE)
  if (!isObject(batch) || !Array.isArray(batch.operations)) refuseBody(NO_OPERATIONS)
  refuseUnknownFields(batch, ['operations'], 'The body')
  return batch.operations.map((operation, index) => parseOperation(operation, `Operation ${index}`))
}

function parseOperation(fields: unknown, where: string): ClientBatchOperation<never, Buffer, Buffer> {
  const known = isObject(fields) ? FIELDS.get(fields.type) : undefined
  if (!isObject(fields) || known === undefined) refuseBody(notAnOperation(where))
  refuseUnknownFields(fields, known, where)
  const { key, keyEncoding, value, valueEncoding, ...rest } = fields
  for (const [name, option] of Object.entries(rest)) {
    const type = name === 'type' ? 'string' : NUMBER_FIELDS.includes(name) ? 'number' : 'boolean'
    if (typeof option !== type) refuseBody(`${where}: ${name} must be a ${type}.`)
  }
  const operation = {
    ...rest,
    key: decodeField(key, keyEncoding, where, 'key'),
    ...(rest.type === 'put' && { value: decodeField(value, valueEncoding, where, 'value') })
  }
  if (operation.key.length === 0) throw new HttpError(400, 'STORE_INVALID_KEY', `${where}: the key is empty.`)
  return operation as ClientBatchOperation<never, Buffer, Buffer>
}
