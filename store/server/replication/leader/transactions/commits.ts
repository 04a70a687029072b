/**
 * Calls back when a log entry is committed and will survive a power failure (rule X12).
 *
 * With `durability: 'os'`, an entry can be committed before any disk has synced it. Losing the latest writes of a
 * partition is acceptable then, but losing one step of a transaction would tear it. The leader therefore syncs its own
 * log before any other partition hears of the step, which is enough (see `MemberProgress.stableIndex`).
 *
 * Pure.
 */
import type { Term } from '../../state/term.ts'

export class DurableCommits {
  readonly #term: Term
  #waiters: { readonly seq: number; readonly then: () => void }[] = []

  constructor(term: Term) {
    this.#term = term
  }

  /** Calls `then` once the entries up to `seq` are durable, unless the term ends first. */
  after(seq: number, then: () => void): void {
    this.#waiters.push({ seq, then })
    if (seq <= this.#term.data.commit) this.advance()
    else this.#term.hurry()
  }

  /** Called when the commit index has advanced. */
  advance(): void {
    if (this.#waiters.length === 0) return
    const term = this.#term
    const { commit } = term.data
    const due = this.#waiters.filter(({ seq }) => seq <= commit)
    if (due.length === 0) return
    this.#waiters = this.#waiters.filter(({ seq }) => seq > commit)
    const notify = (): void => {
      for (const { then } of due) if (!term.ended) then()
    }
    const { stableIndex } = term.members
    if (due.every(({ seq }) => seq <= stableIndex)) notify()
    else term.sync(notify)
  }
}
