/**
 * Decides which full transfers a node sends. A transfer needs one of `transfersMax` *permits*, and each of its chunks
 * needs the rate limits. Both go to the partition with the fewest live replicas, so that redundancy is restored before
 * load is balanced. Among equals they go to the replica that its receiver keeps longest, so that a later joiner catches
 * up with earlier ones before these get replicas that they may lose again (rule S18).
 *
 * Other transfers may hold their permits for minutes under the work limit. So a repair *borrows* such a permit, and the
 * other transfers send nothing until every loan is returned.
 *
 * A chunk ends with a whole value, so its size is known only once it has been read. A transfer therefore *reserves* the
 * size that it expects before it reads. A larger chunk is sent only if the byte limit has room besides the other
 * reservations. Otherwise it is dropped, and read again in its turn. So in any period, a node's chunks exceed the limit
 * by at most the bucket's burst and one chunk.
 *
 * Pure.
 */
import type { StoreId } from '../../../../membership/model/index.ts'
import { type PartitionIndex, type Placement, REPLICAS_MAX } from '../../../../ring/index.ts'
import { keepOrder } from '../../../../ring/internal.ts'
import type { Controls } from '../../../protocol/cluster/cluster-change.ts'
import { TransferRate, workOf } from './transfer-rate.ts'
import type { TransferStatus } from '../../../protocol/cluster/status-parts.ts'

export interface TransferScheduleOptions {
  /** Maximum number of full transfers that this node sends at a time. */
  readonly transfersMax: number
  /** Maximum rate at which this node sends full transfers, in bytes per second. */
  readonly transferBytesPerSecondMax: number
  /** The size of the chunks of a full transfer. */
  readonly chunkBytes: number
}

/** What decides a transfer's turn. */
export interface TransferClaim {
  readonly partition: number
  /** Number of replicas that remain if the transfer fails. */
  readonly liveReplicas: number
  /** The replica's position in its receiver's keep order (../../../../ring/keep-order.ts). */
  readonly rank: number
  /** A repair does not wait for the work limit. */
  readonly isRepair: boolean
}

/** The number of records that a chunk is assumed to have until it has been read. */
const CHUNK_RECORDS = 1024

/** A reservation leaves this much room for the record that crosses `chunkBytes`, so that few chunks are read twice. */
const RESERVATION_FACTOR = 9 / 8
/** With each smaller chunk, the expected size of a first chunk shrinks by at most this factor. */
const EXPECTATION_DECAY = 0.9

const compareClaims = (a: TransferClaim, b: TransferClaim): number =>
  a.liveReplicas - b.liveReplicas || Number(b.isRepair) - Number(a.isRepair) || a.rank - b.rank

export class TransferSchedule {
  readonly #options: TransferScheduleOptions
  readonly #running = new Map<object, TransferClaim>()
  /** In order of arrival. */
  readonly #waiting = new Map<object, TransferClaim>()
  /** The transfers whose next chunk is waiting for the rate limit. */
  readonly #throttled = new Map<object, TransferClaim>()
  /** The bytes that are reserved for the chunks that are being read. */
  readonly #reserved = new Map<object, number>()
  /** The size of each transfer's latest chunk. */
  readonly #chunkSizes = new Map<object, number>()
  /** The expected size of a first chunk. It is small if replicas are, so that many are read at once at any rate. */
  #firstChunkBytes: number | undefined
  #isPaused = false
  #placement: Placement | undefined
  #previous: Placement | undefined
  /** The latest epochs in which this process saw the replica count rise. */
  #raises: readonly { readonly epoch: number; readonly replicasBefore: number }[] = []
  /** By receiver and partition, for the receivers that have been looked up in this placement. */
  readonly #ranks = new Map<StoreId, ReadonlyMap<number, number>>()
  /** Limits how fast the running transfers send. */
  readonly rate: TransferRate
  /** The bytes of all chunks that took a transfer further, and the time of the latest progress of any kind. */
  readonly progress = { bytes: 0, at: -Infinity }

  constructor(options: TransferScheduleOptions) {
    this.#options = options
    this.rate = new TransferRate(options.transferBytesPerSecondMax)
  }

  /** True while an operator has paused all transfers but repairs. */
  get isPaused(): boolean {
    return this.#isPaused
  }

