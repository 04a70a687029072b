/**
 * Serves the pages of scans for all partitions that this node leads.
 *
 * A request lists partitions, one of which is its anchor. It goes through three steps:
 *
 * 1. Confirm. The node must show that it still led each partition at some moment after the request arrived (rule S7). A
 *    valid read lease does that at no cost. Otherwise the node sends one lease request per peer, and each response
 *    confirms all partitions that the peer follows. A partition is probed on its own only if that fails.
 * 2. Queue. Only a few pages are read at a time, so that scans leave room for gets and puts.
 * 3. Read. The page shows the committed state of the confirmed partitions at one instant
 *    (storage/reads/page-reader.ts).
 *
 * A page cannot cover a partition while a transaction has a write lock in its range, because the transaction may have
 * committed elsewhere (rule X3). A scan that meets a lock cordons off its range in all its partitions, which keeps new
 * locks out, and returns to the queue once the current locks are gone. It does so once, and never for a stuck lock.
 *
 * A page never shows an overdue value. If the read finds some, their leaders remove them, and the same part of the
 * range is read again once that has committed. A partition other than the anchor is left out if this fails or is slow.
 *
 * A probe is a linearizable read of no keys. The replica handles it like any read, so an anchor that this node cannot
 * serve gets the usual redirect or error. Other partitions are left out of the page, and the client requests them
 * again.
 *
 * Scans do not use leader-verifier.ts. Its probes grant no lease for the next scan and are not shared between requests,
 * and a silent peer delays its fallback to reads for longer than a scan waits.
 *
 * Owns the scans in progress and their timers.
 */
import { type CancelTimer, type Clock, inMicrotask } from '../../../../membership/environment/index.ts'
import type { StoreId } from '../../../../membership/model/index.ts'
import { DeadlineQueue } from '../../../../membership/base/index.ts'
import type { Skip } from '../../../protocol/records/clock-record.ts'
import { isListedKey } from '../../../protocol/records/internal-keys.ts'
import { upTo } from '../../../protocol/records/key-range.ts'
import { NOT_COVERED, type PageResult, type PageSpec, type ScanSpec } from '../../../protocol/scan-messages.ts'
import type { Leader } from '../../replication/leader/leader.ts'
import { Access } from '../../replication/leader/guards/access.ts'
import { STUCK_MS } from '../../replication/leader/guards/locks.ts'
import type { ReplicaResponse, Ticket } from '../../replication/protocol/effects.ts'
import type { Replica } from '../../replication/replica.ts'
import type { Leases } from '../../replication/state/leases.ts'
import { definiteError } from '../../replication/state/rejections.ts'
import { isDamage } from '../../storage/base/checksum.ts'
import type { PageSource } from '../../storage/reads/page-reader.ts'

/** Maximum number of pages being read. It leaves one of libuv's four threads free for gets and for the log. */
export const PAGES_AT_ONCE_MAX = 3
/** Maximum number of scans that are being confirmed, are queued or wait for their leaders. Others are refused. */
export const SCANS_MAX = 1024
/** After this time a scan stops waiting for every partition, and is served as soon as its anchor is confirmed. */
export const CONFIRM_WAIT_MS = 50

const STOPPED_SERVING = 'the partition stopped serving while the scan was queued'
const NO_KEYS: PageSpec = Object.freeze({
  from: new Uint8Array(0),
  to: new Uint8Array(0),
  reverse: false,
  returns: 'count',
  limit: 1,
  bytesMax: 0
})

export interface ScanServerComponents {
  readonly clock: Clock
  /** The monotonic time. The call also sets the clocks of the leases. */
  readonly now: () => number
  readonly leases: Pick<Leases, 'heldKey' | 'lastRequest' | 'numberGrantedAfter'>
  readonly replica: (partition: number) => Replica | undefined
  /** Sends a lease request to a peer at the end of the turn. */
  readonly requestLease: (peer: StoreId) => void
  /** Gives a replica a read of no keys, which first removes `overdue`. Its response must be passed to `probed`. */
  readonly probe: (partition: number, ticket: Ticket, overdue?: readonly Uint8Array[]) => void
  /** Gives a replica a tick, so that it handles the requests that a cordon held back. */
  readonly resume: (partition: number) => void
  readonly readPage: (scan: ScanSpec, source: PageSource) => Promise<PageResult>
  /** Runs disk work, and runs it again after a transient error. Any other error stops the node. */
  readonly runOnDisk: (work: () => Promise<void>) => void
  readonly respond: (ticket: Ticket, anchor: number, response: ReplicaResponse) => void
}

