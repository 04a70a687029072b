/**
 * Joins under each kind of fault, including the known failures of Rapid's Java implementation (Suresh et al., ATC '18,
 * section 4.1; rules M3, M6, M8 and M12).
 *
 * Mutations caught: a joiner responds to two clusters at once, or never responds to a second cluster; a response from
 * another cluster's member counts for a joiner; observers are not contacted again on a retry; every attempt uses the
 * same seeds; a seed function is called only once. A member gets a lost configuration either when it retries or when it
 * is probed. Removing both paths fails eight tests, and removing one fails none.
 */
import { describe, expect, test } from 'vitest'
import type { MembershipMessage } from '../../../membership/protocol/messages.ts'
import type { MembershipOptions } from '../../../membership/model/options.ts'
import { HAS_USUAL_SEEDS, seedsToRun } from '../../effort.ts'
import { extendedTest, ifExtended } from '../../extended.ts'
import { addressOf, MembershipCluster, type Process } from './harness.ts'
import type { Tampering } from '../store/scenarios/tampering.ts'
import { WIRE_VERSIONS } from '../../../membership/base/versions.ts'

/** An upper bound for a join without loss: request, probe, alert batch, quiet window and votes. */
const JOIN_MS = 1500

/** A cluster that has been idle for a while. */
const formed = (size: number, seed: number, options?: Partial<MembershipOptions>): Promise<MembershipCluster> =>
  MembershipCluster.formed({ seed, size, idleMs: 1500 }, options)

const addressesOf = ({ membership }: Process): string[] =>
  membership.configuration.members.map(({ address }) => address).sort()

/** Drops the first message of a kind that arrives. */
function dropFirst(...kinds: MembershipMessage['kind'][]): Tampering & { readonly lost: string[] } {
  const lost: string[] = []
  return {
    lost,
    incoming: message => {
      if (!kinds.includes(message.kind) || lost.includes(message.kind)) return message
      lost.push(message.kind)
      return undefined
    }
  }
}

describe('seeds', () => {
  test('one reachable seed is enough when the others are down, silent or partitioned', async () => {
    for (const seed of seedsToRun(5)) {
      const cluster = await formed(5, seed)
      const [down, silent, walled] = [addressOf(20), addressOf(21), addressOf(22)]
      cluster.simulation.host(silent).restart()
      cluster.simulation.host(silent).crash({ silent: true })
      cluster.simulation.network.faults.setIngress(walled, { blocked: true })
      const joiner = cluster.start(addressOf(5), { seeds: [down, silent, walled, addressOf(3)] })
      expect(await cluster.converge(6)).toBeLessThan(JOIN_MS)
      expect(joiner.membership.configuration.epoch).toBe(3)
      cluster.finish()
    }
  })

  test('finds the only live seed at the end of a list of thirty', async () => {
    const cluster = await formed(3, 1)
    cluster.start(addressOf(5), {
      seeds: [...Array.from({ length: 29 }, (_, index) => addressOf(30 + index)), addressOf(1)]
    })
    expect(await cluster.converge(4)).toBeLessThan(20_000)
    cluster.finish()
  })

  test('joins once a seed function starts returning working seeds', async () => {
    const cluster = await formed(3, 1)
    let calls = 0
    const seeds = async (): Promise<string[]> => {
      calls++
      if (calls === 2) throw new Error('no answer from the name server')
      return calls < 3 ? [addressOf(40)] : [addressOf(2)]
    }
    const joiner = cluster.start(addressOf(5), { seeds })
    await cluster.simulation.runFor(500)
    expect(joiner.membership.status).toBe('joining')
    await cluster.converge(4, 15_000)
    await cluster.simulation.settle(joiner.started)
    const callsUntilJoined = calls
    await cluster.simulation.runFor(5000)
    expect([calls, calls <= 4]).toEqual([callsUntilJoined, true])
    cluster.finish()
  })
})

