/** Scrubbing finds damaged replicas, and rebuilds them from replicas that are known to be good (rules D1 to D6). */
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { delay } from '../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../ring/index.ts'
import { scrubFindings } from '../../../../store/health/scrub-status.ts'
import type { CheckReport } from '../../../../store/client/scrub.ts'
import type { Client } from '../../../../store/client/client.ts'
import { packItems, unpackItems } from '../../../../store/server/log/item-block.ts'
import type { StoreNode } from '../../../../store/server/node/node.ts'
import { Follower } from '../../../../store/server/replication/follower.ts'
import type { Replica } from '../../../../store/server/replication/replica.ts'
import { Handover } from '../../../../store/server/replication/transfer/handover.ts'
import { isExpendable, ReplaceableDamage } from '../../../../store/server/scrub/replacement.ts'
import { Inspector } from '../../../../store/server/storage/reads/inspector.ts'
import { StoreReader } from '../../../../store/server/storage/reads/reader.ts'
import {
  dataKey,
  decodeValue,
  indexKey,
  type Pointer,
  ranges,
  replicaRange,
  endOfChunk,
  segmentOf
} from '../../../../store/server/storage/base/layout.ts'
import { expectMarks } from '../../../expect-marks.ts'
import { seedsToRun } from '../../../effort.ts'
import { extendedCases, extendedTest, ifExtended } from '../../../extended.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'
import { runStoreScenario } from '../scenarios/scenario.ts'

const PARTITIONS = 2
/** All in one partition, so that the other partition shows whether a repair is limited to the damaged one. */
const KEYS = Array.from({ length: 20 }, (_, index) => `{cold}${index}`)
const PARTITION = partitionOf(Buffer.from(KEYS[0]!), PARTITIONS)
const valueOf = (key: string): string => `the value of ${key}`

/** A cluster with cold keys. Its replicas are addressed by their position in the group, so 0 is the first leader. */
class Scene {
  readonly cluster: StoreCluster
  client!: Client
  #indexes: number[] = []

  private constructor(options: Partial<StoreClusterOptions>) {
    this.cluster = new StoreCluster({ seed: 1, size: 3, partitions: PARTITIONS, segmentFiles: true, ...options })
  }

  static async create(options: Partial<StoreClusterOptions> = {}): Promise<Scene> {
    const scene = new Scene(options)
    const { cluster } = scene
    await cluster.form()
    const client = (scene.client = cluster.client())
    await cluster.simulation.settle(client.open())
    await cluster.simulation.settle(Promise.all(KEYS.map(key => client.put(key, valueOf(key), { ttlMs: 3_600_000 }))))
    await cluster.rest()
    await cluster.simulation.runFor(3500)
    const nodes = [...cluster.nodes]
    const { members } = cluster.oracle.latestGroup(PARTITION)!
    scene.#indexes = members.map(member => nodes.find(([, { storeId }]) => storeId === member)![0])
    return scene
  }

  index(position: number): number {
    return this.#indexes[position]!
  }

  replica(position: number): Replica {
    return this.cluster.nodes.get(this.index(position))!.replicas.get(PARTITION)!
  }

  /** Changes an item behind the log's back, with valid checksums. */
  async diverge(position: number, key: string, value: string | null): Promise<void> {
    const { disk, data } = this.replica(position)
    const item = { key: Buffer.from(key), value: value === null ? null : Buffer.from(value), seq: 2 }
    disk.persist([{ kind: 'item', dataId: data!.id, ...item }])
    // The replica hands the batch to the disk with its next input.
    await this.cluster.simulation.settle(this.client.put('{cold}wake', 'up'))
    await this.cluster.simulation.runFor(2500)
  }

  /** Replaces a record on the disk, or deletes it. */
  corrupt(position: number, key: Uint8Array, change: (record: Buffer) => Uint8Array | undefined): void {
    const disk = this.disk(position)
    this.cluster.oracle.corrupts(this.replica(position).self)
    disk.corrupt(key, change(Buffer.from(disk.content.get(key) ?? [])))
  }

  disk(position: number): ReturnType<ReturnType<StoreCluster['simulation']['host']>['disk']> {
    return this.cluster.simulation.host(this.cluster.addressOf(this.index(position))).disk('data')
  }

  dataKey(position: number, key: string): Uint8Array {
    return dataKey(PARTITION, this.replica(position).data!.id, Buffer.from(key))
  }

