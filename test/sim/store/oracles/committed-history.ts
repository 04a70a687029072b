/**
 * The oracle's record of everything committed in one partition. It checks invariants 18, 26 and 36 of
 * store/docs/internals/invariants.md, and provides the replay that replicas are compared with.
 *
 * Pure.
 */
import { type Entry, operationName, OUTCOME_KEPT_BYTES_MAX, timeOf } from '../../../../store/server/log/entries.ts'
import { isExpiring } from '../../../../store/protocol/records/ephemeral-records.ts'

export const hex = (bytes: Uint8Array): string => (Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes)).toString('hex')

/**
 * An entry without its ballot, which changes when a later leader proposes it again, and without values, which
 * compaction drops.
 */
export function contentOf({ body }: Entry): string {
  switch (body.kind) {
    case 'noop':
      return 'noop'
    case 'stop':
      return `stop ${JSON.stringify(body.next)}`
    case 'write': {
      const { id, failed, outcome } = body
      const failure = failed === undefined ? '' : ` failed ${failed.operation}@${failed.version}`
      // Larger results are dropped with the values.
      const answer = outcome === undefined || outcome.length > OUTCOME_KEPT_BYTES_MAX ? '' : ` answered ${hex(outcome)}`
      return `write ${operationName(id)}${failure}${answer}`
    }
  }
}

/** A value in comparable form, with its version and expiry time. */
export const contentOfValue = (seq: number, value: Uint8Array, expires: number | undefined): string =>
  `${seq}: ${hex(value)}${expires === undefined ? '' : ` until ${expires}`}`

interface Committed {
  readonly content: string
  entry: Entry
  /** What the entry does to the items, in the form of `replay`. Every page of a scan needs it, so it is kept. */
  changes?: readonly (readonly [key: string, content: string | undefined])[]
}

function changesOf(seq: number, { body }: Entry): NonNullable<Committed['changes']> {
  if (body.kind !== 'write') return []
  if (body.operations === null) throw new Error(`the oracle never saw the values of ${seq}`)
  return body.operations.map(operation => [
    hex(operation.key),
    operation.kind === 'put' ? contentOfValue(seq, operation.value, operation.expires) : undefined
  ])
}

export class CommittedHistory {
  /** By log index. An entry has its values once any replica has shown them. */
  readonly #committed = new Map<number, Committed>()
  /** Where each operation was committed. */
  readonly #operations = new Map<string, number>()
  /** The latest partition time in the committed entries. */
  #time = 0
  /** The keys that have a value, in hexadecimal, with the time at which it expires. */
  readonly #values = new Map<string, number | undefined>()
  /** Number of values removed by expiry. */
  expired = 0
  /** The log index of the last committed write. */
  lastWrite = 0

