/**
 * The inputs that purge and remove a queue, and the record that a removal leaves in each shard. They need cluster level
 * 3. ../../docs/internals/queues.md describes the protocol.
 *
 * Clients remember that they have registered a name, and do not hear of its removal. So a removal *seals* each empty
 * shard before it deletes the name. A sealed shard takes no job until one transaction has deleted the seal and written
 * the name. The removal deletes only the version of the name that it read before the first seal, so a queue that has
 * jobs is always listed.
 *
 * Pure.
 */
import type { Operation } from '../client-messages.ts'
import { nameKey, PATHS, queueOfKey } from './queue-records.ts'

/** The path of a shard's seal. It also takes over from `stateEnd`, and stops a scan before the deleted keys. */
export const SEAL_PATH = `${PATHS.stateEnd}/sealed`

/** The most jobs that one command deletes. A larger batch would hold up the node's other requests. */
export const PURGED_JOBS_MAX = 256

export const PURGE_STATES = Object.freeze(['waiting', 'delayed', 'dead'] as const)
export type PurgeState = (typeof PURGE_STATES)[number]

export type RemovalStep =
  /** Ends some of the leases that have expired. */
  | { readonly kind: 'expire' }
  /** Deletes those of the jobs that are in the state, or all of them without a state. */
  | { readonly kind: 'purge'; readonly ids: readonly string[]; readonly state?: PurgeState }
  /** Without jobs and schedules, deletes the records of some workers, or else replaces all records with the seal. */
  | { readonly kind: 'seal' }

/** An input of the queue's command, instead of a `QueueInput`. */
export interface RemovalInput {
  readonly removal: RemovalStep
}

export interface RemovalResults {
  readonly expire: null
  /** The number of deleted jobs. */
  readonly purge: number
  readonly seal: 'sealed' | 'hasJobs' | 'again'
}

/** The writes that let a sealed shard take jobs again. They must be atomic. @param prefix the prefix of the shard */
export const unsealWrites = (prefix: string): Operation[] => [
  { kind: 'del', key: Buffer.from(prefix + SEAL_PATH) },
  { kind: 'put', key: Buffer.from(nameKey(queueOfKey(Buffer.from(prefix))!.toString())), value: new Uint8Array(0) }
]
