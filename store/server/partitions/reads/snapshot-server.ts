/**
 * A node's side of snapshots (../../../docs/internals/transactions.md): it stops the commits of the partitions that it
 * leads, pins them, and serves reads from the pins until they are closed or expire.
 *
 * Owns: the barriers, the pins with their timers, and the queues of their reads.
 */
import { plainCount } from '../../../../membership/base/index.ts'
import { type Clock, ioTimeouts, IoTimer, type Random, TimerSet } from '../../../../membership/environment/index.ts'
import { routingKey } from '../../../../ring/index.ts'
import type { StoreErrorCode } from '../../../base/errors.ts'
import type { BackupFilter } from '../../../protocol/backup-page.ts'
import { isWrite } from '../../../protocol/client-messages.ts'
import { compareKeys } from '../../../protocol/records/key-range.ts'
import type { ScanSpec } from '../../../protocol/scan-messages.ts'
import {
  type DecidedPart,
  SNAPSHOT_LIMITS,
  SNAPSHOT_LOST_ADVICE,
  type SnapshotResult,
  type SnapshotStep
} from '../../../protocol/snapshot-messages.ts'
import type { ReplicaResponse } from '../../replication/protocol/effects.ts'
import type { Replica } from '../../replication/replica.ts'
import { definiteError } from '../../replication/state/rejections.ts'
import type { PartitionKey } from '../../storage/reads/pin.ts'
import type { Pins } from '../../storage/reads/pins.ts'
import type { LeaderVerifier } from './leader-verifier.ts'
import { type StoppedPartition, Barriers } from './barriers.ts'
import { decidedRecords, PinnedPartitions } from './pinned-partitions.ts'
import { ReadQueue } from './read-queue.ts'

/** Partitions whose leadership is not confirmed within this time are left out of a pin's result. */
const CONFIRM_MS_MAX = 1000
/** The approximate memory of a queued key, without its bytes. */
const KEY_OVERHEAD_BYTES = 150
/** The number of lost pins whose reasons are remembered for error messages. */
const REASONS_MAX = 1024

const NOTHING_STOPPED = Object.freeze({ kind: 'held', partitions: [], decided: [], homes: [] } as const)
const NOTHING_PINNED = Object.freeze({
  kind: 'pinned',
  partitions: [],
  logIndexes: [],
  times: [],
  applied: []
} as const)

export type Respond = (response: ReplicaResponse) => void

export interface SnapshotServerComponents {
  readonly clock: Clock
  readonly random: Random
  readonly replicas: ReadonlyMap<number, Replica>
  readonly pins: Pins
  readonly verifier: Pick<LeaderVerifier, 'verify'>
  /** Gives a replica a tick. */
  readonly resume: (partition: number) => void
  /** Calls `done` once everything that the replicas have handed to the disk would survive a power loss. */
  readonly sync: (done: () => void) => void
  /** Runs disk work, and runs it again after a transient error. Any other error stops the node. */
  readonly runOnDisk: (work: () => Promise<void>) => void
  /** The number of responses that the replicas have sent. */
  readonly responseCount: () => number
}

interface OpenPin {
  readonly state: PinnedPartitions
  usedAt: number
  readonly timer: IoTimer
}

export class SnapshotServer {
  readonly #components: SnapshotServerComponents
  readonly #barriers: Barriers
  readonly #pins = new Map<string, OpenPin>()
  /** Why pins were lost, oldest first. */
  readonly #reasons = new Map<string, string>()
  readonly #confirmTimers: TimerSet
  readonly #keyReads: ReadQueue
  readonly #pageReads: ReadQueue
  readonly #backupReads: ReadQueue
  /** Identifies this run of the node in the positions of backups. The first backup creates it. */
  #run: string | undefined
  #stopped = false

  constructor(components: SnapshotServerComponents) {
    const { clock, runOnDisk, responseCount } = components
    this.#components = components
    this.#confirmTimers = new TimerSet(ioTimeouts(clock))
    this.#barriers = new Barriers(components)
    this.#keyReads = new ReadQueue({ clock, runOnDisk }, 4)
    this.#pageReads = new ReadQueue({ clock, runOnDisk }, 2)
    this.#backupReads = new ReadQueue({ clock, runOnDisk, foregroundCount: responseCount }, 2)
  }

