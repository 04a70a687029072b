/**
 * Serves linearizable reads at the leader.
 *
 * The leader returns committed values: immediately under a lease, otherwise after a majority has confirmed its ballot.
 * Either way, no other leader had committed anything when the values were taken (rule S7). If values come from disk,
 * the lease is checked again when they arrive. If it has expired by then, the read waits for a confirmation.
 *
 * A response shows one state of the partition (rule X14). Entries may commit while the disk is read, so a read of
 * several keys retains their changes, and catches up with them before it responds.
 *
 * A read that finds overdue values has them removed (expiry.ts), and takes the values again once that has committed.
 *
 * Pure.
 */
import { ShortMap } from '../../../base/short-map.ts'
import type { ReplicaData } from '../../log/replica-data.ts'
import type { EffectQueue, ReplicaErrorResponse, ReplicaResponse } from '../protocol/effects.ts'
import type { StoredValues } from '../../log/item-block.ts'
import { WIRE_LIMITS } from '../../../protocol/client-messages.ts'
import { deadlineOf, type Skip } from '../../../protocol/records/clock-record.ts'
import type { ReadRequest } from '../state/inputs.ts'
import type { LeaderModule, ReportWait, Term } from '../state/term.ts'
import type { Conditions } from './guards/conditions.ts'
import { type Expiry, remainingMs } from './guards/expiry.ts'
import type { ReadLease } from './guards/read-lease.ts'
import { Access } from './guards/access.ts'
import { type LockTable, plainClaim } from './guards/locks.ts'

const NO_KEYS: readonly Uint8Array[] = Object.freeze([])

const NO_SKIPS: readonly Skip[] = Object.freeze([])

const isMissing = (value: unknown): boolean => value === undefined

/** Returns undefined if the value on disk is current. */
function unappliedValue(data: ReplicaData, key: Uint8Array): StoredValues[number] | undefined {
  const pending = data.unappliedChange(key)
  if (pending === undefined) return undefined
  const { value, seq, expires } = pending
  return value === null ? null : expires === undefined ? { value, seq } : { value, seq, expires }
}

/**
 * Collects the values for one read: unapplied changes from memory, and the rest from disk. If the values are large, the
 * response covers only the first keys.
 */
export class KeyLookup {
  readonly request: ReadRequest
  readonly data: ReplicaData
  /** The commit index when the read started. */
  readonly commit: number
  /** The keys that `fetch` has requested from the disk. */
  fetched: readonly Uint8Array[] = NO_KEYS
  /** One per key: null if it has no value, or undefined until it has been read from disk. */
  readonly #values: (StoredValues[number] | undefined)[]
  readonly #skips: readonly Skip[]

  /** @param skips extend leases, which only the leader reads */
  constructor(request: ReadRequest, data: ReplicaData, skips = NO_SKIPS) {
    this.#skips = skips
    this.request = request
    this.data = data
    this.commit = data.commit
    this.#values = request.keys.map(key => unappliedValue(data, key))
  }

  /** Moves the values to the current commit index. The changes since the start must have been retained. */
  catchUp(): void {
    for (const [index, key] of this.request.keys.entries()) {
      const value = unappliedValue(this.data, key)
      if (value !== undefined) this.#values[index] = value
    }
  }

  /** Reads the missing values from disk. Returns the effect's token, or undefined if no value is missing. */
  fetch(out: EffectQueue): number | undefined {
    const all = this.request.keys
    const keys = this.#values.every(isMissing) ? all : all.filter((_, index) => isMissing(this.#values[index]))
    if (keys.length === 0) return undefined
    this.fetched = keys
    const token = out.token()
    out.push({
      kind: 'readKeys',
      token,
      ticket: this.request.ticket,
      dataId: this.data.id,
      keys,
      bytesMax: WIRE_LIMITS.readBytesMax
    })
    return token
  }

