/**
 * Directed scenarios for the marks that random faults miss. Each needs several faults in a precise order, and the seed
 * varies the rest. The soak runs them with new seeds as the scenario `directed`.
 */
import { describe, expect, test } from 'vitest'
import { seedsToRun } from '../../../effort.ts'
import { expectMarks } from '../../../expect-marks.ts'
import { StoreCluster } from '../harness/cluster.ts'
import { TrueState } from '../oracles/true-state.ts'
import { Stage } from '../scenarios/stage.ts'

type Three = [number, number, number]
type Five = [number, number, number, number, number]

const BLOCKED = { blocked: true }

/** Logs so short that a burst of writes needs a full transfer, of many chunks. */
const SHORT_LOGS = { logEntriesMax: 8, logBytesMax: 600, logDiskBytes: 600, chunkBytes: 256 }

/** Two partitions without a common node, whose transactions and TTLs the true state judges. */
interface Apart {
  readonly stage: Stage
  readonly truth: TrueState
  readonly partitions: readonly number[]
  /** The true state cannot follow a history that a forced recovery has cut short. */
  readonly stopJudging: () => void
}

async function formApart(seed: number): Promise<Apart> {
  const cluster = new StoreCluster({ seed, size: 7, partitions: 32 })
  const truth = new TrueState(cluster)
  let isJudging = true
  cluster.simulation.addInvariant(() => {
    if (isJudging) truth.update()
  })
  const stage = await Stage.formOn(cluster)
  const pairs = stage.partitions.flatMap(one => stage.partitions.map(other => [one, other]))
  const partitions = pairs.find(pair => new Set(pair.flatMap(partition => stage.members(partition))).size === 6)
  if (partitions === undefined) throw new Error('all groups overlap')
  return { stage, truth, partitions, stopJudging: () => void (isJudging = false) }
}

/** Starts a transaction, and runs until it has committed. Returns the participant, which has yet to finish. */
async function decide({ stage, truth, partitions }: Apart): Promise<{ participant: number; done: Promise<void> }> {
  let unfinished: string | undefined
  truth.onDecision = key => void (unfinished = key)
  const done = stage.client.transaction(async tx => {
    for (const partition of partitions) await tx.put(stage.key(partition), 'decided')
  })
  await stage.until('the transaction commits', () => unfinished !== undefined)
  return { participant: partitions.find(partition => stage.key(partition) === unfinished)!, done }
}

/**
 * Has the leader start a full transfer to a follower that has all of its entries, and does not know that they have
 * committed. Returns once the first chunk has arrived.
 */
async function copyNeedlessly(stage: Stage): Promise<void> {
  const { cluster, simulation } = stage
  const [leader, other, follower] = stage.members(0) as Three
  stage.disk(other).stall(100)
  stage.link([leader], [follower], BLOCKED)
  void stage.write(0, 40, 'v'.repeat(300))
  await simulation.runFor(20)
  // The next write reveals the gap. The leader repeats the burst, which is longer than its log, and gets no ack.
  stage.link([leader], [follower], {})
  void stage.write(0)
  cluster.onMessage = (index, { kind }) => {
    if (kind === 'appended' && index === follower) stage.link([follower], [leader], BLOCKED)
    if (kind !== 'transferStart') return
    stage.link([follower], [leader], {})
    cluster.onMessage = () => {}
  }
  await stage.until('the first chunk arrives', () => stage.replica(follower, 0)!.receiver.active)
}

