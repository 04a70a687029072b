/**
 * What the store keeps of each partition of a service: who owns it, or that nobody does.
 *
 * Each change of a record is a write under the condition that the record still has the version that its author saw. So the versions form one chain,
 * and the version of an owner's record is its fencing token.
 *
 * Pure.
 */
import type { StoreId } from '../../membership/model/configuration.ts'
import { checks } from '../checks.ts'
import { StoreError } from '../errors.ts'
import { SERVICE_LIMITS } from '../protocol/service-limits.ts'

/** The result of a write: the version that it gave the record, that its condition did not hold, or that nobody knows. */
export type WriteResult = number | 'conflict' | 'unknown'

/** One process owns the partition, or will as soon as the owner before it can no longer act. */
export interface OwnedRecord {
  readonly kind: 'owned'
  readonly owner: StoreId
  /** Names the run of the service in that process. */
  readonly session: string
  /** The longest lease under which anybody may act, in milliseconds. It has a fraction where it is what was left of an earlier one. */
  readonly leaseMs: number
  /** The version of the record that this one replaced; 0 if there was none. */
  readonly over: number
}

/** The last owner has stopped: the next one may begin at once. */
export interface FreeRecord {
  readonly kind: 'free'
  readonly from: StoreId
  /** Who should have it; null if that is not known. */
  readonly next: StoreId | null
  /** True if the last owner left its state. */
  readonly state: boolean
}

export type OwnerRecord = OwnedRecord | FreeRecord

/** One run of the service in a process. See witnesses.ts. */
export interface SessionRecord {
  /** Made by `sessionId`. */
  readonly id: string
  /** The sessions that grant it leases; null if it needs none. Without any left it is over. */
  readonly witnesses: readonly string[] | null
}

/**
 * The id of a session begins with the incarnation of the member that it runs in. So everybody sees when a process ended without a word, and its
 * store came back without the service.
 * @param random tells it apart from other sessions of the same member
 */
export const sessionId = (incarnation: number, random: string): string => `${incarnation}-${random}`

/** Whether a session began in an earlier run of a member's process, or before it was removed and joined again. */
export const isFormer = (session: string, incarnation: number): boolean => parseInt(session, 10) < incarnation

/** The record of a session as a read showed it. */
export interface SessionSeen {
  /** 0 if there is no record. */
  readonly version: number
  readonly record: SessionRecord | undefined
}

/** A record as a read or a write showed it. */
export interface Seen {
  /** 0 if there is no record. */
  readonly version: number
  readonly record: OwnerRecord | undefined
}

const { fail, record, text, list, natural, number, boolean } = checks(problem => new StoreError('STORE_INVALID_VALUE',
  `a key that begins with '{coterie.service.' has a value that is none of this service: ${problem}. Delete it, and write no such keys`))

/** The longest list of witnesses that is read. */
const WITNESSES_MAX = 16

/** Decodes a value that was read. @throws {StoreError} STORE_INVALID_VALUE */
export function parseValue (json: string): unknown {
  try {
    return JSON.parse(json)
  } catch {
    return fail('it is not JSON')
  }
}

/** Checks the record of a session that was read. @throws {StoreError} STORE_INVALID_VALUE */
export function checkSession (value: unknown): SessionRecord {
  const { id, witnesses } = record(value, 'a session')
  const name = (given: unknown): string => text(given, 'a session', SERVICE_LIMITS.idLengthMax)
  return { id: name(id), witnesses: witnesses === null ? null : list(witnesses, 'witnesses', WITNESSES_MAX, name) }
}

/** Checks a record that was read. @throws {StoreError} STORE_INVALID_VALUE */
export function checkRecord (value: unknown): OwnerRecord {
  const { kind, ...fields } = record(value, 'a record')
  const name = (field: string): string => text(fields[field], field, SERVICE_LIMITS.idLengthMax)
  if (kind === 'owned') {
    const [leaseMs, over] = [number(fields['leaseMs'], 'leaseMs', 0, Number.MAX_SAFE_INTEGER), natural(fields['over'], 'over')]
    return { kind, owner: name('owner') as StoreId, session: name('session'), leaseMs, over }
  }
  if (kind !== 'free') return fail('the kind of a record')
  const next = fields['next'] === null ? null : name('next') as StoreId
  return { kind, from: name('from') as StoreId, next, state: boolean(fields['state'], 'state') }
}
