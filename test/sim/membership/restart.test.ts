/**
 * Clusters that lose a majority or all of their processes at once and restart from disk (rule M4). `disks.ts` checks
 * every disk and every consensus message.
 *
 * Mutations caught:
 * - An acceptor record is not synced, is revealed before it is durable, or is partly or wholly forgotten in a restart.
 * - A configuration is revealed or used before it is durable, or is stored without its decision.
 * - A former member casts a fast vote, or a later configuration is not adopted.
 * - A joiner that crashed before persisting its first configuration is not sent it.
 * - The restart has no deadline, or does not wait for it.
 * - Survivors respond to a former member at its old address.
 * - A process with other settings restarts beside a live member.
 * - A second cluster can be bootstrapped during a restart.
 * - A joiner that was removed unknowingly gives up, or a used member ID is admitted again.
 */
import { describe, expect, test } from 'vitest'
import { MemberStorage } from '../../../membership/view-change/storage.ts'
import type { StoredState } from '../../../membership/protocol/effects.ts'
import type { MembershipMessage } from '../../../membership/protocol/messages.ts'
import { LAN } from '../../../membership/model/options.ts'
import { seedsToRun } from '../../effort.ts'
import { ifExtended } from '../../extended.ts'
import { addressOf, MembershipCluster } from './harness.ts'

const range = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

async function formed(seed: number, size: number): Promise<MembershipCluster> {
  const cluster = new MembershipCluster({ seed })
  cluster.watchDisks()
  cluster.startInOrder(size, { durable: true })
  await cluster.converge(size)
  await cluster.simulation.runFor(2000)
  return cluster
}

describe('all processes lose power', () => {
  for (const size of [1, 2, 3, 5, 10]) {
    test(`${size} processes that restart in any order return in one view change`, async () => {
      for (const seed of seedsToRun(1)) {
        const cluster = await formed(seed, size)
        const { epoch } = cluster
        const { clusterId } = cluster.live[0]!.membership.configuration
        for (const index of range(size)) cluster.crash(addressOf(index), true)
        await cluster.simulation.runFor(1000)
        for (const index of range(size)) {
          cluster.simulation.schedule(cluster.simulation.random.below(1000), undefined, () => {
            cluster.start(addressOf(index), index === 0 ? { found: true } : {}, true)
          })
        }
        await cluster.simulation.runFor(1000)
        expect(await cluster.converge(size)).toBeLessThan(2000)
        expect(cluster.epoch).toBe(epoch + 1)
        expect(cluster.live[0]!.membership.configuration.clusterId).toBe(clusterId)
        cluster.finish()
      }
    })
  }
})

test('a process whose vote is needed is refused for other settings, even if its join requests are lost', async () => {
  for (const seed of seedsToRun(1)) {
    const cluster = new MembershipCluster({ seed })
    const settings = { partitions: 16 }
    cluster.start(addressOf(0), { found: true, expect: 2, settings }, true)
    cluster.start(addressOf(1), { settings }, true)
    await cluster.converge(2)
    await cluster.simulation.runFor(2000)
    cluster.crash(addressOf(1), true)
    const outgoing = (message: MembershipMessage): unknown => (message.kind === 'join-ask' ? undefined : message)
    const wrong = cluster.start(addressOf(1), { settings: { partitions: 32 } }, true, { outgoing })
    await expect(cluster.simulation.settle(wrong.started)).rejects.toMatchObject({
      code: 'MEMBERSHIP_JOIN_REFUSED',
      message: expect.stringContaining('partitions is fixed to 16, the joiner has 32') as string
    })
    cluster.crash(addressOf(1))
    cluster.start(addressOf(1), { settings }, true)
    await cluster.converge(2)
    cluster.finish()
  }
})

/** Large enough that broadcasts have to be forwarded. */
const MANY = 16