describe.each(seedsToRun(1))('seed %i', seed => {
  describe('transactions', () => {
    test('a TTL runs out under the lock of a put that keeps it', async () => {
      expectMarks('expiry: a removal waits for a lock', 'expiry: a kept TTL has run out')
      const { stage, truth, partitions } = await formApart(seed)
      const { client, simulation } = stage
      const keys = partitions.map(partition => stage.key(partition))
      const putBoth = async (value: string, options: { ttlMs: number; keepTtl?: true }): Promise<void> => {
        truth.lifetimes.called(value, new Map(keys.map(key => [key, options])))
        await simulation.settle(client.batch(keys.map(key => ({ type: 'put', key, value, ...options }))))
      }
      // Either partition may be the home, whose stalled decision keeps the other one locked.
      for (const partition of partitions) {
        await putBoth(`expiring ${partition}`, { ttlMs: 300 + simulation.random.below(300) })
        await simulation.runFor(100)
        for (const index of stage.members(partition)) stage.disk(index).stall(simulation.random.between(900, 1500))
        await putBoth(`kept ${partition}`, { ttlMs: 100, keepTtl: true })
        await simulation.runFor(3000)
        expect(await simulation.settle(client.getMany(keys))).toEqual([undefined, undefined])
      }
      await stage.finish()
    })

    test('the disks of a participant stall for longer than the home waits for its finish', async () => {
      expectMarks('two-phase: a finish is late')
      const apart = await formApart(seed)
      const { stage, partitions } = apart
      const { participant, done } = await decide(apart)
      for (const index of stage.members(participant)) stage.disk(index).stall(12_000)
      await stage.simulation.settle(done)
      const values = stage.client.getMany(partitions.map(partition => stage.key(partition)))
      expect(await stage.simulation.settle(values)).toEqual(['decided', 'decided'])
      await stage.finish()
    })

    test('a participant loses all its replicas before its finish', async () => {
      expectMarks('recovery: a participant may have lost its part')
      const apart = await formApart(seed)
      const { stage, partitions } = apart
      const { participant, done } = await decide(apart)
      apart.stopJudging()
      await stage.force(await stage.lose(stage.members(participant)))
      await stage.simulation.settle(done)
      const values = stage.client.getMany(partitions.map(partition => stage.key(partition)))
      const expected = partitions.map(partition => (partition === participant ? undefined : 'decided'))
      expect(await stage.simulation.settle(values)).toEqual(expected)
      await stage.finish()
    })
  })

  test('a new leader loses its majority while it reads the clock record', async () => {
    expectMarks('expiry: reloads the clock record')
    const stage = await Stage.form({ seed, size: 5, replicas: 2, partitions: 1 })
    const { cluster, simulation, client } = stage
    const [leader, follower] = stage.members(0) as [number, number]
    await simulation.settle(client.put('key', 'value', { ttlMs: 3_600_000 }))
    await simulation.runFor(15_000)
    // After a restart, the record is in no cache.
    cluster.crash(leader, false, { losesUnsynced: false })
    cluster.start(leader)
    await stage.until('it is a candidate', () => stage.replica(leader, 0)?.leader !== undefined)
    stage.disk(leader).readSlowness = 100_000
    await stage.until('it recovers', () => stage.replica(leader, 0)?.leader?.phase === 'recovering')
    cluster.crash(follower)
    await stage.untilAgreed()
    await simulation.runFor(500)
    await stage.finish([follower])
    expect((await simulation.settle(client.getEntry('key')))?.ttlMs).toBeLessThan(3_600_000)
  })

  describe('a forced recovery', () => {
    test('chooses a store whose log ends in an uncommitted stop sign', async () => {
      expectMarks('recovery: drops an uncommitted stop sign')
      const stage = await Stage.form({ seed, size: 5, partitions: 1 })
      const members = stage.members(0)
      const hasStopSign = (index: number): boolean => {
        const { log, commit } = stage.replica(index, 0)!.data!
        return log.last > commit && log.entry(log.last)!.body.kind === 'stop'
      }
      await stage.setReplicas(2)
      await stage.until('a follower has the stop sign', () => members.slice(1).some(hasStopSign))
      const survivor = members.slice(1).find(hasStopSign)
      await stage.force(await stage.lose(members.filter(index => index !== survivor)))
      expect(await stage.simulation.settle(stage.client.get(stage.key(0, 0)))).toBe('value')
      await stage.finish()
    })

    test('overtakes the start of a transfer', async () => {
      expectMarks('recovery: ignores a transfer of the ended history')
      const stage = await Stage.form({ seed, size: 7, partitions: 1, replication: { rereplicateAfterMs: 0 } })
      const [leader, ...followers] = stage.members(0) as Three
      const others = [...stage.cluster.nodes.keys()].filter(index => index !== leader)
      // The others agree on the force without the leader, whose messages are delayed from its first transfer on.
      let hasStarted = false
      stage.cluster.onMessage = (_index, { kind }) => {
        if (kind !== 'transferStart' || hasStarted) return
        hasStarted = true
        stage.link([leader], others, { latencyMs: 1500 })
      }
      const lost = await stage.lose(followers)
      await stage.until('a transfer starts', () => hasStarted)
      await stage.force(lost)
      await stage.simulation.runFor(2000)
      expect(await stage.simulation.settle(stage.client.get(stage.key(0, 0)))).toBe('value')
      await stage.finish()
    })
  })

  describe('elections', () => {
    test('a slow leader cannot reach the store that it nominates', async () => {
      expectMarks('election: relieves a slow leader')
      const stage = await Stage.form({ seed, size: 5, replicas: 5, partitions: 1 })
      const [leader, heir] = stage.members(0) as Five
      stage.link([leader], [heir], BLOCKED)
      stage.disk(leader).slowness = 800
      for (let round = 0; round < 60; round++) {
        void stage.write(0)
        await stage.simulation.runFor(300)
      }
      await stage.finish()
    })

    test('a slow leader nominates a store that has just become slow too', async () => {
      expectMarks('election: a slow store passes a request on')
      const stage = await Stage.form({ seed, size: 5, replicas: 5, partitions: 2 })
      const [leader, heir, ...rest] = stage.members(0) as Five
      stage.disk(leader).stall(10_000)
      void stage.write(0)
      // A nominee must have all entries, so the heir stalls on a write to the other partition. It finds itself slow a
      // little later than the leader, while its nomination is on the way.
      await stage.simulation.runFor(300)
      stage.disk(heir).stall(10_000)
      void stage.write(1)
      stage.cluster.onMessage = (index, { kind }) => {
        if (kind !== 'transferLeader' || index !== leader) return
        stage.link([leader], [heir, ...rest], { latencyMs: 700 })
        stage.cluster.onMessage = () => {}
      }
      await stage.simulation.runFor(10_000)
      await stage.finish()
    })

    test('the preferred leader reaches only the store that leads instead', async () => {
      expectMarks('handover: the nominee refuses')
      const stage = await Stage.form({ seed, size: 9, replicas: 5, partitions: 1 })
      const [preferred, , ...rest] = stage.members(0) as Five
      stage.cluster.crash(preferred)
      await stage.writeEverywhere()
      stage.cluster.start(preferred)
      await stage.simulation.settle(stage.cluster.starts.get(preferred)!)
      stage.link([preferred], rest, BLOCKED)
      stage.link(rest, [preferred], BLOCKED)
      for (let round = 0; round < 30; round++) {
        await stage.writeEverywhere()
        await stage.simulation.runFor(1000)
      }
      await stage.finish()
    })

    test('the leader crashes when only a stranded store has its last entry', async () => {
      expectMarks('election: the best log refuses to lead')
      const stage = await Stage.form({ seed, size: 9, replicas: 5, partitions: 16 })
      const [leader, heir, stranded, ...rest] = stage.members(0) as Five
      stage.link([stranded], rest, BLOCKED)
      stage.link(rest, [stranded], BLOCKED)
      // It learns of the broken links from the partitions that it leads.
      await stage.writeEverywhere()
      await stage.simulation.runFor(5000)
      stage.link([leader], [heir, ...rest], BLOCKED)
      void stage.write(0)
      await stage.simulation.runFor(20)
      stage.link([leader], [heir, ...rest], {})
      // The other promises come only when the leader has been removed, and no longer counts as within reach.
      for (const index of rest) stage.disk(index).stall(3000)
      stage.cluster.crash(leader)
      await stage.writeEverywhere()
      await stage.finish([leader])
    })
  })

  describe('transfers', () => {
    test('a store regains its slot before it has deleted its replica', async () => {
      expectMarks('transfer: a chunk is no longer needed')
      const stage = await Stage.form({ seed, size: 3, partitions: 1 })
      const { cluster, simulation } = stage
      const [leader, , last] = stage.members(0) as Three
      await stage.setReplicas(2)
      await stage.until('the group has shrunk', () => stage.replica(leader, 0)!.group!.members.length === 2)
      // Its requests for a release are lost.
      stage.link([last], [leader], BLOCKED)
      // A leader pushes nothing to a store that has lost its slot within the last 256 epochs.
      for (let epoch = 0; epoch <= 256; epoch++)
        await simulation.settle(cluster.nodes.get(leader)!.update({ tags: { epoch: String(epoch) } }))
      // The placement forgets such stores at its next change.
      await stage.setReplicas(1)
      stage.disk(leader).readSlowness = 2000
      cluster.onMessage = (_index, { kind }) => {
        if (kind === 'transferStart') stage.link([last], [leader], {})
      }
      await stage.setReplicas(3)
      await simulation.runFor(2000)
      await stage.finish()
    })

    test('a follower has all entries of a full transfer, and does not know that they have committed', async () => {
      expectMarks('transfer: the log already has the copy')
      const stage = await Stage.form({ seed, size: 5, partitions: 1, replication: SHORT_LOGS })
      await copyNeedlessly(stage)
      await stage.simulation.runFor(2000)
      await stage.finish()
    })

    test('that follower hears nothing until it has left the group, and is to join it again', async () => {
      expectMarks('transfer: the live data overtakes the copy')
      const stage = await Stage.form({ seed, size: 3, partitions: 1, replication: SHORT_LOGS })
      const [leader, , follower] = stage.members(0) as Three
      await copyNeedlessly(stage)
      stage.link([leader], [follower], BLOCKED)
      await stage.setReplicas(2)
      await stage.until('the group has shrunk', () => stage.replica(leader, 0)!.group!.members.length === 2)
      // The request names the next group, from which the follower infers that its whole log has committed.
      stage.cluster.onMessage = (_index, { kind }) => {
        if (kind === 'transferStart') stage.link([leader], [follower], {})
      }
      await stage.setReplicas(3)
      await stage.until('the copy is dropped', () => !stage.replica(follower, 0)!.receiver.active)
      await stage.finish()
    })

    test('writes overrun the log while the leader reads the first chunk', async () => {
      expectMarks('transfer: the log outruns the first chunk')
      const stage = await Stage.form({ seed, size: 3, replicas: 2, partitions: 1, replication: SHORT_LOGS })
      const [leader] = stage.members(0) as [number, number]
      stage.disk(leader).readSlowness = 20_000
      await stage.setReplicas(3)
      await stage.until('the read starts', () => stage.replica(leader, 0)!.leader!.handover.neededAfter() < Infinity)
      // Only the read that has begun stays slow, so that the writes do not wait for the disk.
      await stage.simulation.runFor(20)
      stage.disk(leader).readSlowness = 1
      // Each burst is more than the log retains for a transfer. The log drops only applied entries, with a later batch.
      for (let burst = 0; burst < 3; burst++) await stage.simulation.settle(stage.write(0, 40, 'v'.repeat(300)))
      await stage.finish()
    })
  })
})
