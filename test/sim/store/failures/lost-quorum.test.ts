/**
 * Forced recovery after membership has lost its quorum (rules M17 and S14). The oracle checks throughout that no entry
 * on a surviving disk is lost, and that each epoch has one configuration.
 */
import { describe, expect, test } from 'vitest'
import type { StoreId } from '../../../../membership/model/configuration.ts'
import { majorityOf } from '../../../../membership/model/voters.ts'
import { partitionOf } from '../../../../ring/index.ts'
import { planForce } from '../../../../store/server/admin/force.ts'
import type { ClusterChange } from '../../../../store/protocol/cluster/cluster-change.ts'
import { HAS_USUAL_SEEDS, seedsToRun } from '../../../effort.ts'
import { Disaster, KEYS, PARTITIONS } from '../scenarios/disaster.ts'

const SHAPES = [
  { size: 3, voters: 3, replicas: 3 },
  { size: 5, voters: 5, replicas: 3 },
  { size: 6, voters: 3, replicas: 3 },
  { size: 4, voters: 4, replicas: 2 },
  { size: 5, voters: 1, replicas: 3 },
  { size: 7, voters: 7, replicas: 5 }
]
const REFUSED = { code: 'STORE_FORCE_REFUSED' }

const range = (length: number): number[] => Array.from({ length }, (_, index) => index)
const storesOf = ({ nodes }: Disaster, indexes: readonly number[]): StoreId[] =>
  indexes.map(index => nodes.get(index)!.storeId).sort()
const addressesOf = ({ cluster }: Disaster, indexes: readonly number[]): string[] =>
  indexes.map(index => cluster.addressOf(index))

async function untilRecovered(disaster: Disaster, survivors: readonly number[]): Promise<void> {
  await disaster.until('the survivors are members of one configuration', () => {
    const statuses = survivors.map(index => disaster.nodes.get(index)!.status())
    return statuses.every(
      ({ membership, members, configurationId }) =>
        membership === 'member' && members === survivors.length && configurationId === statuses[0]!.configurationId
    )
  })
}

/** After a recovery, interim groups may ask for a few view changes. Returns the first configuration that lasts. */
async function lastingConfiguration({ nodes, simulation }: Disaster, index: number): Promise<unknown> {
  const current = () => nodes.get(index)!.status().configurationId
  for (let changes = 0; changes < 10; changes++) {
    const id = current()
    if ((await simulation.run({ untilMs: simulation.nowMs + 1000, until: () => current() !== id })) !== 'condition')
      return id
  }
  throw new Error('the configuration keeps changing')
}

async function expectAbandoned(disaster: Disaster, lost: readonly number[]): Promise<void> {
  await disaster.until('the lost nodes have stopped', () => lost.every(index => disaster.stopped.has(index)))
  for (const index of lost) {
    expect(disaster.stopped.get(index)).toMatchObject({
      code: 'MEMBERSHIP_JOIN_REFUSED',
      message: expect.stringMatching(/abandoned by a forced recovery.*empty directory/) as unknown
    })
    disaster.crash(index)
  }
}

/** Loses nodes 1 and 2 of three, and recovers node 0. */
async function recoverOneOfThree(seed: number): Promise<Disaster> {
  const disaster = await Disaster.form(seed, 3)
  for (const index of [1, 2]) disaster.crash(index)
  await disaster.simulation.settle(disaster.apply(await disaster.followAdvice(0)))
  await disaster.writeAll()
  return disaster
}

