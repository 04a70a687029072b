/**
 * The ballots of consecutive log entries. They rarely change, so each is stored once, with its first entry.
 *
 * Pure.
 */
import type { Ballot } from '../../protocol/records/log-position.ts'
import { compareBallots } from './entries.ts'

export class BallotRuns {
  /** In log order. Invariant: neighbours have different ballots. */
  readonly #runs: { readonly first: number; readonly ballot: Ballot }[] = []

  /** Records the ballot of the entry after the last one. */
  add(seq: number, ballot: Ballot): void {
    const latest = this.#runs.at(-1)
    if (latest === undefined || compareBallots(latest.ballot, ballot) !== 0) this.#runs.push({ first: seq, ballot })
  }

  /** The ballot of an entry that has been added, and has not been removed since. */
  at(seq: number): Ballot {
    let index = this.#runs.length - 1
    while (this.#runs[index]!.first > seq) index--
    return this.#runs[index]!.ballot
  }

  /** Removes the entries up to `to`. */
  drop(to: number): void {
    const kept = this.#runs.findLastIndex(({ first }) => first <= to + 1)
    if (kept > 0) this.#runs.splice(0, kept)
  }

  /** Removes the entries from `from` on. */
  truncate(from: number): void {
    while ((this.#runs.at(-1)?.first ?? -1) >= from) this.#runs.pop()
  }
}
