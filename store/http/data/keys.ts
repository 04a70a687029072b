/**
 * The `/kv/<key>` route, which reads, writes and deletes one key, and `/batch`, which writes many keys atomically.
 * The key browser (key-browser.ts), lists of entries (entry-lists.ts) and calls (calls.ts) are also served from here,
 * because they share the budgets.
 *
 * Any node serves any key, using an in-process client to reach the leader. Versions are exposed as ETags
 * (conditions.ts). The key is everything after `/kv/`, including slashes, and is percent-decoded.
 *
 * Owns: the memory budgets for uploads, parsed bodies and downloads.
 */
import type { IncomingMessage } from 'node:http'
import type { Clock } from '../../../membership/environment/index.ts'
import { parseDuration, whenAborted } from '../../../membership/base/index.ts'
import type { Client } from '../../client/client.ts'
import { entryAt, type VersionedEntry } from '../../client/requests/versions.ts'
import { BYTES_MAX, checkKey, LENGTHS_ONLY, readOne } from '../../client/requests/requests.ts'
import { INTERNALS } from '../../client/internals.ts'
import { StoreError } from '../../base/errors.ts'
import type { RequireAccess } from '../base/access.ts'
import { parseBatch } from './batch.ts'
import { BatchScanner } from './batch-scanner.ts'
import {
  respond,
  respondJson,
  HttpError,
  JSON_TYPE,
  jsonBody,
  percentDecoded,
  requireParameters,
  writeHead
} from '../base/responses.ts'
import { ByteBudget, SMALL_BYTES } from '../base/byte-budget.ts'
import { CallScanner } from './call-scanner.ts'
import { type BodyShape, type HttpCall, parseFields } from './calls.ts'
import { entityTag, Preconditions, requestedRange } from './conditions.ts'
import { type JsonEntryList, listJson, sizeOfList } from './entry-lists.ts'
import { type Fields, refuseBody } from '../base/json-body.ts'
import { describeKey, type KeyQuery, listKeys } from './key-browser.ts'
import { SharedReads } from './shared-reads.ts'
import { type BodyOptions, CHUNK_BYTES, type BodyStream } from '../base/body-stream.ts'

export const KEY_METHODS = Object.freeze(['GET', 'HEAD', 'PUT', 'DELETE'])
/** Writes must carry this header as CSRF protection: forms cannot send it, and other origins need a CORS preflight. */
const WRITE_HEADER = 'coterie-write'
/** Maximum number of attempts for a conditional write that keeps losing the race against other writers. */
const WRITE_ATTEMPTS_MAX = 100
/** The memory of one operation of a batch in this process, which is both its client and a node. */
const OPERATION_BYTES = 2048
/** The same for one JSON value in the body of a call. */
const JSON_VALUE_BYTES = 512

export type ByteClient = Client<Buffer, Buffer>

export interface KeyRoutesComponents {
  /** Returns the node's shared cluster client. */
  readonly connect: () => Promise<ByteClient>
  readonly clock: Clock
  /** Aborted when the node closes. */
  readonly closing: AbortSignal
}

/** A response to a read, before it is sent. */
interface Representation {
  readonly status: number
  readonly headers: Readonly<Record<string, string>>
  readonly body?: Buffer
}

/** A key as it was read. For a HEAD request, `value` may be empty. */
interface Found extends VersionedEntry<Buffer> {
  readonly length: number
}

async function find(client: ByteClient, key: Buffer, isHead: boolean, options: object): Promise<Found | undefined> {
  const result = await readOne(client[INTERNALS]().runner, key, isHead ? { ...options, [LENGTHS_ONLY]: true } : options)
  const entry = entryAt(result, 0, result.values[0])
  return entry && { ...entry, length: result.lengths[0]! }
}

const sizeOf = ({ body }: Representation): number => body?.length ?? 0

const conditionFailed = (version: number): StoreError =>
  new StoreError(
    'CONDITION_FAILED',
    `the condition did not hold: the key ${version === 0 ? 'had no value' : `had version ${version}`}`,
    {
      definite: true,
      failed: { operation: 0, version }
    }
  )

export class KeyRoutes {
  readonly #connect: KeyRoutesComponents['connect']
  readonly #closing: AbortSignal
  readonly #uploads: ByteBudget
  /** Separate from `#uploads`, because batches that hold their bodies could otherwise wait for each other forever. */
  readonly #operations: ByteBudget
  readonly #downloads: ByteBudget
  readonly #smallReads = new SharedReads<Found | undefined>()
  readonly #reads = new SharedReads<Found | undefined>()

