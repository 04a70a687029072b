/**
 * Deletes the ephemeral keys of the sessions that have lost their lease (../docs/internals/ephemeral-keys.md).
 *
 * Only the leader of the sessions' partition works. It looks for such sessions when its term starts, and whenever an
 * entry removes a lease. Every step is a transaction that may be repeated, so a later leader simply starts over.
 *
 * Owns one pass at a time, and the timer that repeats a pass that has failed.
 */
import { type CancelTimer, type Environment, inMicrotask } from '../../membership/environment/index.ts'
import { partitionOf } from '../../ring/index.ts'
import { StoreError } from '../errors.ts'
import { type Entry, plainEntry } from '../log/entries.ts'
import type { PartitionHost } from '../partitions/host.ts'
import { type TransactionStep, WIRE_LIMITS } from '../protocol/client-messages.ts'
import {
  ENDED,
  leaseKey,
  sessionRecordOf,
  SESSIONS_PREFIX,
  stateKey,
  tiesPrefix
} from '../protocol/ephemeral-records.ts'
import { isInternalKey } from '../protocol/internal-keys.ts'
import { prefixEnd } from '../protocol/key-range.ts'
import { entriesOf, PAGE_BYTES_MAX, type ScanSpec } from '../protocol/scan-messages.ts'
import { splitTransaction } from '../protocol/transaction-parts.ts'
import type { Leader } from '../replication/leader/leader.ts'
import type { ReplicaResponse, Ticket } from '../replication/protocol/effects.ts'
import type { PartitionCalls } from './partition-calls.ts'

export interface SessionReaperComponents {
  readonly environment: Pick<Environment, 'clock' | 'log' | 'random'>
  readonly host: PartitionHost
  readonly calls: PartitionCalls
}

/** The keys of one page make one transaction per partition, and those run at once. */
const PAGE_KEYS = 128
const SESSIONS_AT_ONCE = 4
const RETRY_MS = 500

export class SessionReaper {
  readonly #components: SessionReaperComponents
  #partitions = 0
  #partition = -1
  /** The term that is being followed, and the commit index up to which its entries have been examined. */
  #seen: { readonly leader: Leader; commit: number } | undefined
  #state: 'idle' | 'running' | 'stopped' = 'idle'
  #isDue = false
  #cancelRetry: CancelTimer | undefined
  #clientId: string | undefined
  #operations = 0

  constructor(components: SessionReaperComponents) {
    this.#components = components
  }

  changeView(partitions: number): void {
    this.#partitions = partitions
    this.#partition = partitionOf(SESSIONS_PREFIX, partitions)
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
    this.#state = 'stopped'
    this.#cancelRetry?.()
  }