describe('lost responses are sent again', () => {
  for (const kinds of [
    ['join-observers'],
    ['snapshot'],
    ['admitted'],
    ['snapshot', 'admitted'],
    ['join-observers', 'probe', 'snapshot']
  ] as const) {
    test(`the first ${kinds.join(', the first ')} is lost on the way to the joiner`, async () => {
      for (const seed of seedsToRun(5)) {
        const cluster = await formed(5, seed)
        const tampering = dropFirst(...kinds)
        const joiner = cluster.start(addressOf(5), {}, false, tampering)
        await cluster.converge(6, 4000)
        expect(tampering.lost.length).toBeGreaterThan(0)
        // One cut, with the joiner's original ID.
        expect(cluster.epoch).toBe(3)
        expect(joiner.removals).toBe(0)
        cluster.finish()
      }
    })
  }

  test('the first response from the formation gate is lost', async () => {
    for (const seed of seedsToRun(5)) {
      const cluster = new MembershipCluster({ seed })
      cluster.start(addressOf(0), { found: true, expect: 4 })
      const tamperings = [1, 2, 3].map(index => {
        const tampering = dropFirst('join-held', 'snapshot')
        cluster.start(addressOf(index), { seeds: [addressOf(0)] }, false, tampering)
        return tampering
      })
      await cluster.converge(4, 5000)
      expect(tamperings.flatMap(({ lost }) => lost)).toContain('join-held')
      expect(cluster.epoch).toBe(2)
      cluster.finish()
    }
  })

  test('every response in the first second is lost', async () => {
    for (const seed of seedsToRun(5)) {
      const cluster = await formed(5, seed)
      const fromMs = cluster.simulation.nowMs + 1000
      cluster.start(addressOf(5), {}, false, {
        incoming: message => (cluster.simulation.nowMs < fromMs ? undefined : message)
      })
      await cluster.converge(6, 6000)
      cluster.finish()
    }
  })
})

test.each([2, 3, 6, 9])('M6: a joiner waits until each of %i members can reach it', async size => {
  for (const seed of seedsToRun(2)) {
    const cluster = await formed(size, seed)
    const { epoch, simulation } = cluster
    simulation.network.faults.partition([addressOf(size)], [addressOf(size - 1)])
    cluster.start(addressOf(size), { joinTimeoutMs: 3_600_000 })
    await simulation.runFor(30_000)
    expect(cluster.epoch).toBe(epoch)
    simulation.network.faults.heal()
    await cluster.converge(size + 1)
    cluster.finish()
  }
})

describe('joiners that change during the join', () => {
  test('a joiner that restarts at any point of its join is admitted under its new ID', async () => {
    for (const seed of seedsToRun(20)) {
      const cluster = await formed(5, seed)
      const first = cluster.start(addressOf(5))
      await cluster.simulation.runFor((seed % 21) * 30)
      cluster.crash(addressOf(5))
      const second = cluster.start(addressOf(5))
      await cluster.converge(6, 10_000)
      const member = second.membership.configuration.members.find(({ address }) => address === addressOf(5))!
      expect(member).toEqual(second.membership.self)
      expect(member.id).not.toBe(first.membership.self.id)
      expect(member.incarnation).toBe(2)
      cluster.finish()
    }
  })

  test('a joiner that crashes at any point of its join is removed as quickly as any member', async () => {
    let admitted = 0
    for (const seed of seedsToRun(ifExtended(5, 2))) {
      for (let aliveMs = 100; aliveMs <= 500; aliveMs += 50) {
        const cluster = await formed(seed % 2 === 0 ? 5 : 12, seed)
        const size = cluster.processes.size
        cluster.start(addressOf(20))
        await cluster.simulation.runFor(aliveMs)
        cluster.crash(addressOf(20))
        // An observer may already have reported it, so it can be admitted after its crash.
        const isMember = (): boolean =>
          cluster.live.some(({ membership }) => membership.configuration.members.length > size)
        if (
          (await cluster.simulation.run({ untilMs: cluster.simulation.nowMs + 1000, until: isMember, everyMs: 5 })) !==
          'condition'
        )
          continue
        admitted++
        expect(await cluster.converge(size)).toBeLessThan(1200)
        cluster.finish()
      }
    }
    if (HAS_USUAL_SEEDS) expect(admitted).toBeGreaterThan(3)
  })

  test('a new process with another store takes over an address', async () => {
    for (const seed of seedsToRun(10)) {
      for (const silent of [false, true]) {
        const cluster = await formed(5, seed)
        cluster.crash(addressOf(2), silent)
        await cluster.simulation.runFor((seed % 11) * 40)
        const heir = cluster.start(addressOf(2), { storeId: 'another store' as never })
        await cluster.converge(5, 15_000)
        const there = cluster.live[0]!.membership.configuration.members.filter(
          ({ address }) => address === addressOf(2)
        )
        expect(there).toEqual([heir.membership.self])
        expect(cluster.epoch).toBeLessThanOrEqual(4)
        cluster.finish()
      }
    }
  })

  test('a store starts at a new address while its former process is still a member', async () => {
    for (const seed of seedsToRun(10)) {
      const cluster = await formed(5, seed)
      const { storeId } = cluster.processes.get(addressOf(2))!.membership.self
      cluster.crash(addressOf(2), true)
      const heir = cluster.start(addressOf(9), { storeId, incarnation: 2 })
      await cluster.converge(5, 15_000)
      expect(cluster.live[0]!.membership.configuration.members.filter(member => member.storeId === storeId)).toEqual([
        heir.membership.self
      ])
      cluster.finish()
    }
  })
})

