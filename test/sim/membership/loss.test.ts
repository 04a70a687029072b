/** The default failure detector in whole clusters: packet loss removes no member, and crashes are detected quickly. */
import { describe, expect, test } from 'vitest'
import { seedsToRun } from '../../effort.ts'
import { addressOf, MembershipCluster } from './harness.ts'

describe('loss and crashes (section 6, rules M5 and M10)', () => {
  // Three members is the worst case, because two observers can remove the third by themselves.
  for (const [size, loss, minutes] of [
    [3, 5, 60],
    [10, 10, 5],
    [30, 10, 2]
  ] as const) {
    test(`${loss} % loss everywhere removes none of ${size} in ${minutes} minutes`, async () => {
      for (const seed of seedsToRun(1)) {
        const cluster = new MembershipCluster({ seed })
        await cluster.form(size)
        cluster.simulation.network.faults.setEverywhere({ lossProbability: loss / 100 })
        await cluster.simulation.runFor(minutes * 60_000)
        expect(cluster.epoch).toBe(2)
        cluster.finish()
      }
    })
  }

  test('the survivors agree on one crash among three within a second, in the median', async () => {
    const took: number[] = []
    for (const seed of seedsToRun(21)) {
      const cluster = await MembershipCluster.formed({ seed, size: 3, idleMs: 5000 + (seed % 22) * 47 })
      cluster.crash(addressOf(seed % 3))
      took.push(await cluster.converge(2))
      cluster.finish()
    }
    const median = took.sort((a, b) => a - b)[Math.floor(took.length / 2)]
    expect(median).toBeLessThan(1000)
  })
})