  isExpendable(position: number): boolean {
    const { storeId, membership, replicas } = this.cluster.nodes.get(this.index(position))!
    return isExpendable(storeId!, membership.configuration, replicas.values())
  }

  check(): Promise<CheckReport> {
    return this.cluster.simulation.settle(this.client.check())
  }

  async until(condition: () => boolean): Promise<void> {
    const { simulation } = this.cluster
    expect(await simulation.run({ untilMs: simulation.nowMs + 30_000, until: condition, everyMs: 1 })).toBe('condition')
  }

  get findings(): string[] {
    const statuses = [...this.cluster.nodes.values()].map(node => ({ node: node.address, status: node.status() }))
    return scrubFindings(statuses).map(({ kind }) => kind)
  }

  /** Checks that all replicas equal the history, and that nothing is left to find. */
  async expectIntact(): Promise<void> {
    await this.cluster.rest()
    await this.cluster.compareData()
    expect(await this.cluster.simulation.settle(this.client.getMany(KEYS))).toEqual(KEYS.map(valueOf))
    expect(await this.check()).toMatchObject({ ok: true, damage: [], unchecked: [] })
  }
}

const flip = (at: number) => (record: Buffer) => record.fill(record[at]! ^ 4, at, at + 1)

function flipInSegment(scene: Scene, position: number): void {
  const key = scene.dataKey(position, KEYS[3]!)
  const { content } = scene.disk(position)
  const { segment, offset } = decodeValue(key, content.get(key)!).value as Pointer
  const [chunkKey, chunk] = [...content.entries(ranges.chunks.gte, false)].find(
    ([other]) => segmentOf(other) === segment && endOfChunk(other) > offset
  )!
  scene.corrupt(position, chunkKey, flip(offset - (endOfChunk(chunkKey) - chunk.length)))
}

function dropExpiryRecord(scene: Scene, position: number): void {
  const { gte } = replicaRange('expiry', PARTITION, scene.replica(position).data!.id)
  const [[key]] = scene.disk(position).content.entries(gte, false) as unknown as [[Uint8Array]]
  scene.corrupt(position, key, () => undefined)
}

const DAMAGES: readonly (readonly [string, (scene: Scene, position: number) => unknown, string])[] = [
  ['a missing key', (scene, at) => scene.diverge(at, KEYS[0]!, null), '1 missing key'],
  ['an extra key', (scene, at) => scene.diverge(at, '{cold}zzz', 'extra'), '1 extra key'],
  ['a different value', (scene, at) => scene.diverge(at, KEYS[1]!, 'wrong'), '1 different key'],
  ['a lost expiry record', dropExpiryRecord, '1 different key'],
  ['a corrupt record', (scene, at) => scene.corrupt(at, scene.dataKey(at, KEYS[2]!), flip(7)), 'checksum'],
  ['a corrupt value in a segment', flipInSegment, 'checksum']
]