describe('after a random loss of the quorum', () => {
  const runs = SHAPES.flatMap((shape, index) => seedsToRun(1, index + 1).map(seed => ({ ...shape, seed })))
  // With this seed, the plan names a node that has just learned of its removal.
  if (HAS_USUAL_SEEDS) runs.push({ size: 6, voters: 3, replicas: 3, seed: 7_700_081 })
  for (const { size, voters, replicas, seed } of runs) {
    const shape = `${size} nodes, ${voters} voters, ${replicas} replicas`
    test(`the survivors continue, the lost nodes stay out, and new nodes join: ${shape}, seed ${seed}`, async () => {
      const disaster = await Disaster.form(seed, size, voters, replicas)
      const { cluster, simulation } = disaster
      const { random, network } = simulation
      const order = [...random.shuffle(range(voters)), ...random.shuffle(range(size).slice(voters))]
      const fewest = voters - majorityOf(voters) + 1
      const lost = order.slice(0, fewest + random.below(size - fewest))
      const survivors = order.slice(lost.length)
      const stores = storesOf(disaster, lost)

      // One survivor may miss writes and view changes. The loss then hits a view change at a random point.
      if (random.chance(0.5)) {
        const behind = random.pick(survivors)
        network.faults.partition(
          addressesOf(disaster, [behind]),
          addressesOf(
            disaster,
            order.filter(other => other !== behind)
          )
        )
        await simulation.runFor(random.between(0, 12_000))
      }
      const updating = cluster.nodes.get(lost[0]!)!.update({ zone: 'moved' })
      updating.catch(() => {})
      await simulation.runFor(random.between(180, 230))
      const writing = disaster.write()
      await simulation.runFor(random.between(0, 8))
      for (const index of lost) disaster.crash(index, random.chance(0.5))
      await simulation.settle(writing)
      network.faults.heal()
      for (const index of survivors.filter(() => random.chance(0.4))) {
        disaster.crash(index)
        disaster.start(index)
      }
      // A node that has not opened its directory yet cannot be told from a lost node.
      await simulation.runFor(200)

      let plan = await disaster.followAdvice(survivors[0]!)
      const chosen = [...cluster.nodes.values()].find(({ address }) => address === plan.node)!
      if (chosen.status().membership === 'removed') {
        await expect(chosen.force(plan.order)).rejects.toThrow(/about to rejoin: make a new plan/)
        await disaster.until('the node tries to rejoin', () => chosen.status().membership !== 'removed')
        plan = await disaster.followAdvice(survivors[0]!)
      }
      if (plan.order.recovery !== undefined && random.chance(0.5)) {
        // The node crashes before or after it has stored the recovery. The operator repeats the command.
        const index = survivors.find(one => cluster.addressOf(one) === plan.node)!
        disaster.apply(plan).catch(() => {})
        await simulation.runFor(random.between(0, 4))
        disaster.crash(index)
        cluster.start(index)
        await simulation.runFor(1000)
        const nodes = addressesOf(disaster, survivors)
        const again = await disaster.plan({ stores: plan.order.abandoned, nodes, patienceMs: 60_000 })
        if (again.order.recovery !== undefined) await simulation.settle(disaster.apply((plan = again)))
        else expect(again.partitions).toEqual([])
      } else await simulation.settle(disaster.apply(plan))
      expect(plan.refused).toEqual([])
      expect(stores).toEqual(expect.arrayContaining([...plan.order.abandoned]))
      await untilRecovered(disaster, survivors)

      const emptied = new Set(plan.partitions.filter(({ empty }) => empty).map(({ partition }) => partition))
      // The client's view may have only lost nodes. It tries each for a second, and then its seeds.
      await simulation.settle(disaster.client.get(KEYS[0]!, { deadlineMs: 10_000 }))
      const rounds = await disaster.rounds()
      KEYS.forEach((key, index) => {
        expect(rounds[index]! === 0, key).toBe(emptied.has(partitionOf(Buffer.from(key), PARTITIONS)))
      })
      await disaster.writeAll()

      const abandoned = lost.filter(() => plan.order.abandoned.length === lost.length)
      const configurationId = await lastingConfiguration(disaster, survivors[0]!)
      const isPartitioned = random.chance(0.5)
      if (isPartitioned) network.faults.partition(addressesOf(disaster, lost), addressesOf(disaster, survivors))
      for (const index of abandoned) disaster.startUnobserved(index)
      if (isPartitioned) await simulation.runFor(random.between(0, 25_000))
      await disaster.writeAll()
      network.faults.heal()
      await expectAbandoned(disaster, abandoned)
      expect(cluster.nodes.get(survivors[0]!)!.status().configurationId).toBe(configurationId)
      expect(await disaster.rounds()).toEqual(KEYS.map(() => disaster.round))

      for (let index = size; cluster.nodes.size < replicas + 1; index++) disaster.start(index)
      await cluster.rest()
      await disaster.writeAll()
      await cluster.compareData()
      expect(await disaster.recommendation(survivors[0]!)).toBeUndefined()
    })
  }
})

