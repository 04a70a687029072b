/**
 * Keeps the *partition time*, a count of milliseconds that is part of the history. Every entry that involves a TTL
 * carries it. Within a term it follows the leader's monotonic clock, and a new leader continues from the latest time in
 * the log. Before it serves, it *skips* the time that the wall clocks say has passed since (rule S40).
 *
 *     loading -> measuring -> running
 *     loading -> running                 if the partition has no clock record
 *
 * The clock record (../../../../protocol/records/clock-record.ts) says how far each of several wall clocks is ahead of
 * the partition time. It is logged before the first TTL of a user's key, with each skip, and when one of those clocks
 * has moved. A skip and its record are one entry, so a later leader adopts both or neither. A term skips only once,
 * before it takes any write, because a later skip would shorten the TTLs that it has logged meanwhile.
 *
 * Pure.
 */
import type { StoreId } from '../../../../../membership/model/index.ts'
import { ownOperation } from '../../../log/entries.ts'
import {
  CLOCK_KEY,
  type ClockOffset,
  type ClockRecord,
  decodeClockRecord,
  encodeClockRecord,
  type Skip,
  withSkip
} from '../../../../protocol/records/clock-record.ts'
import { WIRE_LIMITS } from '../../../../protocol/records/wire-limits.ts'
import type { ReplicaState } from '../../state/replica-state.ts'
import type { LeaderModule, Term } from '../../state/term.ts'
import { STEP_MS } from '../../state/wall-clocks.ts'
import { countVotes } from './clock-vote.ts'
import type { Conditions } from './conditions.ts'

/** A group with fewer live members borrows the clocks of other stores. */
const CLOCKS_MIN = 3
/** How long a new leader waits for further clocks, if those that it has disagree. */
const PATIENCE_MS = 2000
/** How often a leader compares the clocks with the record, while values have TTLs. */
const CHECK_MS = 1000
/**
 * While a record is in force, the partition time may fall behind the wall clocks by this share of the record's age, up
 * to `DRIFT_MS_MAX`. A skip leaves that much out, because the latest TTLs have not had that time.
 */
const DRIFT = 0.02
const DRIFT_MS_MAX = 2 * STEP_MS
/** Without new TTLs, the clocks may drift this far from the record. No vote then looks as if it had run backwards. */
const IDLE_DRIFT_MS_MAX = 30_000
/** Every TTL ends within one such skip. */
const SKIP_MS_MAX = 2 * WIRE_LIMITS.ttlMsMax
/** Absurd wall clocks must not take the partition time to the numbers that stand for ephemeral keys. */
const TIME_MAX = 2 ** 44
const NO_SKIPS: readonly Skip[] = Object.freeze([])

type Stage = { readonly kind: 'running' } | { readonly kind: 'loading' | 'measuring'; readonly then: () => void }

const RUNNING: Stage = Object.freeze({ kind: 'running' })

export class PartitionClock implements LeaderModule {
  readonly #state: ReplicaState
  readonly #term: Term
  readonly #conditions: Conditions
  #stage = RUNNING
  /** The partition time at `#since`. */
  #base = 1
  /** The monotonic time at which this leader adopted its history. */
  #since = 0
  #logged = 0
  /** As of the end of the log. */
  #record: ClockRecord | undefined
  /** The latest offset that this term has measured for each store. */
  readonly #seen = new Map<StoreId, number>()
  /** When `beforeTtl` and `watch` last compared the clocks with the record. */
  #preparedAt = -Infinity
  #watchedAt = -Infinity
  /** True if the loss of the quorum has dropped the read of the record. */
  #isLoadDropped = false

  constructor(state: ReplicaState, term: Term, conditions: Conditions) {
    this.#state = state
    this.#term = term
    this.#conditions = conditions
  }

  /** The latest partition time in the log. */
  get logged(): number {
    return this.#logged
  }
  get skips(): readonly Skip[] {
    return this.#record?.skips ?? NO_SKIPS
  }
  get hasRecord(): boolean {
    return this.#record !== undefined
  }
  get isRunning(): boolean {
    return this.#stage === RUNNING
  }

  /** The partition time at a monotonic time, by default the current one. */
  timeAt(now = this.#state.now): number {
    return this.#base + Math.floor(Math.max(0, now - this.#since))
  }