  /** Number of existing values with a TTL. */
  get expiring(): number {
    let count = 0
    for (const expires of this.#values.values()) if (isExpiring(expires)) count++
    return count
  }

  /** The `contentOf` the entry committed at an index. */
  contentAt(seq: number): string | undefined {
    return this.#committed.get(seq)?.content
  }

  entryAt(seq: number): Entry | undefined {
    return this.#committed.get(seq)?.entry
  }

  inOrder(): readonly (readonly [seq: number, committed: Readonly<Committed>])[] {
    return this.#sorted()
  }

  #sorted(): [seq: number, committed: Committed][] {
    return [...this.#committed].sort((a, b) => a[0] - b[0])
  }

  /**
   * Records that a replica has committed an entry. Checks invariants 18 (it never changes) and 26 (each operation
   * commits once).
   * @returns true if the entry is new
   */
  add(entry: Entry, seq: number): boolean {
    const content = contentOf(entry)
    const known = this.#committed.get(seq)
    if (known !== undefined) {
      if (known.content !== content)
        throw new Error(`invariant 18: number ${seq} was committed as ${known.content}, and now as ${content}`)
      if (known.entry.body.kind === 'write' && known.entry.body.operations === null) known.entry = entry
      return false
    }
    if (entry.body.kind === 'write') {
      const name = operationName(entry.body.id)
      const first = this.#operations.get(name)
      if (first !== undefined)
        throw new Error(`invariant 26: operation ${name} was committed at ${first} and at ${seq}`)
    }
    this.accept(entry, seq)
    this.#checkExpiry(entry)
    return true
  }

  /** Adds an entry that a forced recovery has committed. Call `recount` afterwards. */
  accept(entry: Entry, seq: number): void {
    this.#committed.set(seq, { content: contentOf(entry), entry })
    if (entry.body.kind !== 'write') return
    this.#operations.set(operationName(entry.body.id), seq)
    this.lastWrite = Math.max(this.lastWrite, seq)
  }

  /** Removes an entry whose loss is accepted, so that its operation may commit again. Call `recount` afterwards. */
  forget(seq: number): void {
    const entry = this.#committed.get(seq)?.entry
    this.#committed.delete(seq)
    if (entry?.body.kind === 'write') this.#operations.delete(operationName(entry.body.id))
  }

  /** Recomputes the TTLs and the partition time from the remaining entries. */
  recount(): void {
    const { expired } = this
    this.#time = 0
    this.#values.clear()
    this.lastWrite = this.inOrder().findLast(([, { entry }]) => entry.body.kind === 'write')?.[0] ?? 0
    for (const [, { entry }] of this.inOrder()) this.#checkExpiry(entry)
    this.expired = expired
  }

  /**
   * Invariant 36: a leader removes only values that have expired by partition time, that time never decreases, and
   * swept values are gone.
   */
  #checkExpiry(entry: Entry): void {
    const { seq, body } = entry
    const time = timeOf(entry)
    if (time !== undefined && time < this.#time)
      throw new Error(`invariant 36: the time is ${time} at ${seq}, and was ${this.#time}`)
    this.#time = time ?? this.#time
    if (body.kind !== 'write') return
    if (body.operations === null) throw new Error(`the oracle never saw the values of ${seq}`)
    for (const operation of body.operations) {
      const key = hex(operation.key)
      if (body.swept !== undefined) this.#checkRemoval(seq, key)
      if (operation.kind === 'put') this.#values.set(key, operation.expires)
      else this.#values.delete(key)
    }
    if (body.swept === undefined) return
    for (const [key, expires] of this.#values) {
      if (expires === undefined || expires > body.swept) continue
      const name = Buffer.from(key, 'hex').toString()
      throw new Error(
        `invariant 36: number ${seq} says that ${body.swept} is swept; ${name} expires at ${expires} and is still there`
      )
    }
  }

  #checkRemoval(seq: number, key: string): void {
    const expires = this.#values.get(key)
    if (expires === undefined || expires > this.#time) {
      const what = this.#values.has(key) ? `expires at ${expires}` : 'has no value'
      throw new Error(
        `invariant 36: number ${seq} removes ${Buffer.from(key, 'hex').toString()} at ${this.#time}, which ${what}`
      )
    }
    this.expired++
  }

  /** Replays the committed entries up to `to`, and returns the items by hexadecimal key. */
  replay(to: number): Map<string, string> {
    const data = new Map<string, string>()
    for (const [seq, committed] of this.#sorted()) {
      if (seq > to) break
      for (const [key, content] of (committed.changes ??= changesOf(seq, committed.entry))) {
        if (content === undefined) data.delete(key)
        else data.set(key, content)
      }
    }
    return data
  }

  /** The committed writes of a key, in order; deletions have no value. */
  ofKey(key: string): { readonly seq: number; readonly value: string | undefined }[] {
    const history: { seq: number; value: string | undefined }[] = []
    const name = hex(Buffer.from(key))
    for (const [
      seq,
      {
        entry: { body }
      }
    ] of this.inOrder()) {
      if (body.kind !== 'write') continue
      if (body.operations === null) throw new Error(`the oracle never saw the values of ${seq}`)
      const last = body.operations.findLast(operation => hex(operation.key) === name)
      if (last !== undefined)
        history.push({ seq, value: last.kind === 'put' ? Buffer.from(last.value).toString() : undefined })
    }
    return history
  }
}
