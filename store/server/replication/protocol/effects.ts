/**
 * The effects that a replica asks its node to perform, and the queue that collects them.
 *
 * Effects are performed in order, except that a `persist` completes later. A replica's batches are atomic and become
 * durable in order. A message that depends on a batch is emitted only after that batch's `persisted` input, so the node
 * can send every message immediately.
 *
 * Pure.
 */
import type { Skip } from '../../../protocol/records/clock-record.ts'
import type { StoreId } from '../../../../membership/model/index.ts'
import type { UnappliedChange } from '../../log/unapplied-changes.ts'
import type { NodeResponse, TwoPhaseMessage } from '../../../protocol/client-messages.ts'
import type { Ballot } from '../../../protocol/records/log-position.ts'
import type { Entry } from '../../log/entries.ts'
import type { DedupRecords } from '../../log/entry-summary.ts'
import type { PageContents, PageSpec } from '../../../protocol/scan-messages.ts'
import type { GroupMessage } from './messages.ts'
import type { StoreWrite } from '../../log/store-writes.ts'
import type { BlockCount } from '../../plane/blocks.ts'
import type { SentItems } from '../../log/sent-items.ts'
import type { RebalanceCounter } from '../../../protocol/cluster/status-parts.ts'

/**
 * Selects the entries `from` to `to`, inclusive, stopping after about `bytesMax` bytes. `keysOnly` omits their values.
 */
export interface EntriesSpec {
  readonly from: number
  readonly to: number
  readonly bytesMax: number
  readonly keysOnly: boolean
}

/**
 * Selects a chunk of a full transfer: the items after a key, up to about `bytesMax` bytes, and at least one item if any
 * is left.
 */
export interface ChunkSpec {
  /** Items with a higher version are left out. */
  readonly seqMax?: number
  readonly after: Uint8Array | null
  readonly bytesMax: number
  /** Also reads the dedup records of these entries, inclusive. Entries that were compacted meanwhile are left out. */
  readonly retries?: { readonly from: number; readonly to: number } | undefined
}

export interface TransferChunk {
  /** A block of items (item-block.ts). */
  readonly items: Uint8Array
  /** By item: the checksum of its value, if the reader has verified the value in the block against one. */
  readonly checksums?: readonly (number | undefined)[]
  /** True if there are no further items. */
  readonly done: boolean
  readonly retries: DedupRecords
}

/** A record in the expiry index: version `seq` of `key` expires at `expires`, unless the key is overwritten first. */
export interface ExpiryRecord {
  readonly expires: number
  readonly key: Uint8Array
  readonly seq: number
}

/** Asks for the records that expire by `upTo` and for the next one, but at most `limit` in all. */
export interface ExpirySpec {
  /** Null starts at the beginning. Invariant: `after.expires <= upTo`. */
  readonly after: ExpiryRecord | null
  readonly upTo: number
  readonly limit: number
}

/** Identifies a client's request within the node, which routes the response back. */
export type Ticket = number

type ResponseBody<Response> = Response extends { readonly request: number }
  ? Omit<Response, 'request' | 'cluster'>
  : never
export type ReplicaResponse = ResponseBody<NodeResponse>
export type ReplicaErrorResponse = ReplicaResponse & { kind: 'error' }

/**
 * The values and versions that a command read at the end of the log, in the term `ballot`. If they never commit,
 * neither does the command.
 */
export interface CommandReadResult {
  readonly ballot: Ballot
  readonly values: readonly (Uint8Array | null)[]
  /** 0 for a key without a value. */
  readonly versions: readonly number[]
  /** The remaining TTL of each key, or 0 if it has none. Absent if no key has one. */
  readonly ttlsMs?: readonly number[]
  /** For a range: its first page, as of the log index `since`. */
  readonly page?: PageContents & { readonly since: number }
}

/**
 * Sends a message to the leader of another partition. Exactly one response follows, which may be an error. It is offered
 * to `absorb`, and otherwise becomes a `called` input.
 */
export interface CallEffect {
  readonly kind: 'call'
  readonly partition: number
  readonly message: TwoPhaseMessage
  /** May record the response, and returns true if that is all it needs. It runs outside any input, without effects. */
  absorb(response: ReplicaResponse): boolean
  /** Handles the response during its `called` input. */
  settle(response: ReplicaResponse): void
}

