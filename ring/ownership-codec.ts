/**
 * Encodes what an `Ownership` adds to its placement: the address of each store of the owner placement, and the loans,
 * whose stores are indexes into it. The owner placement itself is included only while it differs.
 *
 * Pure.
 */
import type { StoreId } from '../membership/model/index.ts'
import { StateReader, StateWriter } from './bytes.ts'
import { RingError } from './errors.ts'
import type { Ownership } from './ownership-data.ts'
import type { PartitionIndex } from './partition.ts'
import { isActive } from './stores.ts'
import type { Loan } from './substitutes.ts'
import { decodeTable, encodeTable } from './table-codec.ts'
import { PlacementTable } from './table.ts'

const ADDRESS_BYTES_MAX = 4096

export type EncodedOwnership = readonly [rest: Uint8Array, ownerPlacement?: Uint8Array]

export function encodeOwnership({ placement, ownerPlacement, loans, addresses }: Ownership): EncodedOwnership {
  const writer = new StateWriter()
  for (const { store } of ownerPlacement.data.records.filter(isActive)) writer.text(addresses.get(store) ?? '')
  writer.integer(loans.length)
  let previous = 0
  for (const { partition, chain } of loans) {
    writer.integer(partition - previous)
    writer.integer(chain.length)
    for (const store of chain) writer.integer(ownerPlacement.slotOf(store)!)
    previous = partition
  }
  return ownerPlacement === placement ? [writer.finish()] : [writer.finish(), encodeTable(ownerPlacement.data)]
}

/** @throws {RingError} RING_INVALID_STATE */
export function decodeOwnership(placement: PlacementTable, [rest, table]: EncodedOwnership): Ownership {
  const { strategy, version, epoch, partitions, replicas } = placement.data
  const ownerPlacement = table === undefined ? placement : new PlacementTable(decodeTable(table, strategy, version))
  if (
    ownerPlacement.epoch !== epoch ||
    ownerPlacement.partitions !== partitions ||
    ownerPlacement.replicas !== replicas
  )
    fail('an owner placement of another epoch or size')
  const { records } = ownerPlacement.data
  const reader = new StateReader(rest)
  const addresses = new Map<StoreId, string>()
  for (const { store } of records.filter(isActive)) {
    const address = reader.text(ADDRESS_BYTES_MAX)
    if (address !== '') addresses.set(store, address)
  }
  const loans: Loan[] = []
  let partition = 0
  for (let left = reader.integer(table === undefined ? 0 : partitions * replicas); left > 0; left--) {
    partition += reader.integer(partitions - 1 - partition)
    const length = reader.integer(records.length)
    const chain = Array.from({ length }, () => records[reader.integer(records.length - 1)]!.store)
    if (!ownerPlacement.seats(partition as PartitionIndex).includes(chain[0]!)) fail('a loan without an owner')
    if (new Set(chain).size < length || chain.some(store => ownerPlacement.weightOf(store) === 0))
      fail('a malformed loan')
    loans.push({ partition, chain })
  }
  if (reader.left > 0) fail('bytes after its loans')
  return { placement, ownerPlacement, loans, addresses }
}

function fail(problem: string): never {
  throw new RingError('RING_INVALID_STATE', `the encoded placement has ${problem}`)
}
