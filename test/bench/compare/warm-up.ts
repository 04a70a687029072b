/**
 * Decides when a system is warm: it has done enough operations for V8 to optimize their code, and its rate has stopped
 * rising. Either test alone can mislead. The rate has plateaus while the compiler works, and the count is a rule of
 * thumb. Pure.
 */
import { median } from '../samples.ts'
import type { Window } from './contender.ts'

/** The rate is steady if the median of this many windows is hardly above the median of as many before them. */
const COMPARED_WINDOWS = 3
const STEADY_RISE_MAX = 1.05

/** `warm` and `limit reached` are final, so that noise cannot undo them while a system waits for another. */
export type WarmUpState = 'warming' | 'warm' | 'limit reached'

export class WarmUp {
  state: WarmUpState = 'warming'
  elapsedMs = 0
  operations = 0
  readonly #operationsMin: number
  readonly #limitMs: number
  readonly #rates: number[] = []

  constructor(operationsMin: number, limitMs: number) {
    this.#operationsMin = operationsMin
    this.#limitMs = limitMs
  }

  record({ operations, opsPerSecond }: Pick<Window, 'operations' | 'opsPerSecond'>, windowMs: number): void {
    this.elapsedMs += windowMs
    this.operations += operations
    this.#rates.push(opsPerSecond)
    if (this.state !== 'warming') return
    if (this.operations >= this.#operationsMin && this.#isSteady()) this.state = 'warm'
    else if (this.elapsedMs >= this.#limitMs) this.state = 'limit reached'
  }

  #isSteady(): boolean {
    if (this.#rates.length < 2 * COMPARED_WINDOWS) return false
    const earlier = median(this.#rates.slice(-2 * COMPARED_WINDOWS, -COMPARED_WINDOWS))
    const latest = median(this.#rates.slice(-COMPARED_WINDOWS))
    return latest > 0 && latest <= STEADY_RISE_MAX * earlier
  }
}
