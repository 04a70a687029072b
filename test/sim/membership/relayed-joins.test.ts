/** A process joins beside one broken link, and the member that it cannot reach keeps its veto (rule M22). */
import { describe, expect, test } from 'vitest'
import { seedsToRun } from '../../effort.ts'
import { ifExtended } from '../../extended.ts'
import type { Tampering } from '../store/scenarios/tampering.ts'
import { addressOf } from './harness.ts'
import { LinkCluster } from './link-cluster.ts'

/** The join becomes overdue, the blocker probes in vain, and a ballot decides. */
const RELAYED_MS = 8000

function formed(seed: number, size: number, voters?: number): Promise<LinkCluster> {
  const cluster = new LinkCluster(seed, voters)
  cluster.relaysJoins = true
  return cluster.formOf(size)
}

/** The ways to break the link between nodes 0 and 1. */
const BREAKS: Record<string, (cluster: LinkCluster) => void> = {
  'both ways': cluster => cluster.sever([0], [1]),
  'from the joiner': ({ simulation }) => simulation.network.faults.block([addressOf(0)], [addressOf(1)]),
  'to the joiner': ({ simulation }) => simulation.network.faults.block([addressOf(1)], [addressOf(0)]),
  'without loss': ({ simulation }) => simulation.network.faults.setCut(addressOf(0), addressOf(1), true)
}

/** The ways in which a node comes to join again. */
const RETURNS: Record<string, (cluster: LinkCluster, index: number) => Promise<void>> = {
  kill: async (cluster, index) => {
    cluster.crash(addressOf(index))
    cluster.launch(index)
    await cluster.simulation.runFor(0)
  },
  close: async (cluster, index) => {
    // Among three, the call times out: it waits to hear that both others know of the removal (rule M9).
    await cluster.simulation.settle(Promise.allSettled([cluster.at(index).membership.leave()]))
    expect(cluster.addresses).not.toContain(addressOf(index))
    cluster.crash(addressOf(index))
    cluster.launch(index)
  },
  pause: async (cluster, index) => {
    const host = cluster.simulation.host(addressOf(index))
    host.pause()
    await cluster.until(() => !cluster.addresses.includes(addressOf(index)))
    host.resume()
  }
}

describe.each([3, 4, 5, 6, 7, 8, 9, 10, 11])('beside a broken link among %i members', size => {
  const links = Object.keys(BREAKS).filter((_, index) => size === 5 || index === size % 4)

  test.each(links)('each end returns after a kill, a close and a pause: broken %s', async link => {
    const cluster = await formed(size, size)
    BREAKS[link]!(cluster)
    await cluster.simulation.runFor(10_000)
    for (const [turn, comeBack] of Object.values(RETURNS).entries()) {
      const index = (size + turn) % 2
      const others = cluster.live.filter(process => process !== cluster.at(index))
      const ids = others.map(({ membership }) => membership.self.id)
      await comeBack(cluster, index)
      await cluster.converge(size, 2 * RELAYED_MS)
      // By then, the two ends have reported each other.
      await cluster.expectCalm(15_000)
      expect(others.map(({ membership }) => membership.self.id)).toEqual(ids)
    }
  })
})

test.each([3, 4, 9])('both ends of a broken link among %i members restart at once', async size => {
  const cluster = await formed(1, size)
  cluster.sever([0], [1])
  await cluster.simulation.runFor(10_000)
  for (const index of [0, 1]) cluster.crash(addressOf(index))
  for (const index of [0, 1]) cluster.launch(index)
  await cluster.converge(size, 30_000)
  await cluster.expectCalm()
})

test.each([
  { size: 2, voters: 3, blocker: 1 },
  { size: 5, voters: 3, blocker: 1 },
  { size: 5, voters: 3, blocker: 4 },
  { size: 3, voters: 1, blocker: 2 }
])('a new node joins $size members with $voters voters beside node $blocker', async ({ size, voters, blocker }) => {
  const cluster = await formed(1, size, voters)
  cluster.sever([size], [blocker])
  cluster.launch(size)
  await cluster.converge(size + 1, RELAYED_MS)
  await cluster.expectCalm()
})