  constructor(
    { connect, clock, closing }: KeyRoutesComponents,
    limits: { readonly uploadBytesMax: number; readonly operationBytesMax: number; readonly downloadBytesMax: number }
  ) {
    this.#connect = connect
    this.#closing = closing
    this.#uploads = new ByteBudget(clock, limits.uploadBytesMax)
    this.#operations = new ByteBudget(clock, limits.operationBytesMax)
    this.#downloads = new ByteBudget(clock, limits.downloadBytesMax)
  }

  /** Serves a request whose method is in `KEY_METHODS`. `encoded` is the path after `/kv/`. */
  async serve(
    encoded: string,
    query: URLSearchParams,
    bodyStream: BodyStream,
    requireAccess: RequireAccess
  ): Promise<void> {
    const { method } = bodyStream.request
    const key = percentDecoded(encoded, 'key')
    if (key.length === 0) throw new HttpError(400, 'STORE_INVALID_KEY', 'The key is missing. Use /kv/<key>.')
    requireAccess({ kind: method === 'PUT' || method === 'DELETE' ? 'httpWrite' : 'httpRead', key })
    requireParameters(query, ['ttl'], { hint: '. Encode a ? in the key as %3F.' })
    if (query.has('ttl') && method !== 'PUT')
      throw new HttpError(400, 'STORE_INVALID_OPTIONS', 'ttl is only valid for PUT.')
    if (method === 'PUT') await this.#put(key, query, bodyStream)
    else if (method === 'DELETE') await this.#delete(key, bodyStream)
    else await this.#get(key, bodyStream)
  }

