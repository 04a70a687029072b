/**
 * A node closes while others have crashed or are closing too. It must not wait for partitions that no store can take
 * over.
 *
 * Mutations caught: leadership is transferred to a store that has just crashed; a store keeps waiting after its last
 * possible successor has gone.
 */
import { expect, test } from 'vitest'
import { StoreCluster } from '../harness/cluster.ts'

/** A leadership transfer takes a few messages of about a millisecond each. */
const CLOSE_MS_MAX = 50

const GONE: readonly (readonly [string, 'before' | 'meanwhile', (cluster: StoreCluster) => unknown])[] = [
  [
    'crashed a moment ago',
    'before',
    cluster => {
      cluster.crash(1)
    }
  ],
  [
    'crashes',
    'meanwhile',
    cluster => {
      cluster.crash(1)
    }
  ],
  ['closes, too', 'meanwhile', cluster => cluster.nodes.get(1)!.close()]
]

for (const [how, when, goes] of GONE) {
  for (const size of [2, 3]) {
    test(`a node of ${size} closes at once while another one ${how}`, async () => {
      const cluster = await StoreCluster.formed({ seed: 2, size, partitions: 16 })
      const { simulation, nodes } = cluster
      await cluster.rest()
      if (when === 'before') goes(cluster)
      const startedMs = simulation.nowMs
      const closed = nodes.get(0)!.close()
      await simulation.runFor(1)
      if (when === 'meanwhile') goes(cluster)
      await simulation.settle(closed)
      expect(simulation.nowMs - startedMs).toBeLessThan(CLOSE_MS_MAX)
    })
  }
}
