/**
 * Connects the monitor of this node's disk (disk-monitor.ts) to the quotas that its leaders enforce
 * (../../replication/state/disk-quotas.ts), and exchanges headroom reports with other stores. No reports are sent while
 * the disk has ample headroom. A report also lists the replicas that the node has no room for (replica-admission.ts).
 *
 * Owns the monitor.
 */
import type { Address, Environment } from '../../../../membership/environment/index.ts'
import type { StoreId } from '../../../../membership/model/index.ts'
import { binarySize, count } from '../../../../membership/base/index.ts'
import { recoveryOf } from '../../../protocol/cluster/disk-reserve.ts'
import type { GroupMessage } from '../../replication/protocol/messages.ts'
import type { Replica } from '../../replication/replica.ts'
import { AMPLE_HEADROOM_BYTES, DiskQuotaTracker, WRITE_AMPLIFICATION } from '../../replication/state/disk-quotas.ts'
import { dataBytes, type DiskGauge, DiskMonitor } from './disk-monitor.ts'
import type { DiskSpace } from '../../../protocol/cluster/status-parts.ts'
import { type Candidate, type Part, type RefusedReplicas, ReplicaAdmission, type Room } from './replica-admission.ts'

export interface SpaceManagerComponents {
  readonly environment: Pick<Environment, 'clock' | 'log'>
  readonly self: StoreId
  readonly gauge: DiskGauge | undefined
  readonly host: {
    readonly replicas: ReadonlyMap<number, Replica>
    readonly unwrittenBytes: number
    readonly bufferedBytes: number
    readonly liveBytes: number
    apply(partition: number, input: { readonly kind: 'transferRefused' }): void
    replica(partition: number): Replica | undefined
    limitGarbage(headroomBytes: number): void
  }
  readonly tellPeers: (headroomBytes: number, refused: readonly number[]) => void
  /** Called when a store becomes nearly full, refuses replicas or recovers, so that transfers to it stop or resume. */
  readonly fullStoresChanged: () => void
}

/** While a node refuses replicas, garbage may take only this share of the headroom. More could keep them out. */
const REFUSING_GARBAGE_SHARE = 1 / 8

/** True for a leader's first messages. The first leader of a generation has no election, and starts with a no-op. */
function startsTerm(message: GroupMessage): boolean {
  if (message.kind !== 'append') return message.kind === 'prepare'
  const body = message.entries[0]?.body
  return body?.kind === 'noop' && body.time === undefined
}

function partOf(message: GroupMessage): Part {
  const bytes = dataBytes(message)
  if (message.kind !== 'chunk') return { kind: 'update', bytes }
  return { kind: message.after !== null ? 'later' : message.done ? 'only' : 'first', bytes }
}

export class SpaceManager {
  readonly quotas: DiskQuotaTracker
  readonly #components: SpaceManagerComponents
  readonly #monitor: DiskMonitor
  readonly #admission: ReplicaAdmission
  /** The headroom last reported to other stores. */
  #reportedBytes = AMPLE_HEADROOM_BYTES
  #hasReportedRefusals = false
  #isReportDue = false
  #hasWarned = false

