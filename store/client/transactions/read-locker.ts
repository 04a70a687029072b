/**
 * Takes the read locks for the next attempt of a reader that has met a conflict (rule X15). The leader's side is in
 * ../../server/replication/leader/transactions/read-locks.ts.
 *
 * Owns the attempt's locks until `release`.
 */
import { StoreError } from '../../base/errors.ts'
import { stepsBytes, type TransactionStep } from '../../protocol/client-messages.ts'
import { keyText } from '../../protocol/records/key-range.ts'
import { AGE_RANKS, ageOf } from '../../protocol/transaction-parts.ts'
import { READ_LOCKED } from '../calls/call.ts'
import type { CallPart, Runner } from '../calls/runner.ts'
import type { CallOptions } from '../base/options.ts'
import { splitChecks } from '../requests/commit.ts'

/** A lock lasts this long, plus twice the duration of the last attempt, unless it is released. */
const HOLD_MS = 1000
/** Writes with the default deadline outlast the locks of a client that has died. */
const HOLD_MS_MAX = 5000
/**
 * After this many attempts with locks, a reader counts as older than any transaction. Otherwise a writer whose clock is
 * behind would bypass its locks indefinitely.
 */
const FAIR_ATTEMPTS = 2

/** The locks of one attempt. */
interface Locks {
  readonly age: number
  readonly holdMs: number
  readonly keys: Set<string>
  /** The partitions that may have a lock. */
  readonly partitions: Set<number>
}

export class ReadLocker {
  readonly #runner: Runner
  readonly #startedAt: number
  readonly #rank: number
  #attempts = 0
  /** Undefined while the attempt takes no locks. */
  #locks: Locks | undefined

  constructor(runner: Runner, startedAt: number, rank: number) {
    this.#runner = runner
    this.#startedAt = startedAt
    this.#rank = rank
  }

  get isLocking(): boolean {
    return this.#locks !== undefined
  }

  /** Adds what the calls of the attempt need to their options. */
  optionsOf<Options extends CallOptions>(options: Options): Options {
    return this.isLocking ? { ...options, ...READ_LOCKED } : options
  }

  /** Starts an attempt with locks. @param lastMs the duration of the attempt that failed */
  begin(lastMs: number): void {
    this.release()
    // Locks that expire before the validation would delay writers in vain.
    if (lastMs >= HOLD_MS_MAX) return
    const attempt = this.#attempts++
    this.#locks = {
      // Each attempt has its own age, so that a late release cannot end the locks of the next one.
      age: ageOf(attempt < FAIR_ATTEMPTS ? this.#startedAt : 0, (this.#rank + attempt) % AGE_RANKS),
      holdMs: Math.min(HOLD_MS_MAX, Math.ceil(HOLD_MS + 2 * lastMs)),
      keys: new Set(),
      partitions: new Set()
    }
  }

  /**
   * Locks the keys and ranges of checks, if the attempt takes locks.
   * @throws {StoreError} as any read
   */
  async lock(checks: readonly TransactionStep[], options: CallOptions): Promise<void> {
    const locks = this.#locks
    if (locks === undefined) return
    const added = checks.filter(({ kind, key }) => kind !== 'check' || !locks.keys.has(keyText(key)))
    if (added.length === 0) return
    const parts = splitChecks(added, this.#runner.router.partitions)
    for (const { partition } of parts) locks.partitions.add(partition)
    const calls = parts.map(({ partition, steps }) => callOf(locks.age, locks.holdMs, partition, steps))
    const outcomes = await this.#runner.performAll(calls, this.optionsOf(options))
    const error = outcomes.find(outcome => outcome instanceof StoreError)
    if (error !== undefined) throw error
    for (const { kind, key } of added) if (kind === 'check') locks.keys.add(keyText(key))
  }

  /** Ends the attempt and releases its locks, without waiting for the responses. */
  release(): void {
    const locks = this.#locks
    if (locks === undefined) return
    this.#locks = undefined
    const calls = Array.from(locks.partitions, partition => callOf(locks.age, 0, partition, []))
    // The outcomes do not matter: a lock that is not released expires.
    if (calls.length > 0) void this.#runner.performAll(calls, { deadlineMs: HOLD_MS, ...READ_LOCKED })
  }
}

function callOf(age: number, holdMs: number, partition: number, steps: readonly TransactionStep[]): CallPart {
  return { payload: { kind: 'reserve', age, holdMs, steps, isReadLock: true }, partition, bytes: stepsBytes(steps) }
}