export type Effect =
  /**
   * Writes a batch. A state record, if any, comes first. If `synced`, this and all earlier batches must survive a power
   * loss. Otherwise they need only survive a process crash.
   */
  | {
      readonly kind: 'persist'
      readonly token: number
      readonly writes: readonly StoreWrite[]
      readonly synced: boolean
    }
  /** With `isBulk`, the message stays behind the partition's transfer data, like a message that `isBulkData`. */
  | { readonly kind: 'send'; readonly to: StoreId; readonly message: GroupMessage; readonly isBulk?: boolean }
  | { readonly kind: 'respond'; readonly ticket: Ticket; readonly response: ReplicaResponse }
  /** Reports that a write which waited for the disk or for a lock is in the log. Later writes need not await its commit. */
  | { readonly kind: 'logged'; readonly ticket: Ticket }
  /** The response to a `commandRead`, for a command running on this node. */
  | { readonly kind: 'commandReadResult'; readonly ticket: Ticket; readonly commandReadResult: CommandReadResult }
  /** Reads keys, and returns a `keysRead` input. With `bytesMax`, the read may stop once the values reach that size. */
  | {
      readonly kind: 'readKeys'
      readonly token: number
      /** Set for a client's read. If that is cancelled before the disk gets to it, the result has no values. */
      readonly ticket?: Ticket
      readonly dataId: number
      readonly keys: readonly Uint8Array[]
      readonly bytesMax?: number
      /** Returns every value as empty. */
      readonly skipsValues?: true
    }
  /** Reads a chunk of a full transfer, and returns a `chunkRead` input. */
  | ({ readonly kind: 'readChunk'; readonly token: number; readonly dataId: number } & ChunkSpec)
  /** Reads records of the expiry index, and returns an `expiryIndexRead` input. */
  | ({ readonly kind: 'readExpiryIndex'; readonly token: number; readonly dataId: number } & ExpirySpec)
  /** Reads a page of a range with `changes` applied to it, and returns a `pageRead` input. */
  | {
      readonly kind: 'readPage'
      readonly token: number
      readonly dataId: number
      readonly range: PageSpec
      /** In key order. Of two changes to one key, the newer is last. */
      readonly changes: readonly UnappliedChange[]
      /** Values that expire by this partition time are reported as overdue. */
      readonly overdueTime: number | undefined
      readonly skips: readonly Skip[]
    }
  /** Reads log entries, and returns a `logRead` input. Compacted entries are left out. */
  | ({ readonly kind: 'readLog'; readonly token: number; readonly dataId: number } & EntriesSpec)
  /** Removes the records up to `time` from the expiry index, in the background. Their values are already gone. */
  | { readonly kind: 'trimExpiryIndex'; readonly dataId: number; readonly time: number }
  /** Deletes a log and its items, in the background. */
  | { readonly kind: 'deleteData'; readonly dataId: number }
  /**
   * Requests an extra `tick` after this many milliseconds. `snooze` may be asked first how much longer the tick can
   * wait, and is then asked again at that time. Infinity means that the tick is no longer needed.
   */
  | { readonly kind: 'wake'; readonly inMs: number; readonly snooze?: (now: number) => number }
  /** Reports a violation of the protocol, which the node logs. */
  | { readonly kind: 'fault'; readonly message: string }
  /** Logs a warning for the operator. */
  | { readonly kind: 'warn'; readonly fields: Readonly<Record<string, unknown>>; readonly message: string }
  | CallEffect
  /** Asks the scrubber to compare the replicas, because a follower is marked as damaged or a checksum has failed. */
  | { readonly kind: 'compareReplicas' }
  /** Asks the scrubber to compare these stores' replicas before the group changes. One `verified` input responds. */
  | ({ readonly kind: 'verifyReplicas' } & HandoverCheck)
  /** Asks for a view change, because an interim group needs an epoch after this one (see ../transfer/next-group.ts). */
  | { readonly kind: 'needsEpoch'; readonly after: number }
  /** Reports that a full transfer has replaced damaged data. */
  | { readonly kind: 'rebuilt' }
  /** Adds to a counter in `RebalanceStats`. */
  | { readonly kind: 'count'; readonly epoch: number; readonly field: RebalanceCounter; readonly amount: number }

/** The comparison that a leader needs before a handover. */
export interface HandoverCheck {
  readonly ballot: Ballot
  /** The members and receivers that may be compared. */
  readonly stores: readonly StoreId[]
  /** The members of the next group. */
  readonly next: readonly StoreId[]
  /** What each new member was sent. If this is not empty, it is compared instead of the leader's replica. */
  readonly copies: ReadonlyMap<StoreId, SentItems>
}

/** What a comparison of replicas has found. A receiver is listed only if the leader's replica is intact. */
export interface ComparisonFindings {
  /** The stores whose whole replica was read. */
  readonly compared: readonly StoreId[]
  /** The stores that checksums, a majority or an earlier comparison have found damaged. */
  readonly damaged: readonly StoreId[]
  /** The stores that were not read because their database files are damaged. */
  readonly unreadable: readonly StoreId[]
  /** True if unmarked replicas with valid checksums differ, and no majority agrees. */
  readonly isDisputed: boolean
  /** True if the damaged members are being rebuilt. */
  readonly isRepairing: boolean
}

const NO_EFFECTS: readonly Effect[] = []

