/**
 * The hello: the first frame that each side sends on a WebSocket. It has the sender's address, protocol version and
 * connection key.
 *
 * When a connection moves to another WebSocket (socket-switch.ts), the hellos also report how many frames each side has
 * received, and the dialling side completes the exchange with a third frame, the move. The old WebSocket stays in use
 * until the move arrives.
 *
 * The version check must work between any two releases, so the field `coterie` must never change, and is checked before
 * anything else. Unknown fields are ignored, so that a later release can add some.
 *
 * Pure.
 */
import type { Address } from '../../environment/environment.ts'
import { isAddress } from '../../environment/address.ts'
import { decodeHandshakeFrame, encodeMessage } from '../framing/message-codec.ts'
import { describeOtherVersion, WIRE_VERSIONS } from '../../base/versions.ts'

/** The peer speaks another version of this protocol. */
export class OtherVersionError extends TypeError {}

export interface Hello {
  /** The address that the sender listens on; undefined if it does not listen. */
  readonly address: Address | undefined
  /**
   * A new ID for each start of a transport. It distinguishes a second connection to a process from a connection to its
   * successor.
   */
  readonly run: string
  /** The key of the connection: a random ID that only its two sides know. Sent by the dialling side. */
  readonly connection?: string | undefined
  /**
   * Set to move an existing connection to this WebSocket: the number of frames that the sender has received on it. A
   * response without it means that the sender has no such connection.
   */
  readonly received?: number | undefined
}

/** Sent by the dialling side to move a connection to this WebSocket. */
export interface MoveFrame {
  /** The number of frames that the sender has received. */
  readonly received: number
  /** The frame count after which the sender starts resending. */
  readonly from: number
}

const isId = (value: unknown): value is string => typeof value === 'string' && value.length > 0 && value.length <= 64
const isCount = (value: unknown): value is number =>
  typeof value === 'number' && Number.isInteger(value) && value >= 0 && value <= 0xffffffff

export function encodeHello({ address, run, connection, received }: Hello): Uint8Array {
  const known = { coterie: WIRE_VERSIONS.connection, address: address ?? null, run }
  return encodeMessage({
    ...known,
    ...(connection === undefined ? {} : { connection }),
    ...(received === undefined ? {} : { received })
  })
}

/**
 * @throws {OtherVersionError} for a hello of another protocol version
 * @throws {TypeError} if the bytes are not a hello
 */
export function decodeHello(bytes: Uint8Array): Hello {
  const message = decodeHandshakeFrame(bytes)
  if (typeof message !== 'object' || message === null || !('coterie' in message))
    throw new TypeError('the first frame is not a hello')
  const { coterie, address, run, connection, received } = message as Record<string, unknown>
  if (!isCount(coterie)) throw new TypeError('the hello has an invalid version')
  if (coterie !== WIRE_VERSIONS.connection) throw new OtherVersionError(describeOtherVersion(coterie))
  if (address !== null && !isAddress(address)) throw new TypeError('the hello has an invalid address')
  if (!isId(run)) throw new TypeError('the hello has an invalid run ID')
  if (connection !== undefined && !isId(connection)) throw new TypeError('the hello has an invalid connection key')
  if (received !== undefined && !isCount(received)) throw new TypeError('the hello has an invalid frame count')
  return { address: address ?? undefined, run, connection, received }
}

export function encodeMove(move: MoveFrame): Uint8Array {
  return encodeMessage(move)
}

/** @throws {TypeError} if the bytes are not a move */
export function decodeMove(bytes: Uint8Array): MoveFrame {
  const { received, from } = (decodeHandshakeFrame(bytes) ?? {}) as Record<string, unknown>
  if (!isCount(received) || !isCount(from)) throw new TypeError('the move has invalid frame counts')
  return { received, from }
}
