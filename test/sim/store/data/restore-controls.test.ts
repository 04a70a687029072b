/** What a restore does to the agreed state: revocations (rule B11), and the wait of a new cluster (rule B12). */
import { describe, expect, test } from 'vitest'
import { abortRestore } from '../../../../store/backup/restore.ts'
import { newestView } from '../../../../store/client/recent-views.ts'
import { checkOptions } from '../../../../store/backup/work.ts'
import type { Client } from '../../../../store/client/client.ts'
import { INTERNALS } from '../../../../store/client/internals.ts'
import { readState } from '../../../../store/client/routing/router.ts'
import { readiness } from '../../../../store/http/reports/health.ts'
import { type Controls, REVOKED_MAX } from '../../../../store/protocol/cluster/cluster-change.ts'
import { LEVELS } from '../../../../store/protocol/cluster/levels.ts'
import type { NodeOptions } from '../../../../store/server/node/setup/options.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'
import { memoryBackup, restoreOf } from '../harness/memory-backup.ts'

const NODES = [0, 1, 2]
const SHAPE = { size: NODES.length, partitions: 8 }
const ENTRIES = Array.from({ length: 60 }, (_, index) => [`key ${index}`, `${index}`] as const)
const CONTENTS = Object.fromEntries(ENTRIES)

const controlsOf = ({ nodes }: StoreCluster): Controls => nodes.get(0)!.membership.state.controls
const names = (prefix: string, length: number): string[] => Array.from({ length }, (_, index) => `${prefix}${index}`)
const contentsOf = async (client: Client): Promise<object> => Object.fromEntries(await client.iterator().all())

async function operatorOf(cluster: StoreCluster): Promise<Client> {
  const client = cluster.client(120_000, { awaitRestore: false })
  await cluster.simulation.settle(client.open())
  return client
}

/** Crashes a random node, or all of them, and starts them again. */
async function disturb(cluster: StoreCluster, options: Partial<NodeOptions> = {}): Promise<void> {
  const { simulation } = cluster
  const victims = simulation.random.chance(0.3) ? NODES : [simulation.random.pick(NODES)]
  for (const victim of victims) cluster.crash(victim)
  await simulation.runFor(simulation.random.below(15_000))
  for (const victim of victims) cluster.start(victim, options)
  await simulation.settle(Promise.all(cluster.starts.values()))
}

/** Runs a restore, and interrupts it at a random moment unless it has finished by then. Returns true if it has. */
async function attempt(cluster: StoreCluster, client: Client, backup = memoryBackup(ENTRIES)): Promise<boolean> {
  const { simulation } = cluster
  const stop = new AbortController()
  simulation.clock.setTimer(simulation.random.below(2000), () => stop.abort())
  const restore = restoreOf(client, backup, { signal: stop.signal, bytesPerSecond: 500 })
  await simulation.settle(
    restore.intoEmptyCluster(0).catch((error: unknown) => {
      if (!stop.signal.aborted) throw error
    })
  )
  await simulation.runFor(3000)
  return controlsOf(cluster).restore?.phase === 'finished'
}

