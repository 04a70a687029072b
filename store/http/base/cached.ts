/**
 * Shares one result among all requests within a short time, so that the load on the cluster does not grow with the
 * number of open dashboards.
 *
 * Owns: the cached result.
 */
import type { Clock } from '../../../membership/environment/index.ts'

/** Returns a function that calls `load` at most once per `freshMs`, and never while an earlier call is in flight. */
export function cached<T>(clock: Pick<Clock, 'now'>, freshMs: number, load: () => Promise<T>): () => Promise<T> {
  let last: Promise<T> | undefined
  let staleAt = -Infinity
  return () => {
    const now = clock.now()
    if (last !== undefined && now < staleAt) return last
    staleAt = Infinity
    last = load()
    last.then(
      () => (staleAt = now + freshMs),
      () => (last = undefined)
    )
    return last
  }
}