describe('other clusters', () => {
  /** Two clusters of four on one network, with their bootstrap options. */
  async function twoClusters(
    seed: number,
    a: Partial<MembershipOptions>,
    b: Partial<MembershipOptions>
  ): Promise<[MembershipCluster, MembershipCluster]> {
    const first = new MembershipCluster({ seed })
    const second = new MembershipCluster(first.simulation)
    for (let index = 0; index < 4; index++) {
      first.start(addressOf(index), { seeds: [addressOf(0)], ...a, ...(index === 0 ? { found: true, expect: 4 } : {}) })
      second.start(addressOf(20 + index), {
        seeds: [addressOf(20)],
        ...b,
        ...(index === 0 ? { found: true, expect: 4 } : {})
      })
    }
    await first.converge(4)
    await second.converge(4)
    await first.simulation.runFor(1500)
    return [first, second]
  }

  const undisturbed = (cluster: MembershipCluster, addresses: readonly string[]): void => {
    for (const process of cluster.live) expect(addressesOf(process)).toEqual([...addresses].sort())
    cluster.finish()
  }

  test('two clusters of different names: a member of one takes the address of a dead member of the other', async () => {
    for (const seed of seedsToRun(5)) {
      const [first, second] = await twoClusters(seed, { clusterName: 'first' }, { clusterName: 'second' })
      first.crash(addressOf(3))
      second.start(addressOf(3), { clusterName: 'second', seeds: [addressOf(20)] })
      await first.converge(3, 15_000)
      await second.converge(5, 15_000)
      await first.simulation.runFor(10_000)
      undisturbed(first, [0, 1, 2].map(addressOf))
      undisturbed(second, [3, 20, 21, 22, 23].map(addressOf))
    }
  })

  test("a joiner with another cluster name is refused and told this cluster's name", async () => {
    const [first, second] = await twoClusters(1, { clusterName: 'first' }, { clusterName: 'second' })
    const joiner = second.start(addressOf(9), { clusterName: 'second', seeds: [addressOf(1)] })
    await expect(first.simulation.settle(joiner.started)).rejects.toThrow(/named first, not second/)
    second.crash(addressOf(9))
    undisturbed(first, [0, 1, 2, 3].map(addressOf))
    undisturbed(second, [20, 21, 22, 23].map(addressOf))
  })

  test('two processes that bootstrap the same name independently create two clusters that do not mix', async () => {
    for (const seed of seedsToRun(5)) {
      const [first, second] = await twoClusters(seed, {}, {})
      expect(first.live[0]!.membership.configuration.clusterId).not.toBe(
        second.live[0]!.membership.configuration.clusterId
      )
      first.crash(addressOf(3))
      second.start(addressOf(3), { seeds: [addressOf(21)] })
      await first.converge(3, 15_000)
      await second.converge(5, 15_000)
      await first.simulation.runFor(10_000)
      undisturbed(first, [0, 1, 2].map(addressOf))
      undisturbed(second, [3, 20, 21, 22, 23].map(addressOf))
    }
  })

  test('a joiner with seeds in two clusters of the same name joins exactly one', async () => {
    for (const seed of seedsToRun(10)) {
      const [first, second] = await twoClusters(seed, {}, {})
      const joiner = first.start(addressOf(9), { seeds: [addressOf(1), addressOf(21), addressOf(2), addressOf(22)] })
      second.processes.set(addressOf(9), joiner)
      await first.simulation.settle(joiner.started, 10_000)
      await first.simulation.runFor(10_000)
      const sizes = [first, second].map(
        cluster => cluster.live.find(process => process !== joiner)!.membership.configuration.members.length
      )
      expect([...sizes].sort()).toEqual([4, 5])
      const [home, other] = sizes[0] === 5 ? [first, second] : [second, first]
      other.processes.delete(addressOf(9))
      expect(home.converged(5)).toBe(true)
      expect(other.converged(4)).toBe(true)
    }
  })

  test('a joiner held at the gates of two clusters of the same name is admitted by exactly one', async () => {
    for (const seed of seedsToRun(10)) {
      const first = new MembershipCluster({ seed })
      const second = new MembershipCluster(first.simulation)
      const options = { found: true, expect: 2, seeds: [] }
      const founders = [first.start(addressOf(0), options), second.start(addressOf(20), options)]
      await first.simulation.runFor(1500)
      const joiner = first.start(addressOf(9), { seeds: [addressOf(0), addressOf(20)] })
      await first.simulation.settle(joiner.started, 10_000)
      await first.simulation.runFor(10_000)
      const sizes = founders.map(({ membership }) => membership.configuration.members.length)
      expect(sizes.sort()).toEqual([1, 2])
    }
  })

  test('a joiner whose cluster dies while it is held joins the next cluster of that name', async () => {
    for (const seed of seedsToRun(5)) {
      const cluster = new MembershipCluster({ seed })
      cluster.start(addressOf(0), { found: true, expect: 2, seeds: [] })
      let probed = false
      const joiner = cluster.start(addressOf(9), { seeds: [addressOf(0)] }, false, {
        incoming: message => {
          if (message.kind === 'probe') probed = true
          return message
        }
      })
      await cluster.simulation.run({ untilMs: 5000, until: () => probed, everyMs: 0 })
      // Before the response arrives.
      cluster.crash(addressOf(0))
      expect(joiner.changes).toEqual([])
      cluster.history.clear()
      cluster.start(addressOf(0), { found: true, expect: 2, seeds: [] })
      await cluster.converge(2, 15_000)
      cluster.finish()
    }
  })

  test('a member of another cluster with the same name is refused, with both cluster IDs', async () => {
    const [first, second] = await twoClusters(1, {}, {})
    const { clusterId } = second.live[0]!.membership.configuration
    const joiner = second.start(addressOf(9), { clusterId, seeds: [addressOf(1)] })
    await expect(first.simulation.settle(joiner.started)).rejects.toMatchObject({ code: 'MEMBERSHIP_JOIN_REFUSED' })
    for (const id of [clusterId, first.live[0]!.membership.configuration.clusterId])
      await expect(joiner.started).rejects.toThrow(`(id ${id})`)
  })

  test("a joiner with another protocol version is refused and told the cluster's version", async () => {
    const cluster = await formed(3, 1)
    const outgoing = (message: MembershipMessage): unknown =>
      message.kind === 'join-ask' ? { ...message, protocol: WIRE_VERSIONS.membership + 1 } : message
    const joiner = cluster.start(addressOf(9), {}, false, { outgoing })
    await expect(cluster.simulation.settle(joiner.started)).rejects.toMatchObject({ code: 'MEMBERSHIP_JOIN_REFUSED' })
    await expect(joiner.started).rejects.toThrow(
      `speaks protocol ${WIRE_VERSIONS.membership}, the joiner ${WIRE_VERSIONS.membership + 1}`
    )
    cluster.crash(addressOf(9))
    expect(cluster.converged(3)).toBe(true)
    cluster.finish()
  })

  test('a joiner with a different setting is refused and told both values, at the formation gate too', async () => {
    const cluster = await formed(3, 1, { settings: { partitions: 64 } })
    const late = cluster.start(addressOf(9), { settings: { partitions: 128 } })
    await expect(cluster.simulation.settle(late.started)).rejects.toThrow(
      /partitions is fixed to 64, the joiner has 128/
    )
    const forming = new MembershipCluster({ seed: 1 })
    forming.start(addressOf(0), { found: true, expect: 2, settings: { partitions: 64 } })
    const early = forming.start(addressOf(1), { settings: { partitions: 128 } })
    await expect(forming.simulation.settle(early.started)).rejects.toThrow(
      /partitions is fixed to 64, the joiner has 128/
    )
  })
})

