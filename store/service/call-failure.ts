/**
 * Converts an error from the user's code into a result for the caller. User code can throw any value, even an object
 * whose getters throw.
 *
 * Pure.
 */
import { describeValue } from '../../membership/base/index.ts'
import { STORE_ERROR_CODES } from '../base/errors.ts'
import type { CallResult } from '../protocol/service/service-messages.ts'

const LIBRARY_CODE = /^(?:MEMBERSHIP|TRANSPORT|LEVEL)_/
/** Longer error messages are truncated, so that the response always fits in a frame. */
const MESSAGE_LENGTH_MAX = 1_000_000

export type CallFailure = CallResult & { readonly kind: 'failed' }

export const failure = (message: string, definite: boolean, code: string | null = null): CallFailure => ({
  kind: 'failed',
  message,
  code,
  definite
})

/**
 * True if the error comes from Coterie (a client, a node, a membership or another service) and not from the user's own
 * logic.
 */
export function isLibraryError(error: unknown): boolean {
  const code = read(error, 'code')
  return (
    typeof code === 'string' && (LIBRARY_CODE.test(code) || (STORE_ERROR_CODES as readonly string[]).includes(code))
  )
}

/**
 * Ignores `definite` on a library error. There it describes a single operation, and the call may have had other effects
 * before that operation.
 */
export function failureOf(error: unknown): CallFailure {
  const [message, code] = [read(error, 'message') ?? error, read(error, 'code')]
  return failure(
    typeof message === 'string' ? message.slice(0, MESSAGE_LENGTH_MAX) : describe(message),
    read(error, 'definite') === true && !isLibraryError(error),
    typeof code === 'string' ? code.slice(0, MESSAGE_LENGTH_MAX) : null
  )
}

const describe = (value: unknown): string =>
  typeof value === 'object' && value !== null ? 'an object' : describeValue(value)

function read(error: unknown, name: string): unknown {
  try {
    return (error as Record<string, unknown> | null | undefined)?.[name]
  } catch {
    return undefined
  }
}
