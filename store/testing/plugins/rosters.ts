/** Builds rosters, for the placement suite and for the ring's tests. */
import type { StoreId } from '../../../membership/model/index.ts'
import type { PartitionIndex, Placement, Roster, RosterEntry } from '../../../ring/index.ts'

export const storeId = (name: string): StoreId => name as StoreId

export const partitionIndexes = (placement: Placement): PartitionIndex[] =>
  Array.from({ length: placement.partitions }, (_, index) => index as PartitionIndex)

export function entry(name: string, zone = '', weight = 1, incarnation = 1): RosterEntry {
  return { storeId: storeId(name), incarnation, metadata: { zone, weight } }
}

export const roster = (epoch: number, members: readonly RosterEntry[]): Roster => ({ epoch, members })

/** Builds `zones` zones of `size` stores each. Zones are numbered starting at `from`. */
export function racks(zones: number, size: number, from = 0): RosterEntry[] {
  return Array.from({ length: zones * size }, (_, index) => {
    const zone = from + Math.floor(index / size)
    return entry(`z${zone}-s${index % size}`, `z${zone}`)
  })
}

export const flat = (stores: number): RosterEntry[] => Array.from({ length: stores }, (_, index) => entry(`s${index}`))