test('the controls survive a forced recovery and a restart of the whole cluster', async () => {
  const disaster = await Disaster.form(7, 3)
  const { cluster, simulation } = disaster
  const changes: ClusterChange[] = [
    { kind: 'revoke', name: 'leaked' },
    { kind: 'replicas', replicas: 2 },
    { kind: 'restoreCheck', number: 1, backup: 'nightly' }
  ]
  for (const change of changes) await simulation.settle(cluster.nodes.get(0)!.configure(change))
  await cluster.rest()
  const { controls } = cluster.nodes.get(0)!.membership.state
  expect(controls).toMatchObject({ revoked: ['leaked'], replicas: 2, restore: { phase: 'checking' } })
  for (const index of [0, 1, 2]) disaster.crash(index)
  disaster.start(0)
  await simulation.settle(disaster.apply(await disaster.followAdvice(0)))
  await untilRecovered(disaster, [0])
  disaster.crash(0)
  const node = disaster.start(0)
  await untilRecovered(disaster, [0])
  expect(node.membership.state).toMatchObject({ controls, replicas: 2 })
})

test("with durability 'os', a power loss after another replica has left waits for a forced recovery", async () => {
  const disaster = await Disaster.form(1, 3, 3, 3, 'os')
  const { cluster, simulation } = disaster
  await simulation.settle(disaster.nodes.get(2)!.leave())
  disaster.crash(2)
  disaster.crash(1, true)
  disaster.start(1)
  await simulation.settle(cluster.starts.get(1)!)
  expect(await simulation.settle(disaster.write())).not.toEqual([])
  await simulation.settle(disaster.apply(await disaster.followAdvice(0)))
  await disaster.writeAll()
})

describe('the lost nodes', () => {
  test('are stopped after they have served with their old majority behind a partition', async () => {
    const disaster = await recoverOneOfThree(1)
    const { cluster, simulation } = disaster
    const [survivor, ...lost] = addressesOf(disaster, [0, 1, 2])
    simulation.network.faults.partition([survivor!], [...lost, 'client 2'])
    for (const index of [1, 2]) disaster.startUnobserved(index)
    await disaster.until('they have removed the survivor', () =>
      [1, 2].every(index => disaster.nodes.get(index)!.status().members === 2)
    )
    const stray = cluster.client()
    await simulation.settle(stray.open())
    const version = await simulation.settle(stray.putEntry(KEYS[0]!, 'stray'))
    expect(version).toBeLessThan(disaster.versions.get(KEYS[0]!)!)
    // A client that reaches both sides uses the recovered cluster, whenever it was opened.
    const late = cluster.client()
    await simulation.settle(late.open())
    for (const client of [disaster.client, late]) await disaster.writeAll(client)

    simulation.network.faults.heal()
    await expectAbandoned(disaster, [1, 2])
    expect(await disaster.rounds(stray)).toEqual(KEYS.map(() => disaster.round))
    // They remember why, even if no survivor can be reached.
    simulation.network.faults.partition([survivor!], lost)
    for (const index of [1, 2]) disaster.startUnobserved(index)
    await expectAbandoned(disaster, [1, 2])
  })

  test.each([
    ['the same', false],
    ['a later', true]
  ])('cannot depose the survivors if their side was forced too, into %s epoch', async (_, isLater) => {
    const disaster = await Disaster.form(2, 2)
    const { cluster, simulation } = disaster
    const stores = [0, 1].map(index => cluster.nodes.get(index)!.storeId)
    const [survivor, rival] = addressesOf(disaster, [0, 1])
    disaster.crash(1)
    await simulation.settle(disaster.apply(await disaster.followAdvice(0)))
    await disaster.writeAll()
    const { configurationId } = cluster.nodes.get(0)!.status()
    simulation.network.faults.partition([survivor!], [rival!])
    const node = disaster.startUnobserved(1)
    await simulation.runFor(1000)
    await simulation.settle(node.force(planForce([node.survey()], [stores[0]!]).order))
    if (isLater) await simulation.settle(node.update({ weight: 2 }))
    simulation.network.faults.heal()
    await simulation.runFor(70_000)
    expect(cluster.nodes.get(0)!.status()).toMatchObject({ state: 'ready', membership: 'member', configurationId })
    await disaster.writeAll()
    expect(disaster.client.view!.configurationId).toBe(configurationId)
  })

  test('include a survivor that stored a recovery and was lost before the others learned of it', async () => {
    const disaster = await Disaster.form(3, 5)
    const { simulation } = disaster
    const stores = storesOf(disaster, [2, 3, 4])
    for (const index of [1, 2, 3, 4]) disaster.crash(index)
    simulation.network.faults.partition(addressesOf(disaster, [0]), addressesOf(disaster, [1]))
    const node = disaster.startUnobserved(1)
    await simulation.runFor(10_000)
    await simulation.settle(node.force(planForce([disaster.nodes.get(0)!.survey(), node.survey()], stores).order))
    const { epoch } = node.status()
    // It serves the partitions that were forced to it. The next recovery must continue above those versions.
    const client = disaster.cluster.client(4000)
    await simulation.settle(client.open())
    for (let round = 0; round < 2; round++)
      expect((await simulation.settle(disaster.write(client))).length).toBeLessThan(KEYS.length)
    disaster.crash(1)
    simulation.network.faults.heal()
    await simulation.settle(disaster.apply(await disaster.followAdvice(0)))
    expect(disaster.nodes.get(0)!.status().epoch).toBeGreaterThan(epoch + 1000)
    disaster.startUnobserved(1)
    await expectAbandoned(disaster, [1])
    await disaster.writeAll()
  })
})