  /** @param partitionOf returns the partition of a tag */
  step(step: SnapshotStep, partitionOf: (tag: Uint8Array) => number, respond: Respond): void {
    if (this.#stopped) return
    const succeed = (result: SnapshotResult): void => respond({ kind: 'snapshot', result })
    if ((step.kind === 'locate' || step.kind === 'pinTag') && this.#isFull) return respond(this.#tooManyPins())
    switch (step.kind) {
      case 'locate': {
        const partitions = [...this.#components.replicas].filter(([, replica]) => canPin(replica)).map(([key]) => key)
        return succeed({ kind: 'located', partitions, waitMs: this.#barriers.waitMs })
      }
      case 'hold':
        return succeed(this.#raiseBarrier(step))
      case 'release':
        return this.#release(step, respond)
      case 'pinTag': {
        const current = this.#currentStates([partitionOf(step.tag)])
        if (homesOf(current, step.tag).length > 0) return succeed({ kind: 'locked' })
        return this.#pin(current, [], false, succeed)
      }
      case 'renew':
        return this.#use(step.pin) === undefined ? respond(this.#lost(step.pin)) : succeed({ kind: 'ok' })
      case 'close':
        for (const id of step.ids) {
          this.#barriers.cancel(id)
          this.#close(id)
        }
        return succeed({ kind: 'ok' })
    }
  }

  get #isFull(): boolean {
    return this.#pins.size >= SNAPSHOT_LIMITS.pinsMax || this.#components.pins.isFull
  }

  #tooManyPins(): ReplicaResponse {
    const limit = this.#pins.size >= SNAPSHOT_LIMITS.pinsMax ? 'which is the limit' : 'which use all their memory'
    return errorOf(
      'SNAPSHOT_FAILED',
      `a node has ${plainCount(this.#pins.size, 'open snapshot')}, ${limit}: close each snapshot when you no ` +
        `longer need it`
    )
  }

  /** The listed partitions that can be pinned, as they are now. */
  #currentStates(partitions: Iterable<number>): StoppedPartition[] {
    const states: StoppedPartition[] = []
    for (const partition of partitions) {
      const replica = this.#components.replicas.get(partition)
      if (replica === undefined || !canPin(replica)) continue
      const leader = replica.leader!
      states.push({ partition, leader, prepared: leader.transactions.preparedParts() })
    }
    return states
  }

  /**
   * Decisions are listed now and not at the release. By then other nodes may have resumed and finished their parts, and
   * the home would have forgotten a decision that their pins need.
   */
  #raiseBarrier({ partitions, holdMs, tag }: SnapshotStep & { kind: 'hold' }): SnapshotResult {
    const stopped = this.#currentStates(
      partitions === undefined ? this.#components.replicas.keys() : new Set(partitions)
    )
    if (stopped.length === 0) return NOTHING_STOPPED
    const barrier = this.#barriers.start(stopped, holdMs)
    if (barrier === undefined) return { ...NOTHING_STOPPED, throttled: true }
    return {
      kind: 'held',
      hold: barrier,
      partitions: stopped.map(({ partition }) => partition),
      decided: stopped.flatMap(({ leader }) => leader.transactions.decidedParts()),
      homes: tag === undefined ? [] : homesOf(stopped, tag)
    }
  }

  #release({ holds, decided, durable }: SnapshotStep & { kind: 'release' }, respond: Respond): void {
    const stopped = holds.flatMap(id => this.#barriers.take(id))
    const lasting = new Map(stopped.filter(({ leader }) => !leader.ended).map(state => [state.partition, state]))
    const finish = (response: ReplicaResponse): void => {
      respond(response)
      this.#barriers.resumeHandovers(stopped)
    }
    if (this.#isFull) finish(this.#tooManyPins())
    else this.#pin([...lasting.values()], decided, durable === true, result => finish({ kind: 'snapshot', result }))
    this.#barriers.resumeCommits(stopped)
  }

  /** Pins partitions before it returns, and calls `done` once the pin is ready. */
  #pin(
    stopped: readonly StoppedPartition[],
    decided: readonly DecidedPart[],
    durable: boolean,
    done: (result: SnapshotResult) => void
  ): void {
    if (stopped.length === 0) return done(NOTHING_PINNED)
    const { clock, random, pins, sync, runOnDisk } = this.#components
    const id = random.id()
    const state = new PinnedPartitions(pins, clock.now(), stopped, reason => this.#close(id, reason))
    const timer = new IoTimer(clock, () => this.#expire(id))
    timer.fireBy(clock.now() + SNAPSHOT_LIMITS.pinIdleMs)
    this.#pins.set(id, { state, usedAt: clock.now(), timer })
    const records = decidedRecords(stopped, decided)
    const mustSync = durable && stopped.some(({ leader }) => leader.members.stableIndex < leader.data.commit)
    const run = durable ? { run: (this.#run ??= random.id()) } : {}
    const isOpen = (): boolean => this.#pins.has(id)
    const complete = (partitions: readonly number[]): void =>
      runOnDisk(async () => {
        for (const { part, locked } of records) await state.apply(part.partition, locked, isOpen)
        if (partitions.length === 0) this.#close(id)
        if (!isOpen()) return done(NOTHING_PINNED)
        const logIndexes = partitions.map(partition => state.logIndexOf(partition))
        const times = partitions.map(partition => state.timeOf(partition))
        const applied = records.map(({ part }) => part)
        done({ kind: 'pinned', pin: id, ...run, partitions, logIndexes, times, applied })
      })
    this.#confirm(stopped, partitions => (mustSync ? sync(() => complete(partitions)) : complete(partitions)))
  }

  /**
   * Finds the partitions in which the same term still leads after this call. No other leader can have committed
   * anything before the pin then (rule B2).
   */
  #confirm(stopped: readonly StoppedPartition[], done: (partitions: readonly number[]) => void): void {
    const pending = new Map(stopped.map(({ partition, leader }) => [partition, leader]))
    const confirmed: number[] = []
    const finish = this.#confirmTimers.setDeadline(CONFIRM_MS_MAX, () => {
      done([...confirmed])
    })
    this.#components.verifier.verify([...pending.keys()], (leading, failed) => {
      for (const partition of leading) if (pending.get(partition)?.ended === false) confirmed.push(partition)
      for (const partition of [...leading, ...failed]) pending.delete(partition)
      if (pending.size === 0) finish()
    })
  }