describe('revocations', () => {
  test.each(seedsToRun(ifExtended(5, 1)))(
    'are merged in every view that serves restored keys (seed %i)',
    async seed => {
      const cluster = await StoreCluster.formed({ seed, ...SHAPE })
      const { simulation } = cluster
      const [own, revoked] = [0, 1].map(() => names('token', 12).filter(() => simulation.random.chance(0.5)))
      const expected = [...new Set([...own!, ...revoked!])].sort()
      for (const name of own!) await simulation.settle(cluster.nodes.get(0)!.configure({ kind: 'revoke', name }))
      cluster.observers.push({
        viewChanged: ({ state: { controls } }) => {
          if (controls.restore?.phase === 'finished') expect(controls.revoked).toEqual(expected)
        },
        sent: () => {}
      })
      const [client, backup] = [await operatorOf(cluster), memoryBackup(ENTRIES, { revoked })]
      let isFinished = false
      for (let round = 0; round < 3 && !isFinished; round++) {
        isFinished = await attempt(cluster, client, backup)
        await disturb(cluster)
      }
      if (!isFinished) await simulation.settle(restoreOf(client, backup).intoEmptyCluster(0))
      expect(await simulation.settle(contentsOf(client))).toEqual(CONTENTS)
      expect(controlsOf(cluster).revoked).toEqual(expected)
    }
  )

  test('can fill the limit, and one more refuses the restore before it changes anything', async () => {
    const cluster = await StoreCluster.formed({ seed: 1, size: 1, replicas: 1, partitions: 1 })
    const { simulation } = cluster
    const revoked = names('n'.repeat(60), REVOKED_MAX).sort()
    const node = cluster.nodes.get(0)!
    for (const name of [revoked[0]!, 'own']) await simulation.settle(node.configure({ kind: 'revoke', name }))
    const restore = restoreOf(await operatorOf(cluster), memoryBackup(ENTRIES, { revoked }))
    const before = controlsOf(cluster)
    await expect(simulation.settle(restore.intoEmptyCluster(0))).rejects.toThrow('undo 1 revocation')
    expect(controlsOf(cluster)).toEqual(before)
    await simulation.settle(node.configure({ kind: 'unrevoke', name: 'own' }))
    await simulation.settle(restore.intoEmptyCluster(0))
    expect(controlsOf(cluster)).toMatchObject({ revoked, restore: { phase: 'finished' } })
  })

  // With seed 10, a refresh alone gets its view from that member.
  test.each(seedsToRun(6, 7))('are not read from a member that is behind (seed %i)', async seed => {
    const cluster = await StoreCluster.formed({ seed, ...SHAPE })
    const { simulation } = cluster
    await cluster.rest()
    simulation.host(cluster.addressOf(0)).disk('data').slowness = 1e9
    await simulation.settle(cluster.nodes.get(1)!.configure({ kind: 'revoke', name: 'token' }))
    const client = cluster.client(60_000, { seeds: [cluster.addressOf(0)] })
    await simulation.settle(client.open())
    const view = await simulation.settle(newestView(client[INTERNALS](), checkOptions({}, [])))
    expect(readState(view).controls.revoked).toEqual(['token'])
  })
})

test("a cluster below the backup's level refuses a full restore, and takes the keys of a prefix", async () => {
  const cluster = await StoreCluster.formed({ seed: 1, ...SHAPE, levels: { ...LEVELS, max: LEVELS.max - 1 } })
  const { simulation } = cluster
  const restore = restoreOf(await operatorOf(cluster), memoryBackup(ENTRIES, { level: LEVELS.max }))
  await expect(simulation.settle(restore.intoEmptyCluster(0))).rejects.toMatchObject({ code: 'STORE_UPGRADE_REQUIRED' })
  const everything = { from: new Uint8Array(0), to: null }
  expect(await simulation.settle(restore.intoRange(everything, false))).toMatchObject({ keys: ENTRIES.length })
})

