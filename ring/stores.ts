/**
 * The stores known to a placement: present stores, and departed stores that may return.
 *
 * A departed store keeps its replicas until it is replaced (rule R2), and takes them back if it returns. Its highest
 * incarnation is remembered, so that a process on a stale copy of its disk can be refused (rule R3).
 *
 * Pure.
 */
import { compareText } from '../membership/base/index.ts'
import type { StoreId } from '../membership/model/index.ts'
import { configurationChecks, describeValue } from './validation.ts'
import { RingError } from './errors.ts'
import { seedOf } from './hash.ts'
import type { Roster } from './placement.ts'

/**
 * The maximum number of departed stores without replicas that a placement remembers. The earliest to depart are
 * forgotten first.
 */
export const DEPARTED_STORES_MAX = 1024

/** The maximum weight of a store. */
export const WEIGHT_MAX = 1000

/** What a placement remembers about one store. */
export interface StoreRecord {
  /** The store's ID. */
  readonly store: StoreId
  /** The store's last known zone. */
  readonly zone: string
  /** The store's last known weight. */
  readonly weight: number
  /** The highest incarnation seen for this store. */
  readonly incarnation: number
  /** The first epoch without this store, or 0 while it is present. */
  readonly departedEpoch: number
  /** A hash of the store ID, used to break ties. */
  readonly seed: number
}

/** Whether a store can be assigned replicas, because it is present and has a positive weight. */
export const isActive = (record: StoreRecord): boolean => record.departedEpoch === 0 && record.weight > 0

function checkRoster(roster: Roster): void {
  const { fail, list, record } = configurationChecks
  if (!Number.isInteger(roster.epoch) || roster.epoch < 1 || roster.epoch > 0xffff_ffff) {
    throw new RingError(
      'RING_INVALID_CONFIGURATION',
      `epoch ${String(roster.epoch)} is not an integer from 1 to 4294967295`
    )
  }
  list(roster.members, 'the members of a configuration', Infinity, member =>
    record(record(member, 'a member')['metadata'], 'the metadata of a member')
  )
  const seen = new Set<StoreId>()
  for (const {
    storeId,
    incarnation,
    metadata: { zone, weight }
  } of roster.members) {
    if (typeof storeId !== 'string') fail(`the store id of a member must be a string, not ${describeValue(storeId)}`)
    if (typeof zone !== 'string')
      fail(`store ${storeId} has the zone ${describeValue(zone)}, which is not a string; use '' for no zone`)
    if (seen.has(storeId))
      throw new RingError(
        'RING_INVALID_CONFIGURATION',
        `two members of epoch ${roster.epoch} have the store id ${storeId}`
      )
    seen.add(storeId)
    if (!Number.isInteger(weight) || weight < 0 || weight > WEIGHT_MAX) {
      throw new RingError(
        'RING_INVALID_CONFIGURATION',
        `store ${storeId} has the weight ${String(weight)}, which is not an integer from 0 to ${WEIGHT_MAX}`
      )
    }
    if (!Number.isSafeInteger(incarnation) || incarnation < 0) {
      throw new RingError(
        'RING_INVALID_CONFIGURATION',
        `store ${storeId} has the incarnation ${String(incarnation)}, which is not a non-negative integer`
      )
    }
  }
}

/**
 * Returns the stores known in `roster`'s epoch, sorted by store ID: the present stores, the departed stores that still
 * hold a replica, and the `DEPARTED_STORES_MAX` most recently departed of the rest.
 * @param known the stores of the previous epoch
 * @param hasSlot whether the store at an index of `known` holds a replica
 * @throws {RingError} RING_INVALID_CONFIGURATION
 */
export function mergeStores(
  known: readonly StoreRecord[],
  hasSlot: (storeIndex: number) => boolean,
  roster: Roster
): StoreRecord[] {
  checkRoster(roster)
  const remembered = new Map(known.map(record => [record.store, record]))
  const present = roster.members.map(({ storeId, incarnation, metadata }): StoreRecord => {
    const before = remembered.get(storeId)
    return {
      store: storeId,
      zone: metadata.zone,
      weight: metadata.weight,
      incarnation: Math.max(incarnation, before?.incarnation ?? 0),
      departedEpoch: 0,
      seed: before?.seed ?? seedOf(storeId)
    }
  })
  const names = new Set(present.map(record => record.store))
  const withSlot: StoreRecord[] = []
  const withoutSlot: StoreRecord[] = []
  for (const [storeIndex, record] of known.entries()) {
    if (names.has(record.store)) continue
    const departed = record.departedEpoch === 0 ? { ...record, departedEpoch: roster.epoch } : record
    if (hasSlot(storeIndex)) withSlot.push(departed)
    else withoutSlot.push(departed)
  }
  withoutSlot.sort((a, b) => b.departedEpoch - a.departedEpoch || compareText(a.store, b.store))
  return [...present, ...withSlot, ...withoutSlot.slice(0, DEPARTED_STORES_MAX)].sort((a, b) =>
    compareText(a.store, b.store)
  )
}

/** Numbers the zones from 0 and returns each record's zone. A store without a zone is its own zone. */
export function zoneIndexes(records: readonly Pick<StoreRecord, 'zone'>[]): {
  readonly zones: Int32Array
  readonly zoneCount: number
} {
  const numbers = new Map<string, number>()
  const zones = new Int32Array(records.length)
  let zoneCount = 0
  for (const [storeIndex, { zone }] of records.entries()) {
    const number = zone === '' ? zoneCount++ : (numbers.get(zone) ?? zoneCount++)
    if (zone !== '') numbers.set(zone, number)
    zones[storeIndex] = number
  }
  return { zones, zoneCount }
}
