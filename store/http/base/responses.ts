/** Helpers for HTTP responses: security headers, parameter checks, and errors as JSON. */
import type { ServerResponse } from 'node:http'
import { unknownNameProblem } from '../../../membership/base/index.ts'
import { hasTrait } from '../../base/error-traits.ts'
import { StoreError, type StoreErrorCode } from '../../base/errors.ts'
import { type CommandError, describeThrown, hasUserCause } from '../../protocol/command-outcome.ts'

/** Sent with every response, so that browsers never sniff, execute or cache a stored value. */
const HEADERS = Object.freeze({
  'cache-control': 'no-store',
  'content-security-policy': "default-src 'none'; frame-ancestors 'none'; sandbox",
  'x-content-type-options': 'nosniff'
})

export const JSON_TYPE = 'application/json; charset=utf-8'

/** The HTTP status of each error code. Every code is listed, so that a new one cannot become a 500 by omission. */
const STATUS_OF: Readonly<Record<StoreErrorCode, number>> = Object.freeze({
  STORE_INVALID_OPTIONS: 400,
  STORE_INVALID_KEY: 400,
  STORE_INVALID_VALUE: 413,
  TRANSACTION_TOO_LARGE: 413,
  COMMAND_UNKNOWN: 404,
  INDEX_UNKNOWN: 404,
  // Not 503, because retries fail until an operator acts.
  STORE_UPGRADE_REQUIRED: 409,
  STORE_CHANGE_REFUSED: 409,
  COMMAND_FAILED: 422,
  QUERY_FAILED: 422,
  // The node retries, and may succeed without an operator.
  INDEX_FAILED: 503,
  CONDITION_FAILED: 412,
  WATCH_TOO_OLD: 410,
  STORE_NOT_SUPPORTED: 501,
  STORE_ABORTED: 503,
  STORE_CLOSED: 503,
  STORE_FAILED: 503,
  STORE_NO_SEED: 503,
  STORE_OVERLOADED: 503,
  PARTITION_UNAVAILABLE: 503,
  OPERATION_EXPIRED: 503,
  STORE_RESTORING: 503,
  STORE_CLOCK_IN_DOUBT: 503,
  TRANSACTION_CONFLICT: 503,
  SNAPSHOT_FAILED: 503,
  SNAPSHOT_LOST: 503,
  NOT_OWNER: 503,
  NOT_LEADER: 503,
  NOT_READY: 503,
  BASE_REQUIRED: 503,
  STORE_DEADLINE_EXCEEDED: 504,
  STORE_DISK_FULL: 507,
  // Faults of the node or the cluster. The caller's own token is refused with an `HttpError` instead.
  STORE_UNAUTHENTICATED: 500,
  STORE_FORBIDDEN: 500,
  STORE_INVALID_MESSAGE: 500,
  STORE_WRONG_CLUSTER: 500,
  STORE_ROLLED_BACK: 500,
  STORE_DIRECTORY_LOCKED: 500,
  STORE_DIRECTORY_INVALID: 500,
  STORE_DIRECTORY_DAMAGED: 500,
  STORE_ENGINE_MISSING: 500,
  // No route uses the features that fail with these codes.
  STORE_INVALID_INPUT: 500,
  STORE_TOO_FEW_STORES: 500,
  STORE_FORCE_REFUSED: 500,
  STORE_NOT_EMPTY: 500,
  TRANSACTION_CLOSED: 500,
  LOCK_LOST: 500,
  JOB_LOST: 500,
  EPHEMERAL_KEYS_LOST: 500,
  SERVICE_CALL_FAILED: 500,
  BACKUP_NOT_FOUND: 500,
  BACKUP_DAMAGED: 500,
  BACKUP_TOO_NEW: 500,
  BACKUP_EXISTS: 500,
  BACKUP_IO_FAILED: 500
})

/** An HTTP error for a request that is rejected before it reaches the store. */
export class HttpError extends Error {
  readonly status: number
  readonly code: string
  readonly headers: Readonly<Record<string, string>>

  constructor(status: number, code: string, message: string, headers: Readonly<Record<string, string>> = {}) {
    super(message)
    this.status = status
    this.code = code
    this.headers = headers
  }
}

