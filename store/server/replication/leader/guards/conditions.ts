/**
 * Evaluates the conditions of writes (`ifVersion`) against the end of the leader's log.
 *
 * A condition is evaluated at the moment the write gets its log index. A key's version is the index of its latest
 * entry, committed or not. The new entry records the decision, and the client gets its response when that entry
 * commits, hence after every entry that the decision depends on. If one of them never commits, neither does the
 * decision. Without this, two writes could both see a version that only one of them can have seen (rule S10). As with a
 * transaction in etcd, a conditional write takes one entry whether or not it succeeds.
 *
 * A version that is in no unapplied entry must be read from disk. Writes to the key continue during the read and are
 * tracked here, because the disk may return the older state.
 *
 * Commands also read at the end of the log (command-reads.ts), and the versions that they read become conditions.
 *
 * Pure.
 */
import { ShortMap } from '../../../../base/short-map.ts'
import type { FailedCondition } from '../../../../base/errors.ts'
import type { UnappliedChange } from '../../../log/unapplied-changes.ts'
import { compareKeys, isWithin, type KeyRange, keyText } from '../../../../protocol/records/key-range.ts'
import type { EffectQueue } from '../../protocol/effects.ts'
import type { StoredValues } from '../../../log/item-block.ts'
import type { EntryChange, EntryBody } from '../../../log/entries.ts'
import type { Operation } from '../../../../protocol/client-messages.ts'
import type { LeaderModule, Term } from '../../state/term.ts'

/**
 * The version cache is cleared when it exceeds this many keys, and at every tick. That is several times what a worker's
 * largest round reads, so few commands have to read their versions from disk again.
 */
const CACHED_MAX = 8192
/** Maximum number of versions that clients' reads may add to the cache after the last condition. */
const CREDIT_MAX = 8

/** A key that may have a condition, keep its TTL, be incremented, or be deleted only if it is tied to a session. */
export type Conditional = Pick<Operation, 'key' | 'ifVersion' | 'session'> & {
  readonly kind?: string
  readonly keepTtl?: true
}

/** True if the effect of an operation depends on the state of its key. */
export const needsState = (operation: Conditional): boolean =>
  observesValue(operation) || (operation.session !== undefined && operation.kind === 'del')

/** True if an operation must not meet an overdue value (expiry.ts). A blind write simply replaces one. */
export const observesValue = ({ kind, ifVersion, keepTtl }: Conditional): boolean =>
  (ifVersion ?? keepTtl) !== undefined || kind === 'increment'

/** A key whose version is being read. Invariant: `readers >= 1`. */
interface Reading {
  readers: number
  /** The version at the end of the log, once it is known from the disk or from a newly logged entry. */
  version: number | undefined
  /** The partition time at which that version expires. */
  expires: number | undefined
}

/** A key at the end of the log. `version` is 0 if it has no value. */
export interface KeyState {
  readonly version: number
  readonly expires: number | undefined
}

const itemOf = (value: Uint8Array, seq: number, expires: number | undefined): StoredValues[number] =>
  expires === undefined ? { value, seq } : { value, seq, expires }

export class Conditions implements LeaderModule {
  readonly #term: Term
  readonly #out: EffectQueue
  /** By key, the latest uncommitted change up to `#indexed`, in log order. Updated lazily, when it is read. */
  readonly #uncommitted = new Map<string, { readonly seq: number; readonly change: EntryChange }>()
  #indexed = 0
  readonly #reading = new ShortMap<string, Reading>()
  readonly #keyReads = new ShortMap<
    number,
    { readonly keys: readonly Uint8Array[]; readonly then: (found: StoredValues) => void }
  >()
  /**
   * Recently read versions, kept current. A command's reads need not be repeated when it finishes, and the next command
   * sees what this one logged.
   */
  readonly #cached = new Map<string, KeyState>()
  /** False only while `#reading` and `#cached` are empty, which lets writes skip them. */
  #hasVersions = false
  /** How many versions `remember` may still cache. Each condition earns one, so reads alone pay nothing for the cache. */
  #credit = 0

