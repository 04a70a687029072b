/**
 * Deletes the ephemeral keys of the sessions that have lost their lease (../../../docs/internals/queues.md).
 *
 * Only the leader of the sessions' partition works. It looks for such sessions when its term starts, and whenever an
 * entry removes a lease. Every step is a transaction that may be repeated, so a later leader simply starts over.
 *
 * Owns one search at a time, the sessions that are being reaped, and the timer that repeats the search after a failure.
 */
import { Semaphore } from '../../../../membership/base/index.ts'
import { type CancelTimer, type Environment, inMicrotask } from '../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../ring/index.ts'
import { StoreError } from '../../../base/errors.ts'
import { type Entry, plainEntry } from '../../log/entries.ts'
import type { PartitionHost } from '../../partitions/host.ts'
import type { AgreedState } from '../../../protocol/agreed-state.ts'
import type { TransactionStep } from '../../../protocol/client-messages.ts'
import {
  ENDED,
  leaseKey,
  sessionRecordOf,
  SESSIONS_PREFIX,
  stateKey,
  tiesPrefix
} from '../../../protocol/records/ephemeral-records.ts'
import { prefixEnd } from '../../../protocol/records/key-range.ts'
import { entriesOf } from '../../../protocol/scan-messages.ts'
import type { Leader } from '../../replication/leader/leader.ts'
import type { HeartbeatBatcher } from './heartbeat-batcher.ts'
import type { OwnRequests } from '../calls/own-requests.ts'
import type { PartitionCalls } from '../calls/partition-calls.ts'
import { batchGroups, deletionSteps, groupTies, type Tie, type TieGroup } from './tie-groups.ts'

export interface SessionReaperComponents {
  readonly environment: Pick<Environment, 'clock' | 'log'>
  readonly host: PartitionHost
  readonly calls: PartitionCalls
  readonly own: OwnRequests
  readonly heartbeats: Pick<HeartbeatBatcher, 'flush'>
}

/** The ties of this many pages are grouped by partition, because each group costs two entries there. */
const PAGES_AT_ONCE = 8
/** Per session. A home has room for 1,024 decisions. */
const GROUPS_AT_ONCE = 128
/** If there are more groups than that, this many share a transaction. */
const GROUPS_SHARED = 16
const SESSIONS_AT_ONCE = 8
const RETRY_MS = 500
/** A partition is skipped for at most this long, because a stall of the process prolongs a failure without limit. */
const SKIP_MS_MAX = 10_000

export class SessionReaper {
  readonly #components: SessionReaperComponents
  #cluster: Pick<AgreedState, 'partitions' | 'keyBytesMax'> = { partitions: 0, keyBytesMax: 0 }
  #partition = -1
  /** The term that is being followed, and the commit index up to which its entries have been examined. */
  #seen: { readonly leader: Leader; commit: number } | undefined
  /** The sessions to reap, and whether their state is `ended` already. */
  readonly #due = new Map<number, boolean>()
  readonly #reaping = new Set<number>()
  /** A partition that has failed is skipped for as long as the failure took, so that it does not hold up the others. */
  readonly #skippedUntil = new Map<number, number>()
  #isSearching = false
  #mustSearch = false
  #isStopped = false
  #cancelRetry: CancelTimer | undefined

  constructor(components: SessionReaperComponents) {
    this.#components = components
  }

  changeView(state: AgreedState): void {
    this.#cluster = state
    this.#partition = partitionOf(SESSIONS_PREFIX, state.partitions)
  }