  /** Call it before the replicas learn of the view, so that paused transfers stop or resume at once. */
  changeView(placement: Placement, { isRebalancePaused, transferRate }: Controls): void {
    this.#isPaused = isRebalancePaused === true
    this.rate.setMaximum(transferRate ?? this.#options.transferBytesPerSecondMax)
    this.#previous = this.#placement
    const replicasBefore = this.#placement?.replicas ?? Infinity
    if (placement.replicas > replicasBefore)
      this.#raises = [...this.#raises, { epoch: placement.epoch, replicasBefore }].slice(-REPLICAS_MAX)
    this.#placement = placement
    this.#ranks.clear()
  }

  /** See `Transfers.replicasBeforeRaise`. After a restart, the rest of a raise counts as a repair. */
  replicasBeforeRaise(epoch: number): number {
    return this.#raises.find(raise => raise.epoch > epoch)?.replicasBefore ?? Infinity
  }

  /** The rank of a transfer. It is 0 if the receiver has no slot in the partition. */
  rankOf(partition: number, receiver: StoreId): number {
    let ranks = this.#ranks.get(receiver)
    if (ranks === undefined) {
      ranks = new Map(keepOrder(this.#placement!, receiver).map((own, rank) => [own, rank]))
      this.#ranks.set(receiver, ranks)
    }
    return ranks.get(partition) ?? 0
  }

  /**
   * True if a receiver would gain nothing by responding first (rule S20): it defers no repair, and its window would take
   * in a few replicas within two round trips (receive-order.ts). A store that has just returned, or has held the
   * partition before, may need only a delta.
   */
  takesPush(partition: number, receiver: StoreId, isRepair: boolean): boolean {
    const previous = this.#previous
    if (previous?.departures.has(receiver) === true) return false
    if (previous?.formerHolders(partition as PartitionIndex).includes(receiver) === true) return false
    return isRepair || this.#placement!.partitionsOf(receiver).length <= 2 * this.#options.transfersMax
  }

  /** Number of holders waiting for a permit. */
  get waiting(): number {
    return this.#waiting.size
  }

  /**
   * Requests a permit, and queues the holder if none is available. A queued holder may retry at any time, and must
   * retry when `next` returns its partition.
   */
  acquire(holder: object, claim: TransferClaim): boolean {
    if (this.#running.has(holder)) return true
    if (!this.#hasTurn(holder, claim)) {
      this.#waiting.set(holder, claim)
      return false
    }
    this.#waiting.delete(holder)
    this.#running.set(holder, claim)
    return true
  }

  /** True if a permit is left once all more urgent holders have theirs. */
  #hasTurn(holder: object, claim: TransferClaim): boolean {
    let free = this.#permitsFor(claim)
    for (const [other, otherClaim] of this.#waiting) {
      if (free <= 0) break
      if (other !== holder && compareClaims(otherClaim, claim) < 0) free--
    }
    return free > 0
  }

  /** The number of permits that are free, or that a claim may borrow. */
  #permitsFor({ isRepair, liveReplicas }: TransferClaim): number {
    let free = this.#options.transfersMax - this.#running.size
    if (isRepair)
      for (const held of this.#running.values()) if (!held.isRepair && held.liveReplicas >= liveReplicas) free++
    return free
  }

  /** The number of permits that repairs have borrowed. */
  get #loans(): number {
    return Math.max(0, this.#running.size - this.#options.transfersMax)
  }

  /** Releases a permit, or withdraws the request for one. Returns false if the holder had neither. */
  release(holder: object): boolean {
    this.#throttled.delete(holder)
    this.#reserved.delete(holder)
    this.#chunkSizes.delete(holder)
    return this.#running.delete(holder) || this.#waiting.delete(holder)
  }

  /** The partition that should get a free permit, or undefined if no permit is free or no holder is waiting. */
  next(): number | undefined {
    let first: TransferClaim | undefined
    for (const claim of this.#waiting.values())
      if (first === undefined || compareClaims(claim, first) < 0) first = claim
    return first !== undefined && this.#permitsFor(first) > 0 ? first.partition : undefined
  }

  /** True if a chunk may be sent without waiting for its turn. */
  isUnthrottled(now: number, isRepair: boolean): boolean {
    if (this.#room(now) <= 0) return false
    if (isRepair) return ![...this.#throttled.values()].some(claim => claim.isRepair)
    return this.#throttled.size === 0 && this.#loans === 0 && this.rate.work.available(now) > 0
  }

  /** The bytes that are available and not reserved. */
  #room(now: number): number {
    let room = this.rate.bytes.available(now)
    for (const bytes of this.#reserved.values()) room -= bytes
    return room
  }

  /** Reserves bytes for the chunk that a transfer is about to read. Returns false if the byte limit has no room. */
  reserve(holder: object, now: number): boolean {
    this.#reserved.delete(holder)
    if (this.#room(now) <= 0) return false
    this.#reserved.set(holder, this.#reservationOf(holder))
    return true
  }

  #reservationOf(holder: object): number {
    return RESERVATION_FACTOR * (this.#chunkSizes.get(holder) ?? this.#firstChunkBytes ?? this.#options.chunkBytes)
  }

  /** Ends a reservation, and counts the chunk that was read. Returns false if that chunk must not be sent now. */
  admit(holder: object, now: number, bytes: number): boolean {
    const isReserved = bytes <= (this.#reserved.get(holder) ?? 0)
    this.#reserved.delete(holder)
    this.#chunkSizes.set(holder, bytes)
    const decayed = EXPECTATION_DECAY * (this.#firstChunkBytes ?? 0)
    this.#firstChunkBytes = Math.min(this.#options.chunkBytes, Math.max(bytes, decayed))
    if (!isReserved && this.#room(now) <= 0) return false
    this.rate.sentChunk(now, bytes)
    return true
  }

  get hasThrottled(): boolean {
    return this.#throttled.size > 0
  }

  /** Queues a transfer's next chunk for the rate limit. */
  throttle(holder: object, claim: TransferClaim): void {
    this.#throttled.set(holder, claim)
  }

  /** Removes and returns the most urgent throttled transfers: as many as the rate limits allow a chunk each. */
  takeThrottled(now: number): [holder: object, claim: TransferClaim][] {
    const { chunkBytes } = this.#options
    const chunkWork = workOf({ bytes: chunkBytes, records: CHUNK_RECORDS, replicas: 1 })
    let others = this.#loans > 0 ? 0 : Math.ceil(this.rate.work.available(now) / chunkWork)
    let room = this.#room(now)
    const taken = [...this.#throttled]
      .sort(([, a], [, b]) => compareClaims(a, b))
      .filter(([, { isRepair }]) => isRepair || others-- > 0)
      .filter(([holder]) => {
        const hasRoom = room > 0
        room -= this.#reservationOf(holder)
        return hasRoom
      })
    for (const [holder] of taken) this.#throttled.delete(holder)
    return taken
  }

  status(now: number): TransferStatus {
    const loans = this.#loans
    return { running: this.#running.size - loans, waiting: this.waiting + loans, ...this.rate.status(now) }
  }
}
