/**
 * Writes many keys, and reads them back later to check that nothing was lost.
 */
import { type Client, StoreError } from 'coterie'
import type { Journal } from './journal.ts'

/**
 * Keys per `batch` or `getMany` call. The client sends one request per partition, so large calls are more efficient.
 */
const BATCH_KEYS = 10_000
const BATCHES_IN_FLIGHT = 1
/** Longer than the deadline of single operations, because a batch can take over 30 s on a slow machine. */
export const BATCH_DEADLINE_MS = 120_000

export interface Verification {
  /** Number of keys with the correct value. */
  verified: number
  /** Number of keys whose acknowledged value is missing, or that hold a value that was never written. */
  lost: number
  /** Number of keys that could not be read. */
  failed: number
}

/** Calls `work` for each slice of `all`, with up to `BATCHES_IN_FLIGHT` calls in flight. */
async function inBatches<T>(
  all: readonly T[],
  signal: AbortSignal,
  work: (slice: readonly T[]) => Promise<void>
): Promise<void> {
  let next = 0
  const worker = async (): Promise<void> => {
    while (next < all.length) {
      signal.throwIfAborted()
      const slice = all.slice(next, next + BATCH_KEYS)
      next += slice.length
      await work(slice)
    }
  }
  await Promise.all(Array.from({ length: BATCHES_IN_FLIGHT }, worker))
}

export interface LoadComponents {
  readonly client: Client
  readonly journal: Journal
  readonly signal: AbortSignal
}

/** Writes every key once. @returns the number of keys that could not be written */
export async function writeAll(
  components: LoadComponents,
  keys: readonly string[],
  progress: (written: number) => void
): Promise<number> {
  const { client, journal, signal } = components
  let written = 0
  let failed = 0
  await inBatches(keys, signal, async slice => {
    const writes = slice.map(key => journal.write(key))
    try {
      await client.batch(
        slice.map((key, index) => ({ type: 'put', key, value: writes[index]!.value })),
        { atomic: false, deadlineMs: BATCH_DEADLINE_MS }
      )
      for (const write of writes) write.acknowledged()
      written += slice.length
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      for (const write of writes) write.failed(error.definite)
      failed += slice.length
    }
    progress(written)
  })
  return failed
}

/** Reads every key that was ever written, and checks its value. */
export async function verifyAll(
  { client, journal, signal }: LoadComponents,
  progress: (read: number) => void
): Promise<Verification> {
  const verification = { verified: 0, lost: 0, failed: 0 }
  await inBatches(journal.keys, signal, async slice => {
    const judges = slice.map(key => journal.read(key))
    try {
      const values = await client.getMany([...slice], { deadlineMs: BATCH_DEADLINE_MS })
      for (const [index, judge] of judges.entries()) {
        if (judge(values[index]) === 'right') verification.verified++
        else verification.lost++
      }
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      verification.failed += slice.length
    }
    progress(verification.verified)
  })
  return verification
}
