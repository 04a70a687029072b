/**
 * A participant's promises not to prepare a home's older early attempts (rule X18).
 *
 * A home that inherits an attempt asks whether this partition has its part. If the prepare could still succeed after
 * the answer "no", the deposed leader would get its vote, and acknowledge a transaction that the new one has aborted.
 *
 * An early attempt is named after the end of its home's log before its part. So one log index for each home fences an
 * attempt and all before it. The home's part is committed by then, so no attempt of a later term precedes it.
 *
 * Pure.
 */
import { earlyStartOf } from '../../../../protocol/transaction-parts.ts'
import type { TransactionRecords } from './records.ts'

export class Fences {
  readonly #records: Pick<TransactionRecords, 'append'>
  /** By home, as of the end of the log. */
  #fences = new Map<number, number>()

  constructor(records: Pick<TransactionRecords, 'append'>) {
    this.#records = records
  }

  load(fences: ReadonlyMap<number, number>): void {
    this.#fences = new Map(fences)
  }

  /** True if the attempt must not be prepared. */
  refuses(home: number, attempt: string): boolean {
    const fence = this.#fences.get(home)
    return fence !== undefined && (earlyStartOf(attempt)?.seq ?? Infinity) <= fence
  }

  /** Logs a fence against an attempt, unless the log has one or the attempt is not early. */
  raise(home: number, attempt: string): void {
    const start = earlyStartOf(attempt)
    if (start === undefined || this.refuses(home, attempt)) return
    this.#fences.set(home, start.seq)
    this.#records.append({ fences: this.#fences })
  }
}