/** Selects the entries `from` to `to`, inclusive, or a prefix of them. */
interface LogRead {
  readonly dataId: number
  readonly from: number
  readonly to: number
  /** @default unlimited */
  readonly entriesMax?: number
  /**
   * Approximate limit. At least one entry is read.
   * @default unlimited
   */
  readonly bytesMax?: number
  /**
   * Omits the values.
   * @default false
   */
  readonly keysOnly?: boolean
}

const NO_BLOCKS: BlockCount = { handed: 0, durable: 0 }

interface PendingBatch {
  readonly token: number
  readonly then: () => void
  next: PendingBatch | undefined
}

/** Collects the effects of one input, and runs the callbacks that wait for the disk. */
export class EffectQueue {
  /**
   * Undefined while empty. An empty array that survives until the next input would be work for the garbage collector.
   */
  #effects: Effect[] | undefined
  #nextToken = 1
  /** A linked list of the batches in flight, which become durable in order. */
  #first: PendingBatch | undefined
  #last: PendingBatch | undefined
  /** The latest block with a run of this replica, and the count that tells when it is durable. */
  #block = 0
  #blocks = NO_BLOCKS
  /** The callbacks of the log reads in flight, by token. */
  readonly #logReads = new Map<number, (entries: readonly Entry[]) => void>()

  /** Returns the effects collected since the last call. */
  take(): readonly Effect[] {
    const effects = this.#effects ?? NO_EFFECTS
    this.#effects = undefined
    return effects
  }

  /** Persists `writes` as one batch, and calls `then` when the `persisted` input arrives. */
  persist(writes: readonly StoreWrite[], then: () => void, synced: boolean): void {
    const token = this.#nextToken++
    const batch: PendingBatch = { token, then, next: undefined }
    if (this.#last === undefined) this.#first = batch
    else this.#last.next = batch
    this.#last = batch
    this.push({ kind: 'persist', token, writes, synced })
  }

  persisted(token: number): void {
    const first = this.#first
    if (first?.token !== token) throw new Error(`invariant: batch ${token} became durable before batch ${first?.token}`)
    this.#first = first.next
    if (first.next === undefined) this.#last = undefined
    first.then()
  }

  /** Records that a run of entries goes to the disk in the next block, and not in a batch of this replica. */
  beginRun(blocks: BlockCount): void {
    if (this.#blocks !== blocks) this.#blocks = blocks
    this.#block = blocks.handed + 1
  }

  /** True while a batch or a run is in flight. */
  get hasPendingWrites(): boolean {
    return this.#first !== undefined || this.#blocks.durable < this.#block
  }

  /**
   * Reads evicted entries from disk (see log-memory.ts), and passes them to `then` in a later step. They are
   * consecutive.
   *
   * Evicted entries are applied, so they never change. But compaction may run during the read, so the first entries or
   * all of them may be missing, or may have lost their values. The caller must check that, and whether it still needs
   * them.
   */
  readLog(
    { dataId, from, to, entriesMax = Infinity, bytesMax = Infinity, keysOnly = false }: LogRead,
    then: (entries: readonly Entry[]) => void
  ): void {
    const token = this.#nextToken++
    this.#logReads.set(token, then)
    this.push({ kind: 'readLog', token, dataId, from, to: Math.min(to, from + entriesMax - 1), bytesMax, keysOnly })
  }

  logRead(token: number, entries: readonly Entry[]): void {
    const then = this.#logReads.get(token)
    this.#logReads.delete(token)
    then?.(entries)
  }

  /** True while a log read is in flight. */
  get readingLog(): boolean {
    return this.#logReads.size > 0
  }

  /** Returns a new token, which matches an effect with the input that completes it. */
  token(): number {
    return this.#nextToken++
  }

  /** Sends a message to the leader of another partition, and calls `then` with its response or with an error. */
  call(partition: number, message: TwoPhaseMessage, then: (response: ReplicaResponse) => void): void {
    this.push({ kind: 'call', partition, message, absorb: () => false, settle: then })
  }

  send(to: StoreId, message: GroupMessage): void {
    this.push({ kind: 'send', to, message })
  }

  respond(ticket: Ticket, response: ReplicaResponse): void {
    this.push({ kind: 'respond', ticket, response })
  }

  /** Requests a tick after `inMs` milliseconds, if that is positive. */
  wake(inMs: number): void {
    if (inMs > 0) this.push({ kind: 'wake', inMs })
  }

  /** Adds to a counter in `RebalanceStats`. */
  count(epoch: number, field: RebalanceCounter, amount = 1): void {
    this.push({ kind: 'count', epoch, field, amount })
  }

  push(effect: Effect): void {
    if (this.#effects === undefined) this.#effects = [effect]
    else this.#effects.push(effect)
  }
}

/**
 * When a replica counts a write as durable. `'sync'`: after an fsync. `'os'`: once the operating system has it, which
 * survives a process crash but not a power loss.
 */
export type Durability = 'sync' | 'os'