interface Scan {
  readonly ticket: Ticket
  readonly anchor: number
  /** After a removal of overdue values, the range is only the part that the first read has examined. */
  spec: ScanSpec
  /** Where the client's range continues after that of `spec`. */
  end: Uint8Array | null
  /** When the page was first read. Values that expire later do not count, or the removals might never end. */
  readAt?: number
  /** The partitions that are removing overdue values for this scan. */
  removing?: Set<number>
  /** The number of the last lease request before the scan arrived. Only later requests can confirm it. */
  readonly lastRequest: number
  phase: 'confirming' | 'queued' | 'locked' | 'removing' | 'done'
  /** Indexed by partition. */
  readonly isConfirmed: (true | undefined)[]
  /** The partitions that wait for a peer's response to a lease request. */
  unconfirmed: number[]
  /** The partitions whose probes are pending. */
  readonly probes: Set<number>
  /** True once `CONFIRM_WAIT_MS` has passed. */
  isOverdue: boolean
  cancelTimer: CancelTimer | undefined
  /** The client's deadline on this node's clock. */
  readonly deadline: number
  /** The range, in the form that lock tables compare. Created when a partition has locks. */
  access?: Access
  /** By partition, the function that removes the cordon. Set once the scan has met a lock. */
  cordons?: Map<number, () => boolean> | undefined
}

export class ScanServer {
  readonly #components: ScanServerComponents
  readonly #confirming = new Set<Scan>()
  /** The scans that have pending probes. A scan stays here after its response, to absorb their responses. */
  readonly #probing = new Map<Ticket, Scan>()
  readonly #queue = new DeadlineQueue<Scan>()
  /** The scans that have waited for locks or removals. They go before the queue. */
  readonly #unlocked: Scan[] = []
  /** The scans that are being confirmed or are queued. */
  readonly #waiting = new Map<Ticket, Scan>()
  /**
   * Indexed by partition: the leaders whose read lease was found valid while this node held the leases in `key`. That
   * stays true until the key changes or the leader stops serving. Checking 341 leases took a fifth of a short scan.
   */
  #leased = { key: '', leaders: new Array<Leader | undefined>() }
  /** The scans that wait for locks, or for the removal of overdue values. */
  readonly #locked = new Set<Scan>()
  #reading = 0
  #stopped = false

  constructor(components: ScanServerComponents) {
    this.#components = components
  }

