/** When released replicas are deleted, in which steps, and what a crash in between leaves. */
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { BodyBytes } from '../../../../../../store/server/log/body-bytes.ts'
import { packItems } from '../../../../../../store/server/log/item-block.ts'
import type { StoreWrite } from '../../../../../../store/server/log/store-writes.ts'
import { Compactor } from '../../../../../../store/server/storage/database/compactor.ts'
import { STEP, TRIM_WAIT_MS } from '../../../../../../store/server/storage/database/deleter.ts'
import { DELETION_WAIT, type StorageEngine } from '../../../../../../store/server/storage/engine.ts'
import { expiryKey, isDataKey, isExpiryKey, replicaOf } from '../../../../../../store/server/storage/base/layout.ts'
import { StoredReplicas } from '../../../../../../store/server/storage/database/stored-replicas.ts'
import { EngineHost, PLACES, type SegmentPlace } from '../engine-host.ts'
import { NO_COPIES, stateOf } from '../engine-model.ts'
import { keyIndexProblem, readRange } from '../reads/page-harness.ts'

const TICK_MS = 500
const KEY_BYTES = 8

async function start(place: SegmentPlace = 'files', seed = 1) {
  const host = new EngineHost(seed, place, 2 ** 30)
  const { simulation } = host
  const { engine, database } = await simulation.settle(host.open())
  const { clock } = host.environment
  const pacing = { steps: [] as number[], isStuck: false }
  engine.start({
    dropValues: () => {},
    failed: error => expect.unreachable(String(error)),
    paceDeletion: records => {
      pacing.steps.push(records)
      return pacing.isStuck ? new Promise(() => {}) : Promise.resolve()
    }
  })
  const tick = (): void => {
    engine.tick(clock.now())
    clock.setTimer(TICK_MS, tick)
  }
  tick()
  const write = async (partition: number, dataId: number | undefined, writes: StoreWrite[]): Promise<void> => {
    const state = { ...stateOf(NO_COPIES), dataId, nextDataId: 10 }
    engine.journal.add(partition, [{ kind: 'state', state }, ...writes], new BodyBytes())
    await simulation.settle(engine.journal.commit(true))
    engine.stateWritten(partition, state)
  }
  /**
   * Creates the partition's replica from a full transfer of one chunk. Every other value stays in its segment, and
   * expires.
   */
  const receive = (partition: number, dataId: number, keys: number): Promise<void> => {
    const items = Array.from({ length: keys }, (_, index) => ({
      key: Buffer.from(`${partition} ${index}`.padStart(KEY_BYTES)),
      value: Buffer.alloc(index % 2 === 0 ? 2 : 382, dataId),
      seq: 1,
      ...(index % 2 === 0 ? {} : { expires: 5 })
    }))
    return write(partition, dataId, [{ kind: 'items', dataId, block: packItems(items) }])
  }
  const release = async (partition: number, dataId: number): Promise<void> => {
    await write(partition, undefined, [])
    engine.deleteReplica(partition, dataId)
  }
  /** Checks the key index, and returns the replicas that have records in the database. */
  const stored = (): string[] => {
    const records = [...host.disk.content.entries(undefined, false)]
    expect(keyIndexProblem(records)).toBeUndefined()
    const keys = records.map(([key]) => key).filter(key => isDataKey(key) || isExpiryKey(key))
    return [...new Set(keys.map(replicaOf).map(({ partition, dataId }) => `${partition}/${dataId}`))]
  }
  return { host, simulation, engine, database, pacing, receive, release, stored }
}

/** The size of a replica that `receive` wrote. */
const bytesOf = (keys: number): number => keys * (KEY_BYTES + 192)

/** The data ID of the replica that each of a partition's values comes from, as a scan of the key index finds them. */
async function scanned(engine: StorageEngine, partition: number, dataId: number): Promise<number[]> {
  const items = await readRange(engine, new Map([[partition, dataId]]).set(99, 1), { limit: 10_000 })
  return items.map(([, value]) => value![0]!)
}