  async #get(key: Buffer, bodyStream: BodyStream): Promise<void> {
    await this.#downloads.withLoaded(
      bodyStream,
      () => this.#read(key, bodyStream, false),
      sizeOf,
      async ({ status, headers, body }) => {
        writeHead(bodyStream.response, status, headers)
        if (body === undefined) bodyStream.response.end()
        else await bodyStream.end(body)
      },
      () =>
        this.#read(key, bodyStream, true).catch((error: unknown) => {
          if (error instanceof StoreError && error.code === 'STORE_INVALID_VALUE') return undefined
          throw error
        })
    )
  }

  /** @param isSmall if true, a value above `SMALL_BYTES` is not transferred, and causes STORE_INVALID_VALUE */
  async #read(
    key: Buffer,
    { request: { method, headers }, signal }: BodyStream,
    isSmall: boolean
  ): Promise<Representation> {
    if (signal.aborted) throw new StoreError('STORE_ABORTED', 'the connection was closed')
    const client = await this.#connect()
    const [reads, limit] = isSmall ? [this.#smallReads, { [BYTES_MAX]: SMALL_BYTES }] : [this.#reads, {}]
    const entry = await reads.read(
      `${method} ${key.toString('latin1')}`,
      unwanted => find(client, key, method === 'HEAD', { ...limit, signal: unwanted }),
      signal
    )
    if (entry === undefined) throw new HttpError(404, 'NOT_FOUND', 'The key does not exist.')
    const { value, version, length } = entry
    const etag = entityTag(version)
    const failure = new Preconditions(headers, 'read').failure(version)
    if (failure === 'if-match') throw conditionFailed(version)
    if (failure === 'if-none-match') return { status: 304, headers: { etag } }
    const whole = {
      etag,
      'content-type': 'application/octet-stream',
      'accept-ranges': 'bytes',
      'content-length': String(length)
    }
    if (method === 'HEAD') return { status: 200, headers: whole }
    const range = requestedRange(headers, version, value.length)
    if (range === undefined) return { status: 200, headers: whole, body: value }
    const { start, end } = range
    const part = {
      ...whole,
      'content-length': String(end - start),
      'content-range': `bytes ${start}-${end - 1}/${value.length}`
    }
    // Copy the range, because a view would keep the whole value in memory.
    return { status: 206, headers: part, body: Buffer.from(value.subarray(start, end)) }
  }

  async #put(key: Buffer, query: URLSearchParams, bodyStream: BodyStream): Promise<void> {
    const { request, response, signal } = bodyStream
    requireWriteHeader(request)
    requireWholeValue(request)
    checkKey(key)
    const preconditions = new Preconditions(request.headers, 'write')
    const ttl = query.get('ttl')
    const ttlMs = ttl === null ? undefined : parseDuration(ttl, 'seconds')
    if (ttl !== null && ttlMs === undefined) {
      throw new HttpError(
        400,
        'STORE_INVALID_OPTIONS',
        'ttl must be a duration such as 500ms, 30s, 10m, 12h or 7d, or a number of seconds.'
      )
    }
    const version = await this.#withUpload(bodyStream, { what: 'Values' }, value =>
      this.#conditionally(key, preconditions, signal, (client, expected) => {
        const condition = expected === undefined ? {} : expected === 0 ? { ifAbsent: true } : { ifVersion: expected }
        return client.putEntry(key, value, { ...condition, ...(ttlMs === undefined ? {} : { ttlMs }), signal })
      })
    )
    respond(response, 204, { etag: entityTag(version) })
  }

  /** Serves `GET /keys`. */
  async serveList(query: KeyQuery, bodyStream: BodyStream): Promise<void> {
    await this.sendJson(bodyStream, async client => ({
      body: jsonBody(await listKeys(client, query, bodyStream.signal))
    }))
  }

  /** Serves `GET /entry`. */
  async serveEntry(key: Buffer, bodyStream: BodyStream): Promise<void> {
    await this.sendJson(bodyStream, async client => {
      const json = await describeKey(client, key, bodyStream.signal)
      return { body: jsonBody(json), bytes: json.bytes }
    })
  }

  /**
   * Sends JSON within the download budget.
   * @param load may be called again if there is no room. `bytes` is the size of a value that it has read.
   */
  async sendJson(
    bodyStream: BodyStream,
    load: (client: ByteClient) => Promise<{ readonly body: Buffer; readonly bytes?: number }>
  ): Promise<void> {
    await this.#downloads.withLoaded(
      bodyStream,
      async () => await load(await this.#connect()),
      ({ body, bytes = 0 }) => Math.max(body.length, bytes),
      async ({ body }) => {
        writeHead(bodyStream.response, 200, { 'content-type': JSON_TYPE, 'content-length': body.length })
        await bodyStream.end(body)
      }
    )
  }

  /** Serves `GET /scan` and `GET /values`. The JSON is sent in chunks, as it can be far larger than the values. */
  async serveEntries(bodyStream: BodyStream, load: (client: ByteClient) => Promise<JsonEntryList>): Promise<void> {
    await this.#downloads.withLoaded(
      bodyStream,
      async () => await load(await this.#connect()),
      sizeOfList,
      async list => {
        writeHead(bodyStream.response, 200, { 'content-type': JSON_TYPE })
        let text = ''
        for (const piece of listJson(list)) {
          text += piece
          if (text.length < CHUNK_BYTES) continue
          await bodyStream.write(text)
          text = ''
        }
        await bodyStream.end(Buffer.from(text))
      }
    )
  }

  /** Serves a POST to one of `CALLS`. */
  async serveCall(
    call: HttpCall,
    query: URLSearchParams,
    bodyStream: BodyStream,
    requireAccess: RequireAccess
  ): Promise<void> {
    const { request, response, signal } = bodyStream
    requireAccess(call.access)
    if (query.size > 0) refuseBody(`Send the arguments in the body, such as ${call.example}. Encode a ? as %3F.`)
    requireWriteHeader(request)
    await this.withFields(bodyStream, call, async fields => {
      const result = jsonBody(await call.perform(await this.#connect(), fields, signal))
      writeHead(response, 200, { 'content-type': JSON_TYPE, 'content-length': result.length })
      await bodyStream.end(result)
    })
  }

  /** Reads and parses a JSON object within the budgets, which it holds until `use` has finished. */
  async withFields<T>(bodyStream: BodyStream, shape: BodyShape, use: (fields: Fields) => Promise<T>): Promise<T> {
    const { request } = bodyStream
    requireWholeValue(request)
    if (!new Preconditions(request.headers, 'write').isEmpty) refuseBody('This route takes no conditional headers.')
    const scanner = new CallScanner()
    return await this.#withUpload(
      bodyStream,
      { what: 'Request bodies', inspect: chunk => scanner.scan(chunk) },
      async body => {
        // This includes room for a call's result, which cannot be refused once the call has had its effect.
        const reservation = await this.#operations.reserve(
          Math.max(SMALL_BYTES, scanner.values * JSON_VALUE_BYTES),
          bodyStream
        )
        try {
          return await use(parseFields(body, shape))
        } finally {
          reservation.release()
        }
      }
    )
  }

  /** Serves `POST /batch`. */
  async serveBatch(query: URLSearchParams, bodyStream: BodyStream, requireAccess: RequireAccess): Promise<void> {
    const { request } = bodyStream
    requireAccess({ kind: 'httpAnyKey' })
    requireParameters(query, [])
    requireWriteHeader(request)
    requireWholeValue(request)
    if (!new Preconditions(request.headers, 'write').isEmpty)
      throw new HttpError(
        400,
        'STORE_INVALID_OPTIONS',
        'Put the conditions of a batch into its operations, not into headers.'
      )
    const scanner = new BatchScanner()
    await this.#withUpload(bodyStream, { what: 'Batches', inspect: chunk => scanner.scan(chunk) }, async body => {
      const reservation = await this.#operations.reserve(scanner.operations * OPERATION_BYTES, bodyStream)
      try {
        await this.#applyBatch(body, bodyStream, requireAccess)
      } finally {
        reservation.release()
      }
    })
  }

  async #applyBatch(body: Buffer, bodyStream: BodyStream, requireAccess: RequireAccess): Promise<void> {
    const { response, signal } = bodyStream
    const operations = parseBatch(body)
    for (const { type, key } of operations) requireAccess({ kind: type === 'check' ? 'httpRead' : 'httpWrite', key })
    const client = await this.#connect()
    let versions: number[]
    try {
      versions = await client.batchEntries(operations, { signal })
    } catch (error) {
      if (!(error instanceof StoreError) || error.operation === undefined) throw error
      const { code, message, definite, operation, version } = error
      if (code !== 'CONDITION_FAILED') return respondJson(response, 422, { code, message, definite, operation })
      return respondJson(response, 412, { code, message, definite, operation, version })
    }
    // The reservation of the request's body covers the response, which is smaller.
    const result = jsonBody({ versions })
    writeHead(response, 200, { 'content-type': JSON_TYPE, 'content-length': result.length })
    await bodyStream.end(result)
  }

  /** Reads the body within the upload budget. An incomplete upload is disconnected when the node closes. */
  async #withUpload<T>(bodyStream: BodyStream, options: BodyOptions, use: (body: Buffer) => Promise<T>): Promise<T> {
    if (this.#closing.aborted) throw new StoreError('STORE_CLOSED', 'the node is closed')
    const unlisten = whenAborted(this.#closing, () => {
      bodyStream.disconnect()
    })
    try {
      return await bodyStream.withBody(this.#uploads, options, body => {
        unlisten()
        return use(body)
      })
    } finally {
      unlisten()
    }
  }

  async #delete(key: Buffer, { request, response, signal }: BodyStream): Promise<void> {
    requireWriteHeader(request)
    await this.#conditionally(key, new Preconditions(request.headers, 'write'), signal, async (client, expected) => {
      if (expected !== 0)
        return await client.del(key, { ...(expected !== undefined && { ifVersion: expected }), signal })
      // The precondition requires the key to be absent, so there is nothing to delete. Just verify it.
      const entry = await client.getEntry(key, { signal })
      if (entry !== undefined) throw conditionFailed(entry.version)
    })
    respond(response, 204, {})
  }

  /**
   * Checks the preconditions and writes, atomically. The store can compare only one version, so conditions that allow
   * several are evaluated here, and the write is retried if the version changed in the meantime.
   * @param write must fail with CONDITION_FAILED unless the key has the expected version, where 0 means absent
   */
  async #conditionally<T>(
    key: Buffer,
    preconditions: Preconditions,
    signal: AbortSignal,
    write: (client: ByteClient, expected: number | undefined) => Promise<T>
  ): Promise<T> {
    const client = await this.#connect()
    if (preconditions.isEmpty) return await write(client, undefined)
    let version = preconditions.onlyVersion ?? (await client.getEntry(key, { signal }))?.version ?? 0
    for (let attempt = 0; attempt < WRITE_ATTEMPTS_MAX; attempt++) {
      if (preconditions.failure(version) !== undefined) throw conditionFailed(version)
      try {
        return await write(client, version)
      } catch (error) {
        if (!(error instanceof StoreError && error.code === 'CONDITION_FAILED') || error.version === undefined)
          throw error
        version = error.version
      }
    }
    throw new StoreError(
      'STORE_OVERLOADED',
      `other writers changed the key ${WRITE_ATTEMPTS_MAX} times during this conditional write: try again`
    )
  }
}

/** @throws {HttpError} 403 */
export function requireWriteHeader({ headers }: IncomingMessage): void {
  if (headers[WRITE_HEADER] === undefined) {
    throw new HttpError(
      403,
      'WRITE_HEADER_MISSING',
      `Writes require the ${WRITE_HEADER} header, such as "${WRITE_HEADER}: 1". It protects against cross-site request forgery.`
    )
  }
}

/** Rejects a body that is partial or has a transfer coding other than chunked (RFC 9110, §14.5; RFC 9112, §6.1). */
function requireWholeValue({ headers }: IncomingMessage): void {
  if (headers['content-range'] !== undefined)
    throw new HttpError(400, 'STORE_INVALID_OPTIONS', 'A write needs the whole body, so content-range is not allowed.')
  if (!/^chunked$/i.test(headers['transfer-encoding'] ?? 'chunked')) {
    throw new HttpError(501, 'STORE_NOT_SUPPORTED', 'The only supported transfer coding is chunked.')
  }
}
