/**
 * Waits until the transactions that may have been acknowledged early are finished (rule X19).
 *
 * Reads and scans wait for locks. This is for the observers that only take a partition's commit index as "now": a watch
 * that starts, the floor of an index query, and a snapshot.
 *
 * Owns nothing between calls.
 */
import type { Clock } from '../../../../membership/environment/index.ts'
import type { Leader } from '../../replication/leader/leader.ts'

/**
 * Returns undefined if none of the leaders has an early part that writes a key which `matters`. Otherwise resolves when
 * their present parts are gone, or after `waitMs`, with the leaders for which that is not certain.
 */
export function earlyFinishes(
  clock: Clock,
  leaders: Iterable<Leader>,
  matters: (key: Uint8Array) => boolean,
  waitMs: number
): Promise<ReadonlySet<Leader>> | undefined {
  const unfinished = new Set<Leader>()
  for (const leader of leaders) if (leader.locks.hasEarly(matters)) unfinished.add(leader)
  if (unfinished.size === 0) return undefined

  return new Promise(resolve => {
    let left = unfinished.size
    const end = (): void => {
      cancelTimer()
      for (const cancel of cancels) cancel()
      resolve(unfinished)
    }
    const cancelTimer = clock.setTimer(waitMs, end)
    const cancels = [...unfinished].map(leader =>
      leader.locks.afterEarly(matters, areFinished => {
        if (areFinished) unfinished.delete(leader)
        if (--left === 0) end()
      })
    )
  })
}