describe.each(['sending', 'receiving'])('while the node is %s full transfers', activity => {
  async function startMoving() {
    const node = await start()
    await node.receive(0, 1, 10)
    await node.receive(1, 1, 10)
    await node.release(0, 1)
    const moveFor = async (ms: number): Promise<void> => {
      for (const end = node.simulation.nowMs + ms; node.simulation.nowMs < end; await node.simulation.runFor(1000)) {
        if (activity === 'receiving') await node.receive(1, 1, 10)
        else await node.simulation.settle(node.engine.reader.chunk(1, 1, { after: null, bytesMax: 1000 }))
      }
    }
    await moveFor(10_000)
    expect(node.stored()).toEqual(['0/1', '1/1'])
    return { ...node, moveFor }
  }

  test('a released replica waits for the last one, and does not count as live data', async () => {
    const { simulation, engine, stored } = await startMoving()
    expect([engine.deleter.pending, engine.liveBytes]).toEqual([1, bytesOf(10)])
    await simulation.runFor(DELETION_WAIT.quietMs + 2 * TICK_MS)
    expect([stored(), engine.deleter.pending, engine.liveBytes]).toEqual([['1/1'], 0, bytesOf(10)])
  })

  test('the wait is bounded', async () => {
    const { moveFor, stored } = await startMoving()
    await moveFor(DELETION_WAIT.maxMs)
    expect(stored()).toEqual(['1/1'])
  })

  test('a disk that is short of space ends the wait, and is not paced', async () => {
    const { engine, pacing, moveFor, stored } = await startMoving()
    engine.limitGarbage(2 ** 20)
    await moveFor(1000)
    expect([stored(), pacing.steps]).toEqual([['1/1'], []])
  })
})

test('an engine is empty once its last replica is deleted, however often the states were written', async () => {
  const { host, simulation, engine, receive, release } = await start()
  for (const partition of [0, 0, 1, 1]) await receive(partition, 1, 2)
  for (const partition of [0, 1]) {
    expect(engine.isEmpty).toBe(false)
    await release(partition, 1)
    await simulation.runFor(10_000)
  }
  expect(engine.isEmpty).toBe(true)
  await receive(0, 2, 2)
  host.crash(false)
  const { engine: restarted } = await simulation.settle(host.open())
  expect(restarted.isEmpty).toBe(false)
})

test('small replicas share a step, a large one takes several, and each step is paced', async () => {
  // Simulated files stall for seconds, which would start a round between two releases.
  const { simulation, pacing, receive, release, stored } = await start('database')
  for (let partition = 0; partition <= 10; partition++)
    await receive(partition, 1, partition === 9 ? 2 * STEP.records : 2)
  for (let partition = 0; partition < 10; partition++) await release(partition, 1)
  await simulation.runFor(10_000)
  expect(stored()).toEqual(['10/1'])
  expect(pacing.steps).toEqual([0, STEP.records, STEP.records, STEP.records])
})

describe('a step that waits for its turn', () => {
  async function startStuck() {
    const node = await start()
    node.pacing.isStuck = true
    for (const partition of [0, 1]) await node.receive(partition, 1, 10)
    await node.release(0, 1)
    await node.simulation.runFor(10_000)
    expect([node.stored(), node.pacing.steps]).toEqual([['0/1', '1/1'], [0]])
    return node
  }

  test('delays neither a checkpoint nor closing', async () => {
    const { simulation, engine, receive, stored } = await startStuck()
    await receive(2, 1, 10)
    await simulation.settle(engine.checkpoint())
    await simulation.settle(engine.close(true))
    expect(stored()).toEqual(['0/1', '1/1', '2/1'])
  })

  test('starts when the disk is full', async () => {
    const { simulation, engine, stored } = await startStuck()
    engine.limitGarbage(0)
    await simulation.runFor(10_000)
    expect(stored()).toEqual(['1/1'])
  })

  test('starts when the node releases its last replica, which is not paced either', async () => {
    const { simulation, pacing, release, stored } = await startStuck()
    await release(1, 1)
    await simulation.runFor(10_000)
    expect([stored(), pacing.steps]).toEqual([[], [0]])
  })
})

test.each(['the disk is full', 'no replica is left'])('a round starts before the next tick if %s', async reason => {
  const { engine, receive, release } = await start('database')
  for (const partition of [0, 1]) await receive(partition, 1, 10)
  await release(0, 1)
  expect(engine.deleter.waitingSince).toBeDefined()
  if (reason === 'the disk is full') engine.limitGarbage(0)
  else await release(1, 1)
  expect(engine.deleter.waitingSince).toBeUndefined()
})