  get #leader(): Leader | undefined {
    const leader = this.#components.host.replica(this.#partition)?.leader
    return leader?.serving === true && this.#state !== 'stopped' ? leader : undefined
  }

  #wake(): void {
    this.#isDue = true
    if (this.#state !== 'idle') return
    this.#state = 'running'
    this.#cancelRetry?.()
    inMicrotask(() => void this.#run())
  }

  async #run(): Promise<void> {
    const { clock, log } = this.#components.environment
    let failure: StoreError | undefined
    while (this.#isDue && this.#leader !== undefined) {
      this.#isDue = false
      failure = await attempt(() => this.#pass())
    }
    if (this.#state === 'stopped') return
    this.#state = 'idle'
    if (failure === undefined || this.#leader === undefined) return
    log.debug({ error: failure }, 'some ephemeral keys could not be deleted yet; retrying')
    this.#cancelRetry = clock.setTimer(RETRY_MS, () => this.#wake())
  }

  async #pass(): Promise<void> {
    const ended: number[] = []
    // The lease of a session sorts directly before its state.
    let leased = 0
    for await (const entries of this.#pages(SESSIONS_PREFIX, WIRE_LIMITS.scanItemsMax)) {
      for (const [key] of entries) {
        const record = sessionRecordOf(key)
        if (record?.isLease === true) leased = record.session
        else if (record !== undefined && record.session !== leased) ended.push(record.session)
      }
    }
    const failures: (StoreError | undefined)[] = []
    const reapNext = async (): Promise<void> => {
      while (ended.length > 0) failures.push(await attempt(() => this.#reap(ended.pop()!)))
    }
    await Promise.all(Array.from({ length: SESSIONS_AT_ONCE }, reapNext))
    throwFirst(failures)
  }

  async #reap(session: number): Promise<void> {
    // From here on, every write of the session fails its check of the state, so the list of keys is complete.
    await this.#commit([
      { kind: 'check', key: leaseKey(session), ifVersion: 0 },
      { kind: 'put', key: stateKey(session), value: ENDED }
    ])
    const failures: (StoreError | undefined)[] = []
    for await (const ties of this.#pages(tiesPrefix(session), PAGE_KEYS)) {
      // A partition that is unavailable must not keep the keys of the others alive.
      const byPartition = new Map<number, TransactionStep[]>()
      for (const [tie, key] of ties) {
        const partition = partitionOf(key, this.#partitions)
        const steps = byPartition.get(partition) ?? []
        byPartition.set(partition, steps)
        steps.push({ kind: 'del', key: tie })
        // Clients write the ties, so a value need not be a valid key.
        if (key.length <= WIRE_LIMITS.keyBytesMax && !isInternalKey(key)) steps.push({ kind: 'del', key, session })
      }
      failures.push(...(await Promise.all([...byPartition.values()].map(steps => attempt(() => this.#commit(steps))))))
    }
    throwFirst(failures)
    await this.#commit([{ kind: 'del', key: stateKey(session) }])
  }

  async *#pages(prefix: Uint8Array, limit: number): AsyncGenerator<[Buffer, Buffer][]> {
    const [partition, to] = [this.#partition, prefixEnd(prefix)]
    for (let from: Uint8Array | null = prefix; from !== null; ) {
      const scan: ScanSpec = {
        partitions: [partition],
        from,
        to,
        reverse: false,
        returns: 'entries',
        only: 'records',
        limit,
        bytesMax: PAGE_BYTES_MAX
      }
      const response = await this.#request(ticket => this.#components.host.scans.request(ticket, partition, scan))
      if (response.kind !== 'page') throw new Error(`invariant: a scan was settled by '${response.kind}'`)
      yield entriesOf(response.page)
      from = response.page.next
    }
  }

  async #commit(steps: readonly TransactionStep[]): Promise<void> {
    const { environment, host } = this.#components
    const parts = splitTransaction(steps, this.#partitions)
    const local = parts.find(({ partition }) => partition === this.#partition)!
    const client = (this.#clientId ??= environment.random.id())
    await this.#request((ticket, leader) =>
      host.apply(this.#partition, {
        kind: 'transaction',
        ticket,
        id: { client, number: ++this.#operations, base: leader.data.commit },
        startedAt: Math.max(0, Math.floor(environment.clock.wallNow())),
        rank: undefined,
        local,
        remote: parts.filter(part => part !== local)
      })
    )
  }

  /** @throws {StoreError} the replica's error */
  async #request(send: (ticket: Ticket, leader: Leader) => void): Promise<ReplicaResponse> {
    const leader = this.#leader
    if (leader === undefined) throw new StoreError('NOT_LEADER', 'this node no longer leads the sessions')
    const response = await this.#components.calls.local(ticket => send(ticket, leader))
    if (response.kind === 'error') throw new StoreError(response.code, response.message)
    return response
  }
}

/** @param entry undefined if it has left memory */
function mayEndLease(entry: Entry | undefined): boolean {
  if (entry === undefined) return true
  const { body } = plainEntry(entry)
  if (body.kind !== 'write') return false
  return body.operations?.some(({ kind, key }) => kind === 'del' && sessionRecordOf(key)?.isLease === true) ?? true
}

/** Returns the error with which the cluster has refused a step. */
async function attempt(step: () => Promise<void>): Promise<StoreError | undefined> {
  try {
    await step()
    return undefined
  } catch (error) {
    if (error instanceof StoreError) return error
    throw error
  }
}

function throwFirst(failures: readonly (StoreError | undefined)[]): void {
  const failure = failures.find(error => error !== undefined)
  if (failure !== undefined) throw failure
}
