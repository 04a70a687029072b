/** The times in the explanation of a view change are on the node's clock, which includes its stalls. */
import { expect, test } from 'vitest'
import { StoreCluster } from '../harness/cluster.ts'

test('a stall makes neither an earlier nor a later view change look older', async () => {
  const cluster = await StoreCluster.formed({ seed: 1, size: 1, replicas: 1, partitions: 2 })
  const { simulation } = cluster
  const node = cluster.nodes.get(0)!
  const host = simulation.host(node.address)
  const { clock } = host.environment
  cluster.start(1)
  await simulation.settle(cluster.starts.get(1)!)
  const changes: { epoch: number; fromMs: number; toMs: number }[] = []
  for (const colour of ['red', 'green', 'blue']) {
    const fromMs = clock.now()
    await simulation.settle(node.update({ tags: { colour } }))
    changes.push({ epoch: node.status().epoch, fromMs, toMs: clock.now() })
    host.pause()
    await simulation.runFor(5000)
    host.resume()
    await simulation.runFor(2000)
  }
  expect(node.status().membershipMetrics!.counters.lateMs).toBeGreaterThan(5000)
  for (const { epoch, fromMs, toMs } of changes) {
    const { firstAlertAtMs, proposedAtMs, decidedAtMs } = node.membership.explain(epoch)!
    const times = [fromMs, firstAlertAtMs!, proposedAtMs!, decidedAtMs, toMs].map(Math.round)
    expect(times).toEqual(times.toSorted((a, b) => a - b))
  }
})
