/**
 * Joins along the spanning tree (rule M18): what they cost, and that they finish whatever happens to the root or an
 * inner node. The harness checks the invariants of consensus throughout.
 */
import { expect, test } from 'vitest'
import type { BroadcasterFactory } from '../../../membership/dissemination/broadcaster.ts'
import { GossipBroadcaster } from '../../../membership/dissemination/gossip.ts'
import { spanningTree } from '../../../membership/dissemination/spanning-tree.ts'
import { LAN } from '../../../membership/model/options.ts'
import { View } from '../../../membership/model/view.ts'
import { seedsToRun } from '../../effort.ts'
import { extendedTest } from '../../extended.ts'
import { addressOf, MembershipCluster } from './harness.ts'

/** A broadcaster plugin that knows nothing of the tree. */
const alwaysGossip: BroadcasterFactory = (view, tuning, send) =>
  new GossipBroadcaster(view, tuning.gossipWindowMs, send)

/** Forms a cluster whose members report each alert or consensus message just before they handle it. */
async function formed(seed: number, size: number, gossips: (address: string) => boolean = () => false) {
  const cluster = new MembershipCluster({ seed })
  const traffic = { count: 0, deaf: '', onMessage: (_to: string): void => {} }
  for (let index = 0; index < size; index++) {
    const address = addressOf(index)
    const tampering: Parameters<MembershipCluster['start']>[3] = {
      incoming: message => {
        if (message.kind !== 'alerts' && message.kind !== 'consensus') return message
        traffic.count++
        traffic.onMessage(address)
        return address === traffic.deaf && message.kind === 'alerts' ? undefined : message
      }
    }
    const options = index === 0 ? { found: true, expect: size } : {}
    cluster.start(address, options, false, tampering, gossips(address) ? { broadcaster: alwaysGossip } : {})
  }
  await cluster.converge(size)
  await cluster.simulation.runFor(2000)
  const { configuration, self } = cluster.live[0]!.membership
  const view = new View(configuration, self, LAN.ringCount)
  const nodes = [...spanningTree(view)].map(([id, node]) => ({ ...node, address: view.member(id)!.address }))
  expect(nodes[0]!.size).toBe(size)
  const places = {
    root: nodes[0]!.address,
    inner: nodes.slice(1).find(node => node.size > 1)!.address,
    leaf: nodes.at(-1)!.address
  }
  traffic.count = 0
  const join = (count: number): void => {
    for (let index = size; index < size + count; index++) cluster.start(addressOf(index), { seeds: [places.leaf] })
  }
  return { cluster, traffic, places, join, epoch: cluster.epoch }
}

test.each(seedsToRun(2))('seed %i: 20 join 100 in one view change, with 7 messages per member', async seed => {
  const { cluster, traffic, join, epoch } = await formed(seed, 100)
  join(20)
  expect(await cluster.converge()).toBeLessThan(5 * LAN.batchWindowMs)
  await cluster.simulation.runFor(5000)
  expect(cluster.epoch - epoch).toBe(1)
  expect(traffic.count).toBeLessThanOrEqual(7 * 100)
  cluster.finish()
})

const SIZE = 26
const JOINERS = 3
const FAULTS = {
  crashes: (cluster: MembershipCluster, address: string) => cluster.crash(address),
  'loses power': (cluster: MembershipCluster, address: string) => cluster.crash(address, true),
  stalls: ({ simulation }: MembershipCluster, address: string) => {
    simulation.host(address).pause()
    simulation.schedule(simulation.random.between(200, 4000), undefined, () => simulation.host(address).resume())
  }
}

for (const place of ['root', 'inner'] as const) {
  for (const [fault, inject] of Object.entries(FAULTS)) {
    const testOfFault = place === 'root' && fault === 'loses power' ? test : extendedTest
    testOfFault.each(seedsToRun(1))(
      `seed %i: a join finishes if the ${place} node ${fault} at any step`,
      async seed => {
        const rehearsal = await formed(seed, SIZE)
        const steps = [0]
        let wasVictim = false
        // A step begins whenever messages start or stop arriving at the victim.
        rehearsal.traffic.onMessage = to => {
          const isVictim = to === rehearsal.places[place]
          if (isVictim !== wasVictim) steps.push(rehearsal.traffic.count)
          wasVictim = isVictim
        }
        rehearsal.join(JOINERS)
        await rehearsal.cluster.converge()
        expect(steps.length).toBeGreaterThan(4)
        for (const step of steps) {
          const { cluster, traffic, places, join, epoch } = await formed(seed, SIZE)
          const { simulation } = cluster
          const strike = (): unknown => simulation.schedule(0, undefined, () => inject(cluster, places[place]))
          traffic.onMessage = () => traffic.count === step && strike()
          if (step === 0) strike()
          join(JOINERS)
          await simulation.run({ until: () => traffic.count >= step, everyMs: 0 })
          await simulation.runFor(1)
          await cluster.converge(SIZE + JOINERS - (fault === 'stalls' ? 0 : 1), 15_000)
          expect(cluster.epoch - epoch, `step ${step}`).toBeLessThanOrEqual(fault === 'stalls' ? 3 : 2)
          cluster.finish()
        }
      }
    )
  }
}

test.each(['root', 'inner', 'leaf', 'every other'] as const)(
  'plain gossip on the %s node delays no join',
  async place => {
    for (const seed of seedsToRun(2)) {
      const { places } = await formed(seed, SIZE)
      const gossips = (address: string): boolean =>
        place === 'every other' ? /[02468]:/.test(address) : address === places[place]
      const { cluster, join, epoch, ...mixed } = await formed(seed, SIZE, gossips)
      if (place !== 'every other') expect(mixed.places).toEqual(places)
      join(JOINERS)
      expect(await cluster.converge(), `seed ${seed}`).toBeLessThan(10 * LAN.batchWindowMs)
      expect(cluster.epoch - epoch).toBe(1)
      cluster.finish()
    }
  }
)

test('a root that responds to probes but drops all reports delays a join only until gossip takes over', async () => {
  const { cluster, traffic, places, join, epoch } = await formed(1, SIZE)
  traffic.deaf = places.root
  join(JOINERS)
  expect(await cluster.converge()).toBeLessThan(50 * LAN.batchWindowMs)
  expect(cluster.epoch - epoch).toBe(1)
  cluster.finish()
})

test.each([
  { size: 3, lagMs: 300 },
  { size: 8, lagMs: 300 }
])('joiners that reach $size members $lagMs ms apart enter in one view change', async ({ size, lagMs }) => {
  const cluster = await MembershipCluster.formed({ seed: 1, size, idleMs: 2000 })
  const { epoch } = cluster
  cluster.start(addressOf(size))
  await cluster.simulation.runFor(lagMs)
  cluster.start(addressOf(size + 1))
  await cluster.converge()
  expect(cluster.epoch - epoch).toBe(1)
})