describe('a check', () => {
  test.each([
    ['the leader', 0],
    ['a follower', 2]
  ])('finds and repairs every kind of damage on %s', async (_, position) => {
    const scene = await Scene.create()
    for (const [name, damage, description] of DAMAGES) {
      await scene.until(() => scene.replica(0).leader?.serving === true)
      const dataIds = [0, 1, 2].map(other => scene.replica(other).data!.id + Number(other === position))
      await damage(scene, position)
      const report = await scene.check()
      expect(report, name).toMatchObject({ ok: true, unchecked: [] })
      expect(
        report.damage.filter(({ partition }) => partition !== undefined),
        name
      ).toMatchObject([
        {
          partition: PARTITION,
          storeId: scene.replica(position).self,
          state: 'repaired',
          message: expect.stringContaining(description) as string
        }
      ])
      expect(
        [0, 1, 2].map(other => scene.replica(other).data!.id),
        name
      ).toEqual(dataIds)
      await scene.cluster.simulation.runFor(2500)
    }
    expect(scene.findings).toEqual(['repaired'])
    // The damaged segment has been replaced, or the node would refuse to start.
    scene.cluster.crash(scene.index(position))
    scene.cluster.start(scene.index(position))
    await scene.cluster.simulation.settle(scene.cluster.starts.get(scene.index(position))!)
    await scene.expectIntact()
  })

  test('rebuilds two replicas with bad checksums from the third', async () => {
    const scene = await Scene.create()
    for (const position of [0, 1]) scene.corrupt(position, scene.dataKey(position, KEYS[position]!), flip(7))
    expect(await scene.check()).toMatchObject({ ok: true, damage: [{ state: 'repaired' }, { state: 'repaired' }] })
    await scene.expectIntact()
  })

  test('repairs missing, extra and corrupt records of the key index in place', async () => {
    const scene = await Scene.create()
    const [missing, corrupt, extra] = KEYS.map(key => indexKey(Buffer.from(key)))
    const record = scene.disk(0).content.get(extra!)!
    await scene.cluster.simulation.settle(scene.client.del(KEYS[2]!))
    await scene.cluster.simulation.runFor(3500)
    scene.disk(0).corrupt(missing!, undefined)
    scene.disk(0).corrupt(corrupt!, Buffer.from('garbage'))
    scene.disk(0).corrupt(extra!, record)
    const message = expect.stringContaining('3 keys') as string
    expect(await scene.check()).toMatchObject({ ok: true, damage: [{ kind: 'index', state: 'repaired', message }] })
    expect(scene.replica(0).data!.id).toBe(1)
    await scene.cluster.compareData()
  })

  test('compares partitions of several pages, even if the leader has lost most keys', async () => {
    const scene = await Scene.create({ segmentFiles: false })
    const many = Array.from({ length: 2200 }, (_, index) => `{cold}many ${index}`)
    await scene.cluster.simulation.settle(scene.client.batch(many.map(key => ({ type: 'put', key, value: '' }))))
    await scene.cluster.simulation.runFor(3500)
    for (const key of many) scene.corrupt(0, scene.dataKey(0, key), () => undefined)
    const { ok, keys, damage } = await scene.check()
    // The partition also has its clock record.
    expect([ok, keys]).toEqual([true, many.length + KEYS.length + 1])
    expect(damage.at(-1)!.message).toContain('2,200 missing keys')
  })

  test('waits for followers that have not learned the commit index yet', async () => {
    const scene = await Scene.create()
    await scene.cluster.simulation.settle(scene.client.put(KEYS[0]!, 'new'))
    const append = vi.spyOn(Follower.prototype, 'append').mockImplementation(() => {})
    onTestFinished(() => append.mockRestore())
    const { data } = scene.replica(0)
    await scene.until(() => data!.applied === data!.commit)
    expect(scene.replica(1).data!.commit).toBeLessThan(data!.applied)
    scene.cluster.simulation.clock.setTimer(2000, () => append.mockRestore())
    expect(await scene.check()).toMatchObject({ ok: true, damage: [] })
  })

  test('raises no false alarm under writes, expiry, transactions and a slow follower', async () => {
    const scene = await Scene.create({ replication: { logEntriesMax: 64 } })
    const { client, cluster } = scene
    const { simulation } = cluster
    simulation.network.faults.setEverywhere({ lossProbability: 0.03, reorderProbability: 0.1 })
    let isStopped = false
    const traffic = Array.from({ length: 3 }, async (_, worker) => {
      for (let count = 0; !isStopped; count++) {
        await client.put(`{cold}ttl ${worker} ${count}`, 'short-lived', { ttlMs: 100 })
        await client.batch([0, 1, 2].map(key => ({ type: 'put', key: `bank ${worker} ${key}`, value: `${count}` })))
        await delay(simulation.clock, 30)
      }
    })
    for (let round = 0; round < 3; round++) {
      const host = simulation.host(cluster.addressOf(scene.index(2)))
      host.pause()
      await simulation.runFor(200)
      simulation.clock.setTimer(100 * round, () => host.resume())
      expect(await scene.check()).toMatchObject({ ok: true, damage: [] })
    }
    isStopped = true
    await simulation.settle(Promise.all(traffic))
  })
})

