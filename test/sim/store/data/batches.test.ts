/**
 * Batches that span many partitions, as transactions and as loads, while nodes crash, join and leave and
 * messages are lost, duplicated and reordered. What each batch reported is compared with the committed history.
 */
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client } from '../../../../store/client/client.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'
import { StoreFaults } from '../scenarios/faults.ts'

const PARTITIONS = 16
const KEYS = Array.from({ length: 24 }, (_, index) => `key ${index}`)

const RUNS = [
  ...seedsToRun(ifExtended(10, 2)).map(seed => [seed, false] as const),
  ...seedsToRun(ifExtended(4, 1)).map(seed => [seed, true] as const)
]

test.each(RUNS)(
  'seed %i, atomic: %s: a batch is all or nothing, is applied at most once, and returns its versions',
  async (seed, atomic) => {
    const cluster = new StoreCluster({ seed, size: 3, partitions: PARTITIONS, replication: { rereplicateAfterMs: 0 } })
    const { simulation, oracle } = cluster
    const faults = new StoreFaults(cluster)
    await cluster.form()
    const clients = [cluster.client(), cluster.client(3000)]
    await simulation.settle(Promise.all(clients.map(client => client.open())))
    simulation.network.faults.setEverywhere({
      lossProbability: 0.05,
      duplicateProbability: 0.05,
      reorderProbability: 0.05
    })

    /** By the value that a batch wrote to all its keys: their versions, or the batch's error. */
    const outcomes = new Map<string, number[] | StoreError>()
    let batches = 0
    let stopped = false
    const write = async (client: Client): Promise<void> => {
      while (!stopped) {
        const value = `batch ${++batches}`
        outcomes.set(
          value,
          await client
            .batchEntries(
              KEYS.map(key => ({ type: 'put', key, value })),
              { atomic }
            )
            .catch((error: unknown) => {
              if (error instanceof StoreError) return error
              throw error
            })
        )
        await new Promise<void>(resolve => {
          simulation.clock.setTimer(200, resolve)
        })
      }
    }
    const writing = Promise.all([...clients, ...clients].map(write))
    for (let round = 0; round < 5; round++) {
      await simulation.runFor(simulation.random.between(200, 1500))
      faults.disturb()
    }
    faults.heal()
    await simulation.runFor(1000)
    // A transaction in many partitions seldom commits while messages are lost, so continue until some have.
    const committed = (): number => [...outcomes.values()].filter(Array.isArray).length
    await simulation.run({ untilMs: simulation.nowMs + 60_000, until: () => committed() > 3, everyMs: 100 })
    stopped = true
    await simulation.settle(writing)
    await simulation.run({
      untilMs: simulation.nowMs + 120_000,
      until: () => faults.victims.busy.size === 0,
      everyMs: 100
    })
    await cluster.rest()
    expect(faults.victims.unexpected).toBeUndefined()
    await cluster.compareData()

    expect(committed()).toBeGreaterThan(3)
    const partitions = KEYS.map(key => partitionOf(key, PARTITIONS))
    const histories = KEYS.map((key, index) => oracle.keyHistory(partitions[index]!, key))
    for (const [value, outcome] of outcomes) {
      const versions = histories.map(history => history.filter(write => write.value === value).map(({ seq }) => seq))
      if (Array.isArray(outcome)) expect(versions, value).toEqual(outcome.map(version => [version]))
      else
        expect(Math.max(...versions.map(({ length }) => length)), value).toBeLessThanOrEqual(outcome.definite ? 0 : 1)
      if (atomic) expect(new Set(versions.map(({ length }) => length)).size, `${value} is all or nothing`).toBe(1)
      expect(versions, `${value} is atomic in each partition`).toEqual(
        partitions.map(partition => versions[partitions.indexOf(partition)])
      )
    }
  }
)