  /** Starts a scan. This node must have a replica of `anchor`. */
  request(ticket: Ticket, anchor: number, spec: ScanSpec, deadlineMs = Infinity): void {
    if (this.#stopped) return
    const scan: Scan = {
      ticket,
      anchor,
      spec,
      end: null,
      lastRequest: this.#components.leases.lastRequest,
      phase: 'confirming',
      isConfirmed: new Array<true | undefined>(spec.partitions.reduce((a, b) => Math.max(a, b), 0) + 1),
      unconfirmed: [],
      probes: new Set(),
      isOverdue: false,
      cancelTimer: undefined,
      deadline: this.#components.clock.now() + deadlineMs
    }
    if (this.#confirming.size + this.#queue.size + this.#unlocked.length + this.#locked.size >= SCANS_MAX) {
      this.#refuse(scan, 'STORE_OVERLOADED', `${SCANS_MAX} scans are waiting at this node`)
      return
    }
    this.#waiting.set(ticket, scan)
    this.#confirming.add(scan)
    if (this.#servingLeader(anchor) === undefined) this.#probe(scan, [anchor])
    else this.#confirm(scan)
  }

  /** Only confirms the partitions. The response is an empty page, which has their commit indexes. */
  confirm(ticket: Ticket, anchor: number, partitions: readonly number[]): void {
    this.request(ticket, anchor, { ...NO_KEYS, partitions })
  }

  /** Drops a scan whose page is not being read yet. */
  cancel(ticket: Ticket): void {
    const probing = this.#probing.get(ticket)
    const isRemoving = probing?.phase === 'removing' && probing.removing!.size > 0
    const scan = isRemoving ? probing : this.#waiting.get(ticket)
    if (scan === undefined) return
    this.#queue.delete(scan)
    this.#locked.delete(scan)
    this.#refuse(scan, 'STORE_ABORTED', 'the scan was cancelled')
  }

  /** A scan whose page is being read counts as `queued`. */
  phaseOf(ticket: Ticket): Scan['phase'] {
    const scan = this.#waiting.get(ticket) ?? this.#locked.values().find(scan => scan.ticket === ticket)
    return scan?.phase ?? 'queued'
  }

  #servingLeader(partition: number): Leader | undefined {
    const leader = this.#components.replica(partition)?.leader
    return leader?.serving === true && !leader.handover.mustYield ? leader : undefined
  }

  /** Confirms the partitions that have a valid lease, and requests leases for the others. */
  #confirm(scan: Scan): void {
    const { clock, leases, requestLease } = this.#components
    const now = this.#components.now()
    const key = leases.heldKey(now)
    if (key !== this.#leased.key)
      this.#leased = { key, leaders: new Array<Leader | undefined>(scan.isConfirmed.length) }
    const { leaders } = this.#leased
    for (const partition of scan.spec.partitions) {
      const leader = this.#servingLeader(partition)
      if (leader === undefined || scan.isConfirmed[partition] === true) continue
      if (leaders[partition] === leader || leader.lease.valid(now)) {
        leaders[partition] = leader
        scan.isConfirmed[partition] = true
      } else {
        scan.unconfirmed.push(partition)
        for (const member of leader.group.members) requestLease(member)
      }
    }
    if (scan.unconfirmed.length > 0) {
      scan.cancelTimer = clock.setTimer(CONFIRM_WAIT_MS, () => {
        scan.isOverdue = true
        this.#advance(scan)
      })
    }
    this.#advance(scan)
  }

  /** Call this when a peer has responded to the lease request with the number `request`. */
  leaseGranted(request: number): void {
    const { leases } = this.#components
    for (const scan of [...this.#confirming]) {
      if (request <= scan.lastRequest || scan.unconfirmed.length === 0) continue
      const granted = (peer: StoreId): number | undefined => leases.numberGrantedAfter(peer, scan.lastRequest)
      const outdated: number[] = []
      scan.unconfirmed = scan.unconfirmed.filter(partition => {
        const result = this.#servingLeader(partition)?.lease.confirmation(granted)
        if (result === 'confirmed') scan.isConfirmed[partition] = true
        else if (result === 'outdated') outdated.push(partition)
        return result === 'pending'
      })
      this.#probe(scan, outdated)
      this.#advance(scan)
    }
  }

  #probe(scan: Scan, partitions: readonly number[], overdue?: ReadonlyMap<number, readonly Uint8Array[]>): void {
    // A replica may respond at once, so all probes are recorded before the first one is sent.
    const fresh = partitions.filter(partition => !scan.probes.has(partition))
    for (const partition of fresh) scan.probes.add(partition)
    if (fresh.length > 0) this.#probing.set(scan.ticket, scan)
    for (const partition of fresh) this.#components.probe(partition, scan.ticket, overdue?.get(partition))
  }

  /** Takes a replica's response if it is the response to a probe. Returns false for any other response. */
  probed(ticket: Ticket, partition: number, response: ReplicaResponse): boolean {
    const scan = this.#probing.size === 0 ? undefined : this.#probing.get(ticket)
    if (scan === undefined) return false
    scan.probes.delete(partition)
    if (scan.probes.size === 0) this.#probing.delete(ticket)
    if (scan.phase === 'removing') this.#onRemoved(scan, partition, response)
    if (scan.phase !== 'confirming') return true
    if (response.kind !== 'error') scan.isConfirmed[partition] = true
    if (response.kind === 'error' && partition === scan.anchor) this.#respond(scan, response)
    // Without a timer, only the anchor was probed: its leader was not serving yet when the scan arrived.
    else if (scan.cancelTimer === undefined) this.#confirm(scan)
    else this.#advance(scan)
    return true
  }

  /** Queues a scan that has nothing more to wait for. */
  #advance(scan: Scan): void {
    if (scan.phase !== 'confirming') return
    if (!scan.isOverdue && scan.unconfirmed.length + scan.probes.size > 0) return
    if (scan.isConfirmed[scan.anchor] !== true) {
      this.#probe(scan, [scan.anchor])
      return
    }
    if (scan.spec.from === NO_KEYS.from) return this.#respondWithoutKeys(scan)
    this.#endConfirming(scan)
    scan.phase = 'queued'
    const now = this.#components.clock.now()
    this.#queue.add(scan, now, scan.deadline)
    this.#startReads(now)
  }

