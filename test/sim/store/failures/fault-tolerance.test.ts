/** The fault tolerance that a cluster reports, compared with what happens when a machine is lost. */
import { describe, expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { NodeOptions } from '../../../../store/server/node/setup/options.ts'
import type { StoreNode } from '../../../../store/server/node/node.ts'
import { seedsToRun } from '../../../effort.ts'
import { StoreCluster } from '../harness/cluster.ts'
import { checkHealth, expectHealthy } from '../oracles/health-check.ts'

const [PARTITIONS, MACHINES, SIZE] = [16, 3, 6]
/** One key of each partition. */
const KEYS = Array.from({ length: PARTITIONS }, (_, partition) => {
  for (let number = 0; ; number++)
    if (partitionOf(Buffer.from(`key ${number}`), PARTITIONS) === partition) return `key ${number}`
})

const hostOf = (machine: number): string => `10.1.0.${machine + 1}`

/** Two nodes on each of three machines. */
class SharedMachines extends StoreCluster {
  hasZones = false

  override addressOf(index: number): string {
    return `${hostOf(index % MACHINES)}:${7000 + index}`
  }

  override start(index: number, options: Partial<NodeOptions> = {}): StoreNode {
    return super.start(index, { zone: this.hasZones ? hostOf(index % MACHINES) : '', ...options })
  }

  get warnings(): string[] {
    return this.simulation.log.filter(line => line.includes('warn: The cluster cannot survive'))
  }

  /** Cuts the power of a machine, and counts the partitions that then reject a write. */
  async lose(machine: number): Promise<number> {
    const client = await this.connect(30_000)
    for (let index = machine; index < SIZE; index += MACHINES) this.crash(index, true)
    const results = await this.simulation.settle(Promise.allSettled(KEYS.map(key => client.put(key, 'x'))))
    return results.filter(({ status }) => status === 'rejected').length
  }

  async restart(index: number): Promise<void> {
    this.crash(index)
    await this.simulation.runFor(15_000)
    expect(checkHealth(this)!.faultTolerance).toMatchObject({ nodes: 0, machine: false })
    this.start(index)
    await this.rest()
    await expectHealthy(this)
  }
}

describe.each(seedsToRun(1))('seed %i', seed => {
  async function formed(hasZones: boolean): Promise<SharedMachines> {
    const cluster = new SharedMachines({ seed, size: SIZE, partitions: PARTITIONS, traceLines: Infinity })
    cluster.hasZones = hasZones
    await cluster.form()
    await cluster.rest()
    await expectHealthy(cluster)
    return cluster
  }

  test('without zones, the machine that the note names costs exactly the partitions that it counts', async () => {
    const cluster = await formed(false)
    const { state, faultTolerance, findings } = checkHealth(cluster)!
    expect({ state, faultTolerance }).toMatchObject({ state: 'healthy', faultTolerance: { nodes: 1, machine: false } })
    expect(findings).toMatchObject([{ kind: 'failure-domain', severity: 'note' }])
    const [, machine, partitions] = /without 10\.1\.0\.(\d), (\d+) of/.exec(findings[0]!.message)!
    expect(await cluster.lose(Number(machine) - 1)).toBe(Number(partitions))
  })

  test.each([0, 1, 2])('with a zone for each machine, every key survives the loss of machine %i', async machine => {
    const cluster = await formed(true)
    expect(checkHealth(cluster)).toMatchObject({
      findings: [],
      faultTolerance: { nodes: 1, machine: true, zone: true }
    })
    expect(await cluster.lose(machine)).toBe(0)
    expect(checkHealth(cluster)!.faultTolerance).toMatchObject({ nodes: 0, machine: false, zone: false })
    expect(cluster.warnings).toEqual([])
  })

  test('two zones are reported once the nodes of the third have been replaced', async () => {
    const cluster = await formed(true)
    await cluster.lose(2)
    await cluster.simulation.run({ untilMs: 600_000, until: () => cluster.warnings.length === 4, everyMs: 1000 })
    expect(cluster.warnings).toHaveLength(4)
    expect(checkHealth(cluster)).toMatchObject({
      state: 'healthy',
      faultTolerance: { nodes: 1, zone: false },
      findings: expect.arrayContaining([
        expect.objectContaining({ next: 'add nodes in a third zone with --zone, until no zone has half of the voters' })
      ]) as unknown
    })
  })

  test('each process warns once, and again only after the layout has been safe', async () => {
    const cluster = await formed(false)
    expect(cluster.warnings).toHaveLength(SIZE)
    await cluster.restart(5)
    expect(cluster.warnings).toHaveLength(SIZE + 1)
    const setZones = async (zoneOf: (index: number) => string): Promise<void> => {
      const updates = [...cluster.nodes].map(([index, node]) => node.update({ zone: zoneOf(index) }))
      await cluster.simulation.settle(Promise.all(updates))
      await cluster.rest()
    }
    await setZones(index => hostOf(index % MACHINES))
    expect(checkHealth(cluster)).toMatchObject({ findings: [], faultTolerance: { machine: true } })
    expect(cluster.warnings).toHaveLength(SIZE + 1)
    await setZones(index => `zone ${index % 2}`)
    expect(cluster.warnings).toHaveLength(2 * SIZE + 1)
  })
})
