/**
 * The binary encoding of a placement, which is sent to joiners and hashed for the digest.
 *
 * Each state has exactly one encoding, and the decoder rejects anything else, so equal bytes mean equal placements. The
 * input is untrusted, so every value is checked.
 *
 * Pure.
 */
import { plainCount } from '../membership/base/index.ts'
import type { StoreId } from '../membership/model/index.ts'
import { StateReader, StateWriter } from './bytes.ts'
import { describeValue } from './validation.ts'
import { RingError } from './errors.ts'
import { seedOf } from './hash.ts'
import { isPartitionCount, PARTITIONS_MAX } from './partition.ts'
import { REPLICAS_MAX } from './placement.ts'
import { type StoreRecord, WEIGHT_MAX } from './stores.ts'
import { EMPTY, FORMER_EPOCHS_MAX, FORMER_HOLDERS_MAX, type TableData } from './table-data.ts'

/** The first string of every encoded placement. The final digit is the format version. */
const MAGIC = 'coterie-placement-1'
const NAME_BYTES_MAX = 64
const TEXT_BYTES_MAX = 1024
const STORES_MAX = 1 << 20
const EPOCH_MAX = 0xffff_ffff

/** Encodes a placement's data in its canonical binary form. */
export function encodeTable(data: TableData): Uint8Array {
  const { epoch, partitions, replicas, records, seats, seatEpochs, former } = data
  const writer = new StateWriter()
  writer.text(MAGIC)
  writer.text(data.strategy)
  for (const value of [data.version, epoch, partitions, replicas, records.length]) writer.integer(value)
  for (const record of records) {
    writer.text(record.store)
    writer.text(record.zone)
    writer.integer(record.weight)
    writer.integer(record.incarnation)
    writer.integer(record.departedEpoch)
  }
  for (let partition = 0; partition < partitions; partition++) {
    const start = partition * replicas
    let end = start
    while (end < start + replicas && seats[end] !== EMPTY) end++
    writer.integer(end - start)
    for (let index = start; index < end; index++) {
      writer.integer(seats[index]!)
      writer.integer(epoch - seatEpochs[index]!)
    }
    const [first, last] = [former.offsets[partition]!, former.offsets[partition + 1]!]
    writer.integer(last - first)
    for (let index = first; index < last; index++) {
      writer.integer(former.slots[index]!)
      writer.integer(epoch - former.lostEpochs[index]!)
    }
  }
  return writer.finish()
}

const invalid = (message: string): RingError => new RingError('RING_INVALID_STATE', `the encoded placement ${message}`)

/**
 * Decodes the output of {@link encodeTable}.
 * @param strategy If given, the placement must have been computed by the strategy with this name and with version
 * `itsVersion`.
 * @throws {RingError} `RING_INVALID_STATE`
 */
export function decodeTable(bytes: Uint8Array, strategy?: string, itsVersion?: number): TableData {
  if (!((bytes as unknown) instanceof Uint8Array)) throw invalid(`must be bytes, not ${describeValue(bytes)}`)
  const reader = new StateReader(bytes)
  if (reader.text(NAME_BYTES_MAX) !== MAGIC) throw invalid('has an unknown format')
  const name = reader.text(NAME_BYTES_MAX)
  const version = reader.integer(EPOCH_MAX)
  if (strategy !== undefined && (name !== strategy || version !== itsVersion)) {
    throw invalid(`is of ${name} version ${version}, not of ${strategy} version ${itsVersion}`)
  }
  const epoch = reader.integer(EPOCH_MAX)
  const partitions = reader.integer(PARTITIONS_MAX)
  const replicas = reader.integer(REPLICAS_MAX)
  if (epoch < 1 || replicas < 1 || !isPartitionCount(partitions))
    throw invalid(`has ${plainCount(partitions, 'partition')} of ${plainCount(replicas, 'replica')} in epoch ${epoch}`)
  const records = decodeRecords(reader, epoch)

  const seats = new Int32Array(partitions * replicas).fill(EMPTY)
  const seatEpochs = new Uint32Array(partitions * replicas)
  const offsets = new Uint32Array(partitions + 1)
  const holders: number[] = []
  const lostEpochs: number[] = []
  for (let partition = 0; partition < partitions; partition++) {
    const seen = new Set<number>()
    const readStoreIndex = (): number => {
      const storeIndex = reader.integer(records.length - 1)
      if (seen.has(storeIndex)) throw invalid(`names a store twice in partition ${partition}`)
      seen.add(storeIndex)
      return storeIndex
    }
    const withSlot = records.length === 0 ? reader.integer(0) : reader.integer(replicas)
    for (let index = partition * replicas; index < partition * replicas + withSlot; index++) {
      seats[index] = readStoreIndex()
      seatEpochs[index] = epoch - reader.integer(epoch - 1)
    }
    const formers = records.length === 0 ? reader.integer(0) : reader.integer(FORMER_HOLDERS_MAX)
    for (let count = 0; count < formers; count++) {
      holders.push(readStoreIndex())
      const lostEpoch = epoch - reader.integer(Math.min(epoch - 1, FORMER_EPOCHS_MAX - 1))
      if (count > 0 && lostEpoch > lostEpochs.at(-1)!)
        throw invalid(`has the former holders of partition ${partition} out of order`)
      lostEpochs.push(lostEpoch)
    }
    offsets[partition + 1] = holders.length
  }
  if (reader.left > 0) throw invalid(`is followed by ${plainCount(reader.left, 'byte')}`)
  const former = { offsets, slots: Int32Array.from(holders), lostEpochs: Uint32Array.from(lostEpochs) }
  const data = { strategy: name, version, epoch, partitions, replicas, records, seats, seatEpochs, former }
  const again = encodeTable(data)
  if (again.length !== bytes.length || again.some((byte, index) => byte !== bytes[index]))
    throw invalid('is not in canonical form')
  return data
}

function decodeRecords(reader: StateReader, epoch: number): StoreRecord[] {
  const count = reader.integer(STORES_MAX)
  const records: StoreRecord[] = []
  for (let storeIndex = 0; storeIndex < count; storeIndex++) {
    const store = reader.text(TEXT_BYTES_MAX) as StoreId
    if (storeIndex > 0 && records[storeIndex - 1]!.store >= store) throw invalid('has its stores out of order')
    const zone = reader.text(TEXT_BYTES_MAX)
    const weight = reader.integer(WEIGHT_MAX)
    const incarnation = reader.integer(Number.MAX_SAFE_INTEGER)
    const departedEpoch = reader.integer(epoch)
    records.push({ store, zone, weight, incarnation, departedEpoch, seed: seedOf(store) })
  }
  return records
}
