/**
 * Implements TTLs: the leader logs entries that remove expired values.
 *
 * **Time.** Values expire by the partition time (partition-clock.ts). A new leader continues from the latest time in
 * the log, and leases are extended by what it skips. While any value has a TTL, the leader therefore logs the time in a
 * *stamp*: periodically, together with other partitions (../../../partitions/stamp-rounds.ts), and before it hands over
 * or closes.
 *
 * **Removal.** A value exists until an entry that removes it commits, like any deletion (rule S10). The leader finds
 * expired values in the expiry index on disk (../../../storage/reads/expiry-reader.ts). Its records may be stale, so a
 * key is removed only if it still has the recorded version at the end of the log.
 *
 * No value is missed. The index is searched up to `time` only after every entry logged by then is applied, and later
 * entries expire after `time`. That also holds for a put with `keepTtl`, because an expired value is removed before
 * such a put is logged. A value that a transaction locks is deferred until the lock is released, so that a stuck
 * transaction does not keep other values from expiring. So is a lease that a skip has extended, until its deadline.
 *
 * **Overdue values** have reached their expiry time, but have not been removed yet. A request that meets one has it
 * removed at once, ahead of the search, and responds only after that entry has committed. Hiding the value would not be
 * enough: the next leader may continue from an earlier time, and would show it again.
 *
 * **Doubt.** While the leader doubts a gap, requests judge values as if it had been skipped. Those that would have a
 * value removed, or would set a TTL, are refused instead. The search still removes what has expired without the gap.
 *
 * Pure.
 */
import { Fifo } from '../../../../../membership/base/index.ts'
import { EXACT_EXPIRY_LEVEL, FIRST_LEVEL } from '../../../../protocol/cluster/levels.ts'
import { deadlineOf, isLeaseKey, type Skip, skippedAfter, withSkip } from '../../../../protocol/records/clock-record.ts'
import { keyText } from '../../../../protocol/records/key-range.ts'
import type { EffectQueue, ExpiryRecord, ReplicaErrorResponse } from '../../protocol/effects.ts'
import { type EntryChange, CHANGED_KEYS_BYTES_MAX, ownOperation } from '../../../log/entries.ts'
import { type Operation, type TransactionStep, WIRE_LIMITS } from '../../../../protocol/client-messages.ts'
import { ephemeralExpiry, isEphemeral } from '../../../../protocol/records/ephemeral-records.ts'
import { definiteError } from '../../state/rejections.ts'
import type { ReplicaState } from '../../state/replica-state.ts'
import type { LeaderModule, Term } from '../../state/term.ts'
import { type Conditional, type Conditions, type KeyState, observesValue } from './conditions.ts'
import type { Doubt, PartitionClock } from './partition-clock.ts'
import { Access } from './access.ts'
import { LOCK_WAIT_MS_MAX, type LockTable, plainClaim, removalClaim } from './locks.ts'
import { mark } from '../../protocol/marks.ts'

/**
 * Below `EXACT_EXPIRY_LEVEL`, a rewrite leaves the key's old record in the expiry index. Expiry times are then rounded up
 * to a step of at most 1/32 of the TTL, so that the rewrites within one step share a record.
 */
const STEPS_MIN = 32

/**
 * A replica at rest gets a tick only every second or few (../../../partitions/tick-schedule.ts). So the leader asks for
 * an extra one if a value expires within `aheadMs`. It comes at a multiple of `stepMs` on the node's clock, so that the
 * removals in all partitions share their syncs.
 */
const WAKE = Object.freeze({ aheadMs: 15_000, stepMs: 250 })

export interface StampTimes {
  /** How long a stamp may wait for others to share its sync. It is due that much earlier. */
  readonly gatherMs: number
  /**
   * A leader joins a round of stamps if its log has had no time for this long. That is less than half of the interval,
   * so of any two leaders, one joins the other.
   */
  readonly earlyMs: number
}

export const stampTimes = (expiryStampMs: number): StampTimes => ({
  gatherMs: Math.min(100, expiryStampMs / 100),
  earlyMs: 0.4 * expiryStampMs
})

const NO_KEY = new Uint8Array(0)
const NO_DELETIONS: readonly Operation[] = Object.freeze([])