describe('without a replica that is known to be good, a check changes nothing', () => {
  test('if there is only one replica', async () => {
    const scene = await Scene.create({ size: 1, replicas: 1 })
    scene.corrupt(0, scene.dataKey(0, KEYS[0]!), flip(7))
    expect(await scene.check()).toMatchObject({ ok: false, damage: [{ kind: 'checksum', state: 'unrepairable' }] })
    expect(scene.findings).toEqual(['damaged'])
    expect(await scene.cluster.simulation.settle(scene.client.get(KEYS[1]!))).toBe(valueOf(KEYS[1]!))
    // Overwriting the damaged key repairs it.
    await scene.cluster.simulation.settle(scene.client.put(KEYS[0]!, valueOf(KEYS[0]!)))
    await scene.expectIntact()
    expect(scene.findings).toEqual([])
  })

  test('if two replicas differ and the third is absent, until it returns', async () => {
    const scene = await Scene.create()
    await scene.diverge(0, KEYS[0]!, 'wrong')
    scene.cluster.crash(scene.index(2))
    await scene.until(() => scene.replica(0).view!.live.size === 2)
    const report = await scene.check()
    expect(report).toMatchObject({ ok: false, damage: [{ kind: 'conflict', state: 'unrepairable' }] })
    expect(report.unchecked).toHaveLength(PARTITIONS)
    expect([0, 1].map(position => scene.replica(position).state.isDamaged)).toEqual([false, false])
    expect(scene.findings).toEqual(['damaged'])
    scene.cluster.start(scene.index(2))
    await scene.cluster.rest()
    expect(await scene.check()).toMatchObject({ ok: true, damage: [{ kind: 'differs', state: 'repaired' }] })
    await scene.expectIntact()
    expect(scene.findings).toEqual(['repaired'])
  })

  test('if the majority against an unmarked replica depends on a marked replica', async () => {
    const scene = await Scene.create()
    for (const position of [1, 2]) await scene.diverge(position, KEYS[0]!, 'wrong')
    scene.replica(1).state.markDamaged()
    await scene.cluster.simulation.settle(scene.client.put('{cold}wake', 'up'))
    expect(await scene.check()).toMatchObject({ ok: false })
    expect([0, 1, 2].map(position => scene.replica(position).data!.id)).toEqual([1, 1, 1])
  })

  test('if one replica is marked and the others differ', async () => {
    const scene = await Scene.create()
    await scene.diverge(0, KEYS[0]!, 'wrong')
    await scene.diverge(1, KEYS[0]!, 'also wrong')
    scene.replica(1).state.markDamaged()
    await scene.diverge(1, KEYS[1]!, 'wrong')
    expect(await scene.check()).toMatchObject({ ok: false })
    expect([0, 1, 2].map(position => scene.replica(position).data!.id)).toEqual([1, 1, 1])
  })
})

describe('a marked replica', () => {
  /** Slow enough that a test can act during the rebuild. */
  const SLOW = { replication: { chunkBytes: 1, transferBytesPerSecondMax: 150 } }

  async function marked(position: number, options: Partial<StoreClusterOptions> = SLOW): Promise<Scene> {
    const scene = await Scene.create(options)
    await scene.diverge(position, KEYS[0]!, 'wrong')
    const abort = new AbortController()
    const check = scene.client.check({ signal: abort.signal }).catch((error: unknown) => error)
    await scene.until(() => scene.replica(position).state.isDamaged)
    abort.abort()
    expect(await scene.cluster.simulation.settle(check)).toMatchObject({ code: 'STORE_ABORTED' })
    return scene
  }

  test('serves no reads, even as the leader or after a restart', async () => {
    const scene = await marked(0)
    const { cluster, client } = scene
    const expectRightReads = async (): Promise<void> => {
      for (const consistency of ['linearizable', 'stale', 'stale', 'stale'] as const)
        expect(await cluster.simulation.settle(client.get(KEYS[0]!, { consistency }))).toBe(valueOf(KEYS[0]!))
    }
    await expectRightReads()
    cluster.crash(scene.index(0))
    cluster.start(scene.index(0))
    await cluster.simulation.settle(cluster.starts.get(scene.index(0))!)
    expect(scene.replica(0).state.isDamaged).toBe(true)
    await expectRightReads()
    await scene.until(() => !scene.replica(0).state.isDamaged)
    await scene.expectIntact()
  })

  test.each(['scan', 'snapshot'])('serves no %s while it waits to transfer its leadership', async kind => {
    const scene = await Scene.create()
    const { client, cluster } = scene
    await scene.diverge(0, KEYS[0]!, 'wrong')
    const transfer = vi.spyOn(Handover.prototype, 'progress').mockImplementation(() => {})
    onTestFinished(() => transfer.mockRestore())
    cluster.simulation.clock.setTimer(500, () => transfer.mockRestore())
    scene.replica(0).state.markDamaged()
    const read = async (): Promise<string | undefined> => {
      if (kind === 'scan') return (await client.values({ gte: KEYS[0]!, limit: 1 }).all())[0]
      await using snapshot = client.snapshot()
      return await client.get(KEYS[0]!, { snapshot })
    }
    expect(await cluster.simulation.settle(read())).toBe(valueOf(KEYS[0]!))
  })

  test.each(seedsToRun(1))('keeps the entries that it acknowledges during its rebuild, seed %i', async seed => {
    expectMarks('transfer: rebuilds a damaged replica', 'transfer: a rebuilt replica keeps its newer entries')
    const scene = await marked(1, { seed, replication: { chunkBytes: 1 } })
    const { cluster, client } = scene
    cluster.simulation.network.faults.setEverywhere({ latencyMs: 20 })
    await scene.until(() => scene.replica(1).receiver.active)
    // Every write now depends on the damaged replica.
    cluster.crash(scene.index(2))
    let isStopped = false
    const writers = Array.from({ length: 3 }, async (_, writer) => {
      await delay(cluster.simulation.clock, 25 * writer)
      while (!isStopped) await client.put(`{cold}hot ${writer}`, '')
    })
    cluster.onMessage = () => {
      isStopped ||= !scene.replica(1).state.isDamaged
    }
    let last = 0
    cluster.simulation.addInvariant(() => {
      expect(scene.replica(1).data!.log.last).toBeGreaterThanOrEqual(last)
      last = scene.replica(1).data!.log.last
    })
    await scene.until(() => isStopped)
    await cluster.simulation.settle(Promise.all(writers))
    cluster.start(scene.index(2))
    await scene.expectIntact()
  })

  test('keeps the source of its rebuild from being replaced', async () => {
    const scene = await marked(1)
    await scene.until(() => scene.replica(1).receiver.active)
    expect(scene.isExpendable(0)).toBe(false)
    await scene.expectIntact()
    expect(scene.isExpendable(0)).toBe(true)
  })

  test('is rebuilt before the good replicas leave its group', async () => {
    const scene = await marked(2)
    const { cluster } = scene
    const nodes = [0, 1].map(position => cluster.nodes.get(scene.index(position))!)
    await cluster.simulation.settle(Promise.all(nodes.map(node => node.update({ weight: 0 }))))
    await cluster.simulation.settle(nodes[0]!.configure({ kind: 'replicas', replicas: 1 }))
    expect(scene.replica(2).state.isDamaged).toBe(true)
    await scene.expectIntact()
  })
})