test("when too few remain for the fast round, every recovery promise is on its sender's disk", async () => {
  for (const seed of seedsToRun(1)) {
    const cluster = await formed(seed, MANY)
    const lost = 6
    for (const index of range(lost)) cluster.crash(addressOf(MANY - 1 - index), true)
    await cluster.converge(MANY - lost)
    expect(
      cluster.live.some(({ membership }) => membership.metrics().counters.viewChanges.recovery > 0),
      'decided by recovery'
    ).toBe(true)
    cluster.finish()
  }
})

/** Crashes the processes and restarts them within a second, in random order. */
async function restart(
  cluster: MembershipCluster,
  indexes: readonly number[],
  back: readonly number[] = indexes
): Promise<void> {
  for (const index of indexes) cluster.crash(addressOf(index), true)
  await cluster.simulation.runFor(5000)
  for (const index of back) {
    cluster.simulation.schedule(cluster.simulation.random.below(1000), undefined, () => {
      cluster.start(addressOf(index), {}, true)
    })
  }
  await cluster.simulation.runFor(1000)
}

describe('some processes lose power', () => {
  for (const [size, lost] of [
    [2, 1],
    [3, 2],
    [4, 2],
    [5, 3],
    [10, 6]
  ] as const) {
    test(`when ${lost} of ${size} restart, they and the survivors decide one view change that replaces them`, async () => {
      for (const seed of seedsToRun(1)) {
        const cluster = await formed(seed, size)
        const survivor = cluster.processes.get(addressOf(0))!.membership.self.id
        await restart(cluster, range(size).slice(size - lost))
        expect(await cluster.converge(size)).toBeLessThan(2000)
        expect(cluster.epoch).toBe(3)
        expect(cluster.processes.get(addressOf(0))!.membership.self.id).toBe(survivor)
        cluster.finish()
      }
    })
  }

  test('a restarted minority is removed and rejoins as usual while the majority is alive', async () => {
    for (const seed of seedsToRun(1)) {
      const cluster = await formed(seed, 5)
      const survivors = [2, 3, 4].map(index => cluster.processes.get(addressOf(index))!)
      await restart(cluster, [0, 1])
      await cluster.converge(5)
      for (const { changes, removals } of survivors) {
        expect(removals).toBe(0)
        expect(changes.flatMap(change => change.reason.learned)).not.toContain('resumed')
      }
      cluster.finish()
    }
  })

  test('N = 2: the cluster continues within two seconds after one member restarts', async () => {
    for (const seed of seedsToRun(10)) {
      const cluster = await formed(seed, 2)
      cluster.crash(addressOf(seed % 2))
      cluster.start(addressOf(seed % 2), {}, true)
      expect(await cluster.converge(2)).toBeLessThan(2000)
      expect(cluster.epoch).toBe(3)
      cluster.finish()
    }
  })

  test('restarted processes wait for missing members until the deadline, then continue and remove them', async () => {
    for (const seed of seedsToRun(1)) {
      const cluster = await formed(seed, 5)
      await restart(cluster, [0, 1, 2, 3, 4], [1, 3, 4])
      await cluster.simulation.runFor(LAN.restartDeadlineMs - 3000)
      expect(cluster.epoch).toBe(2)
      await cluster.converge(3)
      const sizes = [...cluster.history.values()].map(({ configuration }) => configuration.members.length)
      expect(sizes.slice(0, 4)).toEqual([1, 5, 5, 3])
      cluster.finish()
    }
  })

  test('a minority decides nothing and reports which members it is waiting for', async () => {
    const cluster = await formed(1, 5)
    for (const index of range(5)) cluster.crash(addressOf(index), true)
    const returned = [0, 1].map(index => cluster.start(addressOf(index), { joinTimeoutMs: 20_000 }, true))
    for (const { started } of returned) {
      await expect(cluster.simulation.settle(started)).rejects.toMatchObject({
        code: 'MEMBERSHIP_JOIN_TIMEOUT',
        message: expect.stringContaining('of the 5 members of epoch 2, 0 are alive and 2 have restarted') as string
      })
    }
    expect(cluster.epoch).toBe(2)
  })

  test('without storage a lost majority is permanent', async () => {
    const cluster = new MembershipCluster({ seed: 1, traceLines: Infinity })
    await cluster.form(3)
    await cluster.simulation.runFor(2000)
    for (const index of [1, 2]) cluster.crash(addressOf(index))
    for (const index of [1, 2]) cluster.start(addressOf(index))
    await cluster.simulation.runFor(30_000)
    expect(cluster.epoch).toBe(2)
    expect(cluster.processes.get(addressOf(0))!.membership.status).toBe('isolated')
    expect(cluster.simulation.log.join()).toContain('the cluster cannot recover')
  })
})