  /** Fills in the values read from disk, which may cover only the first keys. */
  keysRead(found: StoredValues): void {
    let next = 0
    for (let index = 0; index < this.#values.length && next < found.length; index++) {
      if (isMissing(this.#values[index])) this.#values[index] = found[next++] ?? null
    }
  }

  #deadlineAt(index: number): number {
    const { seq, expires } = this.#values[index]!
    return deadlineOf(this.#skips, this.request.keys[index]!, seq, expires!)
  }

  /** Returns the keys whose values expire by this partition time. */
  overdue(time: number): readonly Uint8Array[] {
    let keys: Uint8Array[] | undefined
    for (let index = 0; index < this.#values.length; index++) {
      if (this.#values[index]?.expires !== undefined && this.#deadlineAt(index) <= time)
        (keys ??= []).push(this.request.keys[index]!)
    }
    return keys ?? NO_KEYS
  }

  /**
   * Builds the response. It names the current commit index, because the disk may have returned values committed after
   * the read started, and the client must not see older state later.
   * @param ttlOf returns a value's remaining TTL. The default counts from the latest time in the log, which is all that
   * a follower knows.
   */
  response(ttlOf = (expires: number): number => remainingMs(expires, this.data.log.time)): ReplicaResponse {
    let count = 0
    let bytes = 0
    let expire = false
    for (const item of this.#values) {
      if (item === undefined || bytes >= WIRE_LIMITS.readBytesMax) break
      count++
      bytes += item?.value.length ?? 0
      expire ||= item?.expires !== undefined
    }
    const items = count === this.#values.length ? this.#values : this.#values.slice(0, count)
    const values = items.map(item => item?.value ?? null)
    const versions = items.map(item => item?.seq ?? 0)
    if (!expire) return { kind: 'values', values, versions, seq: this.data.commit }
    const ttlsMs = items.map((item, index) => (item?.expires === undefined ? 0 : ttlOf(this.#deadlineAt(index))))
    return { kind: 'values', values, versions, ttlsMs, seq: this.data.commit }
  }
}

/** A read that is waiting for the disk. `leased` is true if it started under a lease. */
interface PendingRead {
  readonly lookup: KeyLookup
  readonly leased: boolean
  /**
   * Set when the read is repeated after a removal: the partition time by which the first attempt judged the values.
   * With the current time, a read of many keys could keep finding new overdue ones.
   */
  readonly time: number | undefined
}

export class Reads implements LeaderModule {
  readonly #term: Term
  readonly #out: EffectQueue
  readonly #lease: ReadLease
  readonly #locks: LockTable
  readonly #conditions: Conditions
  readonly #expiry: Expiry
  readonly #ttlOf = (expires: number): number => this.#expiry.remainingMs(expires)
  /** Reads waiting for a leadership check, a lock or the removal of overdue values. */
  readonly #unconfirmed = new Set<ReadRequest>()
  readonly #keyReads = new ShortMap<number, PendingRead>()
  /** For each read of several keys that has gone to the disk, the function that releases the retained changes. */
  readonly #retained = new Map<ReadRequest, () => void>()
  /** Number of reads served under a lease. */
  leased = 0

  constructor(
    term: Term,
    out: EffectQueue,
    lease: ReadLease,
    locks: LockTable,
    conditions: Conditions,
    expiry: Expiry
  ) {
    this.#term = term
    this.#out = out
    this.#lease = lease
    this.#locks = locks
    this.#conditions = conditions
    this.#expiry = expiry
  }

  /** Number of reads in progress. */
  get pending(): number {
    return this.#unconfirmed.size + this.#keyReads.size
  }

  get canDeferTick(): boolean {
    return this.pending === 0
  }

  request(now: number, request: ReadRequest): void {
    if (request.overdue !== undefined) return this.#removeOverdue(request, request.overdue)
    this.#lease.use(now)
    if (this.#lease.valid(now)) this.#read(request, true)
    else
      this.#confirm(request, () => {
        this.#read(request, false)
      })
  }

  #confirm(request: ReadRequest, then: () => void): void {
    this.#unconfirmed.add(request)
    this.#term.confirm(() => {
      this.#unconfirmed.delete(request)
      then()
    })
  }

  /** Takes the current values. The caller has established that no other leader has committed anything. */
  #read(request: ReadRequest, leased: boolean, time?: number): void {
    // The leadership was confirmed after the request arrived. During another check, a new lock could get in first.
    if (!this.#locks.isFree && this.#waitsForLocks(request, () => this.#read(request, false, time))) return
    const fetch: PendingRead = { lookup: new KeyLookup(request, this.#term.data, this.#expiry.skips), leased, time }
    const token = fetch.lookup.fetch(this.#out)
    if (token === undefined) return this.#respond(fetch)
    this.#keyReads.set(token, fetch)
    if (request.keys.length > 1) this.#retained.set(request, this.#term.data.retainChanges())
  }

  #release(request: ReadRequest): void {
    this.#retained.get(request)?.()
    this.#retained.delete(request)
  }

  /** A transaction that locks a key for writing may have committed elsewhere already (rule X3). */
  #waitsForLocks(request: ReadRequest, then: () => void): boolean {
    const access = new Access().read(request.keys)
    if (!this.#locks.blocks(access)) return false
    this.#unconfirmed.add(request)
    this.#locks.wait(plainClaim(access), timeout => {
      this.#unconfirmed.delete(request)
      if (timeout === undefined) return then()
      this.#release(request)
      this.#out.respond(request.ticket, timeout)
    })
    return true
  }

  /** Returns false if the token belongs to another module. */
  keysRead(now: number, token: number, found: StoredValues): boolean {
    const fetch = this.#keyReads.get(token)
    if (fetch === undefined) return false
    this.#keyReads.delete(token)
    const { lookup, leased } = fetch
    lookup.keysRead(found)
    this.#conditions.remember(lookup.fetched, found, lookup.commit)
    if (!leased || this.#lease.valid(now)) this.#respond(fetch)
    else
      this.#confirm(lookup.request, () => {
        this.#respond({ ...fetch, leased: false })
      })
    return true
  }

  #respond(fetch: PendingRead): void {
    const { lookup, leased, time = this.#expiry.timeAt() } = fetch
    const { request } = lookup
    if (request.keys.length > 1) {
      if (lookup.commit !== lookup.data.commit) {
        // The response shows a later moment now, at which a transaction may have locked a key.
        if (!this.#locks.isFree && this.#waitsForLocks(request, () => this.#respond(fetch))) return
        lookup.catchUp()
      }
      this.#release(request)
    }
    const overdue = lookup.overdue(time)
    if (overdue.length > 0) return this.#removeOverdue(lookup.request, overdue, time)
    if (leased) this.leased++
    this.#out.respond(lookup.request.ticket, lookup.response(this.#ttlOf))
  }

  #removeOverdue(request: ReadRequest, keys: readonly Uint8Array[], time?: number): void {
    this.#unconfirmed.add(request)
    this.#expiry.removeOverdue(keys, outcome => {
      this.#unconfirmed.delete(request)
      if (outcome === 'removed') this.#read(request, false, time)
      else if (outcome === 'paused') this.#term.wait(request)
      else this.#out.respond(request.ticket, outcome)
    })
  }

  /**
   * Fails the reads that are waiting for the disk, because the replica's data may be replaced once the term has ended.
   */
  stop(notLeader: ReplicaErrorResponse): void {
    const response = { ...notLeader, definite: true }
    for (const { lookup } of this.#keyReads.values()) this.#out.respond(lookup.request.ticket, response)
    this.#keyReads.clear()
    for (const request of this.#retained.keys()) this.#release(request)
  }

  reportWaits(report: ReportWait): void {
    for (const { lookup } of this.#keyReads.values()) report(lookup.request, { cause: 'disk' })
    for (const request of this.#unconfirmed) {
      const isLocked = !this.#locks.isFree && this.#locks.blocks(new Access().read(request.keys))
      report(request, { cause: isLocked ? 'lock' : 'followers' })
    }
  }

  takeRetryable(): ReadRequest[] {
    const reads = [...this.#unconfirmed]
    this.#unconfirmed.clear()
    for (const request of reads) this.#release(request)
    return reads
  }
}
