/**
 * What snapshots require of one leader (../../../docs/internals/transactions.md). A barrier stops its commits until the
 * state is pinned. It also delays a handover until the leadership has been confirmed, because a term that ends before
 * then voids the snapshot, and during a rebalance some term is nearly always about to end.
 *
 * Pure.
 */
export class CommitBarrier {
  /** The numbers of the barriers that stop commits and that stop a handover. */
  #commits = 0
  #handover = 0

  get stopsCommits(): boolean {
    return this.#commits > 0
  }

  get stopsHandover(): boolean {
    return this.#handover > 0
  }

  /** Must be followed by `allowCommits`, and then by `allowHandover`. */
  start(): void {
    this.#commits++
    this.#handover++
  }

  allowCommits(): void {
    this.#commits--
  }

  allowHandover(): void {
    this.#handover--
  }
}
