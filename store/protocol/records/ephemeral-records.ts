/**
 * The records of ephemeral keys. ../../docs/internals/queues.md describes the protocol.
 *
 * A client that writes such keys has a session, which is named by a secret random number. The records of all sessions
 * share one tag:
 *
 *     ephemeral/s/<session>/lease    has a TTL, which each heartbeat restarts
 *     ephemeral/s/<session>/state    `open`, or `ended` while its keys are being deleted
 *     ephemeral/k/<session>/<hash>   a key that was tied to the session, and may still be
 *
 * The item of an ephemeral key names its session in place of an expiry time, with a number that no clock reaches. So
 * replication and storage carry the tie, and any later write of the key replaces it.
 *
 * Pure.
 */
import { createHash } from 'node:crypto'
import { listedPath, listedPrefix } from './internal-keys.ts'

/** Over a thousand years of partition time. Expiry times have 46 bits. */
const EPHEMERAL_FROM = 2 ** 45
export const SESSION_MAX: number = EPHEMERAL_FROM - 1

export const ephemeralExpiry = (session: number): number => EPHEMERAL_FROM + session
export const isEphemeral = (expires: number | undefined): boolean => expires !== undefined && expires >= EPHEMERAL_FROM
/** True for an item with a TTL. Only those are in the expiry index. */
export const isExpiring = (expires: number | undefined): expires is number =>
  expires !== undefined && expires < EPHEMERAL_FROM

export const OPEN: Uint8Array = Buffer.from('open')
export const ENDED: Uint8Array = Buffer.from('ended')

const keyOf = (path: string): Buffer => Buffer.from(listedPrefix('ephemeral', `ephemeral/${path}`))

/** The prefix of the leases and states of all sessions. */
export const SESSIONS_PREFIX: Buffer = keyOf('s/')
export const leaseKey = (session: number): Buffer => keyOf(`s/${session}/lease`)
export const stateKey = (session: number): Buffer => keyOf(`s/${session}/state`)
export const tiesPrefix = (session: number): Buffer => keyOf(`k/${session}/`)
export const tieKey = (session: number, key: Uint8Array): Buffer =>
  keyOf(`k/${session}/${createHash('sha256').update(key).digest('base64url').slice(0, 22)}`)

export const isSessionKey = (key: Uint8Array): boolean => listedPath(key)?.startsWith('ephemeral/') === true

/** Parses the key of a lease or a state. */
export function sessionRecordOf(key: Uint8Array): { readonly session: number; readonly isLease: boolean } | undefined {
  const [, number, kind] = /^ephemeral\/s\/([1-9]\d{0,13})\/(lease|state)$/.exec(listedPath(key) ?? '') ?? []
  return Number(number) <= SESSION_MAX ? { session: Number(number), isLease: kind === 'lease' } : undefined
}