  readKeys(id: string, wanted: readonly PartitionKey[], keysOnly: boolean, respond: Respond): void {
    const partitions = wanted.map(({ partition }) => partition)
    const keyBytes = wanted.reduce((sum, { key }) => sum + KEY_OVERHEAD_BYTES + key.length, 0)
    this.#read(id, partitions, this.#keyReads, state => state.values(wanted, keysOnly), respond, keyBytes)
  }

  readPage(id: string, scan: ScanSpec, respond: Respond): void {
    this.#read(id, scan.partitions, this.#pageReads, state => state.page(scan), respond)
  }

  readBackupPage(id: string, partition: number, from: Uint8Array, filter: BackupFilter, respond: Respond): void {
    this.#read(id, [partition], this.#backupReads, state => state.backupPage(partition, from, filter), respond)
  }

  #read(
    id: string,
    partitions: readonly number[],
    queue: ReadQueue,
    read: (state: PinnedPartitions) => Promise<ReplicaResponse>,
    respond: Respond,
    keyBytes = 0
  ): void {
    const state = this.#use(id)
    if (state === undefined) return respond(this.#lost(id))
    const missing = partitions.find(partition => !state.has(partition))
    if (missing !== undefined)
      return respond(errorOf('STORE_INVALID_MESSAGE', `this part of the snapshot does not have partition ${missing}`))
    const isQueued = queue.add(
      async () => respond(this.#pins.has(id) ? await read(state) : this.#lost(id)),
      keyBytes + 8 * partitions.length
    )
    if (!isQueued) respond(errorOf('STORE_OVERLOADED', 'too many reads of snapshots are waiting at this node'))
  }

  /** Returns a pin if it is open, and postpones its expiry. */
  #use(id: string): PinnedPartitions | undefined {
    const pin = this.#pins.get(id)
    if (pin !== undefined) pin.usedAt = this.#components.clock.now()
    return pin?.state
  }

  #expire(id: string): void {
    const { clock } = this.#components
    const { usedAt, timer } = this.#pins.get(id)!
    const leftMs = SNAPSHOT_LIMITS.pinIdleMs - timer.elapsedMs(usedAt)
    if (leftMs > 0) timer.fireBy(clock.now() + Math.ceil(leftMs))
    else this.#close(id, `its client did not renew it for ${SNAPSHOT_LIMITS.pinIdleMs / 1000} s`)
  }

  #close(id: string, reason?: string): void {
    const pin = this.#pins.get(id)
    if (pin === undefined) return
    this.#pins.delete(id)
    pin.timer.cancel()
    this.#components.pins.close(pin.state.pin)
    if (reason === undefined) return
    this.#reasons.set(id, reason)
    if (this.#reasons.size > REASONS_MAX) this.#reasons.delete(this.#reasons.keys().next().value!)
  }

  #lost(id: string): ReplicaResponse {
    const reason = this.#reasons.get(id) ?? 'the node has restarted, or the snapshot was closed'
    return errorOf('SNAPSHOT_LOST', `a node no longer has its part of the snapshot: ${reason}${SNAPSHOT_LOST_ADVICE}`)
  }

  stop(): void {
    this.#stopped = true
    this.#barriers.stop()
    for (const queue of [this.#keyReads, this.#pageReads, this.#backupReads]) queue.stop()
    this.#confirmTimers.cancelAll()
    for (const id of [...this.#pins.keys()]) this.#close(id)
  }
}

/** The handler adds the node's epoch. */
const errorOf = (code: StoreErrorCode, message: string): ReplicaResponse => definiteError(undefined, code, message)

/** True for a leader that may serve reads, and knows the committed state of its partition and its transactions. */
const canPin = ({ leader }: Replica): boolean =>
  leader?.serving === true && !leader.handover.mustYield && leader.locks.isLoaded && leader.data.readable

/** The homes of the prepared transactions that write a key with this tag. */
function homesOf(stopped: readonly StoppedPartition[], tag: Uint8Array): number[] {
  const records = stopped.flatMap(({ prepared }) => prepared.map(({ record }) => record))
  const writing = records.filter(({ steps }) =>
    steps.some(step => isWrite(step) && compareKeys(routingKey(step.key), tag) === 0)
  )
  return [...new Set(writing.map(({ home }) => home))]
}
