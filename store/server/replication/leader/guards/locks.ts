/**
 * The locks that prepared transactions hold in one partition, and the requests that wait for them (rules X2, X3, X10).
 *
 * A lock is exclusive on the keys that a transaction writes, and shared on the keys and ranges that it checked. The
 * lock of a counter is shared with other increments only. Locks live in the leader's memory. A new leader rebuilds them
 * from the transaction records (records.ts), and until then everything counts as locked.
 *
 * Deadlocks are avoided by wait-die (Rosenkrantz, Stearns and Lewis, TODS 1978): a transaction that may hold locks in
 * other partitions waits only for younger ones, and otherwise backs off. A request that holds no locks may always wait.
 *
 * The table also has the read locks that are in force (read-locks.ts). They hold back every write, except that of an
 * older transaction. Each also notes when its keys last changed, which the log may be too short to tell (rule X8).
 *
 * Pure.
 */
import { ShortMap, ShortSet } from '../../../../base/short-map.ts'
import type { KeyVisitor } from '../../../log/entry-list.ts'
import type { ReplicaData } from '../../../log/replica-data.ts'
import type { TransactionStep } from '../../../../protocol/client-messages.ts'
import { Access } from './access.ts'
import type { ReplicaErrorResponse } from '../../protocol/effects.ts'
import { definiteError } from '../../state/rejections.ts'
import type { ReplicaState } from '../../state/replica-state.ts'
import type { LeaderModule } from '../../state/term.ts'

/**
 * A request waits this long for a lock, and is then rejected so that its client sends it again. Otherwise requests for
 * a key whose transaction is stuck would pile up and crowd out requests for other keys.
 */
export const LOCK_WAIT_MS_MAX = 2000

/**
 * A lock that has been held for this long counts as stuck, probably because its home has no leader. Requests that wait
 * for it no longer hold back transactions on their other keys.
 */
export const STUCK_MS = 500

/** The age of everything that is not a transaction. No transaction takes a lock that such a request waits for. */
const OLDEST = -1

/** What a request needs from the lock table. */
export interface LockClaim {
  readonly access: Access
  /** Lower is older. */
  readonly age: number
  /** True if the transaction may hold locks in other partitions while it waits here. */
  readonly holdsLocks: boolean
  /** True if read locks do not hold it back. */
  readonly passesReaders?: true
  /** The name of the operation, if the request is a command, which runs again if the wait changes what it has read. */
  readonly command?: string | undefined
}

/** The claim of a read, a write, a command or an expiry. */
export const plainClaim = (access: Access): LockClaim => ({ access, age: OLDEST, holdsLocks: false })

/** The claim of a request that has found overdue values. It may be the read for which their keys are locked. */
export const removalClaim = (access: Access): LockClaim => ({ ...plainClaim(access), passesReaders: true })

export interface ReadLock {
  readonly access: Access
  readonly age: number
  /** While it is in force: no entry after this index, up to the table's `#noted`, has changed its keys or ranges. */
  unchangedAfter: number
}

const holdsBack = (lock: ReadLock, { access, age, passesReaders }: LockClaim): boolean =>
  passesReaders !== true && (age === OLDEST || lock.age < age) && lock.access.conflictsWith(access)

export interface TransactionLock {
  readonly access: Access
  readonly age: number
  /** The partition that coordinates the transaction. */
  readonly home: number
  /** When this leader granted or loaded the lock. */
  readonly since: number
  /** True once the record's removal is in the log. The lock is then released without further messages. */
  readonly isFinishing: boolean
}

/** Called when a request should try again, or with the error for its client if it has waited too long. */
type Resume = (timeout?: ReplicaErrorResponse) => void

interface LockWaiter {
  readonly claim: LockClaim
  readonly since: number
  readonly resume: Resume
}

/** Keeps transactions from locking a range for writing until a scan has taken its page. */
interface ScanCordon {
  readonly access: Access
  /** Undefined once it has been called. */
  onFree: (() => void) | undefined
}

export class LockTable implements LeaderModule {
  readonly #state: ReplicaState
  readonly #held = new ShortSet<TransactionLock>()
  readonly #readLocks = new ShortSet<ReadLock>()
  readonly #waiters = new ShortSet<LockWaiter>()
  readonly #cordons = new ShortSet<ScanCordon>()
  /**
   * The keys of the requests that have waited for increments and will come again: commands, by name, and requests that
   * have timed out. New increments would otherwise always come first.
   */
  readonly #reruns = new ShortMap<string | LockClaim, { readonly access: Access; readonly until: number }>()
  /** True if a cordon was removed since the last tick. */
  #mustResume = false
  #isLoaded = false
  /** The entries up to this index have been compared with the read locks. */
  #noted = 0