describe('a forced recovery is neither recommended nor planned', () => {
  test('while a majority of the voters is restarting', async () => {
    const disaster = await Disaster.form(4, 5)
    const stores = storesOf(disaster, [3, 4])
    for (const index of range(5)) disaster.crash(index)
    for (const index of [0, 1, 2]) disaster.start(index)
    await disaster.simulation.runFor(1000)
    expect(await disaster.recommendation(0)).toBeUndefined()
    const surveys = [...disaster.nodes.values()].map(node => node.survey())
    expect(() => planForce(surveys, stores)).toThrow(/a majority of the voters is running/)
  })

  test('on the minority side of a partition, if the operator reaches the other side', async () => {
    const disaster = await Disaster.form(5, 3)
    const [minority, ...majority] = addressesOf(disaster, [0, 1, 2])
    const node = disaster.nodes.get(0)!
    disaster.simulation.network.faults.partition([minority!], majority)
    await disaster.until('it is isolated', () => node.status().membership === 'isolated')
    expect(await disaster.recommendation(0)).toBeUndefined()
    const stores = storesOf(disaster, [1, 2])
    await expect(disaster.plan({ nodes: [minority!], stores })).rejects.toThrow(/it is not lost/)
    await expect(disaster.plan({ nodes: [minority!], addresses: majority })).rejects.toThrow(/it is not lost/)
  })

  test('unless every silent member is named, and a plan lapses when the quorum returns', async () => {
    const disaster = await Disaster.form(6, 3)
    const { simulation } = disaster
    const [own, ...others] = addressesOf(disaster, [0, 1, 2])
    const node = disaster.nodes.get(0)!
    const stores = storesOf(disaster, [1, 2])
    for (const address of others) simulation.host(address).pause()
    await disaster.until('it is isolated', () => node.status().membership === 'isolated')
    expect(() => planForce([node.survey()], stores.slice(1))).toThrow(/is not named as lost/)
    const { order, node: address } = planForce([node.survey()], stores)
    expect(address).toBe(own)
    for (const other of others) simulation.host(other).resume()
    await disaster.until('it has a quorum', () => node.status().membership === 'member')
    expect(node.status().epoch).toBe(order.epoch)
    await expect(simulation.settle(node.force(order))).rejects.toMatchObject(REFUSED)
    await disaster.writeAll()
  })
})
