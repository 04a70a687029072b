/**
 * The stand-in's messages: the question and answer datagrams, and the messages between the stand-in and its main
 * thread.
 *
 * Apart from its signatures, an answer is the same size as its question, so a stand-in cannot be used for traffic
 * amplification. The token is a random identifier of the queried process. It keeps a later process on the same port
 * from answering in its place, and restricts answers to senders that know the configuration.
 *
 * With a cluster secret, a datagram ends with one truncated HMAC-SHA-256 per secret, and one valid MAC is enough. A
 * replayed answer has the ticket of a query that is over, so it is ignored.
 *
 * Pure.
 */
import { formatAddress, isAddress, parseAddress } from '../../environment/address.ts'
import { WIRE_VERSIONS } from '../../base/versions.ts'
import { isSameMac, mac, SECRETS_MAX } from '../../transport/access/secrets.ts'

const KINDS = Object.freeze({ question: 1, answer: 2 } as const)
const TOKEN_BYTES = 16
const TOKEN = /^[0-9a-f]{32}$/
const DATAGRAM_BYTES = 2 + TOKEN_BYTES + 4 + 4
const UINT32_MAX = 2 ** 32 - 1
const SIGNATURE_BYTES = 16

/** The keys that sign and verify datagrams. */
export interface StandInKeys {
  readonly keys: readonly Uint8Array[]
  readonly acceptsUnsigned: boolean
}

const NO_KEYS: StandInKeys = Object.freeze({ keys: [], acceptsUnsigned: true })

const signatureOf = (key: Uint8Array, body: Uint8Array): Buffer => mac(key, body).subarray(0, SIGNATURE_BYTES)

function isAuthentic(datagram: Buffer, { keys, acceptsUnsigned }: StandInKeys): boolean {
  const signatures = (datagram.length - DATAGRAM_BYTES) / SIGNATURE_BYTES
  if (!Number.isInteger(signatures) || signatures < 0 || signatures > SECRETS_MAX) return false
  if (acceptsUnsigned) return true
  return keys.some(key => {
    const expected = signatureOf(key, datagram.subarray(0, DATAGRAM_BYTES))
    for (let at = DATAGRAM_BYTES; at < datagram.length; at += SIGNATURE_BYTES)
      if (isSameMac(datagram.subarray(at, at + SIGNATURE_BYTES), expected)) return true
    return false
  })
}

/** Where a stand-in listens, and the token of its process. */
export interface StandInAddress {
  readonly host: string
  readonly port: number
  /** 32 lower-case hexadecimal digits. */
  readonly token: string
}

export interface StandInMessage {
  readonly kind: keyof typeof KINDS
  /** The token of the queried process. */
  readonly token: string
  /** A 32-bit request ID, which the answer echoes. */
  readonly ticket: number
  /**
   * In a question, how long the main thread must be blocked before the stand-in answers. In an answer, how long it has
   * been blocked.
   */
  readonly blockedMs: number
}

/** The worker thread's `workerData`. */
export interface StandInWorkerData {
  readonly host: string
  readonly port: number
  readonly token: string
  /** A counter in shared memory, which the main thread increments regularly while it is not blocked. */
  readonly beats: Int32Array
  /** The initial keys. The main thread posts new keys after a rotation. */
  readonly keys: StandInKeys
}

/** A request from the main thread to query another process's stand-in. */
export interface StandInQuestion {
  readonly target: StandInAddress
  readonly ticket: number
  readonly patienceMs: number
}

/** From the stand-in to its main thread. */
export type StandInReport =
  | { readonly kind: 'listening'; readonly port: number }
  | { readonly kind: 'answer'; readonly token: string; readonly ticket: number; readonly blockedMs: number }

export function formatStandIn({ host, port, token }: StandInAddress): string {
  return `${formatAddress({ host, port })}/${token}`
}

/** Parses a member's stand-in tag. Metadata can contain anything, so invalid text returns undefined. */
export function parseStandIn(text: string | undefined): StandInAddress | undefined {
  const [address, token, ...rest] = text?.split('/') ?? []
  if (!isAddress(address) || token === undefined || !TOKEN.test(token) || rest.length > 0) return undefined
  return { ...parseAddress(address), token }
}

export function encodeStandInMessage({ kind, token, ticket, blockedMs }: StandInMessage, { keys } = NO_KEYS): Buffer {
  const datagram = Buffer.alloc(DATAGRAM_BYTES)
  datagram.writeUInt8(WIRE_VERSIONS.standIn, 0)
  datagram.writeUInt8(KINDS[kind], 1)
  datagram.write(token, 2, 'hex')
  datagram.writeUInt32BE(ticket, 2 + TOKEN_BYTES)
  datagram.writeUInt32BE(Math.min(UINT32_MAX, Math.max(0, Math.round(blockedMs))), 2 + TOKEN_BYTES + 4)
  return Buffer.concat([datagram, ...keys.map(key => signatureOf(key, datagram))])
}

/** Returns undefined unless the datagram is a well-formed, authentic message of this version. */
export function decodeStandInMessage(datagram: Buffer, keys = NO_KEYS): StandInMessage | undefined {
  if (!isAuthentic(datagram, keys) || datagram.readUInt8(0) !== WIRE_VERSIONS.standIn) return undefined
  const code = datagram.readUInt8(1)
  if (code !== KINDS.question && code !== KINDS.answer) return undefined
  return {
    kind: code === KINDS.question ? 'question' : 'answer',
    token: datagram.toString('hex', 2, 2 + TOKEN_BYTES),
    ticket: datagram.readUInt32BE(2 + TOKEN_BYTES),
    blockedMs: datagram.readUInt32BE(2 + TOKEN_BYTES + 4)
  }
}