describe('a cluster that waits for its restore', () => {
  const AWAITING = { awaitRestore: true }

  /** Starts the nodes, and an application that connects as early as it can and writes at once. */
  async function start(seed: number): Promise<{ cluster: StoreCluster; application: Promise<object> }> {
    const cluster = new StoreCluster({ seed, ...SHAPE })
    const { simulation } = cluster
    const first = { ...AWAITING, expect: NODES.length, partitions: SHAPE.partitions }
    if (seed % 2 === 0)
      for (const index of NODES) cluster.start(index, { ...first, seeds: NODES.map(one => cluster.addressOf(one)) })
    else cluster.start(0, { ...first, found: true })
    await simulation.settle(cluster.starts.get(0)!)
    const client = cluster.client(30_000)
    const application = client.open().then(async () => {
      const found = await contentsOf(client)
      await client.put('started', 'yes')
      return found
    })
    await simulation.runFor(5000)
    if (seed % 2 === 1) for (const index of [1, 2]) cluster.start(index, { seeds: [cluster.addressOf(0)] })
    await cluster.rest()
    return { cluster, application }
  }

  test.each(seedsToRun(ifExtended(8, 2)))(
    'starts its application on the whole backup, after crashes and aborts (seed %i)',
    async seed => {
      const { cluster, application } = await start(seed)
      const { simulation } = cluster
      const operator = await operatorOf(cluster)
      await simulation.runFor(60_000)
      await disturb(cluster, simulation.random.chance(0.5) ? AWAITING : {})
      // This backup is too large to be restored before the interruption.
      const wrong = memoryBackup([['wrong', 'x'.repeat(5000)], ...ENTRIES.map(([key]) => [key, 'wrong'] as const)])
      for (let round = 0; round < 2; round++) {
        expect(await attempt(cluster, operator, wrong)).toBe(false)
        await disturb(cluster, AWAITING)
        await simulation.settle(abortRestore(operator))
        expect(await simulation.settle(abortRestore(operator))).toBe(false)
        await cluster.rest()
        expect(readiness(cluster.nodes.get(1)!.status()).reason).toContain('waiting for a restore')
      }
      const result = await simulation.settle(restoreOf(operator, memoryBackup(ENTRIES)).intoEmptyCluster(0))
      expect(result.resumed).toBe(false)
      expect(await simulation.settle(application)).toEqual(CONTENTS)

      // The option stays in place, also on a new node.
      await disturb(cluster, AWAITING)
      cluster.start(3, AWAITING)
      await cluster.rest()
      expect(await simulation.settle(contentsOf(await cluster.connect()))).toEqual({ ...CONTENTS, started: 'yes' })
    }
  )

  test.each(seedsToRun(4))('starts its application without data if an operator ends the wait (seed %i)', async seed => {
    const { cluster, application } = await start(seed)
    const operator = await operatorOf(cluster)
    if (seed > 2) await attempt(cluster, operator, memoryBackup([['large', 'x'.repeat(5000)], ...ENTRIES]))
    expect(await cluster.simulation.settle(abortRestore(operator, { stopWaiting: true }))).toBe(true)
    expect(await cluster.simulation.settle(application)).toEqual({})
  })

  test('fails the waiting application if another cluster replaces it', async () => {
    const { cluster, application } = await start(2)
    const { simulation } = cluster
    for (const index of NODES) {
      cluster.crash(index)
      simulation.host(cluster.addressOf(index)).wipe()
    }
    new StoreCluster({ seed: 1, ...SHAPE, simulation }).start(0, { ...AWAITING, found: true })
    await expect(simulation.settle(application)).rejects.toMatchObject({ cause: { code: 'STORE_WRONG_CLUSTER' } })
  })

  test('refuses the requests of a client that does not wait, and the nodes of earlier releases', async () => {
    const cluster = new StoreCluster({ seed: 1, ...SHAPE })
    const { simulation } = cluster
    cluster.start(0, { ...AWAITING, found: true, expect: 2 })
    await simulation.settle(cluster.starts.get(0)!)
    cluster.levels.set(2, { min: LEVELS.min, max: 6 })
    cluster.start(2)
    await expect(simulation.settle(cluster.starts.get(2)!)).rejects.toThrow('requires level 7')
    cluster.start(1)
    await simulation.settle(cluster.starts.get(1)!)
    const put = (await operatorOf(cluster)).put('key', 'value', { deadlineMs: 5000 })
    await expect(simulation.settle(put)).rejects.toThrow('waiting for a restore')
  })

  test('is not a cluster that has an ordinary restore: clients connect to that', async () => {
    const cluster = await StoreCluster.formed({ seed: 1, ...SHAPE })
    await cluster.simulation.settle(cluster.nodes.get(0)!.configure({ kind: 'restoreCheck', number: 1, backup: 'id' }))
    await cluster.rest()
    expect((await cluster.connect()).status).toBe('open')
  })
})