  /** Returns the partition time for an entry that is about to be logged. */
  takeTime(now = this.#state.now): number {
    return (this.#logged = this.timeAt(now))
  }

  /** Continues from the latest time in the log. Called when the leader has adopted its history. */
  begin(now: number): void {
    this.#logged = this.#term.data.log.time
    this.#base = Math.max(1, this.#logged)
    this.#since = now
  }

  /** Skips the time without a leader, and then calls `then`. The term's first entry must have been appended. */
  catchUp(then: () => void): void {
    const { clocks } = this.#state
    // The first TTL of this term will need the clocks at once.
    if (clocks?.isEnabled === true) this.#offsets()
    // The record carries a time.
    if (clocks === undefined || this.#logged === 0) return then()
    this.#stage = { kind: 'loading', then }
    this.#load(then)
  }

  #load(then: () => void): void {
    const loaded = (item: { readonly value: Uint8Array } | null): void => {
      this.#record = item === null ? undefined : decodeClockRecord(item.value)
      this.#stage = { kind: 'measuring', then }
      this.#measure(then)
    }
    const latest = this.#conditions.latest(CLOCK_KEY)
    if (latest !== undefined) loaded(latest)
    else this.#conditions.read([CLOCK_KEY], ([item = null]) => loaded(item))
  }

  #measure(then: () => void): void {
    const record = this.#record
    if (record !== undefined) {
      const time = this.#votedTime(record)
      if (time === undefined) return
      const driftMs = Math.min(DRIFT_MS_MAX, DRIFT * (this.#logged - record.time))
      const ms = Math.min(SKIP_MS_MAX, Math.floor(Math.min(TIME_MAX, time - driftMs) - this.timeAt()))
      this.#base += Math.max(0, ms)
      // Whatever was not skipped is given up. With the old offsets, a later leader would take it from newer TTLs.
      const seq = this.#term.data.log.last + 1
      this.#log(this.#offsets(), ms > 0 ? withSkip(record.skips, { seq, ms }) : record.skips)
    }
    this.#stage = RUNNING
    then()
  }

  /** Returns the partition time by the wall clocks, or undefined if the leader must wait for more of them. */
  #votedTime({ offsets }: ClockRecord): number | undefined {
    const { now, clocks } = this.#state
    const { view, group } = this.#term
    const recorded = offsets.map(({ store }) => store).filter(store => view.live.has(store))
    const voters = new Set([...recorded, ...this.#witnesses()])
    const walls = new Map<StoreId, number>()
    for (const store of voters) {
      const reading = clocks!.read(now, store)
      if (reading !== undefined) walls.set(store, reading.min)
    }
    // A leader that hears no follower cannot commit either.
    if (walls.size < Math.min(2, group.members.length)) return undefined
    const { time, isFinal } = countVotes(offsets, this.#logged, walls)
    return isFinal || walls.size === voters.size || now - this.#since >= PATIENCE_MS ? time : undefined
  }

  /** The stores whose clocks belong in the record. */
  #witnesses(): ReadonlySet<StoreId> {
    const { view, group } = this.#term
    const stores = new Set([this.#state.self, ...group.members.filter(member => view.live.has(member))])
    for (const store of view.live.keys()) {
      if (stores.size >= CLOCKS_MIN) break
      stores.add(store)
    }
    return stores
  }

  /** Measures the clocks of the witnesses, and asks for those that are not known. */
  #offsets(): ClockOffset[] {
    const { now, clocks } = this.#state
    return [...this.#witnesses()].flatMap(store => {
      const reading = clocks!.read(now, store)
      return reading === undefined ? [] : [{ store, offset: Math.ceil(reading.max) - this.timeAt() }]
    })
  }

  /** Logs the record if there is none, or if a clock has moved. Call it before a user's key gets a TTL. */
  beforeTtl(): void {
    const { now } = this.#state
    if (now - this.#preparedAt >= CHECK_MS && this.#update(STEP_MS)) this.#preparedAt = now
  }

  /**
   * Logs the record if there is none, or if a clock has stepped. Call it while a user's key has a TTL. Mere drift does
   * not wake the disks, because it is time that the existing TTLs have really had.
   */
  watch(now: number): void {
    if (now - this.#watchedAt >= CHECK_MS && this.#update(IDLE_DRIFT_MS_MAX)) this.#watchedAt = now
  }

  /** Returns false if too few clocks are known yet. */
  #update(driftMsMax: number): boolean {
    const { clocks } = this.#state
    const record = this.#record
    if (clocks === undefined || (record === undefined && !clocks.isEnabled)) return false
    const offsets = this.#offsets()
    // Just after this node's clock has stepped, the others are being measured again.
    const isComplete = offsets.length >= Math.min(2, this.#witnesses().size)
    if (record !== undefined && !isComplete) return false
    const isCurrent = ({ store, offset }: ClockOffset): boolean =>
      Math.abs(offset - (this.#seen.get(store) ?? Infinity)) < STEP_MS &&
      record?.offsets.some(old => old.store === store && Math.abs(old.offset - offset) < driftMsMax) === true
    if (offsets.every(isCurrent)) this.#see(offsets)
    else this.#log(offsets, this.skips)
    return isComplete
  }

  #see(offsets: readonly ClockOffset[]): void {
    for (const { store, offset } of offsets) this.#seen.set(store, offset)
  }

  #log(offsets: readonly ClockOffset[], skips: readonly Skip[]): void {
    const time = this.takeTime()
    this.#record = { time, offsets, skips }
    this.#see(offsets)
    const operations = [{ kind: 'put', key: CLOCK_KEY, value: encodeClockRecord(this.#record) } as const]
    this.#conditions.append({ kind: 'write', id: ownOperation(this.#term.data.log.last + 1), operations, time })
  }

  tick(): void {
    const stage = this.#stage
    if (stage.kind === 'measuring') this.#measure(stage.then)
    else if (stage.kind === 'loading' && this.#isLoadDropped) {
      this.#isLoadDropped = false
      this.#load(stage.then)
    }
  }

  clear(): void {
    this.#isLoadDropped = this.#stage.kind === 'loading'
  }
}