describe('many at once', () => {
  test('200 processes join a cluster of 10 in one view change', async () => {
    const cluster = await formed(10, 1)
    for (let index = 10; index < 210; index++) {
      cluster.start(addressOf(index), { seeds: [addressOf(index % 10), addressOf((index + 3) % 10)] })
    }
    const end = await cluster.simulation.run({
      untilMs: cluster.simulation.nowMs + 30_000,
      until: () => cluster.converged(210),
      everyMs: 50
    })
    expect(end).toBe('condition')
    expect(cluster.epoch).toBe(3)
    cluster.finish()
  })

  extendedTest('200 processes join a cluster of 50 through many seeds in one view change', async () => {
    const cluster = await formed(50, 1)
    for (let index = 50; index < 250; index++) {
      cluster.start(addressOf(index), { seeds: [addressOf(index % 50), addressOf((index * 7 + 3) % 50)] })
    }
    const end = await cluster.simulation.run({
      untilMs: cluster.simulation.nowMs + 30_000,
      until: () => cluster.converged(250),
      everyMs: 50
    })
    expect(end).toBe('condition')
    expect(cluster.epoch).toBe(3)
    expect(cluster.processes.get(addressOf(0))!.changes.at(-1)!.joined).toHaveLength(200)
    cluster.finish()
  })

  extendedTest('200 processes join a single member without `expect` in at most two view changes', async () => {
    const cluster = new MembershipCluster({ seed: 1 })
    cluster.start(addressOf(0), { found: true, seeds: [] })
    await cluster.simulation.runFor(1500)
    for (let index = 1; index <= 200; index++) cluster.start(addressOf(index), { seeds: [addressOf(0)] })
    const end = await cluster.simulation.run({
      untilMs: cluster.simulation.nowMs + 30_000,
      until: () => cluster.converged(201),
      everyMs: 50
    })
    expect(end).toBe('condition')
    expect(cluster.epoch).toBeLessThanOrEqual(3)
    cluster.finish()
  })

  extendedTest('40 processes join a cluster of 20 despite 30 % loss, and no member is removed', async () => {
    const cluster = await formed(20, 1)
    cluster.simulation.network.faults.setEverywhere({ lossProbability: 0.3 })
    for (let index = 20; index < 60; index++)
      cluster.start(addressOf(index), { seeds: [addressOf(index % 20), addressOf((index + 7) % 20)] })
    const end = await cluster.simulation.run({
      untilMs: cluster.simulation.nowMs + 20_000,
      until: () => cluster.converged(60),
      everyMs: 50
    })
    expect(end).toBe('condition')
    expect(cluster.processes.get(addressOf(0))!.changes.flatMap(({ removed }) => removed)).toEqual([])
    cluster.finish()
  })

  test('M8: 60 processes form in two configurations despite 30 % loss', async () => {
    for (const seed of seedsToRun(2)) {
      const cluster = new MembershipCluster({ seed, network: { lossProbability: 0.3 } })
      cluster.startAll(60)
      expect(await cluster.converge(60)).toBeLessThan(15_000)
      expect(cluster.epoch).toBe(2)
      cluster.finish()
    }
  })

  test('M8: the bootstrapping process dies when only one to three others have the configuration', async () => {
    for (const seed of seedsToRun(10)) {
      const toldMax = 1 + (seed % 3)
      const cluster = new MembershipCluster({ seed })
      const [founder] = cluster.startAll(6, { seeds: [addressOf(0)] })
      const cut = [1, 2, 3, 4, 5].map(addressOf).slice(toldMax)
      founder!.membership.on('proposal', () => {
        cluster.simulation.network.faults.block([addressOf(0)], cut)
      })
      const told = (): number =>
        cluster.live.filter(({ changes, address }) => address !== addressOf(0) && changes.length > 0).length
      await cluster.simulation.run({ untilMs: 5000, until: () => told() >= 1, everyMs: 0 })
      cluster.crash(addressOf(0))
      await cluster.converge(5, 20_000)
      cluster.finish()
    }
  })
})