  replicaChanged(partition: number): void {
    if (partition !== this.#partition) return
    const leader = this.#leader
    if (leader === undefined) return void (this.#seen = undefined)
    const { commit, log } = leader.data
    const seen = this.#seen
    this.#seen = { leader, commit }
    // A history that carries no time has never had a lease.
    if (log.time === 0) return
    if (seen?.leader !== leader) return this.#wake()
    for (let seq = seen.commit + 1; seq <= commit; seq++) if (mayEndLease(log.entry(seq))) return this.#wake()
  }

  stop(): void {
    this.#isStopped = true
    this.#cancelRetry?.()
  }

  get #leader(): Leader | undefined {
    const leader = this.#components.host.replica(this.#partition)?.leader
    return leader?.serving === true && !this.#isStopped ? leader : undefined
  }

  #wake(): void {
    this.#mustSearch = true
    if (this.#isSearching) return
    this.#isSearching = true
    inMicrotask(() => void this.#searchWhileDue())
  }

  async #searchWhileDue(): Promise<void> {
    while (this.#mustSearch) {
      this.#mustSearch = false
      await this.#attempt(() => this.#search())
      // A heartbeat that has arrived saves its session, even if this node was paused for longer than the lease.
      if (this.#due.size > 0) this.#components.heartbeats.flush()
      this.#startReaping()
    }
    this.#isSearching = false
  }

  /** Runs a step. If the cluster refuses it, the search is repeated later. @returns true if it has succeeded */
  async #attempt(step: () => Promise<void>): Promise<boolean> {
    try {
      await step()
      return true
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      this.#components.environment.log.debug({ error }, 'some ephemeral keys could not be deleted yet')
      this.#retryLater()
      return false
    }
  }

  #retryLater(): void {
    if (this.#leader === undefined) return
    this.#cancelRetry ??= this.#components.environment.clock.setTimer(RETRY_MS, () => {
      this.#cancelRetry = undefined
      this.#wake()
    })
  }

  async #search(): Promise<void> {
    // The lease of a session sorts directly before its state.
    let leased = 0
    for await (const entries of this.#pages(SESSIONS_PREFIX)) {
      for (const [key, value] of entries) {
        const record = sessionRecordOf(key)
        if (record?.isLease === true) leased = record.session
        else if (record !== undefined && record.session !== leased) this.#due.set(record.session, value.equals(ENDED))
      }
    }
  }

  #startReaping(): void {
    for (const [session, isEnded] of this.#due) {
      if (this.#reaping.size >= SESSIONS_AT_ONCE) return
      if (this.#reaping.has(session)) continue
      this.#due.delete(session)
      this.#reaping.add(session)
      void this.#attempt(() => this.#reap(session, isEnded)).then(isDone => {
        this.#reaping.delete(session)
        // After a failure, the session waits for the next search.
        if (!isDone) this.#due.delete(session)
        this.#startReaping()
      })
    }
  }

  async #reap(session: number, isEnded: boolean): Promise<void> {
    // From here on, every write of the session fails its check of the state, so the list of keys is complete.
    if (!isEnded)
      await this.#commit([
        { kind: 'check', key: leaseKey(session), ifVersion: 0 },
        { kind: 'put', key: stateKey(session), value: ENDED }
      ])
    let isComplete = true
    const pages: Tie[][] = []
    for await (const page of this.#pages(tiesPrefix(session)))
      if (pages.push(page) === PAGES_AT_ONCE && !(await this.#untie(session, pages.splice(0).flat())))
        isComplete = false
    if (!(await this.#untie(session, pages.flat()))) isComplete = false
    if (!isComplete) throw new StoreError('PARTITION_UNAVAILABLE', 'a partition with keys of the session has failed')
    await this.#commit([{ kind: 'del', key: stateKey(session) }])
  }

  /** Deletes the ties with their keys. @returns true if all are gone */
  async #untie(session: number, ties: readonly Tie[]): Promise<boolean> {
    const { clock } = this.#components.environment
    const { partitions, keyBytesMax } = this.#cluster
    const left = new Set(groupTies(ties, partitions))
    const isDue = ({ partition }: TieGroup): boolean => clock.now() >= (this.#skippedUntil.get(partition) ?? -Infinity)
    const commit = async (groups: readonly TieGroup[]): Promise<boolean> => {
      const isDone = await this.#attempt(() => this.#commit(deletionSteps(session, groups, keyBytesMax)))
      if (isDone) for (const group of groups) left.delete(group)
      return isDone
    }
    // After a failure, each partition gets its own transaction, so that an unavailable one keeps only its own keys.
    let mayShare = left.size > GROUPS_AT_ONCE && [...left].every(isDue)
    await inParallel(batchGroups([...left], GROUPS_SHARED), GROUPS_AT_ONCE / GROUPS_SHARED, async batch => {
      if (mayShare && !(await commit(batch))) mayShare = false
    })
    await inParallel([...left], GROUPS_AT_ONCE, async group => {
      const startedAt = clock.now()
      if (!isDue(group) || (await commit([group]))) return
      this.#skippedUntil.set(group.partition, clock.now() + Math.min(clock.now() - startedAt, SKIP_MS_MAX))
    })
    return left.size === 0
  }

  async *#pages(prefix: Uint8Array): AsyncGenerator<[Buffer, Buffer][]> {
    for await (const page of this.#components.own.pages(this.#partition, { from: prefix, to: prefixEnd(prefix) })) {
      this.#checkRunning()
      yield entriesOf(page)
    }
  }

  async #commit(steps: readonly TransactionStep[]): Promise<void> {
    const { calls, own } = this.#components
    this.#checkRunning()
    await own.request(this.#partition, () => calls.commit(this.#partition, steps))
  }

  #checkRunning(): void {
    if (this.#isStopped) throw new StoreError('STORE_CLOSED', 'the node has stopped')
  }
}

async function inParallel<Item>(
  items: readonly Item[],
  limit: number,
  task: (item: Item) => Promise<void>
): Promise<void> {
  const slots = new Semaphore(limit)
  await Promise.all(items.map(item => slots.use(() => task(item))))
}

/** @param entry undefined if it has left memory */
function mayEndLease(entry: Entry | undefined): boolean {
  if (entry === undefined) return true
  const { body } = plainEntry(entry)
  if (body.kind !== 'write') return false
  return body.operations?.some(({ kind, key }) => kind === 'del' && sessionRecordOf(key)?.isLease === true) ?? true
}