describe('a change of members', () => {
  const corrupt = (scene: Scene, at: number, key = KEYS[2]!): void => scene.corrupt(at, scene.dataKey(at, key), flip(7))
  const nodeAt = (scene: Scene, position: number): StoreNode => scene.cluster.nodes.get(scene.index(position))!
  const setReplicas = (scene: Scene, replicas: number): Promise<void> =>
    scene.cluster.simulation.settle(nodeAt(scene, 0).configure({ kind: 'replicas', replicas }))
  const stallOf = (scene: Scene): unknown => nodeAt(scene, 0).status().transfers.standsStill?.state

  /** Lowers the number of replicas to 1, and keeps the replica at `position`. */
  async function keepOnly(scene: Scene, position: number): Promise<void> {
    const others = [0, 1, 2].filter(other => other !== position).map(other => nodeAt(scene, other))
    await scene.cluster.simulation.settle(Promise.all(others.map(node => node.update({ weight: 0 }))))
    await setReplicas(scene, 1)
  }

  test.each([
    ['a corrupt leader', 0, corrupt],
    ['a follower that differs', 2, (scene: Scene, at: number) => scene.diverge(at, KEYS[1]!, 'wrong')]
  ])('repairs %s before it becomes the only replica', async (_, position, damage) => {
    const scene = await Scene.create()
    await damage(scene, position)
    await keepOnly(scene, position)
    await scene.expectIntact()
    expect(scene.replica(position).group!.members).toEqual([scene.replica(position).self])
  })

  test('reads only a majority of the group if those replicas agree', async () => {
    const scene = await Scene.create()
    const bytesRead = (): number[] => [0, 1, 2].map(position => nodeAt(scene, position).status().scrub.bytesRead)
    const before = bytesRead()
    await setReplicas(scene, 2)
    await scene.cluster.rest()
    const { members } = scene.cluster.oracle.latestGroup(PARTITION)!
    const read = bytesRead().map((bytes, position) => bytes - before[position]! > 500)
    expect(read).toEqual([0, 1, 2].map(position => members.includes(nodeAt(scene, position).storeId)))
  })

  test('drops no replica while all are damaged, and continues once the keys are overwritten', async () => {
    const scene = await Scene.create()
    const { cluster, client } = scene
    for (const position of [0, 1, 2]) corrupt(scene, position, KEYS[position])
    await setReplicas(scene, 1)
    await scene.until(() => stallOf(scene) === 'damaged')
    expect(scene.replica(0).group!.members).toHaveLength(3)
    await cluster.simulation.settle(Promise.all(KEYS.map(key => client.put(key, valueOf(key)))))
    await scene.expectIntact()
  })

  test.each(seedsToRun(1))(
    'copies from an intact replica, and stops no node, if the leader is corrupt after a crash, seed %i',
    async seed => {
      expectMarks('transfer: the source is damaged')
      const scene = await Scene.create({ seed, size: 4, replication: { rereplicateAfterMs: 0 } })
      corrupt(scene, 0)
      scene.cluster.crash(scene.index(2))
      await scene.expectIntact()
    }
  )

  test('does not let copies of a leader that differs outvote the intact replicas', async () => {
    const scene = await Scene.create({ size: 5 })
    await scene.diverge(0, KEYS[1]!, 'wrong')
    scene.cluster.oracle.copiesDamage = true
    await setReplicas(scene, 5)
    await scene.expectIntact()
  })

  test('does not settle a conflict between two replicas by copying one of them', async () => {
    const scene = await Scene.create({ size: 4, replication: { rereplicateAfterMs: 0 } })
    await scene.diverge(0, KEYS[1]!, 'wrong')
    scene.cluster.oracle.copiesDamage = true
    scene.cluster.crash(scene.index(2))
    await scene.until(() => stallOf(scene) === 'damaged')
    scene.cluster.start(scene.index(2))
    await scene.cluster.rest()
    await scene.check()
    await scene.expectIntact()
  })

  test.each(seedsToRun(1))(
    'replaces the damaged old replica of a store that returns, before it takes over the only slot, seed %i',
    async seed => {
      expectMarks('handover: a receiver is damaged')
      const scene = await Scene.create({ seed })
      const { cluster } = scene
      await scene.diverge(2, KEYS[1]!, 'wrong')
      cluster.oracle.copiesDamage = true
      cluster.crash(scene.index(2))
      await scene.until(() => scene.replica(0).view!.live.size === 2)
      await setReplicas(scene, 1)
      await cluster.rest()
      const others = [0, 1].map(position => nodeAt(scene, position))
      await cluster.simulation.settle(Promise.all(others.map(node => node.update({ weight: 0 }))))
      cluster.start(scene.index(2))
      await cluster.simulation.settle(cluster.starts.get(scene.index(2))!)
      await scene.expectIntact()
      expect(nodeAt(scene, 2).status().scrub.repairs).toBe(1)
    }
  )

  test('fails the drain of a corrupt only replica, whose node keeps serving', async () => {
    const scene = await Scene.create({ size: 2, replicas: 1 })
    const { cluster, client } = scene
    corrupt(scene, 0)
    await expect(cluster.simulation.settle(nodeAt(scene, 0).drain())).rejects.toMatchObject({
      code: 'STORE_CHANGE_REFUSED'
    })
    await cluster.simulation.settle(client.put(KEYS[2]!, valueOf(KEYS[2]!)))
    await scene.expectIntact()
    expect(nodeAt(scene, 0).status().drain!.state).toBe('drained')
  })
})