  constructor(term: Term, out: EffectQueue) {
    this.#term = term
    this.#out = out
  }

  /** Returns a key's item at the end of the log, null if it is deleted, or undefined if the disk must be read. */
  latest(key: Uint8Array): StoredValues[number] | undefined {
    this.#index()
    const uncommitted = this.#uncommitted.size === 0 ? undefined : this.#uncommitted.get(keyText(key))
    // Committed changes are forgotten only now and then.
    if (uncommitted !== undefined && uncommitted.seq > this.#term.data.commit) {
      const { seq, change } = uncommitted
      return change.kind === 'put' ? itemOf(change.value, seq, change.expires) : null
    }
    const pending = this.#term.data.unappliedChange(key)
    if (pending === undefined) return undefined
    return pending.value === null ? null : itemOf(pending.value, pending.seq, pending.expires)
  }

  /**
   * Returns the changes in a range that the disk may lack, committed or not, in key order. A key's uncommitted change
   * follows its committed one.
   */
  changesWithin(range: KeyRange): UnappliedChange[] {
    this.#index()
    const { data } = this.#term
    const changes = data.changesWithin(range)
    for (const { seq, change } of this.#uncommitted.values())
      if (seq > data.commit && isWithin(change.key, range)) changes.push({ value: null, ...change, seq })
    return changes.sort((a, b) => compareKeys(a.key, b.key))
  }

  #index(): void {
    const { data } = this.#term
    if (this.#indexed === data.log.last) return
    this.#forgetCommitted()
    for (let seq = Math.max(this.#indexed, data.commit) + 1; seq <= data.log.last; seq++) {
      const { body } = data.log.entry(seq)!
      if (body.kind !== 'write') continue
      for (const change of body.operations!) {
        const text = keyText(change.key)
        this.#uncommitted.delete(text)
        this.#uncommitted.set(text, { seq, change })
      }
    }
    this.#indexed = data.log.last
  }

  /** Returns a key's version at the end of the log, 0 if it has no value, or undefined if the disk must be read. */
  #version(key: Uint8Array): number | undefined {
    return this.stateOf(key)?.version
  }

  /** Returns a key's version and expiry time at the end of the log, or undefined if the disk must be read. */
  stateOf(key: Uint8Array): KeyState | undefined {
    const latest = this.latest(key)
    if (latest !== undefined) return { version: latest?.seq ?? 0, expires: latest?.expires }
    const text = keyText(key)
    const reading = this.#reading.get(text)
    return reading?.version === undefined
      ? this.#cached.get(text)
      : { version: reading.version, expires: reading.expires }
  }

  /** True if `unknown` would return no key. */
  knows(operations: readonly Conditional[]): boolean {
    for (const operation of operations)
      if (needsState(operation) && this.#version(operation.key) === undefined) return false
    return true
  }

  /** Returns the keys that must be read before conditions can be evaluated and TTLs can be kept. */
  unknown(operations: readonly Conditional[]): Uint8Array[] {
    return operations
      .filter(operation => needsState(operation) && this.#version(operation.key) === undefined)
      .map(({ key }) => key)
  }

  /** Returns the first condition that fails at the current end of the log. */
  failed(operations: readonly Conditional[]): FailedCondition | undefined {
    for (let operation = 0; operation < operations.length; operation++) {
      const { key, ifVersion } = operations[operation]!
      if (ifVersion === undefined) continue
      if (this.#credit < CREDIT_MAX) this.#credit++
      const version = this.#version(key)!
      if (version !== ifVersion) return { operation, version }
    }
    return undefined
  }

  /**
   * Caches the versions that a client has just read from disk, because its conditions are likely to follow.
   * @param commit the commit index when the read started
   */
  remember(keys: readonly Uint8Array[], found: StoredValues, commit: number): void {
    // After any later entry, the disk may not have had the versions at the end of the log.
    if (this.#credit < found.length || this.#term.data.log.last !== commit) return
    this.#credit -= found.length
    this.#hasVersions = true
    if (this.#cached.size > CACHED_MAX) this.#cached.clear()
    found.forEach((item, index) => {
      this.#cached.set(keyText(keys[index]!), { version: item?.seq ?? 0, expires: item?.expires })
    })
  }

  /**
   * Reads keys from disk, then calls `then` with the stored values. During that call, their versions at the end of the
   * log are known. `clear` drops the callback.
   */
  read(keys: readonly Uint8Array[], then: (found: StoredValues) => void): void {
    this.#out.push({ kind: 'readKeys', token: this.#beginRead(keys, then), dataId: this.#term.data.id, keys })
  }

  /** Like `read`, without loading the values, which may be far larger than one response. */
  readVersions(keys: readonly Uint8Array[], then: () => void): void {
    const token = this.#beginRead(keys, then)
    this.#out.push({ kind: 'readKeys', token, dataId: this.#term.data.id, keys, skipsValues: true })
  }

  #beginRead(keys: readonly Uint8Array[], then: (found: StoredValues) => void): number {
    this.#hasVersions = true
    for (const key of keys) {
      const text = keyText(key)
      const reading = this.#reading.get(text)
      // Record a version that is in memory now. It may leave memory before the read returns, and the read may still
      // miss it.
      if (reading === undefined)
        this.#reading.set(text, { readers: 1, version: undefined, expires: undefined, ...this.stateOf(key) })
      else reading.readers++
    }
    const token = this.#out.token()
    this.#keyReads.set(token, { keys, then })
    return token
  }

  /**
   * Calls `then` with the operations whose conditions hold at the time of that call, so that it can log them. `clear`
   * drops the callback.
   */
  filterByVersion(operations: readonly Operation[], then: (filterByVersion: readonly Operation[]) => void): void {
    this.read(
      operations.map(({ key }) => key),
      () => {
        then(operations.filter(({ key, ifVersion }) => this.#version(key) === ifVersion))
      }
    )
  }

  /** Handles the result of a disk read. Returns false if the token belongs to another module. */
  keysRead(token: number, found: StoredValues): boolean {
    const fetch = this.#keyReads.get(token)
    if (fetch === undefined) return false
    this.#keyReads.delete(token)
    const readings = fetch.keys.map(key => this.#reading.get(keyText(key))!)
    readings.forEach((reading, index) => {
      if (reading.version !== undefined) return
      reading.version = found[index]?.seq ?? 0
      reading.expires = found[index]?.expires
    })
    fetch.then(found)
    if (this.#cached.size > CACHED_MAX) this.#cached.clear()
    fetch.keys.forEach((key, index) => {
      const { version, expires } = readings[index]!
      this.#cached.set(keyText(key), { version: version!, expires })
      if (--readings[index]!.readers === 0) this.#reading.delete(keyText(key))
    })
    return true
  }

  /** Logs a write, and makes its changes visible to later conditions. @returns its index */
  append(body: EntryBody & { kind: 'write' }): number {
    const seq = this.#term.append(body)
    if (!this.#hasVersions) return seq
    for (const change of body.operations!) {
      const text = keyText(change.key)
      const version = change.kind === 'put' ? seq : 0
      const expires = change.kind === 'put' ? change.expires : undefined
      const reading = this.#reading.get(text)
      if (reading !== undefined) reading.version = version
      if (reading !== undefined) reading.expires = expires
      if (this.#cached.has(text)) this.#cached.set(text, { version, expires })
    }
    return seq
  }

  /** Forgets the changes of committed entries, whose versions `ReplicaData` has. */
  #forgetCommitted(): void {
    for (const [text, { seq }] of this.#uncommitted) {
      if (seq > this.#term.data.commit) return
      this.#uncommitted.delete(text)
    }
  }

  /** Clears the version cache. */
  tick(): void {
    this.#forgetCommitted()
    if (!this.#hasVersions) return
    this.#cached.clear()
    this.#hasVersions = this.#reading.size > 0
  }

  /** Drops the reads in flight. */
  clear(): void {
    this.#keyReads.clear()
    this.#reading.clear()
  }
}
