/**
 * Turns the increments of a transaction into puts of their sums, at the end of the leader's log (rule X17). Followers,
 * watches and indexes therefore see only puts.
 *
 * Pure.
 */
import { isIncrement, isOperation, type Operation, type TransactionStep } from '../../../../protocol/client-messages.ts'
import { type Count, countIn, storedCount, sumOf } from '../../../../protocol/records/counter.ts'
import { keyText } from '../../../../protocol/records/key-range.ts'
import { type Conditions, needsState } from '../guards/conditions.ts'

export type Sums =
  /** `largest` is the largest absolute value that a counter reaches. */
  | { readonly kind: 'added'; readonly operations: readonly Operation[]; readonly largest: number }
  /** The step meets a value that is no integer, or its sum is not a safe integer. */
  | { readonly kind: 'unaddable'; readonly step: number }

interface StoredCounter {
  readonly version: number
  readonly count: Count
}

/** A key that is no counter after all may have a large value. */
const KEYS_PER_READ = 16

export class Counters {
  readonly #conditions: Conditions
  /** By key, what the disk has returned. Set only while `read` calls back. */
  #stored: ReadonlyMap<string, StoredCounter> | undefined

  constructor(conditions: Conditions) {
    this.#conditions = conditions
  }

  /** True if `add` has the values that it needs. */
  knows(steps: readonly TransactionStep[]): boolean {
    return steps.every(step => !isIncrement(step) || this.#countOf(step.key) !== undefined)
  }

  /** Reads what the steps depend on from disk. During the call of `then`, their versions and counters are known. */
  read(steps: readonly TransactionStep[], then: () => void): void {
    const stored = new Map<string, StoredCounter>()
    let unread = this.#unknown(steps)
    const advance = (): void => {
      this.#stored = stored
      const hasVersions = unread.length === 0 && this.#conditions.knows(steps)
      if (hasVersions) unread = this.#unknown(steps)
      if (unread.length > 0) this.#readCounters(unread.splice(0, KEYS_PER_READ), stored, advance)
      else if (hasVersions) then()
      else
        this.#conditions.readVersions(
          steps.filter(needsState).map(({ key }) => key),
          advance
        )
      this.#stored = undefined
    }
    advance()
  }

  #unknown(steps: readonly TransactionStep[]): Uint8Array[] {
    const unknown = steps.filter(step => isIncrement(step) && this.#countOf(step.key) === undefined)
    return [...new Map(unknown.map(({ key }) => [keyText(key), key])).values()]
  }

  #readCounters(keys: readonly Uint8Array[], stored: Map<string, StoredCounter>, then: () => void): void {
    this.#conditions.read(keys, found => {
      for (const [index, item] of found.entries())
        stored.set(keyText(keys[index]!), { version: item?.seq ?? 0, count: countIn(item?.value) })
      then()
    })
  }

  /** Returns undefined if the disk must be read. */
  #countOf(key: Uint8Array): Count | undefined {
    const latest = this.#conditions.latest(key)
    if (latest !== undefined) return countIn(latest?.value)
    const version = this.#conditions.stateOf(key)?.version
    if (version === 0) return null
    const stored = this.#stored?.get(keyText(key))
    return stored !== undefined && stored.version === version ? stored.count : undefined
  }

  /** Returns the writes of steps whose counters are known. Each increment sees the writes before it. */
  add(steps: readonly TransactionStep[]): Sums {
    const operations: Operation[] = []
    const written = new Map<string, Operation>()
    let largest = 0
    for (const [index, step] of steps.entries()) {
      let operation: Operation
      if (isOperation(step)) operation = step
      else if (isIncrement(step)) {
        const { key, by } = step
        const earlier = written.get(keyText(key))
        const before =
          earlier === undefined ? this.#countOf(key) : countIn(earlier.kind === 'put' ? earlier.value : null)
        if (before === undefined) throw new Error('invariant: a counter must be read before it is incremented')
        const sum = sumOf(before, by)
        if (sum == null) return { kind: 'unaddable', step: index }
        largest = Math.max(largest, Math.abs(sum))
        operation = { kind: 'put', key, value: storedCount(sum), keepTtl: true }
      } else continue
      operations.push(operation)
      written.set(keyText(step.key), operation)
    }
    return { kind: 'added', operations, largest }
  }
}
