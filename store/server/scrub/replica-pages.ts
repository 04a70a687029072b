/**
 * The requests of a comparison: reads pages of this node's replicas, serves them to leaders, and fetches them from
 * followers. Also marks replicas as damaged.
 *
 * Owns: the requests in flight, and their timers.
 */
import { type Clock, delay } from '../../../membership/environment/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import { write32 } from '../log/big-endian.ts'
import { keyHashOf } from '../log/item-hashes.ts'
import type { ReplicaData } from '../log/replica-data.ts'
import type { PartitionHost } from '../partitions/host.ts'
import { successor } from '../../protocol/records/key-range.ts'
import { FINGERPRINT_BYTES, type ScrubMessage } from '../../protocol/scrub-messages.ts'
import type { FingerprintSpec, ItemFingerprints, ItemRange } from '../storage/reads/fingerprints.ts'
import type { Inspector } from '../storage/reads/inspector.ts'
import type { ReplicaPage } from './tally.ts'

/** A probe follows a request after this long without a response, times the slowdown of this process. */
const PROBE_MS = 1000
/** The delay before asking a follower again that was not ready. It learns the commit index within a second. */
const NOT_READY_MS = 200
/** A leader keeps the partition's changes in memory while it waits for a page, so it does not wait longer than this. */
const WAIT_MS_MAX = 8000
/** The longest that a page waits for the work limit, so that its leader does not take this store for silent. */
const WORK_WAIT_MS_MAX = 250
/** A store that has let a request time out counts as silent for this long, unless it responds. */
const SILENT_MS = 30_000
/** An abort without a reason would create a `DOMException`, whose stack trace costs more than a small page. */
const ENDED = Symbol('ended')

type Message<Kind> = Extract<ScrubMessage, { readonly kind: Kind }>
type ScrubRequest = Omit<Message<'read'>, 'request'> | Omit<Message<'mark'>, 'request'>
export type ScrubResponse = Message<'page' | 'marked' | 'declined'>

export interface ReplicaPagesComponents {
  readonly clock: Clock
  readonly host: Pick<PartitionHost, 'replica' | 'apply' | 'sync' | 'sendScrub' | 'schedule' | 'liveness'>
  readonly inspector: Inspector
  /** Aborted when the node stops. */
  readonly signal: AbortSignal
  /** Runs disk work in the background. */
  readonly run: (work: () => Promise<void>) => void
  /** False if the database's files are damaged, so that reading through it is unsafe. */
  readonly isReadable: () => boolean
  readonly countRead: (bytes: number) => void
}

/** Returns the hashes of the keys in a range that have unapplied or pinned changes. */
export function changedKeyHashes(data: ReplicaData, { after, upTo }: ItemRange): Uint8Array {
  const changes = data.changesWithin({ from: after ?? new Uint8Array(0), to: upTo === null ? null : successor(upTo) })
  const hashes = Buffer.allocUnsafe(4 * changes.length)
  changes.forEach(({ key }, index) => write32(hashes, 4 * index, keyHashOf(key)))
  return hashes
}

/**
 * A read that no follower is ready for. It is ignored while the request with its number is being served, and declined
 * behind the page otherwise. So a page that is still on its way is not sent again.
 */
const probeFor = (message: ScrubRequest): ScrubRequest =>
  message.kind === 'read' ? { ...message, commit: Number.MAX_SAFE_INTEGER } : message

export class ReplicaPages {
  readonly #components: ReplicaPagesComponents
  readonly #pending = new Map<number, { readonly from: StoreId; readonly resolve: (response: ScrubResponse) => void }>()
  /** The requests that this node is serving, so that a repeated request does not start a second read. */
  readonly #serving = new Set<string>()
  readonly #silentUntil = new Map<StoreId, number>()
  #lastRequest: number

  /** @param firstRequest must exceed the request numbers of this store's earlier processes */
  constructor(components: ReplicaPagesComponents, firstRequest: number) {
    this.#components = components
    this.#lastRequest = firstRequest
  }

  /** True if a partition lacks a replica, or has a damaged one. */
  needsRepair(partition: number): boolean {
    const { state, leader, group, view } = this.#components.host.replica(partition) ?? {}
    if (state === undefined || group === undefined || view === undefined) return false
    const isShort = group.members.filter(member => view.live.has(member)).length < state.replicasNeeded(group, view)
    return isShort || state.isDamaged || leader?.handover.damaged.isEmpty === false
  }

  /** Resolves when the work limit allows another page. A partition that needs a repair does not wait. */
  async awaitWorkLimit(partition: number, waitMsMax = WORK_WAIT_MS_MAX): Promise<void> {
    const { host, clock, signal } = this.#components
    const waitMs = Math.min(host.schedule.rate.work.availableInMs(clock.now()), waitMsMax)
    if (waitMs > 0 && !this.needsRepair(partition)) await delay(clock, waitMs, signal)
  }