test('a sole voter admits no voter that it cannot reach', async () => {
  const cluster = await formed(1, 3, 1)
  cluster.sever([3], [0])
  cluster.launch(3, { role: 'voter' })
  await cluster.expectCalm(20_000)
})

test('nothing is relayed unless the fold allows it', async () => {
  const cluster = await new LinkCluster(1).formOf(4)
  cluster.sever([4], [1])
  cluster.launch(4)
  await cluster.expectCalm(20_000)
  for (const { membership } of cluster.live) expect(membership.counters.messagesSent['join-relay']).toBe(0)
})

test('a joiner that dies before a late consent arrives is not admitted', async () => {
  const cluster = await formed(1, 4)
  cluster.sever([4], [1])
  cluster.launch(4)
  cluster.simulation.network.faults.setEgress(addressOf(1), { latencyMs: 100 })
  await cluster.until(() => cluster.at(1).membership.counters.messagesSent['join-consent'] > 0)
  cluster.crash(addressOf(4))
  await cluster.expectCalm(10_000)
})

describe.each([3, 5, 8])('among %i members', size => {
  test.each([0, 1500, 4000, 20_000])(
    'a member accepts one of two joiners that it cannot reach, %i ms apart',
    async ms => {
      const cluster = await formed(size, size)
      const { epoch } = cluster
      cluster.sever([size, size + 1], [1])
      cluster.launch(size)
      await cluster.simulation.runFor(ms)
      cluster.launch(size + 1)
      await cluster.simulation.runFor(40_000)
      expect([cluster.epoch, cluster.addresses.length]).toEqual([epoch + 1, size + 1])
      cluster.finish()
    }
  )

  test('a joiner that cannot reach two members stays out', async () => {
    const cluster = await formed(size, size)
    cluster.sever([size], [1, 2])
    cluster.launch(size)
    await cluster.expectCalm(30_000)
  })

  test('of two joiners that cannot reach each other or one member each, only one is admitted', async () => {
    const cluster = await formed(size, size)
    const { epoch } = cluster
    cluster.sever([size], [1, size + 1])
    cluster.sever([size + 1], [2])
    for (const index of [size, size + 1]) cluster.launch(index)
    await cluster.simulation.runFor(40_000)
    expect([cluster.epoch, cluster.addresses.length]).toEqual([epoch + 1, size + 1])
    cluster.finish()
  })
})

describe.each([
  { end: 'the joiner', index: 5 },
  { end: 'the consenting member', index: 1 }
])('a second link that breaks at $end during the join', ({ index }) => {
  test.each([500, 2000, 2750, 3500])('removes at most that node, once: after %i ms', async ms => {
    const cluster = await formed(ms, 5)
    const { epoch } = cluster
    const others = cluster.live.filter(({ address }) => address !== addressOf(index))
    cluster.sever([5], [1])
    cluster.launch(5, { joinTimeoutMs: 600_000 })
    await cluster.simulation.runFor(ms)
    cluster.sever([index], [2])
    await cluster.simulation.runFor(60_000)
    expect(cluster.epoch).toBeLessThanOrEqual(epoch + 2)
    expect(others.map(({ removals }) => removals)).toEqual(others.map(() => 0))
    cluster.finish()
  })
})

test.each([6, 9])('a zone that a partial partition of %i members removes stays out until the repair', async size => {
  const cluster = await formed(1, size)
  const updates = cluster.live.map(({ membership }, index) => membership.update({ zone: `zone ${index % 3}` }))
  await cluster.simulation.settle(Promise.all(updates))
  const zone = (rank: number): number[] => Array.from({ length: size / 3 }, (_, index) => 3 * index + rank)
  cluster.sever(zone(1), zone(2))
  await cluster.until(() => cluster.addresses.length === size - size / 3)
  await cluster.expectCalm()
  cluster.simulation.network.faults.heal()
  await cluster.converge()
})