test('a round that starts in the turn in which the previous one ends runs alone, and can be stopped', async () => {
  const { simulation, engine, pacing, receive, release } = await start('database')
  for (const partition of [0, 1, 2]) await receive(partition, 1, 10)
  await release(0, 1)
  const rounds = [engine.deleter.run()]
  engine.deleter.add(1, 1)
  // With a storage plugin that needs no I/O, a replica can be released in any microtask.
  const finished = vi.spyOn(StoredReplicas.prototype, 'remove').mockImplementationOnce(() => {
    pacing.isStuck = true
    queueMicrotask(() => rounds.push(engine.deleter.run()))
  })
  onTestFinished(() => finished.mockRestore())
  await simulation.runFor(10_000)
  expect(pacing.steps).toHaveLength(2)
  await simulation.settle(Promise.all([engine.stop(), ...rounds]))
})

test('a trim of the expiry index counts its records, and starts behind the tombstones of the last one', async () => {
  const { host, simulation, engine, database, receive } = await start()
  const records = STEP.records + 3
  for (const partition of [0, 1]) await receive(partition, 1, 2 * records)
  await simulation.settle(engine.checkpoint())
  const deleted = vi.spyOn(Compactor.prototype, 'deleted')
  onTestFinished(() => deleted.mockRestore())
  const keys = vi.spyOn(database, 'keys')
  const trim = async (time: number): Promise<number[]> => {
    deleted.mockClear()
    keys.mockClear()
    engine.deleter.forgetExpired(0, 1, time)
    await simulation.runFor(TRIM_WAIT_MS + 2 * TICK_MS)
    return deleted.mock.calls.map(call => call[3]!)
  }
  expect(await trim(4)).toEqual([])
  expect(await trim(5)).toEqual([STEP.records, 3])
  expect(keys.mock.calls[0]).toMatchObject([{ gte: expiryKey(0, 1, 5, new Uint8Array(0)) }])
  const left = [...host.disk.content.entries(undefined, false)].filter(([key]) => isExpiryKey(key))
  expect(left.map(([key]) => replicaOf(key).partition)).toEqual(Array.from({ length: records }, () => 1))

  // A retry must find what the failed attempt left.
  keys.mockImplementationOnce(() => {
    throw Object.assign(new Error('too many open files'), { code: 'EMFILE' })
  })
  engine.deleter.forgetExpired(1, 1, 5)
  await simulation.runFor(2 * TRIM_WAIT_MS)
  expect([...host.disk.content.entries(undefined, false)].filter(([key]) => isExpiryKey(key))).toEqual([])
})

test('a replica that is released before its first checkpoint leaves nothing behind', async () => {
  const { simulation, engine, receive, release, stored } = await start()
  engine.limitGarbage(0)
  await receive(0, 1, 10)
  await release(0, 1)
  await simulation.runFor(10_000)
  expect(stored()).toEqual([])
})

test.each(PLACES)(
  'a partition that returns while its old replica waits is intact after a crash at any point (segments in %s)',
  async place => {
    const KEYS = 400
    for (let events = 0, isDone = false; !isDone; events += 2) {
      const { host, simulation, engine, receive, release, stored } = await start(place, events)
      for (const partition of [0, 1]) await receive(partition, 1, KEYS)
      await simulation.settle(engine.checkpoint())
      await release(0, 1)
      await receive(0, 2, KEYS / 2)
      await release(1, 1)
      await host.runEvents(events, () => false)
      isDone = engine.deleter.pending === 0
      const expected = Array.from({ length: KEYS / 2 }, () => 2)
      if (isDone) expect(await simulation.settle(scanned(engine, 0, 2))).toEqual(expected)
      host.crash(events % 4 === 0)
      const { engine: restarted } = await simulation.settle(host.open())
      expect([stored(), restarted.liveBytes]).toEqual([['0/2'], bytesOf(KEYS / 2)])
      expect(await simulation.settle(scanned(restarted, 0, 2))).toEqual(expected)
    }
  }
)