describe('a handover never lowers the number of intact replicas', () => {
  const nodeAt = (scene: Scene, position: number): StoreNode => scene.cluster.nodes.get(scene.index(position))!
  const damagedIn = ({ damage }: CheckReport): unknown[] => [...new Set(damage.map(({ storeId }) => storeId))]

  /** Replaces members of the group with the stores that have no replica yet. */
  async function replace(scene: Scene, positions: readonly number[]): Promise<void> {
    const { cluster } = scene
    await cluster.simulation.settle(Promise.all(positions.map(at => nodeAt(scene, at).update({ weight: 0 }))))
    await cluster.rest()
    const { members } = cluster.oracle.latestGroup(PARTITION)!
    expect(members).toHaveLength(3)
    expect(positions.filter(at => members.includes(nodeAt(scene, at).storeId))).toEqual([])
  }

  const cases = DAMAGES.flatMap(([name, damage]) =>
    ifExtended([0, 1, 2], [0, 1]).flatMap(position =>
      [...extendedCases([0], [1], [2]), [1, 2]].map(leaving => ({ name, damage, position, leaving }))
    )
  )
  test.each(cases)('with $name on member $position, when $leaving leave', async ({ damage, position, leaving }) => {
    const scene = await Scene.create({ size: 3 + leaving.length, replication: { logDiskBytes: 65_536 } })
    // This ends the segment that has the values. The oracle could not read the log beyond a corrupt frame.
    for (const value of ['x'.repeat(65_536), 'x'])
      await scene.cluster.simulation.settle(scene.client.put('{cold}end', value))
    await scene.cluster.simulation.runFor(3500)
    await damage(scene, position)
    scene.cluster.oracle.copiesDamage = true
    await replace(scene, leaving)
    // Only a member that has stayed may still be damaged.
    expect([[], [nodeAt(scene, position).storeId]]).toContainEqual(damagedIn(await scene.check()))
    await scene.expectIntact()
  })

  test.each([
    [[2], 1],
    [[1, 2], 1],
    [[1, 2], 2]
  ])('when %j leave, and read %i of an intact leader skips a key', async (leaving, faultyRead) => {
    const scene = await Scene.create({ size: 3 + leaving.length })
    scene.cluster.oracle.copiesDamage = true
    let reads = 0
    const { chunk } = StoreReader.prototype
    vi.spyOn(StoreReader.prototype, 'chunk').mockImplementation(async function (this: StoreReader, partition, ...rest) {
      const read = await chunk.call(this, partition, ...rest)
      const isFaulty = partition === PARTITION && ++reads === faultyRead
      return isFaulty ? { ...read, items: packItems(unpackItems(read.items).slice(1)) } : read
    })
    await replace(scene, leaving)
    expect(reads).toBeGreaterThan(leaving.length)
    expect(damagedIn(await scene.check())).toEqual([])
    await scene.expectIntact()
  })

  test('a witness does not read the values in its segments', async () => {
    const scene = await Scene.create({ size: 4 })
    await scene.cluster.simulation.settle(scene.client.put('{cold}large', 'x'.repeat(100_000)))
    // The followers apply it, so that it is compared.
    await scene.cluster.simulation.runFor(3500)
    const bytesRead = (): number => [0, 1, 2].reduce((sum, at) => sum + nodeAt(scene, at).status().scrub.bytesRead, 0)
    await replace(scene, [2])
    expect(bytesRead()).toBeGreaterThan(0)
    expect(bytesRead()).toBeLessThan(100_000)
    await scene.check()
    expect(bytesRead(), 'a check reads them').toBeGreaterThan(200_000)
  })

  test('a witness confirms a copy although several pages of keys were inserted during its transfer', async () => {
    const scene = await Scene.create({ size: 4, replication: { chunkBytes: 4096, transferBytesPerSecondMax: 6000 } })
    const { simulation } = scene.cluster
    const insert = (name: string, length: number, value: string): Promise<unknown> =>
      simulation.settle(
        scene.client.batch(Array.from({ length }, (_, index) => ({ type: 'put', key: `{cold}${name}${index}`, value })))
      )
    await insert('old', 10, 'v'.repeat(4096))
    const reads = vi.spyOn(Inspector.prototype, 'fingerprints')
    await simulation.settle(nodeAt(scene, 2).update({ weight: 0 }))
    await simulation.runFor(2000)
    await insert('recent', 2100, 'v')
    await scene.cluster.rest()
    const specs = reads.mock.calls.filter(([partition]) => partition === PARTITION).map(([, , spec]) => spec)
    expect(specs.map(({ skipsValues }) => skipsValues)).toEqual([true, true])
    await scene.expectIntact()
  })

  test.each(seedsToRun(ifExtended(3, 1)))('seed %i: under writes, only one witness is read', async seed => {
    const replication = { chunkBytes: 4096, transferBytesPerSecondMax: 6000 }
    const scene = await Scene.create({ seed, size: 5, replication })
    const { cluster, client } = scene
    const { random } = cluster.simulation
    const keyOf = (index: number): string => `{cold}many${index}`
    const puts = Array.from({ length: 1500 }, (_, index) => ({ type: 'put', key: keyOf(index), value: 'v' }) as const)
    await cluster.simulation.settle(client.batch(puts))
    const reads = vi.spyOn(Inspector.prototype, 'fingerprints')
    let isMoving = true
    const writing = (async () => {
      while (isMoving) {
        const key = keyOf(Math.floor(random.next() * 2000))
        await random.pick([
          () => client.del(key),
          () => client.put(key, 'w'),
          () => client.put(key, 'x', { ttlMs: 20 })
        ])()
        await delay(cluster.simulation.clock, 150)
      }
    })()
    await cluster.simulation.settle(nodeAt(scene, 2).update({ weight: 0 }))
    await scene.until(() => !cluster.oracle.latestGroup(PARTITION)!.members.includes(nodeAt(scene, 2).storeId))
    isMoving = false
    await cluster.simulation.settle(writing)
    const readers = reads.mock.contexts.filter((_, call) => reads.mock.calls[call]![0] === PARTITION)
    expect([readers.length, new Set(readers).size], 'two pages of one replica').toEqual([2, 1])
    await scene.expectIntact()
  })
})