  constructor(state: ReplicaState) {
    this.#state = state
  }

  /** False until the leader has loaded the transaction records. */
  get isLoaded(): boolean {
    return this.#isLoaded
  }

  /** True if no request can be blocked. Hot paths test this before they build an `Access`. */
  get isFree(): boolean {
    return this.#isLoaded && this.#held.size === 0 && this.#readLocks.size === 0
  }

  get hasReaders(): boolean {
    return this.#readLocks.size > 0
  }

  get held(): TransactionLock[] {
    return [...this.#held.values()]
  }

  /** The most by which prepared transactions can still change any counter. */
  get addsAtMost(): number {
    let total = 0
    for (const { access, isFinishing } of this.#held.values()) if (!isFinishing) total += access.addsAtMost
    return total
  }

  markLoaded(): void {
    this.#isLoaded = true
    this.#resumeWaiters()
  }

  acquire(lock: TransactionLock): void {
    this.#held.add(lock)
  }

  release(lock: TransactionLock): void {
    this.#held.delete(lock)
    this.#resumeWaiters()
  }

  acquireRead(lock: ReadLock): void {
    this.#readLocks.add(lock)
  }

  releaseReads(locks: readonly ReadLock[]): void {
    for (const lock of locks) this.#readLocks.delete(lock)
    this.#resumeWaiters()
  }

  /** Called when the commit index has advanced, while the new entries are still in memory. */
  committed({ log, commit }: ReplicaData): void {
    let seq = this.#noted + 1
    this.#noted = commit
    if (this.#readLocks.size === 0) return
    const changed = new Access()
    const note: KeyVisitor = (bytes, start, end) => changed.write(bytes.subarray(start, end))
    while (seq <= commit && log.forEachKey(seq, note)) seq++
    for (const lock of this.#readLocks.values())
      if (seq <= commit || changed.conflictsWith(lock.access)) lock.unchangedAfter = commit
  }

  /** Returns a log index up to which a read lock has seen no change to what was read at `since`, or else `since`. */
  unchangedUpTo(step: TransactionStep, since: number): number {
    for (const { access, unchangedAfter } of this.#readLocks.values())
      if (unchangedAfter <= since && access.covers(step)) return Math.max(since, this.#noted)
    return since
  }

  /** The requests that read locks hold back, each with the age of the youngest such lock. */
  waitingForReaders(): { readonly access: Access; readonly youngest: number }[] {
    if (this.#waiters.size === 0) return []
    const youngestFirst = [...this.#readLocks.values()].sort((a, b) => b.age - a.age)
    return [...this.#waiters.values()].flatMap(({ claim }) => {
      const lock = youngestFirst.find(lock => holdsBack(lock, claim))
      return lock === undefined ? [] : { access: claim.access, youngest: lock.age }
    })
  }

  /** True if a request that is not a transaction has to wait. */
  blocks(access: Access): boolean {
    return this.blocksClaim(plainClaim(access))
  }

  blocksClaim(claim: LockClaim): boolean {
    return !this.#isLoaded || this.#isHeld(claim.access) || this.#isRead(claim)
  }

  #isHeld(access: Access): boolean {
    return this.#held.size > 0 && this.#held.some(lock => lock.access.conflictsWith(access))
  }

  #isRead(claim: LockClaim): boolean {
    return this.#readLocks.size > 0 && this.#readLocks.some(lock => holdsBack(lock, claim))
  }

  isStuck(access: Access): boolean {
    const { now } = this.#state
    return this.#held.some(lock => now - lock.since >= STUCK_MS && lock.access.conflictsWith(access))
  }

  /**
   * Decides whether a transaction may proceed, must wait, or must release its other locks and start again.
   * @param locks true if it will take a lock. It then also gives way to older waiters, which would starve otherwise.
   */
  judge(claim: LockClaim, locks: boolean): 'proceed' | 'wait' | 'backOff' {
    const { access, age, holdsLocks } = claim
    if (!this.#isLoaded) return 'wait'
    // The reader may be waiting for one of the transaction's locks.
    if (this.#isRead(claim)) return holdsLocks ? 'backOff' : 'wait'
    if (this.#isHeld(access))
      return holdsLocks &&
        this.#held.some(lock => lock.age <= age && !lock.isFinishing && lock.access.conflictsWith(access))
        ? 'backOff'
        : 'wait'
    if (locks && this.#cordons.size + this.#waiters.size + this.#reruns.size > 0 && this.#isAwaited(access, age))
      return holdsLocks ? 'backOff' : 'wait'
    return 'proceed'
  }

  /** True if a scan or an older request is waiting for some of these keys. */
  #isAwaited(access: Access, age: number): boolean {
    // Increments that joined a stuck lock would get old in turn.
    const isExcused = (waiting: Access): boolean => this.isStuck(waiting) && !access.incrementsKeyOf(waiting)
    return (
      this.#reruns.some(rerun => access.incrementsKeyOf(rerun.access)) ||
      this.#cordons.some(cordon => cordon.access.conflictsWith(access)) ||
      this.#waiters.some(
        ({ claim }) => claim.age < age && claim.access.conflictsWith(access) && !isExcused(claim.access)
      )
    )
  }

  /**
   * Grants no new locks that conflict with `access`. Calls `onFree` once the current ones are gone, possibly before it
   * returns, or when the leader drops its waiters. Unlike `wait`, this may be called between the replica's inputs.
   * @returns a function that removes the cordon. If it returns true, requests are waiting and the replica needs a
   * tick.
   */
  cordon(access: Access, onFree: () => void): () => boolean {
    const cordon: ScanCordon = { access, onFree }
    this.#cordons.add(cordon)
    if (!this.blocks(access)) notify(cordon)
    return () => {
      if (this.#cordons.delete(cordon) && this.#waiters.size > 0) this.#mustResume = true
      return this.#mustResume
    }
  }

  /** Calls `resume` once, when the claim may have become grantable. @returns a function that cancels the wait */
  wait(claim: LockClaim, resume: Resume): () => void {
    const { access, command } = claim
    const meetsIncrements = this.#held.some(lock => lock.access.incrementsKeyOf(access))
    const keepPlace: Resume = timeout => {
      const name = timeout === undefined ? command : (command ?? claim)
      if (name !== undefined) this.#reruns.set(name, { access, until: this.#state.now + STUCK_MS })
      resume(timeout)
    }
    const waiter = { claim, since: this.#state.now, resume: meetsIncrements ? keepPlace : resume }
    this.#waiters.add(waiter)
    return () => {
      if (this.#waiters.delete(waiter)) this.#resumeWaiters()
    }
  }

  get hasReruns(): boolean {
    return this.#reruns.size > 0
  }

  /** Called when a command is in the log, or a request has not come again in time. */
  endRerun(name: string | LockClaim): void {
    if (this.#reruns.delete(name)) this.#resumeWaiters()
  }

  /** Resumes the oldest first. Waiters that hold locks are always resumed, because they may have to back off now. */
  #resumeWaiters(): void {
    if (this.#cordons.size > 0)
      for (const cordon of this.#cordons.values()) if (!this.blocks(cordon.access)) notify(cordon)
    if (this.#waiters.size === 0 || !this.#isLoaded) return
    for (const waiter of [...this.#waiters.values()].sort((a, b) => a.claim.age - b.claim.age)) {
      const { claim, resume } = waiter
      if ((claim.holdsLocks || !this.blocksClaim(claim)) && this.#waiters.delete(waiter)) resume()
    }
  }

  get canDeferTick(): boolean {
    return this.#waiters.size + this.#reruns.size === 0
  }

  tick(now: number): void {
    const mustResume = this.#mustResume
    this.#mustResume = false
    if (this.hasReruns) for (const [name, { until }] of [...this.#reruns]) if (now >= until) this.endRerun(name)
    if (this.#waiters.size === 0) return
    const late = [...this.#waiters.values()].filter(({ since }) => now - since >= LOCK_WAIT_MS_MAX)
    for (const waiter of late) if (this.#waiters.delete(waiter)) waiter.resume(this.#timeout(waiter.claim))
    if (mustResume || late.length > 0) this.#resumeWaiters()
  }

  #timeout({ access }: LockClaim): ReplicaErrorResponse {
    const home = this.held.find(lock => lock.access.conflictsWith(access))?.home
    const message =
      home === undefined
        ? 'the request is waiting for the locks of transactions or reads'
        : `a key is locked by a transaction that partition ${home} has not completed yet`
    return definiteError(this.#state, 'NOT_READY', message)
  }

  /** Drops all waiters silently. The modules that own their requests hand them back. */
  clear(): void {
    this.#waiters.clear()
    for (const cordon of this.#cordons.values()) notify(cordon)
  }
}

function notify(cordon: ScanCordon): void {
  const { onFree } = cordon
  cordon.onFree = undefined
  onFree?.()
}