/** Decodes percent-encoded text to bytes. @throws {HttpError} 400 */
export function percentDecoded(encoded: string, what: string): Buffer {
  if (/%(?![0-9a-f]{2})/i.test(encoded))
    throw new HttpError(
      400,
      'STORE_INVALID_KEY',
      `The ${what} contains a % that is not followed by two hexadecimal digits. Encode % as %25.`
    )
  return Buffer.from(
    encoded.replace(/%(..)/g, (_whole, digits: string) => String.fromCharCode(Number.parseInt(digits, 16))),
    'latin1'
  )
}

/**
 * Returns the bytes of a query parameter, or none if it is absent. `URLSearchParams` would replace bytes that are not
 * UTF-8.
 * @throws {HttpError} 400
 */
export function bytesParameter(url: string | undefined, name: string): Buffer {
  const [, encoded = ''] = new RegExp(`[?&]${name}=([^&]*)`).exec(url ?? '') ?? []
  return percentDecoded(encoded.replaceAll('+', ' '), name)
}

/**
 * Whether retrying the request may succeed. That includes more than the transient errors of a client, because an HTTP
 * caller also outlasts a node that has closed or failed.
 */
export const isTransient = (error: unknown): boolean =>
  hasTrait(error, 'transient') || errorResponse(error).status === 503

/**
 * Rejects unknown and repeated query parameters, which would otherwise be silently ignored. The parameters in `lists`
 * may be repeated.
 * @throws {HttpError} 400
 */
export function requireParameters(
  query: URLSearchParams,
  known: readonly string[],
  { lists = [], hint = '' }: { lists?: readonly string[]; hint?: string } = {}
): void {
  const repeated = known.find(name => query.getAll(name).length > 1)
  const problem =
    repeated === undefined
      ? unknownNameProblem(Object.fromEntries(query), [...known, ...lists], 'parameter')
      : `the parameter ${repeated} is given twice`
  if (problem !== undefined) throw new HttpError(400, 'STORE_INVALID_OPTIONS', `${problem}${hint}`)
}

export function writeHead(
  response: ServerResponse,
  status: number,
  headers: Readonly<Record<string, string | number>>
): void {
  response.writeHead(status, { ...HEADERS, ...headers })
}

/** Sends a response with a small or empty body. Large bodies need a reservation (byte-budget.ts). */
export function respond(
  response: ServerResponse,
  status: number,
  headers: Readonly<Record<string, string>>,
  body?: string | Uint8Array
): void {
  writeHead(response, status, {
    ...headers,
    ...(body === undefined ? {} : { 'content-length': Buffer.byteLength(body) })
  })
  response.end(body)
}

export function respondText(response: ServerResponse, status: number, text: string): void {
  respond(response, status, { 'content-type': 'text/plain; charset=utf-8' }, `${text}\n`)
}

export const jsonBody = (value: unknown): Buffer => Buffer.from(`${JSON.stringify(value)}\n`)

export function respondJson(response: ServerResponse, status: number, value: unknown): void {
  respond(response, status, { 'content-type': JSON_TYPE }, jsonBody(value))
}

export interface HttpErrorResponse {
  readonly status: number
  readonly headers: Readonly<Record<string, string>>
  /** `definite` is true if the request certainly had no effect. */
  readonly json: {
    readonly code: string
    readonly message: string
    readonly definite: boolean
    readonly version?: number
    /** For COMMAND_FAILED and QUERY_FAILED: the error that the user's code threw. */
    readonly cause?: CommandError
  }
}

/** Status 500 means an internal error, which the caller should log. */
export function errorResponse(error: unknown): HttpErrorResponse {
  if (error instanceof HttpError) {
    const { status, headers, code, message } = error
    return { status, headers, json: { code, message, definite: true } }
  }
  if (error instanceof StoreError) {
    const { code, message, definite, version } = error
    // A user's plugin can throw a `StoreError` with any code.
    const status = (STATUS_OF[code] as number | undefined) ?? 500
    const headers = {
      ...(status === 503 ? { 'retry-after': '1' } : {}),
      ...(version === undefined || version === 0 ? {} : { etag: `"${version}"` })
    }
    const cause = hasUserCause(code) && error.cause !== undefined ? { cause: describeThrown(error.cause) } : {}
    return {
      status,
      headers,
      json: { code, message, definite, ...(version === undefined ? {} : { version }), ...cause }
    }
  }
  const message = 'Internal error. See the log of the node for details.'
  return { status: 500, headers: {}, json: { code: 'INTERNAL', message, definite: false } }
}