test('stores with damaged databases stop one at a time, and only while every group keeps its majority', async () => {
  const scene = await Scene.create({ size: 4, replicas: 4 })
  const { cluster } = scene
  const corruption = Object.assign(new Error('bad block'), { code: 'LEVEL_CORRUPTION' })
  const verifyTables = vi.spyOn(Inspector.prototype, 'verifyTables')
  verifyTables.mockRejectedValueOnce(corruption).mockRejectedValueOnce(corruption)
  onTestFinished(() => verifyTables.mockRestore())
  for (const index of cluster.nodes.keys()) cluster.mayFail.add(index)
  const abort = new AbortController()
  const check = scene.client.check({ signal: abort.signal }).catch((error: unknown) => error)
  await scene.until(() => cluster.failed.size > 0)
  abort.abort()
  await cluster.simulation.settle(check)
  await cluster.simulation.runFor(15_000)
  expect([...cluster.failed.values()]).toEqual([expect.any(ReplaceableDamage)])
  expect(await cluster.simulation.settle(scene.client.getMany(KEYS))).toEqual(KEYS.map(valueOf))
  expect(scene.findings).toEqual(['damaged', 'damaged'])
})

describe('a store is not expendable', () => {
  test('once a peer has crashed, although the configuration still has the peer', async () => {
    const scene = await Scene.create()
    expect(scene.isExpendable(1)).toBe(true)
    scene.cluster.crash(scene.index(0))
    await scene.until(() => scene.replica(1).state.crashed.size > 0)
    expect(scene.replica(1).view!.live.size).toBe(3)
    expect(scene.isExpendable(1)).toBe(false)
  })

  test('once the number of replicas is lowered, although its groups have not shrunk yet', async () => {
    const scene = await Scene.create()
    const { cluster } = scene
    const handover = vi.spyOn(Handover.prototype, 'progress').mockImplementation(() => {})
    onTestFinished(() => handover.mockRestore())
    await cluster.simulation.settle(cluster.nodes.get(scene.index(0))!.configure({ kind: 'replicas', replicas: 1 }))
    expect(scene.replica(0).group!.members).toHaveLength(3)
    expect(scene.isExpendable(0)).toBe(false)
  })
})

