/**
 * Records the view changes that this process has seen: the most recent with their reasons, for the dashboard, and the
 * durations of all, for the metrics.
 *
 * Pure: time is an argument.
 */
import type { ViewChange } from '../../../membership/index.ts'
import { type ChangeSummary, NAMED_MAX, summarizeChange } from '../../health/change-summary.ts'
import { Histogram, type DurationTotals } from '../../base/histogram.ts'

/** Number of view changes that are kept. */
const CHANGES_MAX = 100

export interface ViewChangeEntry extends ChangeSummary {
  readonly epoch: number
  /** Milliseconds since 1970. */
  readonly atMs: number
  readonly learned: ViewChange<unknown>['reason']['learned']
  /** True if one round of votes decided. Undefined if this process did not take part in the decision. */
  readonly fast: boolean | undefined
  readonly votes: number
  /** The time from the first alert to the decision, in milliseconds. */
  readonly tookMs: number | undefined
  /** The alerts that this process received, by subject. */
  readonly reports: readonly {
    readonly subject: string
    readonly status: string
    readonly by: readonly string[]
    readonly needed: number
  }[]
}

/** How this process learned of a decision: from fast votes, from a recovery, or from other members. */
export type ChangePath = 'fast' | 'recovery' | 'fetched'

export class ViewChangeLog {
  /** Newest first. */
  readonly #entries: ViewChangeEntry[] = []
  /** Addresses of current and just-removed members, by ID. */
  #addresses = new Map<string, string>()
  readonly #durations: Readonly<Record<ChangePath, Histogram>> = {
    fast: new Histogram(),
    recovery: new Histogram(),
    fetched: new Histogram()
  }

  /** The time from the first alert to the decision, for all view changes since this process started. */
  get durations(): Readonly<Record<ChangePath, DurationTotals>> {
    const { fast, recovery, fetched } = this.#durations
    return { fast: fast.totals(), recovery: recovery.totals(), fetched: fetched.totals() }
  }

  get entries(): readonly ViewChangeEntry[] {
    return this.#entries
  }

  add(wallNow: number, change: ViewChange<unknown>): void {
    const { configuration, removed, reason } = change
    for (const { id, address } of [...removed, ...configuration.members]) this.#addresses.set(id, address)
    const nameOf = (id: string): string => this.#addresses.get(id) ?? 'a former member'
    const { fast, voters, firstAlertAtMs, decidedAtMs } = reason
    const tookMs = firstAlertAtMs === undefined ? undefined : decidedAtMs - firstAlertAtMs
    const path = reason.learned !== 'decided' ? 'fetched' : fast === true ? 'fast' : 'recovery'
    if (tookMs !== undefined) this.#durations[path].add(tookMs)
    this.#entries.unshift({
      epoch: configuration.epoch,
      atMs: wallNow,
      ...summarizeChange(change),
      learned: reason.learned,
      fast,
      votes: voters.length,
      tookMs: tookMs === undefined ? undefined : Math.round(tookMs),
      reports: reason.alerts.slice(0, NAMED_MAX).map(({ subject, status, reporters, high }) => ({
        subject: nameOf(subject),
        status,
        by: reporters.map(nameOf),
        needed: high
      }))
    })
    this.#entries.splice(CHANGES_MAX)
    const members = new Set(configuration.members.map(({ id }) => id as string))
    // Keep the members that this change removed, and forget earlier removals.
    const gone = new Set(removed.map(({ id }) => id as string))
    this.#addresses = new Map([...this.#addresses].filter(([id]) => members.has(id) || gone.has(id)))
  }
}
