/**
 * Encodes the input of a command, and its outcome: a result or an error.
 *
 * user-values.ts encodes the values. The log stores an outcome as opaque bytes.
 *
 * Pure.
 */
import { describeValue, joinsMoreThan } from '../../membership/base/index.ts'
import { decodeMessage, encodeMessage } from '../../membership/transport/client.ts'
import { StoreError } from '../base/errors.ts'
import { WIRE_LIMITS } from './client-messages.ts'
import { decodeUserValue, encodeUserValue } from './records/user-values.ts'

/** The properties of an error that reach the client. */
export interface CommandError {
  readonly name: string
  readonly message: string
  readonly code?: string
}

export type CommandOutcome = { readonly value: unknown } | { readonly error: CommandError }

/** Maximum number of characters of an error's name or code. Its message may have ten times as many. */
const ERROR_TEXT_MAX = 200
/** A longer array that is thrown is not converted to text. */
const JOINED_ITEMS_MAX = 1_000_000

/** A command without an input gets null. @throws {StoreError} as `encodeUserValue` */
export const encodeInput = (value: unknown, level?: number): Uint8Array =>
  encodeUserValue(value ?? null, 'the input of the command', WIRE_LIMITS.commandInputBytesMax, level)

/** A command that returns nothing has the result null. @throws {StoreError} as `encodeUserValue` */
export function encodeResult(value: unknown, level?: number): Uint8Array {
  const bytes = encodeMessage({ v: encodeUserValue(value ?? null, 'the result of the command', Infinity, level) })
  if (bytes.length <= WIRE_LIMITS.commandOutcomeBytesMax) return bytes
  throw new StoreError(
    'STORE_INVALID_VALUE',
    `the result of the command is ${bytes.length} bytes long, but the limit is ${WIRE_LIMITS.commandOutcomeBytesMax}`
  )
}

/** Encodes anything that can be thrown, and never throws itself. An error keeps its name, its message and its code. */
export function encodeFailure(thrown: unknown): Uint8Array {
  return encodeMessage({ error: describeThrown(thrown) })
}

/** True for an outcome of `encodeFailure`. It does not decode a result. */
export const isFailure = (outcome: Uint8Array): boolean => 'error' in (decodeMessage(outcome) as object)

/** A command may throw its input, and the text of a sparse array can take 500 MB. */
const textOf = (value: unknown): string =>
  joinsMoreThan(value, JOINED_ITEMS_MAX) ? describeValue(value) : String(value)

/** Never throws, whatever getters or conversions the value has. */
export function describeThrown(thrown: unknown): CommandError {
  try {
    const {
      name = 'Error',
      message = thrown,
      code
    } = Object(thrown) as { readonly name?: unknown; readonly message?: unknown; readonly code?: unknown }
    const coded = typeof code === 'string' ? { code: code.slice(0, ERROR_TEXT_MAX) } : {}
    return {
      name: textOf(name).slice(0, ERROR_TEXT_MAX),
      message: textOf(message).slice(0, 10 * ERROR_TEXT_MAX),
      ...coded
    }
  } catch {
    return { name: 'Error', message: 'the thrown value cannot be converted to a string' }
  }
}

/** True for the codes of errors whose `cause` the user's code has thrown on a node. */
export const hasUserCause = (code: unknown): boolean => code === 'COMMAND_FAILED' || code === 'QUERY_FAILED'

/** Rebuilds the error that the user's code threw, from its name, message and code. */
export function errorOf({ name, message, code }: CommandError): Error {
  const error = Object.assign(new Error(message), { name }, code === undefined ? {} : { code })
  // A local stack trace would be misleading, because the error was thrown in another process.
  delete error.stack
  return error
}

/** @throws {StoreError} STORE_INVALID_MESSAGE */
export function decodeOutcome(bytes: Uint8Array): CommandOutcome {
  try {
    const outcome = decodeMessage(bytes) as {
      readonly v?: Uint8Array
      readonly value?: unknown
      readonly error?: Partial<CommandError>
    }
    if (outcome.v !== undefined) return { value: decodeUserValue(outcome.v) }
    // Logs of layout 2 hold results as plain MessagePack.
    if (outcome.error === undefined) return { value: outcome.value }
    const { name = 'Error', message = '', code } = outcome.error
    return {
      error: { name: String(name), message: String(message), ...(code === undefined ? {} : { code: String(code) }) }
    }
  } catch (cause) {
    throw new StoreError('STORE_INVALID_MESSAGE', 'a node sent an invalid command result', { cause })
  }
}