describe('disks and addresses', () => {
  test('all processes restart at new addresses and find each other through the seeds', async () => {
    for (const seed of seedsToRun(1)) {
      const cluster = await formed(seed, 5)
      for (const index of range(5)) cluster.crash(addressOf(index), true)
      for (const index of range(5)) cluster.move(addressOf(index), addressOf(10 + index))
      await cluster.simulation.runFor(1000)
      for (const index of range(5)) cluster.start(addressOf(10 + index), { seeds: [addressOf(12)] }, true)
      expect(await cluster.converge(5)).toBeLessThan(10_000)
      expect(cluster.epoch).toBe(3)
      cluster.finish()
    }
  })

  for (const [size, lost] of [
    [2, 1],
    [3, 2],
    [5, 3]
  ] as const) {
    test(`when ${lost} of ${size} restart at new addresses, the survivors respond to them there`, async () => {
      for (const seed of seedsToRun(1)) {
        const cluster = await formed(seed, size)
        for (const index of range(lost)) cluster.crash(addressOf(index), true)
        await cluster.simulation.runFor(5000)
        for (const index of range(lost)) {
          cluster.move(addressOf(index), addressOf(10 + index))
          cluster.start(addressOf(10 + index), { seeds: [addressOf(size - 1)] }, true)
        }
        expect(await cluster.converge(size)).toBeLessThan(2000)
        expect(cluster.epoch).toBe(3)
        cluster.finish()
      }
    })
  }

  test('a store that moves while the majority lives is replaced without waiting for probes to its old address', async () => {
    for (const seed of seedsToRun(1)) {
      const cluster = await formed(seed, 5)
      cluster.crash(addressOf(1), true)
      cluster.move(addressOf(1), addressOf(11))
      cluster.start(addressOf(11), {}, true)
      expect(await cluster.converge(5)).toBeLessThan(2000)
      cluster.finish()
    }
  })

  test('N = 2: a joiner that crashed before persisting its admission gets the configuration from the survivor', async () => {
    for (const seed of seedsToRun(1)) {
      const cluster = new MembershipCluster({ seed })
      cluster.watchDisks()
      const founder = cluster.start(addressOf(0), { found: true, expect: 2 }, true)
      cluster.start(addressOf(1), {}, true)
      founder.membership.on('proposal', () => {
        cluster.simulation.network.faults.setEgress(addressOf(0), { blocked: true })
      })
      await cluster.simulation.run({ untilMs: 10_000, until: () => founder.changes.length === 2, everyMs: 0 })
      cluster.crash(addressOf(1))
      cluster.simulation.network.faults.heal()
      cluster.start(addressOf(1), {}, true)
      expect(await cluster.converge(2)).toBeLessThan(10_000)
      cluster.finish()
    }
  })

  test('when stores swap addresses, an address belongs to the store that now responds there', async () => {
    for (const seed of seedsToRun(1)) {
      const cluster = await formed(seed, 3)
      for (const index of range(3)) cluster.crash(addressOf(index), true)
      // The first store moves to the address of the third, which stays down.
      cluster.move(addressOf(2), addressOf(20))
      cluster.move(addressOf(0), addressOf(2))
      for (const index of [1, 2]) cluster.start(addressOf(index), { seeds: [addressOf(1), addressOf(2)] }, true)
      await cluster.converge(2)
      cluster.finish()
    }
  })

  test('a bootstrapping process that crashes right after persisting epoch 2 never decides a different epoch 2', async () => {
    for (const seed of seedsToRun(20)) {
      const cluster = new MembershipCluster({ seed })
      cluster.watchDisks()
      const size = 2 + (seed % 3)
      cluster.startInOrder(size, { durable: true })
      const founder = cluster.processes.get(addressOf(0))!
      // In half of the seeds, no other process learns of it before the restart.
      founder.membership.on('proposal', () => {
        if (seed % 2 === 0) cluster.simulation.network.faults.setEgress(addressOf(0), { blocked: true })
      })
      await cluster.simulation.run({ untilMs: 10_000, until: () => founder.changes.length === 2, everyMs: 0 })
      const second = founder.membership.configuration.id
      const crashesAll = seed % 4 < 2
      for (const index of range(crashesAll ? size : 1)) cluster.crash(addressOf(index))
      cluster.simulation.network.faults.heal()
      await cluster.simulation.runFor(cluster.simulation.random.below(500))
      // New joiners are waiting too, and none may be admitted into a different epoch 2.
      cluster.start(addressOf(9), {}, true)
      for (const index of range(crashesAll ? size : 1))
        cluster.start(addressOf(index), index === 0 ? { found: true, expect: size } : {}, true)
      await cluster.converge(size + 1)
      expect(cluster.history.get(2)!.configuration.id).toBe(second)
      cluster.finish()
    }
  })

  test("a disk holds the last configuration, its decision, and the member's acceptor record", async () => {
    const cluster = await formed(1, 3)
    const { configuration } = cluster.live[0]!.membership
    const founding = cluster.history.get(1)!.configuration
    const kept = async (index: number): Promise<StoredState<undefined> | undefined> => {
      cluster.crash(addressOf(index))
      const storage = cluster.simulation.host(addressOf(index)).restart().storage('membership')
      return cluster.simulation.settle(new MemberStorage<undefined>(storage, undefined).load())
    }
    const founder = await kept(0)
    expect(founder).toMatchObject({
      configuration: { id: configuration.id },
      origin: { previousId: founding.id, id: configuration.id },
      acceptor: undefined
    })
    // It received a configuration snapshot, so there is no decision. It voted after the first process had gone.
    const [, second] = cluster.live
    let proposed = false
    second!.membership.on('proposal', () => {
      proposed = true
    })
    await cluster.simulation.run({ untilMs: cluster.simulation.nowMs + 5000, until: () => proposed, everyMs: 0 })
    cluster.simulation.network.faults.setIngress(second!.address, { blocked: true })
    await cluster.simulation.runFor(100)
    const removed = configuration.members.find(({ address }) => address === addressOf(0))!.id
    expect(await kept(2)).toMatchObject({
      configuration: { id: configuration.id },
      origin: undefined,
      acceptor: { vote: { removals: [removed] } }
    })
  })

  test('rule R3: a stale copy of a disk takes no part and is refused', async () => {
    const cluster = await formed(1, 3)
    await restart(cluster, [0, 1, 2])
    await cluster.converge(3)
    // The copy was taken during the first run, so it starts with incarnation 2, which has already been used.
    const copy = cluster.start(addressOf(7), { storeId: `store ${addressOf(1)}` as never, incarnation: 2 }, true)
    await expect(cluster.simulation.settle(copy.started)).rejects.toMatchObject({ code: 'MEMBERSHIP_JOIN_REFUSED' })
    expect(cluster.epoch).toBe(3)
  })

  test('a new process does not bootstrap a second cluster while the first is restarting', async () => {
    const cluster = await formed(1, 3)
    for (const index of range(3)) cluster.crash(addressOf(index))
    cluster.start(addressOf(0), {}, true)
    const late = cluster.start(addressOf(5), { found: true }, true)
    await expect(cluster.simulation.settle(late.started)).rejects.toMatchObject({ code: 'MEMBERSHIP_ALREADY_FOUNDED' })
  })

  test('a process that was admitted and removed unknowingly joins with a new ID and incarnation', async () => {
    for (const durable of [false, true]) {
      const cluster = durable ? await formed(1, 5) : new MembershipCluster({ seed: 1 })
      if (!durable) await cluster.form(5)
      await cluster.simulation.runFor(1000)
      const joiner = cluster.start(addressOf(8), {}, durable)
      // Its observers hear it, but it receives nothing once they propose it.
      let deaf = false
      for (const { membership } of cluster.live) {
        membership.on('proposal', () => {
          if (!deaf) cluster.simulation.network.faults.setIngress(addressOf(8), { blocked: true })
          deaf = true
        })
      }
      await cluster.simulation.run({ untilMs: 60_000, until: () => cluster.epoch >= 4, everyMs: 0 })
      expect(joiner.changes).toEqual([])
      const first = joiner.membership.self.id
      cluster.simulation.network.faults.heal()
      await cluster.converge(6)
      expect(joiner.membership.self.id).not.toBe(first)
      expect(joiner.membership.self.incarnation).toBe(2)
      expect(joiner.removals).toBe(0)
      cluster.finish()
    }
  })
})