/** The state of a search of the expiry index. */
type Search =
  /** Waits until the entries up to `seq`, which were logged by `time`, are applied. */
  | { readonly kind: 'applying'; readonly seq: number; readonly time: number }
  | { readonly kind: 'reading'; readonly token: number; readonly time: number }
  /** Reads the current versions of the expired keys. */
  | { readonly kind: 'checking' }
  /** Waits until the entries up to `seq`, which remove the values, are committed. */
  | { readonly kind: 'removing'; readonly seq: number }

/** `paused` means that the leader accepts no writes. An error means a doubt, or that a key stayed locked for too long. */
export type RemovalOutcome = 'removed' | 'paused' | ReplicaErrorResponse

export interface ExpiryBacklog {
  /** The partition time by which the values have expired. */
  readonly time: number
  readonly after: ExpiryRecord | null
  /** The keys whose removal waits for a lock. */
  readonly deferred: readonly Uint8Array[]
  /** True if removals of earlier records may have yet to commit. */
  readonly isRemoving: boolean
}

interface CommitWaiter {
  readonly seq: number
  readonly since: number
  readonly then: (outcome: RemovalOutcome) => void
}

export class Expiry implements LeaderModule {
  readonly #state: ReplicaState
  readonly #term: Term
  readonly #out: EffectQueue
  readonly #conditions: Conditions
  readonly #locks: LockTable
  readonly #stampTimes: StampTimes
  readonly #clock: PartitionClock
  /** True once this term has met a TTL that is no lease, or may have missed one. */
  #hasUserTtls = false
  /** True once a search has found a value that the doubted gap may have expired. */
  #isDoubtFounded = false
  /** The index of the latest entry that carries only the time. */
  #timeEntry = 0
  /** True once the time has been logged because this node is closing. */
  #hasClosed = false
  /** No value expires before this time. */
  #earliest = Infinity
  /** The same bound for the values logged since the current search started. */
  #earliestLater = Infinity
  /** The monotonic time of the earliest extra tick that has been requested. It may have passed. */
  #wakeAt = 0
  #search: Search | undefined
  /** The expiry index has been handled up to this record, which need not exist. */
  #after: ExpiryRecord | null = null
  /** The records before `#after` whose keys were locked. The next tick retries those that are `due`. */
  readonly #locked = new Map<ExpiryRecord, 'due' | 'waiting'>()
  /** The records before `#after` whose leases have been extended, with their deadlines. */
  readonly #extended = new Map<ExpiryRecord, number>()
  /** The earliest of those deadlines. */
  #extendedUntil = Infinity
  /** Once this index is committed, so is the removal or the overwrite of every value that has left `#locked`. */
  #unlockedUpTo = 0
  /** The requests that wait for the commit of a removal, in the order of `seq`. */
  #commitWaiters = new Fifo<CommitWaiter>()
  /** The latest entry whose commit calls `#committed`. */
  #awaited = 0

  constructor(
    state: ReplicaState,
    term: Term,
    out: EffectQueue,
    conditions: Conditions,
    locks: LockTable,
    clock: PartitionClock
  ) {
    this.#clock = clock
    this.#state = state
    this.#term = term
    this.#out = out
    this.#conditions = conditions
    this.#locks = locks
    this.#stampTimes = stampTimes(state.options.expiryStampMs)
  }

  /** Called when the leader has adopted its history. */
  begin(): void {
    // A history that carries no time has no TTLs.
    this.#earliest = this.#term.data.log.time === 0 ? Infinity : 0
  }

  /** The partition time by which requests judge values at this monotonic time, by default the current one. */
  timeAt(now = this.#state.now): number {
    return this.#clock.timeAt(now) + this.#clock.unskippedMs
  }

  /** The skips of that time, for `deadlineOf`. */
  get skips(): readonly Skip[] {
    const { skips, unskippedMs: ms } = this.#clock
    return ms > 0 ? withSkip(skips, { seq: Infinity, ms }) : skips
  }

  /** The clock's doubt, if values are withheld because of it. */
  get foundedDoubt(): Doubt | undefined {
    return this.#isDoubtFounded ? this.#clock.doubt : undefined
  }