  /** Reads a page of one of this node's replicas, and counts it against the work limit. */
  async read(
    partition: number,
    spec: FingerprintSpec
  ): Promise<ReplicaPage & Pick<ItemFingerprints, 'bytes' | 'recentBytes'>> {
    const { host, clock, inspector, countRead } = this.#components
    const { state } = host.replica(partition)!
    const data = state.data!
    const changed = changedKeyHashes(data, spec)
    const { damage, ...items } = await inspector.fingerprints(partition, data.id, spec)
    countRead(items.bytes)
    host.schedule.rate.compared(clock.now(), items.bytes, items.fingerprints.length / FINGERPRINT_BYTES)
    return {
      ...items,
      ...(damage === undefined ? {} : { damage }),
      changed,
      dataId: data.id,
      isMarked: state.isDamaged,
      commit: data.commit
    }
  }

  /** Marks one of this node's replicas as damaged. Resolves when the mark is durable, or when the node stops. */
  async mark(partition: number, dataId: number): Promise<void> {
    const { host, signal } = this.#components
    host.apply(partition, { kind: 'markDamaged', dataId })
    await host.sync(signal)
  }

  /** True if a request to this store would probably only time out, for example because its disk hangs. */
  isSilent(store: StoreId): boolean {
    return this.#components.clock.now() < (this.#silentUntil.get(store) ?? -Infinity)
  }

  /** A store may have restarted, or left for good. */
  changeView(): void {
    this.#silentUntil.clear()
  }

  /** Sends a request until it succeeds, is declined for good or times out, or the store leaves the cluster. */
  async request(to: StoreId, message: ScrubRequest): Promise<ScrubResponse> {
    const { clock, host, signal } = this.#components
    let request = ++this.#lastRequest
    let isProbing = false
    const noResponse: ScrubResponse = { kind: 'declined', request, reason: 'does not respond', isFinal: false }
    let latest: ScrubResponse = noResponse
    const isLive = (): boolean => host.replica(message.partition)!.view!.live.has(to)
    const isSettled = (): boolean => latest.kind !== 'declined' || latest.isFinal
    let wait = new AbortController()
    const resolve = (response: ScrubResponse): void => {
      if (!isSettled()) latest = response
      wait.abort(ENDED)
    }
    const onStop = (): void => wait.abort(ENDED)
    this.#pending.set(request, { from: to, resolve })
    signal.addEventListener('abort', onStop)
    for (
      const endsAt = clock.now() + WAIT_MS_MAX;
      !isSettled() && clock.now() < endsAt && !signal.aborted && isLive();
    ) {
      wait = new AbortController()
      host.sendScrub(to, { ...(isProbing ? probeFor(message) : message), request })
      for (let waits = 0; waits < Math.round(host.liveness.slowdown.factor) && !wait.signal.aborted; waits++)
        await delay(clock, PROBE_MS, wait.signal)
      if (wait.signal.aborted && !isSettled()) {
        if (!isProbing) await delay(clock, NOT_READY_MS, signal)
        // The responses to earlier probes say nothing about the next attempt.
        this.#pending.delete(request)
        request = ++this.#lastRequest
        this.#pending.set(request, { from: to, resolve })
      }
      isProbing = !wait.signal.aborted
    }
    signal.removeEventListener('abort', onStop)
    this.#pending.delete(request)
    if (latest === noResponse && isLive()) this.#silentUntil.set(to, clock.now() + SILENT_MS)
    return latest
  }

  receive(from: StoreId, message: ScrubMessage): void {
    if (message.kind !== 'read' && message.kind !== 'mark') {
      this.#silentUntil.delete(from)
      const pending = this.#pending.get(message.request)
      if (pending?.from === from) pending.resolve(message)
      return
    }
    const { host, run, signal } = this.#components
    const name = `${from}/${message.request}`
    if (this.#serving.has(name)) return
    this.#serving.add(name)
    run(async () => {
      try {
        const response = await this.#serve(message)
        if (!signal.aborted) host.sendScrub(from, response)
      } finally {
        this.#serving.delete(name)
      }
    })
  }

  async #serve(message: Message<'read' | 'mark'>): Promise<ScrubResponse> {
    const { request, partition } = message
    if (message.kind === 'mark') {
      await this.mark(partition, message.dataId)
      return { kind: 'marked', request }
    }
    const { host, isReadable, signal } = this.#components
    if (!isReadable()) return { kind: 'declined', request, reason: 'has damaged files', isFinal: true }
    await this.awaitWorkLimit(partition)
    const notReady = { kind: 'declined', request, reason: 'is catching up', isFinal: false } as const
    const state = host.replica(partition)?.state
    const data = state?.data
    const isCurrent = state?.group?.generation === message.generation && state.hasBase && !state.superseded
    if (!isCurrent || data === undefined || data.commit < message.commit) return notReady
    // A busy receiver always has a batch in flight. Later batches change only keys that the leader tracks.
    if (!data.readable) await host.sync(signal)
    if (state.data !== data || signal.aborted) return notReady
    // Twice the leader's limit, so that the same range fits unless the replicas differ greatly.
    const { bytes: _, recentBytes: _recent, ...page } = await this.read(partition, { ...message, pages: 2 })
    return state.data === data ? { kind: 'page', request, ...page } : notReady
  }
}