describe('crashes at random moments', () => {
  test('any sequence of crashes and restarts gives one history, which continues once a majority is back', async () => {
    for (const seed of seedsToRun(ifExtended(40, 10))) {
      const network = { lossProbability: (seed % 3) * 0.01, duplicateProbability: 0.05, reorderProbability: 0.05 }
      const cluster = new MembershipCluster({ seed, network })
      const { simulation } = cluster
      const { random } = simulation
      cluster.watchDisks()
      const size = 1 + random.below(6)
      const joiners = random.below(3)
      // Each store's current address. The first machines are the seeds.
      const machines = range(size + joiners).map(addressOf)
      let next = machines.length
      const seeds = (): string[] => [...machines]
      const start = (index: number): void => {
        if (cluster.processes.has(machines[index]!)) return
        const founding = index === 0 ? { found: true, expect: size, expectDeadlineMs: 5000 } : {}
        cluster.start(
          machines[index]!,
          { ...founding, seeds: seeds(), joinTimeoutMs: 3_600_000, restartDeadlineMs: 3000 },
          true
        )
      }
      for (const index of range(size)) start(index)
      const rounds = 1 + random.below(3)
      for (let round = 0; round < rounds; round++) {
        await simulation.runFor(random.below(4000))
        for (let i = size; i < size + joiners; i++) if (random.chance(0.5)) start(i)
        if (random.chance(0.3)) cluster.crash(machines[random.below(machines.length)]!, random.chance(0.5))
        if (random.chance(0.3)) await simulation.runFor(random.below(1500))
        else {
          // The worst moment is during a decision.
          const count = cluster.consensusMessages + 1 + random.below(40)
          await simulation.run({
            untilMs: simulation.nowMs + 3000,
            until: () => cluster.consensusMessages >= count,
            everyMs: 0
          })
        }
        const doomed = random.chance(0.5) ? machines.length : random.below(machines.length + 1)
        const first = random.below(machines.length)
        for (const i of range(doomed)) cluster.crash(machines[(first + i) % machines.length]!, random.chance(0.7))
        await simulation.runFor(random.below(3000))
        for (const index of range(machines.length)) {
          if (cluster.processes.has(machines[index]!)) continue
          if (random.chance(0.2) && index > 0) {
            cluster.move(machines[index]!, addressOf(next))
            machines[index] = addressOf(next++)
          }
          const again = random.chance(0.2)
          simulation.schedule(random.below(1000), undefined, () => {
            start(index)
            if (again)
              simulation.schedule(random.below(1500), undefined, () => {
                cluster.crash(machines[index]!, random.chance(0.5))
              })
          })
        }
      }
      await simulation.runFor(3000)
      simulation.network.faults.heal()
      // A minority may stay down forever.
      const away = random.chance(0.3) ? random.below(Math.ceil(cluster.processes.size / 2)) : 0
      for (const index of range(machines.length)) if (index === 0 || index >= away + 1) start(index)
      await cluster.converge(cluster.processes.size, 120_000)
      cluster.finish()
    }
  })
})
