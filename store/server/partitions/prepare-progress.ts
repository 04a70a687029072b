/**
 * Tracks for how long the prepares that this node has sent or is serving have made no progress (rule X10).
 *
 * Owns one gauge for each open prepare.
 */

/** Returns the milliseconds for which a call is known to have made no progress. */
export type IdleGauge = () => number

export class PrepareProgress {
  /** By attempt. Invariant: no set is empty. */
  readonly #gauges = new Map<string, Set<IdleGauge>>()

  /** @returns a function to call once, when the prepare ends */
  track(attempt: string, gauge: IdleGauge): () => void {
    const gauges = this.#gauges.get(attempt) ?? new Set()
    this.#gauges.set(attempt, gauges.add(gauge))
    return () => {
      gauges.delete(gauge)
      if (gauges.size === 0) this.#gauges.delete(attempt)
    }
  }

  /** The longest idle time among the open prepares of an attempt, or 0. */
  idleMs(attempt: string): number {
    let idleMs = 0
    for (const gauge of this.#gauges.get(attempt) ?? []) idleMs = Math.max(idleMs, gauge())
    return idleMs
  }
}
