/**
 * Short FNV-1a hashes of operation ids and keys. Different inputs rarely collide.
 *
 * A fingerprint has 30 bits, so that V8 stores it as a small integer. Fingerprints are never persisted or sent.
 * Client hashes are (past-writers.ts), so they must never change.
 *
 * Pure.
 */
import type { OperationId } from '../../protocol/client-messages.ts'

const EMPTY = 0x811c_9dc5 | 0
/** Only the ASCII characters of a client id are hashed, so that the string and its UTF-8 bytes give the same hash. */
const ASCII_END = 0x80

const mix = (hash: number, input: number): number => Math.imul(hash ^ input, 0x0100_0193)
/** Multiplication spreads differences only to higher bits. The shift folds them back into the lower bits. */
const finish = (hash: number): number => (hash ^ (hash >>> 15)) & 0x3fff_ffff

export function clientHash(client: string): number {
  let hash = EMPTY
  for (let index = 0; index < client.length; index++) {
    const code = client.charCodeAt(index)
    if (code < ASCII_END) hash = mix(hash, code)
  }
  return finish(hash)
}

/** Like `clientHash`, with the client id given as UTF-8 in `bytes[start..end)`. */
export function encodedClientHash(bytes: Uint8Array, start: number, end: number): number {
  let hash = EMPTY
  for (let index = start; index < end; index++) if (bytes[index]! < ASCII_END) hash = mix(hash, bytes[index]!)
  return finish(hash)
}

/** The fingerprint of an operation id, given the `clientHash` of its client. */
export const fingerprintFrom = (client: number, number: number): number =>
  finish(mix(mix(mix(EMPTY, client), number >>> 0), Math.floor(number / 2 ** 32)))

export const operationFingerprint = ({ client, number }: OperationId): number =>
  fingerprintFrom(clientHash(client), number)

/** The fingerprint of the key in `bytes[start..end)`. */
export function keyFingerprint(bytes: Uint8Array, start = 0, end = bytes.length): number {
  let hash = EMPTY
  for (let index = start; index < end; index++) hash = mix(hash, bytes[index]!)
  return finish(hash)
}
