/**
 * The routes that call one method of the client: `/increment/<key>`, `/run/<command>`, `/query/<index>` and
 * `/enqueue/<queue>`.
 *
 * The path names all that needs a permission, so a caller is refused before its body is read. The body is a JSON object
 * with the other arguments, which the client validates. keys.ts reads it, within the budgets.
 */
import { isUtf8 } from 'node:buffer'
import { optionChecks } from '../../base/validation.ts'
import type { HttpAccess } from '../../server/access/authorize.ts'
import type { Client } from '../../client/client.ts'
import { checkQueueName, JOB_NAMES } from '../../protocol/queue/job-options.ts'
import { ADD_AND_REPORT } from '../../client/queue/queue.ts'
import { checkKey } from '../../client/requests/requests.ts'
import { BUILT_IN } from '../../protocol/records/built-in-inputs.ts'
import { checkNotInternalKey } from '../../protocol/records/internal-keys.ts'
import { nameKey } from '../../protocol/queue/queue-records.ts'
import { decodeField, type Fields, isObject, parseJson, refuseBody, refuseUnknownFields } from '../base/json-body.ts'
import { jsonQueryResult, jsonResult } from '../base/json-values.ts'
import { HttpError, percentDecoded } from '../base/responses.ts'

export interface BodyShape {
  /** The fields that the body may have. */
  readonly names: readonly string[]
  /** A valid body, for error messages. */
  readonly example: string
}

export interface HttpCall extends BodyShape {
  readonly access: HttpAccess
  /** Returns the JSON of the response. */
  perform(client: Client<Buffer, Buffer>, fields: Fields, signal: AbortSignal): Promise<object>
}

/** By route, the function that takes the rest of the path. Each throws an error with status 400 if that is invalid. */
export const CALLS = Object.freeze({ '/increment/': increment, '/run/': run, '/query/': query, '/enqueue/': enqueue })
export type CallRoute = keyof typeof CALLS

/** An empty body has no fields. @throws {HttpError} 400 */
export function parseFields(body: Uint8Array, { names, example }: BodyShape): Fields {
  const fields = body.length === 0 ? {} : parseJson(body, example, true)
  if (!isObject(fields)) refuseBody(`The body must be a JSON object, such as ${example}.`)
  refuseUnknownFields(fields, names, 'The body')
  return fields
}

function increment(encoded: string): HttpCall {
  const key = percentDecoded(encoded, 'key')
  if (key.length === 0) throw new HttpError(400, 'STORE_INVALID_KEY', 'The key is missing. Use /increment/<key>.')
  checkKey(key)
  checkNotInternalKey(key)
  return {
    access: { kind: 'httpWrite', key },
    names: ['by', 'ttlMs', 'keepTtl', 'floor', 'withTtl'],
    example: '{"by":5}',
    async perform(client, { by, withTtl = false, ...options }, signal) {
      const call = [key, by as number | undefined, { ...options, signal }] as const
      if (optionChecks.boolean(withTtl, 'withTtl')) return await client.incrementEntry(...call)
      return { value: await client.increment(...call) }
    }
  }
}

function run(encoded: string): HttpCall {
  const command = nameOf(encoded, 'command')
  // Built-in commands act on any key, including internal ones.
  if (command.startsWith(BUILT_IN)) refuseBody(`The names of commands that start with ${BUILT_IN} are reserved.`)
  return {
    access: { kind: 'httpRun', command },
    names: ['tag', 'tagEncoding', 'input'],
    example: '{"tag":"bank","input":{"amount":70}}',
    async perform(client, fields, signal) {
      const tag = decodeField(fields.tag, fields.tagEncoding, 'The body', 'tag')
      const { value, version } = await client.runEntry(command, fields.input, { tag, signal })
      return { value: jsonResult(value), version }
    }
  }
}

function query(encoded: string): HttpCall {
  const index = nameOf(encoded, 'index')
  return {
    access: { kind: 'httpQuery', index },
    names: ['input', 'tag', 'tagEncoding', 'allTags', 'anyVersion', 'partial'],
    example: '{"input":"compiler"}',
    async perform(client, { input, tag, tagEncoding, ...options }, signal) {
      const scope =
        tag === undefined && tagEncoding === undefined ? {} : { tag: decodeField(tag, tagEncoding, 'The body', 'tag') }
      return jsonQueryResult(await client.query(index, input, { ...options, ...scope, signal }))
    }
  }
}

function enqueue(encoded: string): HttpCall {
  // The name is checked first, because with a brace in it, its key would be judged as a user's key.
  const queue = checkQueueName(nameOf(encoded, 'queue'))
  const example = '{"value":{"to":"ada@example.com"}}'
  return {
    access: { kind: 'httpWrite', key: Buffer.from(nameKey(queue)) },
    names: ['value', ...JOB_NAMES],
    example,
    async perform(client, { value, ...options }, signal) {
      if (value === undefined) refuseBody(`The body must have the value of the job, as in ${example}.`)
      return await client.queue(queue)[ADD_AND_REPORT](value, { ...options, signal })
    }
  }
}

function nameOf(encoded: string, what: string): string {
  const name = percentDecoded(encoded, `name of the ${what}`)
  if (name.length === 0 || !isUtf8(name)) refuseBody(`The path must end with the name of the ${what}, in UTF-8.`)
  return name.toString()
}
