/**
 * The steps by which a client takes, renews and closes a snapshot, and a node's results. The protocol is described in
 * ../docs/internals/transactions.md.
 *
 * Nodes name each barrier and each pin with a random ID. A duplicate request therefore creates another barrier or pin,
 * which expires, and can never replace the state that a client reads.
 *
 * Pure.
 */
import { wire } from '../../membership/base/index.ts'
import { WIRE_LIMITS } from './records/wire-limits.ts'

const { bytes, flag, integer, list, natural, object, optional, refine, union } = wire

/** Ends the message of a SNAPSHOT_LOST error. An export removes it, so it must not change between releases. */
export const SNAPSHOT_LOST_ADVICE = '. Take a new snapshot'

/** Ends the message of an `outOfReach` error with the code SNAPSHOT_FAILED. */
export const SNAPSHOT_NEEDS_LEADERS = 'a snapshot needs a direct connection to every leader'

export const SNAPSHOT_LIMITS = Object.freeze({
  /** A barrier expires after this time, unless a client with a slow network requests more. */
  holdMs: 250,
  holdMsMax: 1000,
  /** A pin expires this long after its last read or renewal. */
  pinIdleMs: 30_000,
  /** Maximum number of pins on one node. */
  pinsMax: 256
})

const PARTITIONS_MAX = 65_536
const IDS_MAX = 64
const VOTES_MAX = 1 << 20

const partition = natural(PARTITIONS_MAX - 1)
const partitions = list(partition, PARTITIONS_MAX)
const tag = bytes(WIRE_LIMITS.keyBytesMax)
/** The ID of a barrier or a pin. */
export const snapshotId = wire.text(128)

/** Names a participant's prepared record that its home has decided to commit. */
export const DecidedPart = object({ attempt: wire.text(128), partition, seq: natural() })
export type DecidedPart = wire.Infer<typeof DecidedPart>

export const SnapshotStep = union({
  /** Asks which partitions the node leads, and when it can stop their commits. The result is `located`. */
  locate: object({}),
  /**
   * Raises a commit barrier, which messages call a hold, on the partitions that the node leads. The result is `held`.
   */
  hold: object({
    holdMs: integer(1, SNAPSHOT_LIMITS.holdMsMax),
    /** Stops only these partitions. */
    partitions: optional(partitions),
    /** Requests the `homes` of this tag. */
    tag: optional(tag)
  }),
  /** Pins the partitions that still have a barrier, and ends the barriers. The result is `pinned`. */
  release: object({
    holds: list(snapshotId, IDS_MAX),
    /** The prepared records of the stopped partitions that count as applied (rule B4). */
    decided: list(DecidedPart, VOTES_MAX),
    /** Delays the result until the pinned state would survive a power loss. */
    durable: flag
  }),
  /**
   * Pins the partition of a tag without a barrier. The result is `pinned`, or `locked` if a transaction is in the way.
   */
  pinTag: object({ tag }),
  /** Postpones the expiry of a pin. The result is `ok`. */
  renew: object({ pin: snapshotId }),
  /** Ends barriers and pins. Unknown IDs are ignored. The result is `ok`. */
  close: object({ ids: list(snapshotId, IDS_MAX) })
})
export type SnapshotStep = wire.Infer<typeof SnapshotStep>

export const SnapshotResult = union({
  located: object({ partitions, waitMs: natural() }),
  /** Has no ID and no partitions if nothing was stopped. */
  held: object({
    hold: optional(snapshotId),
    partitions,
    /** The parts of the transactions that the stopped partitions have decided, and that may be unfinished. */
    decided: list(DecidedPart, VOTES_MAX),
    /** The homes of the prepared transactions that write a key with the request's `tag`. */
    homes: partitions,
    /** Set if the node refused, because barriers have used up their share of the time. */
    throttled: flag
  }),
  /** Lists the pinned partitions whose leadership a quorum has confirmed since. Has no ID if there are none. */
  pinned: refine(
    object({
      pin: optional(snapshotId),
      /** Set for a `durable` release: a random ID that changes whenever the node starts. */
      run: optional(snapshotId),
      partitions,
      logIndexes: list(natural(), PARTITIONS_MAX),
      /** The partition times, to which expiry times refer. */
      times: list(natural(), PARTITIONS_MAX),
      /** The request's `decided` parts that the pin has applied. The others were finished already. */
      applied: list(DecidedPart, VOTES_MAX)
    }),
    ({ partitions: { length }, logIndexes, times }) => logIndexes.length === length && times.length === length,
    'partitions, log indexes and times differ in number'
  ),
  locked: object({}),
  ok: object({})
})
export type SnapshotResult = wire.Infer<typeof SnapshotResult>
