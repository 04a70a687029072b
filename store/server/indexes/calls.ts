/**
 * What a node asks of an index, whether that is a user's module or a declared index. The calls take and return plain
 * data, so that they can cross into another thread or process.
 *
 * Pure.
 */
import { asBuffer } from '../../../membership/base/index.ts'

/** An update as the replica has it. A null value is a deletion. */
export interface StoredUpdate {
  readonly partition: number
  readonly changes: readonly (readonly [key: Uint8Array, value: Uint8Array | null])[]
  readonly position: string
}

/** The keys that a copy has left out, or found invalid. */
export interface Tally {
  /** Their current number in each partition of the call. After `open`, in each partition that has some. */
  readonly rejected: readonly (readonly [partition: number, count: number])[]
  /** One that the call has met, for the log. The key is in the form of `describeKey`. */
  readonly example?: { readonly key: string; readonly reason: string } | undefined
  /** True while a copy that is not proven has rejected more than half of its keys (rule I6). */
  readonly isSuspect?: boolean
}

export interface IndexDescription {
  readonly prefix: string
  readonly fingerprint: string
  /** Only a module has one. */
  readonly version?: number
  readonly batchSize: number
  readonly concurrent: boolean
  readonly positions: readonly (readonly [partition: number, position: string])[]
  /** True if the copy has turned out to be a new one, whatever `load` has found. */
  readonly isUnproven?: boolean
  readonly tally: Tally
}

export interface QueryCall {
  readonly tag: string | undefined
  /** Aborted when the caller has given up. */
  readonly signal: AbortSignal
}

/**
 * `load` comes first, and then `open`. Each call rejects with what the store has thrown. Calls never overlap, except for
 * the queries of a concurrent store.
 */
export interface IndexCalls {
  /** Finds out whether this code has caught up on this node before. It runs none of that code. */
  load(): Promise<{ readonly isProven: boolean }>
  open(): Promise<IndexDescription>
  apply(updates: readonly StoredUpdate[]): Promise<Tally>
  drop(partition: number): Promise<Tally | undefined>
  query(input: Uint8Array, partitions: readonly number[], call: QueryCall): Promise<Uint8Array>
  /** Records that the copy has caught up. It is called only for code that is not proven. */
  prove(): Promise<void>
  close(): Promise<void>
}

/** What may be shown of a query of a declared index: no values, but its fields, and a `by` that would serve it. */
export interface QueryShape {
  readonly fields: readonly string[]
  readonly by?: readonly string[] | undefined
}

/** One run of an index. */
export interface IndexRuntime {
  readonly calls: IndexCalls
  readonly pid: number | undefined
  /** Aborted when the process or thread has ended, before the pending calls are rejected. The reason is an error. */
  readonly ended: AbortSignal
  /** Ends the run at once, and resolves when it has released its files. */
  end(): Promise<void>
}

/** The reason why a run has ended, if its files are known to be corrupt. They are then discarded. */
export class DamagedCopy extends Error {}

/** The longest text of a key in a message. */
const KEY_TEXT_MAX = 200

export const describeKey = (key: Uint8Array): string => JSON.stringify(asBuffer(key).toString().slice(0, KEY_TEXT_MAX))
