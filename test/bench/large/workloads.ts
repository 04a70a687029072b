/**
 * The operations of each workload on Coterie. The Go driver has the same for etcd.
 *
 * A to F are the core workloads of Cooper et al., "Benchmarking Cloud Serving Systems with YCSB" (SoCC 2010).
 * Deviations: a record is one value, so an update writes all of it; the distribution does not grow with the inserts of
 * D and E.
 */
import type { Client } from '../../../store/client/client.ts'
import {
  BATCH_CONCURRENCY,
  BATCH_RECORDS,
  indexesFrom,
  keyOf,
  LARGE_VALUE_BYTES,
  randomBelow,
  randomValue,
  zipfian
} from './records.ts'

export type Workload = 'A' | 'B' | 'C' | 'D' | 'E' | 'F' | 'put' | 'put-1mb'

export interface DataSet {
  /** The number of records that were loaded. */
  records: number
  /** The number of records that workloads added to them. */
  inserted: number
}

type Operation = () => Promise<unknown>

/**
 * The timeout of an operation on either system. It is the default of Coterie's client, which applies it to each page of
 * a scan.
 */
export const TIMEOUT_MS = 10_000
const SCAN_RECORDS_MAX = 100
/** As in the Go driver. A stall during a bulk load costs throughput, but does not end the benchmark. */
const BATCH_TIMEOUT_MS = 60_000

export type Write = { type: 'put'; key: string; value: Uint8Array } | { type: 'del'; key: string }

const missing = (key: string): Error =>
  Object.assign(new Error(`the record ${key} is missing`), { code: 'RECORD_MISSING' })

/** Runs `first` with the given probability, and otherwise `second`. */
export const mix =
  (probability: number, first: Operation, second: Operation): Operation =>
  () =>
    Math.random() < probability ? first() : second()

/** @throws {Error} RECORD_MISSING for a loaded record that does not exist. An insert may still be in flight. */
export async function readRecord(client: Client<string, Uint8Array>, data: DataSet, index: number): Promise<void> {
  if ((await client.get(keyOf(index))) === undefined && index < data.records) throw missing(keyOf(index))
}

export function operationOf(workload: Workload, client: Client<string, Uint8Array>, data: DataSet): Operation {
  const rank = zipfian(data.records)
  const read = (index = rank()): Promise<void> => readRecord(client, data, index)
  const update = (index = rank()): Promise<void> => client.put(keyOf(index), randomValue())
  const insert = (): Promise<void> => update(data.records + data.inserted++)
  const scan = async (): Promise<void> => {
    const gte = keyOf(rank())
    const entries = await client
      .iterator({ gte, limit: 1 + randomBelow(SCAN_RECORDS_MAX), signal: AbortSignal.timeout(TIMEOUT_MS) })
      .all()
    if (entries[0]?.[0] !== gte) throw missing(gte)
  }
  const readModifyWrite = async (): Promise<void> => {
    const index = rank()
    await read(index)
    await update(index)
  }
  let large = 0
  switch (workload) {
    case 'A':
      return mix(0.5, read, update)
    case 'B':
      return mix(0.95, read, update)
    case 'C':
      return read
    case 'D':
      return mix(0.95, () => read(data.records + data.inserted - 1 - rank()), insert)
    case 'E':
      return mix(0.95, scan, insert)
    case 'F':
      return mix(0.5, read, readModifyWrite)
    case 'put':
      return () => update(randomBelow(data.records))
    case 'put-1mb':
      return () => client.put(`large${large++}`, randomValue(LARGE_VALUE_BYTES))
  }
}

/** Makes `count` writes in batches, and returns the milliseconds that it took. */
export async function writeBatches(
  client: Client<string, Uint8Array>,
  count: number,
  writeOf: (index: number) => Write,
  batchRecords = BATCH_RECORDS
): Promise<number> {
  const beganMs = performance.now()
  let next = 0
  await Promise.all(
    Array.from({ length: BATCH_CONCURRENCY }, async () => {
      while (next < count) {
        const indexes = indexesFrom(next, count, batchRecords)
        next += batchRecords
        await client.batch(indexes.map(writeOf), { deadlineMs: BATCH_TIMEOUT_MS, atomic: false })
      }
    })
  )
  return performance.now() - beganMs
}

/** Writes the records from `first` on in batches, and returns the milliseconds that it took. */
export const loadRecords = (client: Client<string, Uint8Array>, records: number, first = 0): Promise<number> =>
  writeBatches(client, records, index => ({ type: 'put', key: keyOf(first + index), value: randomValue() }))