  constructor(components: SpaceManagerComponents) {
    const {
      environment: { clock, log },
      self,
      gauge
    } = components
    this.#components = components
    this.#monitor = new DiskMonitor({
      gauge,
      clock,
      log,
      pendingBytes: () => this.#pendingBytes(),
      measured: headroomBytes => {
        this.#reviewReplicas()
        this.#report(headroomBytes)
      }
    })
    this.#admission = new ReplicaAdmission({
      candidate: partition => this.#candidate(partition),
      discard: partition => components.host.apply(partition, { kind: 'transferRefused' })
    })
    this.quotas = new DiskQuotaTracker(self, bytes => {
      this.#monitor.accept(bytes)
    })
  }

  /** Resolves after the first measurement, so that a node that starts on a nearly full disk never accepts new data. */
  async start(): Promise<void> {
    await this.#monitor.start()
  }

  stop(): void {
    this.#monitor.stop()
  }

  get disk(): DiskSpace {
    return this.#monitor.space
  }

  get status(): DiskSpace & { readonly marginBytes?: number; readonly refused?: RefusedReplicas } {
    const { disk } = this
    const { marginBytes } = this.#monitor
    if (marginBytes === undefined) return disk
    const refused = this.#shortage()
    return { ...disk, marginBytes, ...(refused === undefined ? {} : { refused }) }
  }

  /** Counts bytes that an index is about to store. Returns false if that would leave less than new replicas must. */
  admitsDerived(bytes: number): boolean {
    const monitor = this.#monitor
    if (monitor.full || monitor.headroomBytes - bytes < (monitor.marginBytes ?? 0)) return false
    monitor.accept(bytes)
    monitor.flush()
    return true
  }

  changeView(addresses: ReadonlyMap<StoreId, Address>): void {
    this.quotas.changeView(addresses)
    // Report again: quotas depend on the number of stores, and new stores have no report yet.
    this.#report(this.#monitor.headroomBytes)
  }

  /** Returns false if a message must be dropped for lack of disk space. Its sender will retry. */
  receive(partition: number, message: GroupMessage): boolean {
    const { self, host } = this.#components
    // A new leader may have missed the last report, because a node drops all messages until it has a configuration.
    if (this.#reportedBytes < AMPLE_HEADROOM_BYTES && startsTerm(message)) this.#isReportDue = true
    // A leader that does not know yet that this store is full may offer it a new replica.
    if (this.#monitor.full && message.kind === 'transferStart' && !message.group.members.includes(self)) return false
    const replica = host.replica(partition)
    // A first chunk may come without another request.
    if (this.#monitor.full && message.kind === 'chunk' && message.after === null && replica?.isMember !== true)
      return false
    if (!this.#admits(partition, message)) return false
    return this.#monitor.receive(message, replica?.data?.log.last ?? 0)
  }

  /** Only data is dropped. A store that ignored requests too would count as silent, and join without its data. */
  #admits(partition: number, message: GroupMessage): boolean {
    if (message.kind !== 'chunk' && message.kind !== 'delta' && message.kind !== 'catchUp') return true
    const candidate = this.#candidate(partition)
    const room = this.#room
    if (candidate === undefined || room.headroomBytes === Infinity) return true
    // The entries for a partial copy are new writes. The next chunk or measurement accounts for them.
    if (message.kind !== 'chunk' && (candidate.isPartial || !candidate.isStored)) return true
    if (this.#admission.admits(partition, candidate, partOf(message), room)) return true
    this.#monitor.expedite()
    return false
  }

  #candidate(partition: number): Candidate | undefined {
    const replica = this.#components.host.replica(partition)
    // A leader may have a later placement than this node.
    if (replica?.view === undefined || !replica.state.isWanted(replica.view)) return undefined
    const { view, data, group, isMember, receiver } = replica
    // A store that was silent has joined without its data. The majority that had it then can do without this one.
    if (isMember && (data !== undefined || !group!.members.every(member => view.live.has(member)))) return undefined
    return { isStored: data !== undefined, isPartial: receiver.active }
  }

  get #room(): Room {
    return { headroomBytes: this.#monitor.headroomBytes, marginBytes: this.#monitor.marginBytes ?? 0 }
  }

  #shortage(): RefusedReplicas | undefined {
    const { full, freeBytes = 0, reserveBytes = 0 } = this.disk
    // Leaders offer a nearly full store nothing, so it has not refused its replicas one by one.
    const partitions = (full ? [...this.#components.host.replicas.keys()] : this.#admission.refused).filter(
      partition => this.#candidate(partition) !== undefined
    )
    if (partitions.length === 0) return undefined
    if (!full) return this.#admission.shortageOf(partitions, this.#room)
    const shortage = this.#admission.shortageOf(partitions, { ...this.#room, headroomBytes: freeBytes - reserveBytes })
    return { ...shortage, missingBytes: Math.max(shortage.missingBytes, recoveryOf(reserveBytes) - freeBytes) }
  }

  /** Decides after a measurement which replicas are refused, and logs the start and the end of a lasting shortage. */
  #reviewReplicas(): void {
    const {
      environment: { clock, log },
      host
    } = this.#components
    let replicas = 0
    for (const { data } of host.replicas.values()) if (data !== undefined) replicas++
    this.#admission.measured(clock.now(), this.#room, { liveBytes: host.liveBytes, replicas })
    if (this.#hasWarned) {
      this.#hasWarned = this.#admission.refused.length > 0
      if (!this.#hasWarned) log.info({}, 'this node no longer refuses replicas')
    } else if (this.#admission.isLasting(clock.now())) {
      this.#hasWarned = true
      const { partitions, missingBytes } = this.#shortage()!
      const next = `free or add at least ${binarySize(missingBytes)} of disk space, or add nodes; the transfers resume automatically`
      log.warn({ missingBytes, next }, `this node has no room for ${count(partitions.length, 'new replica')}`)
    }
  }

  /** Counts a block's entries. Returns false, and counts nothing, if `receive` must decide about each of its runs. */
  receiveBlock(bytes: number): boolean {
    if (!this.#monitor.hasRoomFor(bytes)) return false
    this.#monitor.accept(bytes)
    return true
  }

  peerReported(store: StoreId, headroomBytes: number, refused: readonly number[] = []): void {
    const {
      environment: { clock },
      fullStoresChanged
    } = this.#components
    const hasFullChanged = this.quotas.report(clock.now(), store, headroomBytes, this.#inFlightBytes(store))
    if (this.quotas.reportRefusals(clock.now(), store, refused) || hasFullChanged) fullStoresChanged()
  }

  /** Called at the end of each turn. */
  flush(): void {
    this.#monitor.flush()
    if (this.#isReportDue) this.#report(this.#monitor.headroomBytes)
  }

  tick(now: number): void {
    if (this.quotas.tick(now)) this.#components.fullStoresChanged()
  }

  /** Reports this store's headroom to the leaders on this node and on other nodes. */
  #report(headroomBytes: number): void {
    const {
      environment: { clock },
      self,
      host
    } = this.#components
    this.#isReportDue = false
    this.quotas.report(clock.now(), self, headroomBytes)
    const { refused } = this.#admission
    host.limitGarbage(refused.length === 0 ? headroomBytes : REFUSING_GARBAGE_SHARE * headroomBytes)
    const isAmple = headroomBytes >= AMPLE_HEADROOM_BYTES && refused.length === 0
    if (isAmple && this.#reportedBytes === AMPLE_HEADROOM_BYTES && !this.#hasReportedRefusals) return
    this.#hasReportedRefusals = refused.length > 0
    this.#reportedBytes = Math.min(Math.ceil(headroomBytes), AMPLE_HEADROOM_BYTES)
    this.#components.tellPeers(this.#reportedBytes, refused)
  }

  /** The bytes waiting to be written or checkpointed, plus the bytes that applying the logged entries may take. */
  #pendingBytes(): number {
    const { replicas, unwrittenBytes, bufferedBytes } = this.#components.host
    let bytes = 0
    for (const { data } of replicas.values())
      if (data !== undefined) bytes += data.log.bytesBetween(data.applied, data.log.last)
    return unwrittenBytes + bufferedBytes + (WRITE_AMPLIFICATION - 1) * bytes
  }

  /** Total size of the entries that this node's leaders have logged and `follower` has not acknowledged. */
  #inFlightBytes(follower: StoreId): number {
    let bytes = 0
    for (const { leader } of this.#components.host.replicas.values()) {
      if (leader?.serving !== true || !leader.group.members.includes(follower)) continue
      const { log, commit } = leader.data
      const match = leader.members.matchIndex(follower)
      bytes += log.bytesBetween(match < 0 ? commit : match, log.last)
    }
    return bytes
  }
}