  #respondWithoutKeys(scan: Scan): void {
    if (this.#servingLeader(scan.anchor) === undefined) return this.#refuse(scan, 'NOT_READY', STOPPED_SERVING)
    const logIndexes = scan.spec.partitions.map(one => this.#confirmedLeader(scan, one)?.data.commit ?? NOT_COVERED)
    this.#respond(scan, { kind: 'page', page: { logIndexes, count: 0, bytes: NO_KEYS.from, lengths: [], next: null } })
  }

  #endConfirming(scan: Scan): void {
    scan.cancelTimer?.()
    this.#confirming.delete(scan)
  }

  #startReads(now: number): void {
    while (this.#reading < PAGES_AT_ONCE_MAX && this.#unlocked.length + this.#queue.size > 0 && !this.#stopped) {
      const scan = this.#unlocked.shift() ?? this.#queue.shift(now)!
      this.#waiting.delete(scan.ticket)
      this.#reading++
      this.#components.runOnDisk(async () => {
        await this.#read(scan)
        this.#reading--
        this.#startReads(this.#components.clock.now())
      })
    }
  }

  /**
   * Returns the partition's leader if the page can include the partition now. This is the one place where a partition
   * can hold back its part of a page. It is evaluated at the instant whose state the page shows.
   */
  #coveringLeader(scan: Scan, partition: number): Leader | undefined {
    const leader = this.#confirmedLeader(scan, partition)
    return leader === undefined || isLocked(scan, leader) ? undefined : leader
  }

  #confirmedLeader(scan: Scan, partition: number): Leader | undefined {
    return scan.isConfirmed[partition] === true ? this.#servingLeader(partition) : undefined
  }

  /** Takes a scan out of the queue until the locks in its range are gone. Returns false if waiting would not help. */
  #waitsForLocks(scan: Scan): boolean {
    const isInTheWay = (partition: number): boolean => {
      const leader = this.#confirmedLeader(scan, partition)
      return leader !== undefined && isLocked(scan, leader)
    }
    if (scan.cordons !== undefined || !scan.spec.partitions.some(isInTheWay)) return false
    const leaders = new Map<number, Leader>()
    for (const partition of scan.spec.partitions) {
      const leader = this.#confirmedLeader(scan, partition)
      if (leader !== undefined && !leader.locks.isStuck(scan.access!)) leaders.set(partition, leader)
    }
    if (!leaders.has(scan.anchor) || ![...leaders.keys()].some(isInTheWay)) return false
    scan.phase = 'locked'
    this.#locked.add(scan)
    scan.cancelTimer = this.#components.clock.setTimer(STUCK_MS, () => this.#requeue(scan))
    let awaited = leaders.size
    // A lock table calls this in the middle of its replica's input.
    const onFree = (): void => {
      if (--awaited === 0) inMicrotask(() => this.#requeue(scan))
    }
    scan.cordons = new Map()
    for (const [partition, { locks }] of leaders) scan.cordons.set(partition, locks.cordon(scan.access!, onFree))
    return true
  }

  /** Puts a scan at the front of the queue, because its cordons hold back transactions. */
  #requeue(scan: Scan): void {
    if (!this.#locked.delete(scan)) return
    scan.cancelTimer?.()
    scan.phase = 'queued'
    this.#unlocked.unshift(scan)
    this.#startReads(this.#components.clock.now())
  }

  #removeCordons({ cordons }: Scan): void {
    if (cordons === undefined) return
    for (const [partition, remove] of cordons) if (remove()) this.#components.resume(partition)
    cordons.clear()
  }

  async #read(scan: Scan): Promise<void> {
    const { spec } = scan
    const partitions: number[] = []
    const dataIds = new Array<number | undefined>(scan.isConfirmed.length)
    const unapplied: PageSource['unapplied'][number][] = []
    const leaders = new Array<Leader | undefined>(spec.ttls === true ? dataIds.length : 0)
    const overdueTimes = new Map<number, number>()
    // Any other scan leaves out the internal keys.
    const skips = isListedKey(spec.from) ? new Map<number, readonly Skip[]>() : undefined
    const now = this.#components.clock.now()
    const readAt = (scan.readAt ??= now)
    const logIndexes = spec.partitions.map(partition => {
      const leader = this.#coveringLeader(scan, partition)
      if (leader === undefined) return NOT_COVERED
      const { data } = leader
      partitions.push(partition)
      dataIds[partition] = data.id
      if (spec.ttls === true) leaders[partition] = leader
      if (data.applied < data.commit) unapplied.push({ partition, changes: data.changesWithin(spec) })
      const overdueTime = leader.expiry.overdueTime(readAt)
      if (overdueTime !== undefined) overdueTimes.set(partition, overdueTime)
      skips?.set(partition, leader.expiry.skips)
      return data.commit
    })
    // Only a partition that is left out can have a lock, so most pages need no second pass.
    if (partitions.length < logIndexes.length && this.#waitsForLocks(scan)) return
    if (dataIds[scan.anchor] === undefined) {
      const message =
        this.#servingLeader(scan.anchor) === undefined
          ? STOPPED_SERVING
          : 'a key in the range is locked by a transaction that has not completed yet'
      this.#refuse(scan, 'NOT_READY', message)
      return
    }
    const remainingMs = (partition: number, expires: number): number =>
      leaders[partition]!.expiry.remainingMs(expires, now)
    const result = this.#components.readPage(spec, { partitions, dataIds, unapplied, overdueTimes, skips, remainingMs })
    this.#removeCordons(scan)
    const page = await result.catch((error: unknown) => this.#onReadError(scan, error))
    if (page === undefined) return
    const { overdue, ...contents } = page
    const next = contents.next ?? scan.end
    if (overdue === undefined) this.#respond(scan, { kind: 'page', page: { logIndexes, ...contents, next } })
    else if (!this.#stopped) this.#removeOverdue(scan, overdue, next)
  }

  /** Metrics and the dashboard scan the records of queues, so such a scan stops the node only for damage (rule S30). */
  #onReadError(scan: Scan, error: unknown): undefined {
    if (!isListedKey(scan.spec.from) || isDamage(error)) throw error
    return void this.#refuse(scan, 'NOT_READY', 'the node cannot read from its disk')
  }

  /** Takes a scan out of the queue until the overdue values before `next` are gone. */
  #removeOverdue(scan: Scan, overdue: NonNullable<PageResult['overdue']>, next: Uint8Array | null): void {
    const keys = new Map<number, Uint8Array[]>()
    for (const { partition, key } of overdue) (keys.get(partition) ?? keys.set(partition, []).get(partition)!).push(key)
    const removing = (scan.removing = new Set(keys.keys()))
    scan.spec = { ...scan.spec, ...upTo(scan.spec, scan.spec.reverse, next) }
    scan.end = next
    scan.cordons = undefined
    scan.phase = 'removing'
    this.#locked.add(scan)
    scan.cancelTimer = this.#components.clock.setTimer(STUCK_MS, () => {
      for (const partition of removing) if (partition !== scan.anchor) this.#onRemoved(scan, partition, undefined)
    })
    this.#probe(scan, [...removing], keys)
  }

  /** @param response undefined if the scan has waited long enough */
  #onRemoved(scan: Scan, partition: number, response: ReplicaResponse | undefined): void {
    if (!scan.removing!.delete(partition)) return
    if (response?.kind === 'error' && partition === scan.anchor) {
      this.#locked.delete(scan)
      return this.#respond(scan, response)
    }
    if (response === undefined || response.kind === 'error') scan.isConfirmed[partition] = undefined
    // A response arrives in the middle of its replica's input.
    if (scan.removing!.size === 0) inMicrotask(() => this.#requeue(scan))
  }

  #refuse(scan: Scan, code: 'STORE_OVERLOADED' | 'NOT_READY' | 'STORE_ABORTED', message: string): void {
    this.#respond(scan, definiteError(this.#components.replica(scan.anchor), code, message))
  }

  #respond(scan: Scan, response: ReplicaResponse): void {
    this.#endConfirming(scan)
    this.#removeCordons(scan)
    this.#waiting.delete(scan.ticket)
    scan.phase = 'done'
    if (!this.#stopped) this.#components.respond(scan.ticket, scan.anchor, response)
  }

  /** Starts no more reads, and sends no more responses. */
  stop(): void {
    this.#stopped = true
    for (const scan of this.#confirming) this.#endConfirming(scan)
    for (const scan of this.#locked) scan.cancelTimer?.()
  }
}

/** True if the leader has a write lock in the scan's range, or has not loaded its locks yet. */
const isLocked = (scan: Scan, { locks }: Leader): boolean =>
  !locks.isFree && locks.blocks((scan.access ??= new Access().readRange(scan.spec)))