test('background scrubbing repairs cold data, although nodes restart more often than it makes a round', async () => {
  const scene = await Scene.create({ replication: { scrubIntervalMs: 20_000 } })
  const { cluster } = scene
  await scene.diverge(1, KEYS[0]!, null)
  for (let restarts = 0; scene.replica(1).data!.id === 1; restarts++) {
    expect(restarts).toBeLessThan(8)
    for (const index of [0, 1, 2]) cluster.crash(index)
    for (const index of [0, 1, 2]) cluster.start(index)
    await cluster.simulation.runFor(7000)
  }
  await scene.expectIntact()
})

// Odd seeds sync every write, and even seeds do not.
extendedTest.each(seedsToRun(2))('seed %i: rebuilds under faults lose no write', async seed => {
  const replicasOf = ({ nodes }: StoreCluster): Replica[] =>
    [...nodes.values()].flatMap(node => [...node.replicas.values()])
  await runStoreScenario(seed, 6000, seed % 2 === 0 ? 'os' : 'sync', {
    beforeFault: cluster => {
      // The data is in fact intact, so the oracle applies in full.
      const replicas = replicasOf(cluster).filter(({ isMember, hasBase }) => isMember && hasBase)
      if (replicas.length > 0 && !replicas.some(({ state }) => state.isDamaged))
        cluster.simulation.random.pick(replicas).state.markDamaged()
    },
    atRest: async cluster => {
      const { simulation } = cluster
      const until = (): boolean => !replicasOf(cluster).some(({ state }) => state.isDamaged)
      expect(await simulation.run({ untilMs: simulation.nowMs + 120_000, until, everyMs: 100 })).toBe('condition')
    }
  })
})