describe('known failures of the Java implementation', () => {
  test('the cluster decides although the coordinator dies during recovery', async () => {
    for (const seed of seedsToRun(10)) {
      const cluster = new MembershipCluster({ seed })
      let coordinator: string | undefined
      const listening = (address: string): Tampering => ({
        outgoing: message => {
          if (
            message.kind === 'consensus' &&
            message.message.kind === 'prepare' &&
            coordinator === undefined &&
            cluster.epoch === 2
          ) {
            coordinator = address
            // Its first frames may still be sent before it dies.
            cluster.simulation.schedule(0, undefined, () => {
              cluster.crash(address)
            })
          }
          return message
        }
      })
      cluster.startInOrder(7, { options: { seeds: [addressOf(0)] }, tampering: index => listening(addressOf(index)) })
      await cluster.converge(7)
      await cluster.simulation.runFor(1500)
      // Five of seven are one short of a fast quorum. Without the coordinator, four remain, a bare majority.
      cluster.crash(addressOf(1))
      cluster.crash(addressOf(4))
      await cluster.simulation.run({
        untilMs: cluster.simulation.nowMs + 10_000,
        until: () => coordinator !== undefined
      })
      expect(coordinator).toBeDefined()
      await cluster.converge(4, 20_000)
      const decided = cluster.live[0]!.changes.find(({ configuration }) => configuration.epoch === 3)!
      expect(decided.reason.fast).toBe(false)
      cluster.finish()
    }
  })

  test('a member that missed two decisions applies both, in order', async () => {
    for (const seed of seedsToRun(5)) {
      // Each joiner has ten observers, and one of them may be missing.
      const cluster = await formed(14, seed)
      // It is not the root of a tree in these epochs, which would delay the joins until it is removed (rule M18).
      const { members } = cluster.live[0]!.membership.configuration
      const deaf = cluster.processes.get(members.slice(8).find(({ address }) => address !== addressOf(0))!.address)!
      cluster.simulation.network.faults.setIngress(deaf.address, { blocked: true })
      for (const [index, epoch] of [
        [14, 3],
        [15, 4]
      ] as const) {
        cluster.start(addressOf(index), { seeds: [addressOf(0)] })
        const end = await cluster.simulation.run({
          untilMs: cluster.simulation.nowMs + 2000,
          until: () => cluster.history.has(epoch),
          everyMs: 1
        })
        expect(end).toBe('condition')
      }
      expect(deaf.membership.configuration.epoch).toBe(2)
      cluster.simulation.network.faults.heal()
      await cluster.converge(16, 5000)
      expect(deaf.changes.map(({ configuration }) => configuration.epoch)).toEqual([2, 3, 4])
      expect(deaf.changes.every(({ gap }) => !gap)).toBe(true)
      expect(deaf.changes.at(-1)!.reason.learned).toBe('fetched')
      cluster.finish()
    }
  })

  test('a joiner keeps its ID when every admission message is lost once', async () => {
    for (const seed of seedsToRun(5)) {
      const cluster = await formed(5, seed)
      const ids = new Set<string>()
      let decidedAtMs = Infinity
      cluster.start(addressOf(5), {}, false, {
        outgoing: message => {
          if (message.kind === 'join-ask') ids.add(message.member.id)
          return message
        },
        incoming: message => {
          if (message.kind !== 'snapshot' && message.kind !== 'admitted') return message
          decidedAtMs = Math.min(decidedAtMs, cluster.simulation.nowMs)
          return cluster.simulation.nowMs - decidedAtMs < 300 ? undefined : message
        }
      })
      await cluster.converge(6, 5000)
      expect(ids.size).toBe(1)
      expect(cluster.epoch).toBe(3)
      cluster.finish()
    }
  })

  test('M3: a cut has the same full member records whether it was decided or fetched', async () => {
    const cluster = await formed(5, 1)
    const late = cluster.processes.get(addressOf(3))!
    cluster.simulation.network.faults.setIngress(late.address, { blocked: true })
    const joiner = cluster.start(addressOf(5), { metadata: { zone: 'b', weight: 3, tags: { rack: '7', disk: 'ssd' } } })
    await cluster.simulation.run({ untilMs: cluster.simulation.nowMs + 3000, until: () => cluster.history.has(3) })
    await cluster.simulation.runFor(500)
    cluster.simulation.network.faults.heal()
    await cluster.converge(6)
    const cuts = cluster.live.filter(process => process !== joiner).map(({ changes }) => changes.at(-1)!.cut)
    for (const cut of cuts) expect(cut).toEqual({ joins: [joiner.membership.self], removals: [], updates: [] })
    expect(joiner.membership.self.metadata).toEqual({ zone: 'b', weight: 3, tags: { rack: '7', disk: 'ssd' } })
    cluster.finish()
  })
})