  /** Returns an error if a doubt forbids these deletions of overdue values, or a TTL that the steps would set. */
  refusal(overdue: readonly Operation[], steps: readonly TransactionStep[] = []): ReplicaErrorResponse | undefined {
    const { doubt } = this.#clock
    if (doubt === undefined || [...overdue, ...steps.filter(setsTtl)].every(({ key }) => isLeaseKey(key)))
      return undefined
    return definiteError(this.#term, this.#isDoubtFounded ? 'STORE_CLOCK_IN_DOUBT' : 'NOT_READY', doubt.message)
  }

  /** The remaining TTL of a value with this deadline. */
  remainingMs(deadline: number, now = this.#state.now): number {
    return remainingMs(deadline, this.timeAt(now))
  }

  /** A key at the end of the log, with its deadline as `expires`. Undefined if the disk must be read. */
  #stateOf(key: Uint8Array, skips: readonly Skip[]): KeyState | undefined {
    const state = this.#conditions.stateOf(key)
    if (state?.expires === undefined || skips.length === 0) return state
    return { version: state.version, expires: deadlineOf(skips, key, state.version, state.expires) }
  }

  /**
   * Returns the partition time at the monotonic time `at`, or undefined if it is certain that neither the committed
   * state nor the end of the log has a value that expires by then.
   */
  overdueTime(at = this.#state.now): number | undefined {
    const time = this.timeAt(at)
    const isRemoving =
      this.#search !== undefined || this.#locked.size > 0 || this.#term.data.commit < this.#unlockedUpTo
    return isRemoving || Math.min(this.#earliest, this.#extendedUntil) <= time ? time : undefined
  }

  /**
   * Says where to find all values that are overdue now, without waiting for the search: among `deferred`, the unapplied
   * changes, and the records after `after`. Undefined if there are none.
   */
  backlog(now: number): ExpiryBacklog | undefined {
    const time = this.overdueTime(now)
    if (time === undefined) return undefined
    const deferred = [...this.#locked.keys()].map(({ key }) => key)
    const isRemoving = this.#search?.kind === 'removing' || this.#term.data.commit < this.#unlockedUpTo
    return { time, after: this.#after, deferred, isRemoving }
  }

  /**
   * Returns the deletions of the overdue values that operations depend on, one per key. Call it before their conditions
   * are checked.
   */
  overdueFor(operations: readonly Conditional[]): readonly Operation[] {
    if (!operations.some(observesValue) || this.overdueTime() === undefined) return NO_DELETIONS
    return this.overdue(operations.filter(observesValue).map(({ key }) => key))
  }

  /**
   * Returns the deletions of the keys whose values at the end of the log are overdue, one per key. It skips keys whose
   * state is not in memory.
   */
  overdue(keys: readonly Uint8Array[], time = this.overdueTime()): readonly Operation[] {
    if (time === undefined) return NO_DELETIONS
    const deletions = new Map<string, Operation>()
    for (const key of keys)
      if ((this.#stateOf(key, this.skips)?.expires ?? Infinity) <= time)
        deletions.set(keyText(key), { kind: 'del', key })
    return [...deletions.values()]
  }

  /**
   * Logs the deletions that `overdue` or `overdueFor` has just returned. Returns false, and logs nothing, if the
   * leader accepts no writes, a transaction locks one of the keys, or there is a `refusal`.
   */
  tryRemove(deletions: readonly Operation[]): boolean {
    if (deletions.length === 0) return true
    if (this.#term.phase !== 'serving' || this.refusal(deletions) !== undefined) return false
    if (!this.#locks.isFree && this.#locks.blocksClaim(removalClaim(Access.of(deletions)))) return false
    this.#clock.skipSuspend()
    this.#remove(
      deletions.map(({ key }) => key),
      0
    )
    return true
  }

  /** Calls `then` with the result of `overdue`, after reading the keys if necessary. `clear` drops the call. */
  findOverdue(keys: readonly Uint8Array[], then: (deletions: readonly Operation[]) => void): void {
    const find = (): void => then(this.overdue(keys, this.timeAt()))
    if (keys.every(key => this.#conditions.stateOf(key) !== undefined)) find()
    else this.#conditions.read(keys, find)
  }

  /**
   * Removes the overdue values of keys, and calls `then` once the committed state has none of them. `clear` drops the
   * call.
   */
  removeOverdue(keys: readonly Uint8Array[], then: (outcome: RemovalOutcome) => void): void {
    this.findOverdue(keys, deletions => {
      const refusal = this.refusal(deletions)
      if (refusal !== undefined) then(refusal)
      else if (this.tryRemove(deletions)) {
        // An uncommitted entry may have removed or overwritten a value already.
        const seq = this.#term.data.log.last
        this.#commitWaiters.push({ seq, since: this.#state.now, then })
        this.#term.hurry()
        // One waiter for each entry, however many requests give up while commits stall.
        if (seq === this.#awaited && seq > this.#term.data.commit) return
        this.#awaited = seq
        this.#term.whenCommitted(seq, () => this.#committed())
      } else if (this.#term.phase !== 'serving') {
        mark('expiry: a read meets an overdue key in a pause')
        then('paused')
      } else
        this.#locks.wait(removalClaim(Access.of(deletions)), timeout => {
          if (timeout === undefined) this.removeOverdue(keys, then)
          else then(timeout)
        })
    })
  }

  #committed(): void {
    const waiters = this.#commitWaiters
    while (waiters.size > 0 && waiters.peek()!.seq <= this.#term.data.commit) waiters.shift()!.then('removed')
  }

  /** Call it before logging a TTL of this key, or a transaction that will set one. It may log an entry. */
  beforeTtl(key: Uint8Array): void {
    if (isLeaseKey(key)) return this.#clock.skipSuspend()
    this.#hasUserTtls = true
    this.#clock.beforeTtl()
  }

  /**
   * Converts operations that are about to be logged into changes, with TTLs converted to expiry times. It may log an
   * entry.
   * @param preparedAt the index of the transaction's prepared record. Its TTLs count from that entry.
   */
  changes(
    operations: readonly Operation[],
    preparedAt = Infinity
  ): { readonly operations: readonly EntryChange[]; readonly time?: number } {
    if (!operations.some(mayExpire)) return { operations }
    // This may skip time, so it comes before anything reads the time.
    for (const operation of operations) if (setsTtl(operation)) this.beforeTtl(operation.key)
    const { skips } = this.#clock
    let time: number | undefined
    /** By key, the state left by earlier operations of the same write. */
    const written = operations.some(keepsTtl) ? new Map<string, KeyState>() : undefined
    const changeOf = (operation: Operation): EntryChange => {
      const { key } = operation
      if (operation.kind === 'del') return { kind: 'del', key }
      const { value, ttlMs, keepTtl, session } = operation
      if (session !== undefined) return { kind: 'put', key, value, expires: ephemeralExpiry(session) }
      const before = keepTtl === true ? (written!.get(keyText(key)) ?? this.#stateOf(key, skips)!) : undefined
      const kept = before !== undefined && before.version > 0 ? before : undefined
      if (isEphemeral(kept?.expires)) return { kind: 'put', key, value, expires: kept!.expires! }
      if ((kept === undefined ? ttlMs : kept.expires) === undefined) return { kind: 'put', key, value }
      if (kept !== undefined && preparedAt !== Infinity) mark('expiry: a prepared put keeps a TTL')
      const lostMs = kept !== undefined || preparedAt === Infinity || isLeaseKey(key) ? 0 : this.#timeSince(preparedAt)
      if (lostMs > 0 && lostMs >= ttlMs!) {
        mark('expiry: a TTL runs out while prepared')
        return { kind: 'del', key }
      }
      time ??= this.takeTime()
      // A kept TTL leaves only one record in the index at every level.
      const isExact = keepTtl === true || (this.#state.cluster?.level ?? FIRST_LEVEL) >= EXACT_EXPIRY_LEVEL
      const wanted = kept?.expires ?? (isExact ? time + ttlMs! - lostMs : roundedExpiry(time, ttlMs! - lostMs))
      // A kept TTL may have run out while a transaction was prepared, and the search may be past that time.
      const expires = Math.max(wanted, time + 1)
      if (wanted <= time) mark('expiry: a kept TTL has run out')
      this.#earliest = Math.min(this.#earliest, expires)
      this.#earliestLater = Math.min(this.#earliestLater, expires)
      return { kind: 'put', key, value, expires }
    }
    const changes = operations.map(operation => {
      const change = changeOf(operation)
      written?.set(
        keyText(change.key),
        change.kind === 'put'
          ? { version: this.#term.data.log.last + 1, expires: change.expires }
          : { version: 0, expires: undefined }
      )
      return change
    })
    if (time === undefined) return { operations: changes }
    this.#planWake(time)
    return { operations: changes, time }
  }

  #planWake(time: number): void {
    const { now } = this.#state
    const inMs = Math.min(this.#earliest, this.#extendedUntil) - time
    if (inMs <= 0 || inMs > WAKE.aheadMs) return
    // The extra millisecond covers the rounding of the partition time.
    const at = Math.ceil((now + inMs + 1) / WAKE.stepMs) * WAKE.stepMs
    if (now < this.#wakeAt && this.#wakeAt <= at) return
    this.#wakeAt = at
    this.#out.wake(at - now)
  }

  /** The time since an entry that carries one. If the entry has left memory, the log knows only a later time. */
  #timeSince(seq: number): number {
    return Math.max(this.#clock.timeAt() - this.#term.data.log.timeAt(seq), skippedAfter(this.#clock.skips, seq))
  }

  /** Returns the partition time for an entry that is about to be logged. */
  takeTime(now = this.#state.now): number {
    return this.#clock.takeTime(now)
  }

  /** True if this leader knows of no value that will expire. */
  get quiescent(): boolean {
    return this.#earliest === Infinity && this.#search === undefined && this.#locked.size + this.#extended.size === 0
  }

  get canDeferTick(): boolean {
    return this.quiescent && this.#clock.doubt === undefined
  }

  tick(now: number): void {
    const { data } = this.#term
    const { options } = this.#state
    // While commits stall, the requests of clients that have given up must not pile up.
    while (now - (this.#commitWaiters.peek()?.since ?? now) >= LOCK_WAIT_MS_MAX) {
      mark('expiry: a removal stalls')
      this.#commitWaiters.shift()!.then(definiteError(this.#term, 'NOT_READY', 'an expired key is being removed'))
    }
    if (this.#term.phase !== 'serving' || !this.#locks.isLoaded) return
    this.#watchClocks()
    const time = this.#clock.timeAt(now)
    if (time >= this.#extendedUntil) this.#endExtensions(time)
    for (const [record, state] of this.#locked) if (state === 'due') this.#removeWhenUnlocked(record)
    if (this.#search?.kind === 'removing' && data.commit >= this.#search.seq) this.#search = undefined
    if (this.#search === undefined && time >= this.#earliest) {
      this.#search = { kind: 'applying', seq: data.log.last, time }
      this.#earliestLater = Infinity
    }
    if (this.#search?.kind === 'applying' && data.applied >= this.#search.seq) {
      const token = this.#out.token()
      // The first search of a term, and one in doubt, must also learn which kinds of TTLs the partition has.
      const looksAhead = this.#after === null || this.#clock.doubt !== undefined
      // Read one extra record, to learn when the next value expires.
      this.#out.push({
        kind: 'readExpiryIndex',
        token,
        dataId: data.id,
        after: this.#after,
        upTo: looksAhead ? Infinity : this.#search.time,
        limit: options.expiryBatchMax + 1
      })
      this.#search = { kind: 'reading', token, time: this.#search.time }
    }
    this.#planWake(time)
    const closes = !this.#hasClosed && this.#state.closing.stores.has(this.#state.self)
    if (closes) this.#hasClosed = true
    if (closes) this.logTime(now)
    else this.#stampAfter(now, options.expiryStampMs - this.#stampTimes.gatherMs)
  }

  #watchClocks(): void {
    const clock = this.#clock
    if (this.#isDoubtFounded) this.#state.clocks!.reportDoubt(clock.doubt!.message)
    // A prepared transaction may have TTLs too.
    else if ((!this.quiescent || !this.#locks.isFree) && (this.#hasUserTtls || clock.hasRecord)) clock.watch()
  }

  /** Has the extended leases whose deadlines have come removed, in the same way as values that were locked. */
  #endExtensions(time: number): void {
    this.#extendedUntil = Infinity
    for (const [record, deadline] of this.#extended) {
      if (deadline > time) this.#extendedUntil = Math.min(this.#extendedUntil, deadline)
      else {
        this.#extended.delete(record)
        this.#locked.set(record, 'due')
      }
    }
  }

  /** Called when other partitions are logging their times. */
  joinRound(now: number): void {
    if (this.#term.phase === 'serving' && this.#locks.isLoaded) this.#stampAfter(now, this.#stampTimes.earlyMs)
  }

  #stampAfter(now: number, ageMs: number): void {
    // Keep at most one time entry uncommitted, in case commits have stalled.
    if (this.#clock.timeAt(now) - this.#clock.logged >= ageMs && this.#term.data.commit >= this.#timeEntry)
      this.#stamp(now)
  }

  /** Logs the partition time without waiting for a round, so that the next leader continues from here. */
  logTime(now: number): void {
    const { log } = this.#term.data
    const { last } = log
    this.#watchClocks()
    if (log.last > last) this.#timeEntry = log.last
    this.#stamp(now)
    this.#term.hurry()
  }

  /** Logs the partition time if any value has a TTL. */
  #stamp(now: number): void {
    if (this.quiescent || this.#clock.timeAt(now) === this.#clock.logged) return
    this.#timeEntry = this.#term.append({ kind: 'noop', time: this.takeTime(now) })
    this.#term.flush(now)
  }

  /** True until the latest time entry is durable on this store. */
  get isLoggingTime(): boolean {
    return this.#term.members.matchIndex(this.#state.self) < this.#timeEntry
  }

  /** Handles the records read from the expiry index. */
  found(token: number, records: readonly ExpiryRecord[]): void {
    const search = this.#search
    if (search?.kind !== 'reading' || search.token !== token) return
    // TTLs from before the cluster's upgrade have no clock record yet.
    this.#hasUserTtls ||=
      records.length > this.#state.options.expiryBatchMax || records.some(({ key }) => !isLeaseKey(key))
    if (this.#clock.doubt !== undefined && !this.#isDoubtFounded) this.#examineDoubt(records, search.time)
    const due = records.filter(({ expires }) => expires <= search.time).slice(0, this.#state.options.expiryBatchMax)
    const next = records[due.length]?.expires ?? Infinity
    this.#earliest = Math.min(next, this.#earliestLater)
    this.#search = undefined
    if (due.length > 0) {
      this.#search = { kind: 'checking' }
      this.#removeCurrent(due, Math.min(search.time, next - 1))
    } else if (search.time > (this.#after?.expires ?? 0)) {
      // The next search must not step through the tombstones of renewed values again.
      this.#after = { expires: search.time, key: NO_KEY, seq: 0 }
    }
  }

  /** A partition without TTLs logs no time, so a long gap since its last one means nothing. */
  #examineDoubt(records: readonly ExpiryRecord[], time: number): void {
    const isComplete = records.length <= this.#state.options.expiryBatchMax
    this.#isDoubtFounded = records.some(({ key, expires }) => expires > time && !(isComplete && isLeaseKey(key)))
    if (!isComplete || this.#isDoubtFounded) return
    if (this.#term.phase === 'serving') this.#clock.dropDoubt()
    // The handover may fail, and then another search must follow.
    else this.#earliestLater = 0
  }

  /** Removes the expired values that are still the current versions of their keys, and defers those that must wait. */
  #removeCurrent(due: readonly ExpiryRecord[], swept: number): void {
    const records = new Map(due.map(record => [deletionOf(record), record]))
    this.#conditions.filterByVersion([...records.keys()], current => {
      if (this.#term.phase !== 'serving') return this.#abandonSearch()
      const keys: Uint8Array[] = []
      for (const deletion of current) {
        const record = records.get(deletion)!
        if (this.#deferIfExtended(record)) continue
        if (this.#locks.isFree || !this.#locks.blocks(Access.of([deletion]))) keys.push(deletion.key)
        else this.#locked.set(record, 'due')
      }
      const deferred = [...this.#locked.keys(), ...this.#extended.keys()]
      const upTo = deferred.reduce((min, { expires }) => Math.min(min, expires - 1), swept)
      this.#remove(keys, upTo)
      this.#search = { kind: 'removing', seq: this.#term.data.log.last }
      this.#after = due.at(-1)!
    })
  }

  /** Returns true if skips have moved the deadline of a lease to a later time, and then waits for that. */
  #deferIfExtended(record: ExpiryRecord): boolean {
    const deadline = deadlineOf(this.#clock.skips, record.key, record.seq, record.expires)
    if (deadline <= this.#clock.timeAt()) return false
    mark('expiry: a skip has extended a deadline')
    this.#extended.set(record, deadline)
    this.#extendedUntil = Math.min(this.#extendedUntil, deadline)
    return true
  }

  #removeWhenUnlocked(record: ExpiryRecord): void {
    const deletion = deletionOf(record)
    const access = Access.of([deletion])
    this.#locked.set(record, 'waiting')
    this.#conditions.filterByVersion([deletion], ([current]) => {
      if (current === undefined) this.#forgetLocked(record)
      // The leader may have skipped a suspend since the record was deferred.
      else if (this.#deferIfExtended(record)) this.#locked.delete(record)
      else if (this.#term.phase !== 'serving') this.#locked.set(record, 'due')
      else if (this.#locks.blocks(access)) {
        mark('expiry: a removal waits for a lock')
        this.#locks.wait(plainClaim(access), () => this.#removeWhenUnlocked(record))
      } else {
        this.#remove([record.key], 0)
        this.#forgetLocked(record)
      }
    })
  }

  #forgetLocked(record: ExpiryRecord): void {
    this.#locked.delete(record)
    this.#unlockedUpTo = this.#term.data.log.last
  }

  /** Logs the removal of keys. The last entry records that all values expiring by `swept` are gone. */
  #remove(keys: readonly Uint8Array[], swept: number): void {
    const { data } = this.#term
    const time = this.takeTime()
    let operations: EntryChange[] = []
    let bytes = 0
    const log = (upTo: number): void => {
      this.#conditions.append({ kind: 'write', id: ownOperation(data.log.last + 1), operations, time, swept: upTo })
      operations = []
      bytes = 0
    }
    for (const key of keys) {
      // Keep each entry small enough for its keys-only form to retain the keys, so that deltas remain possible.
      if (operations.length > 0 && bytes + key.length > CHANGED_KEYS_BYTES_MAX) log(0)
      operations.push({ kind: 'del', key })
      bytes += key.length
    }
    log(swept)
  }

  clear(): void {
    this.#commitWaiters = new Fifo()
    for (const record of this.#locked.keys()) this.#locked.set(record, 'due')
    this.#abandonSearch()
  }

  /** The next tick starts another search. */
  #abandonSearch(): void {
    if (this.#search === undefined) return
    mark('expiry: abandons a search')
    this.#search = undefined
    this.#earliest = 0
  }
}

const deletionOf = ({ key, seq }: ExpiryRecord): Operation => ({ kind: 'del', key, ifVersion: seq })

const setsTtl = (step: TransactionStep): boolean => step.kind === 'put' && step.ttlMs !== undefined

const mayExpire = (operation: Operation): boolean =>
  operation.kind === 'put' && (operation.ttlMs ?? operation.keepTtl ?? operation.session) !== undefined
const keepsTtl = (operation: Operation): boolean => operation.kind === 'put' && operation.keepTtl === true

/**
 * The remaining TTL at the partition's time `time`. It is at least 1 ms: a value exists until an entry removes it. An
 * ephemeral key has no TTL, and gets 0.
 */
export const remainingMs = (expires: number, time: number): number =>
  isEphemeral(expires) ? 0 : Math.max(1, Math.min(WIRE_LIMITS.ttlMsMax, expires - time))

/** See `STEPS_MIN`. */
export function roundedExpiry(time: number, ttlMs: number): number {
  const step = 2 ** Math.max(0, Math.floor(Math.log2(ttlMs / STEPS_MIN)))
  return Math.ceil((time + ttlMs) / step) * step
}