test('a flaky member repeats a report that the others lack when they relay the request', async () => {
  const cluster = await formed(1, 3)
  let isLossy = true
  // The member gets no reports from the others, so it cannot propose the join itself.
  const flaky: Tampering = {
    incoming: message => (message.kind === 'alerts' ? undefined : message),
    outgoing: message => (isLossy && message.kind === 'alerts' ? undefined : message)
  }
  cluster.launch(3, {}, flaky)
  await cluster.converge(4)
  cluster.launch(4)
  // Its regular retransmissions follow after 1, 3 and 7 s.
  await cluster.simulation.runFor(3500)
  expect(cluster.addresses).toHaveLength(4)
  isLossy = false
  await cluster.until(() => cluster.addresses.length === 5, 3000)
})

/**
 * The model is the graph of broken links. It changes only at nodes that are down, so every broken link between members
 * is the result of a join. No member may ever have two, and none may be removed without having been stopped.
 */
test.each(seedsToRun(ifExtended(8, 1)))('random links and restarts follow the model, seed %i', async seed => {
  const size = 5 + (seed % 5)
  const cluster = await formed(seed, size)
  const { simulation } = cluster
  const { random, network } = simulation
  const nodes = Array.from({ length: size }, (_, index) => index)
  const broken = nodes.map(() => new Set<number>())
  const members = (): number[] => nodes.filter(index => cluster.addresses.includes(addressOf(index)))
  const unreachable = (index: number): number[] => members().filter(other => broken[index]!.has(other))
  const mustJoin = (index: number): boolean => {
    const [blocker, ...others] = unreachable(index)
    const hasWitness = members().some(member => member !== blocker && unreachable(member).length === 0)
    return hasWitness && others.length === 0 && (blocker === undefined || unreachable(blocker).length === 0)
  }
  const setLink = (from: number, to: number, blocked: boolean): void =>
    network.faults.setLink(addressOf(from), addressOf(to), blocked ? { blocked } : {})
  /** Node 0 keeps its links, so that the members stay connected. */
  const rewire = (index: number): void => {
    for (const other of nodes.filter(other => other !== 0 && other !== index)) {
      const isBroken = random.below(size) < 1
      const direction = random.below(3)
      setLink(index, other, isBroken && direction !== 0)
      setLink(other, index, isBroken && direction !== 1)
      broken[index]![isBroken ? 'add' : 'delete'](other)
      broken[other]![isBroken ? 'add' : 'delete'](index)
    }
  }
  for (let round = 0; round < 6; round++) {
    const waiting = nodes.filter(index => !members().includes(index))
    // With fewer than five members, the ends of a broken link would lose contact with a majority.
    const candidates = members().filter(index => index !== 0 && members().length >= 5)
    const victims = candidates.length === 0 ? [] : [candidates[random.below(candidates.length)]!]
    await cluster.kill(...victims, ...waiting)
    const { epoch } = cluster
    const down = [...victims, ...waiting]
    down.forEach(rewire)
    for (const index of down) {
      cluster.launch(index, { joinTimeoutMs: 600_000 })
      // Joiners that every member reaches may share a cut, whatever their links to each other.
      const isDirect = unreachable(index).length === 0
      if (isDirect) await cluster.until(() => members().includes(index) || unreachable(index).length > 0)
      else await simulation.runFor(random.below(2) * random.below(3000))
    }
    await simulation.runFor(down.length * RELAYED_MS + 15_000)
    const later = [...cluster.history].filter(([number]) => number >= epoch).sort(([a], [b]) => a - b)
    const sizes = later.map(([, { configuration }]) => configuration.members.length)
    expect(new Set(sizes).size, 'every view change is a join').toBe(sizes.length)
    expect(sizes, 'every view change is a join').toEqual(sizes.toSorted((a, b) => a - b))
    expect(members().filter(index => unreachable(index).length > 1)).toEqual([])
    expect(nodes.filter(index => !members().includes(index) && mustJoin(index))).toEqual([])
  }
  cluster.finish()
})
