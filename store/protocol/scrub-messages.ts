/**
 * The messages of scrubbing (../docs/internals/storage.md): between the leader of a partition and its followers, and
 * between a client that runs a check and the nodes.
 *
 * Every request is idempotent, and its sender repeats it until there is a response.
 *
 * Pure.
 */
import { wire } from '../../membership/base/index.ts'
import { WIRE_LIMITS } from './records/wire-limits.ts'

const { boolean, bytes, list, natural, nullable, object, oneOf, optional, refine, union } = wire

/** The fingerprint of an item is a 32-bit hash of its key, followed by a 32-bit hash of its content. */
export const FINGERPRINT_BYTES = 8
/** A leader compares this much at a time, which takes a few milliseconds. A follower reads up to twice as much. */
export const PAGE = Object.freeze({ records: 1024, bytes: 1024 * 1024 })

const partition = natural(65535)
/** A damaged record may have a key of any length. */
const key = nullable(bytes())
const text = wire.text(WIRE_LIMITS.textMax)
/** Chosen by the leader, and repeated in the response. */
const request = natural()

export const ScrubMessage = union({
  /** Leader to follower: requests the fingerprints of the items with keys above `after` and up to `upTo`. */
  read: object({
    request,
    partition,
    generation: natural(),
    after: key,
    upTo: key,
    /** The follower must know that the entries up to this index are committed. The leader tracks all later changes. */
    commit: natural(),
    /** A hint (rule U2): the values in segments need not be verified, because fingerprints do not depend on them. */
    skipsValues: optional(boolean)
  }),
  /** The response to `read`. */
  page: object({
    request,
    dataId: natural(),
    /** True if the replica is already marked as damaged. */
    isMarked: boolean,
    /** The page reflects no entry after this index. */
    commit: natural(),
    fingerprints: refine(bytes(), all => all.length % FINGERPRINT_BYTES === 0, 'a fingerprint is cut off'),
    /** The 32-bit hashes of the keys with committed changes that the page may not reflect. */
    changed: refine(bytes(), all => all.length % 4 === 0, 'a key hash is cut off'),
    /** The last key of the page, if the rest of the range did not fit. */
    stoppedAt: key,
    /** Describes a wrong checksum. */
    damage: optional(text)
  }),
  /** Leader to follower: marks the replica as damaged, unless its data has been replaced since it was read. */
  mark: object({ request, partition, dataId: natural() }),
  /** The response to `mark`, sent once the mark is durable. */
  marked: object({ request }),
  /** The follower cannot serve a `read`. If `isFinal` is false, it may be able to soon. */
  declined: object({ request, reason: text, isFinal: boolean })
})
export type ScrubMessage = wire.Infer<typeof ScrubMessage>

/** Starts a job on a node, or requests its progress. A node abandons a job that is no longer polled. */
export const ScrubJob = object({
  /** Chosen at random by the client. */
  id: natural(),
  /** `files` verifies the node's own files. `replicas` compares the listed partitions that the node leads. */
  task: oneOf<'files' | 'replicas'>(['files', 'replicas']),
  partitions: list(partition, 65536),
  /** The number of results that the client already has. */
  received: natural()
})
export type ScrubJob = wire.Infer<typeof ScrubJob>

/** One piece of damage that a check found. */
export interface Damage {
  /**
   * - `checksum`: a record or a value of a replica does not match its checksum.
   * - `differs`: a replica has missing, extra or different keys.
   * - `conflict`: the replicas differ, and no majority of them agrees.
   * - `index`: the node's key index disagreed with its data.
   * - `segment`: a file of the write-ahead log, or a file of values, has an invalid frame.
   * - `table`: a file of the database is damaged.
   */
  readonly kind: 'checksum' | 'differs' | 'conflict' | 'index' | 'segment' | 'table'
  /** The affected partition. Absent if the damage concerns the node's files. */
  readonly partition?: number
  /** The store ID of the damaged node. Absent for a conflict. */
  readonly storeId?: string
  /** The address of the damaged node. Absent for a conflict. */
  readonly node?: string
  /** Describes the damage. */
  readonly message: string
  /** `repairing` means that the repair needs no help, but has not finished. `unrepairable` needs an operator. */
  readonly state: 'repaired' | 'repairing' | 'unrepairable'
}

/** The result of verifying a node's files, or of comparing a partition. */
export interface ScrubResult {
  /** Absent for the task `files`. */
  readonly partition?: number
  /**
   * - `checked`: the result is complete.
   * - `partial`: a replica could not be read because its node is absent or damaged, and the others were compared.
   * - `retry`: a leader change, a lagging replica or a disk error got in the way.
   * - `repairing`: a replica is being rebuilt. Compare the partition again later.
   */
  readonly outcome: 'checked' | 'partial' | 'retry' | 'repairing'
  /** Explains an outcome other than `checked`. */
  readonly reason?: string
  readonly damage: readonly Damage[]
  /** The number of keys in the leader's replica. */
  readonly keys: number
}

/** The response to a `ScrubJob`. */
export interface ScrubJobStatus {
  readonly isDone: boolean
  /** The results after the first `received`. */
  readonly results: readonly ScrubResult[]
  /** The bytes that this node has read for the job. */
  readonly bytes: number
}
