/**
 * A cluster, or a majority of some groups, loses power and returns only partly at first. Groups with a majority serve,
 * the others report which stores they are waiting for, no acknowledged write is lost, and everything recovers once all
 * nodes are back.
 */
import { describe, expect, test } from 'vitest'
import type { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import type { Client } from '../../../../store/client/client.ts'
import type { StoreError } from '../../../../store/base/errors.ts'
import { readiness } from '../../../../store/http/reports/health.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { addressOf, StoreCluster } from '../harness/cluster.ts'

const SIZE = 6
const PARTITIONS = 16
const KEYS = 60
const keys = Array.from({ length: KEYS }, (_, index) => `key ${index}`)

interface Running {
  readonly cluster: StoreCluster
  readonly client: Client
  readonly random: SeededRandom
}

async function formed(seed: number): Promise<Running> {
  const replication = { rereplicateAfterMs: 60_000 }
  const cluster = await StoreCluster.formed({
    seed,
    size: SIZE,
    partitions: PARTITIONS,
    replication,
    disk: { rotationProbability: 0.05 }
  })
  const client = await cluster.connect(20_000)
  const running = { cluster, client, random: cluster.simulation.random.fork('test') }
  await write(running, 'first')
  return running
}

const write = async ({ cluster, client }: Running, value: string): Promise<void> => {
  await cluster.simulation.settle(Promise.all(keys.map(key => client.put(key, `${value} of ${key}`))))
}

async function expectAll({ cluster, client }: Running, value: string): Promise<void> {
  expect(await cluster.simulation.settle(client.getMany(keys))).toEqual(keys.map(key => `${value} of ${key}`))
}

const indexes = ({ random }: Running): number[] => random.shuffle(Array.from({ length: SIZE }, (_, index) => index))

async function started({ cluster }: Running, nodes: readonly number[]): Promise<void> {
  for (const index of nodes) cluster.start(index)
  await cluster.simulation.settle(Promise.all(nodes.map(index => cluster.starts.get(index)!)))
}

describe('a cluster that lost its power', () => {
  for (const seed of seedsToRun(ifExtended(4, 1))) {
    test(`serves everything while one node is missing, and copies nothing when it is back: seed ${seed}`, async () => {
      const running = await formed(seed)
      const { cluster } = running
      // Right after the last response, acknowledged writes are on disk, but much else is not.
      for (let index = 0; index < SIZE; index++) cluster.crash(index, true)
      const [absent, ...present] = indexes(running)
      await started(running, present)
      await expectAll(running, 'first')
      await write(running, 'second')
      await started(running, [absent!])
      await cluster.rest()
      await expectAll(running, 'second')
      await cluster.compareData()
      const pages = [...cluster.nodes.values()].flatMap(node => node.status().rebalances)
      expect(pages.reduce((sum, { snapshots, duplicates }) => sum + snapshots + duplicates, 0)).toBe(0)
    })
  }
})

describe('groups that lost their majority', () => {
  for (const seed of seedsToRun(ifExtended(4, 1))) {
    test(`name the stores that they wait for, and continue once the stores are back: seed ${seed}`, async () => {
      const running = await formed(seed)
      const { cluster, client } = running
      await cluster.rest()
      const [first, second] = indexes(running)
      const lost = [first!, second!].map(index => cluster.nodes.get(index)!.storeId)
      const replicas = [...cluster.nodes.values()].flatMap(node => [...node.replicas.values()])
      const groups = replicas.flatMap(({ group }) => (group === undefined ? [] : [group]))
      expect(
        groups.some(({ members }) => lost.every(store => members.includes(store))),
        'a group with both'
      ).toBe(true)
      for (const index of [first!, second!]) cluster.crash(index, true)
      const answers = await cluster.simulation.settle(Promise.allSettled(keys.map(key => client.get(key))))
      const waiting: string[] = []
      answers.forEach((answer, index) => {
        if (answer.status === 'fulfilled') {
          expect(answer.value).toBe(`first of ${keys[index]!}`)
          return
        }
        const error = answer.reason as StoreError
        expect(error).toMatchObject({ code: 'PARTITION_UNAVAILABLE', definite: true })
        expect([...error.waitingFor].sort()).toEqual([...lost].sort())
        waiting.push(keys[index]!)
      })
      expect(waiting.length).toBeGreaterThan(0)
      expect(waiting.length).toBeLessThan(KEYS)
      // One of the two stores is enough. The other catches up later.
      await started(running, [first!])
      await expectAll(running, 'first')
      await write(running, 'second')
      await started(running, [second!])
      await cluster.rest()
      await expectAll(running, 'second')
      await cluster.compareData()
      expect(cluster.simulation.host(addressOf(second!)).running).toBe(true)
    })
  }
})

test('a restarted node takes part immediately, and is not ready before then', async () => {
  const cluster = await StoreCluster.formed({
    seed: 1,
    size: 3,
    partitions: 16,
    replication: { rereplicateAfterMs: 60_000 }
  })
  const { simulation, nodes, starts } = cluster
  await cluster.rest()
  const { storeId } = nodes.get(0)!
  await simulation.settle(nodes.get(0)!.close())
  cluster.crash(0)
  await simulation.runFor(100)
  cluster.start(0)
  await simulation.settle(starts.get(0)!)
  const isReady = (): boolean => readiness(nodes.get(0)!.status()).ok
  expect(isReady()).toBe(false)
  const readyMs = simulation.nowMs + 20
  await simulation.run({ untilMs: readyMs, until: isReady, everyMs: 1 })
  expect(isReady()).toBe(true)
  await simulation.runFor(10)
  const leaders = [nodes.get(1)!, nodes.get(2)!].flatMap(({ replicas }) =>
    [...replicas.values()].flatMap(({ leader }) => leader ?? [])
  )
  expect(leaders.map(({ members }) => members.matchIndex(storeId)).filter(seq => seq < 0)).toEqual([])
})
