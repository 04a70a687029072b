/**
 * A node that gets a fifth of its CPU time: it is reported, other nodes take over its partitions, and it gets them back
 * when it has recovered. test/unit/store/server/liveness/slow-node-detector.test.ts has the rules of the detection.
 *
 * Mutations caught: a leader hands over to a slow store.
 */
import { expect, test } from 'vitest'
import { checkHealth, expectHealthy } from '../oracles/health-check.ts'
import { StoreCluster } from '../harness/cluster.ts'

test('a starved node is reported and leads nothing, so that requests are fast again; it leads again after its probation', async () => {
  const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions: 8 })
  const { simulation } = cluster
  const client = await cluster.connect()
  await expectHealthy(cluster)
  const [node, host] = [cluster.nodes.get(0)!, simulation.host(cluster.addressOf(0))]
  const leading = (): number => node.status().partitions.leading
  const usual = leading()
  let isStarved = true
  const starve = (): void => {
    if (!isStarved) return
    host.pause()
    simulation.clock.setTimer(80, () => {
      host.resume()
    })
    simulation.clock.setTimer(100, starve)
  }
  const slowestPutMs = async (): Promise<number> => {
    let slowestMs = 0
    for (let key = 0; key < 24; key++) {
      const beganMs = simulation.nowMs
      await simulation.settle(client.put(`key ${key}`, 'value'))
      slowestMs = Math.max(slowestMs, simulation.nowMs - beganMs)
      await simulation.runFor(13)
    }
    return slowestMs
  }
  const until = (condition: () => boolean, limitMs: number): Promise<string> =>
    simulation.run({ untilMs: simulation.nowMs + limitMs, until: condition, everyMs: 10 })

  starve()
  expect(await slowestPutMs()).toBeGreaterThan(40)
  expect(await until(() => leading() === 0, 20_000)).toBe('condition')
  // The client learns the new leaders.
  await slowestPutMs()
  expect(await slowestPutMs()).toBeLessThan(20)
  expect(await until(() => leading() > 0, 40_000), 'it stays a follower').not.toBe('condition')
  await until(() => !host.paused, 1000)
  expect(checkHealth(cluster)).toMatchObject({ state: 'degraded', findings: [{ kind: 'slow', nodes: [node.address] }] })

  isStarved = false
  await expectHealthy(cluster, 10_000)
  expect([leading(), node.status().slow?.state]).toEqual([0, 'probation'])
  expect(await until(() => leading() === usual, 40_000)).toBe('condition')
  expect(node.status().slow).toBeUndefined()
  await cluster.compareData()
})
