/** A process blames no peer for its own pauses (rule S29). All times are virtual. */
import { expect, test, vi } from 'vitest'
import { NodeHealth } from '../../../../store/client/routing/node-health.ts'
import { Subscriptions } from '../../../../store/client/watch/subscriptions.ts'
import { Detours } from '../../../../store/server/liveness/detours.ts'
import type { SimulatedHost } from '../../../../store/testing/world/host.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { ObservedCluster } from '../harness/observed-cluster.ts'

const PAUSES = 8

/** Keeps reads, writes, transactions across partitions, scans, status requests and new watches in flight. */
function startTraffic({ client, cluster }: ObservedCluster): void {
  const { clock, random } = cluster.simulation
  const put = (key: string) => ({ type: 'put', key, value: 'v' }) as const
  const operations = [
    (key: string) => client.get(key),
    (key: string) => client.put(key, 'v'),
    (key: string) => client.batch([key, `${key} a`, `${key} b`].map(put)),
    (key: string) => client.batch([key, `${key} c`].map(put)),
    () => client.keys({ limit: 5 }).all(),
    () => client.nodeStatus(cluster.addressOf(random.below(3))),
    async (key: string) => {
      const watch = await client.watch(key).ready()
      await watch.return()
    }
  ]
  for (const [index, operation] of operations.entries()) {
    void (async () => {
      for (;;) {
        await operation(`key ${index} ${random.below(20)}`)
        await new Promise<void>(resolve => clock.setTimer(random.below(20), resolve))
      }
    })()
  }
}

/** Repeatedly pauses the hosts together, and returns the counts of the timeouts that were blamed on peers. */
async function blameAfterPauses(run: ObservedCluster, hosts: readonly SimulatedHost[]): Promise<object> {
  const { random } = run.cluster.simulation
  const detours = vi.spyOn(Detours.prototype, 'start')
  const failures = vi.spyOn(NodeHealth.prototype, 'failed')
  const streams = vi.spyOn(Subscriptions.prototype, 'broken')
  startTraffic(run)
  for (let pauses = 0; pauses < PAUSES; pauses++) {
    await run.runFor(200 + random.below(400))
    for (const host of hosts) host.pause()
    await run.runFor(300 + random.below(5000))
    for (const host of hosts) host.resume()
  }
  await run.runFor(1000)
  return {
    detours: detours.mock.calls.length,
    silentNodes: failures.mock.calls.length,
    streams: streams.mock.calls.length,
    elections: run.elections.size,
    errors: run.errors
  }
}

const NO_BLAME = { detours: 0, silentNodes: 0, streams: 0, elections: 0, errors: [] }

test.each(seedsToRun(ifExtended(2, 1)))(
  'processes that are paused together, as on one machine, blame no peer, seed %i',
  async seed => {
    const run = await ObservedCluster.start({ seed, network: { latencyMs: 20 } })
    expect(await blameAfterPauses(run, run.cluster.simulation.hosts)).toEqual(NO_BLAME)
  }
)

test.each(seedsToRun(1))('a client that is paused blames no node, seed %i', async seed => {
  const run = await ObservedCluster.start({ seed, network: { latencyMs: 20 } })
  const { simulation, clientHosts } = run.cluster
  expect(await blameAfterPauses(run, [simulation.host(clientHosts[0]!)])).toEqual(NO_BLAME)
})

test('a response that arrives during a pause settles its call, even after the deadline', async () => {
  const run = await ObservedCluster.start({ network: { latencyMs: 20 } }, 0)
  const { simulation, clientHosts } = run.cluster
  const host = simulation.host(clientHosts[0]!)
  const value = run.client.get('probe 0', { deadlineMs: 1000 })
  simulation.clock.setTimer(5, () => host.pause())
  simulation.clock.setTimer(3000, () => host.resume())
  expect(await simulation.settle(value)).toBe('v')
})

test('a client that is paused in every turn still finds out that its leader is unreachable', async () => {
  const run = await ObservedCluster.start({}, 0)
  const { simulation, clientHosts } = run.cluster
  const host = simulation.host(clientHosts[0]!)
  simulation.network.faults.partition([run.node(0).address], clientHosts)
  run.every(600, () => {
    host.resume()
    simulation.clock.setTimer(0, () => host.pause())
  })
  expect(await run.slowestMs(key => run.client.get(key))).toBeLessThan(6000)
})
