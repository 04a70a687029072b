/**
 * Tests individual storage faults: damage that the engine must report, and failures and delays that it must not mistake
 * for damage.
 */
import { expect, test } from 'vitest'
import { BodyBytes } from '../../../../../store/server/log/body-bytes.ts'
import { BytePool } from '../../../../../store/server/log/byte-pool.ts'
import type { DurableState, StoreWrite } from '../../../../../store/server/log/store-writes.ts'
import { ERA_NUMBERS, NO_BALLOT } from '../../../../../store/server/log/entries.ts'
import { retainedBody } from '../../../../../store/server/log/entry-codec.ts'
import { BLOCK_LEVEL, FIRST_LEVEL } from '../../../../../store/protocol/cluster/levels.ts'
import { frameAt, saltOf, visitFrame } from '../../../../../store/server/storage/wal/frames.ts'
import { chunkKey, encodeRecord, identityKey } from '../../../../../store/server/storage/base/layout.ts'
import { readSegment } from '../../../../../store/server/storage/wal/wal.ts'
import { EngineHost, PLACES, type RunningStore, type SegmentPlace } from './engine-host.ts'
import { NO_COPIES, stateOf } from './engine-model.ts'

const STATE: DurableState = { ...stateOf(NO_COPIES), dataId: 0, nextDataId: 1 }

/** An entry of about 1,100 bytes. */
function entry(seq: number, fill = seq): StoreWrite & { kind: 'entry' } {
  const operations = [{ kind: 'put', key: Buffer.from('key'), value: Buffer.alloc(1000, fill) }] as const
  const body = retainedBody({ kind: 'write', id: { client: 'c', number: seq, base: 0 }, operations }, new BytePool())
  return { kind: 'entry', dataId: 0, entry: { seq, ballot: NO_BALLOT, body } }
}

/** A directory whose segments end after three entries. */
const newHost = (place: SegmentPlace = 'files'): EngineHost => new EngineHost(1, place, 6000)

const open = (host: EngineHost): Promise<RunningStore> => host.simulation.settle(host.open())

async function commit(
  host: EngineHost,
  { engine: { journal } }: RunningStore,
  writes: readonly StoreWrite[],
  state = STATE
): Promise<void> {
  journal.add(0, [{ kind: 'state', state }, ...writes], new BodyBytes())
  await host.simulation.settle(journal.commit(true))
}

test('restarts the log of a forced partition after a truncation has emptied it', async () => {
  const host = newHost()
  const store = await open(host)
  await commit(host, store, [entry(1), { kind: 'truncate', dataId: 0, from: 1 }])
  await commit(host, store, [entry(ERA_NUMBERS)], {
    ...STATE,
    compactedIndex: ERA_NUMBERS - 1,
    applied: ERA_NUMBERS - 1
  })
  host.crash(true)
  expect((await open(host)).partitions.get(0)!.entries.map(({ seq }) => seq)).toEqual([ERA_NUMBERS])
})

const apply = (...logged: ReturnType<typeof entry>[]): StoreWrite => ({
  kind: 'apply',
  changes: 1,
  dataId: 0,
  first: logged[0]!.entry.seq,
  bodies: logged.map(write => write.entry.body)
})

async function recoveredValue(host: EngineHost): Promise<Buffer> {
  host.crash(true)
  const { reader } = (await open(host)).engine
  return Buffer.from(reader.fetchSync({ partition: 0, dataId: 0, keys: [Buffer.from('key')] })[0]!.value)
}

test.each(PLACES)('with segments in %s, recovers an entry that the first frame of a segment applies', async place => {
  const host = newHost(place)
  const store = await open(host)
  store.engine.changeLevel(BLOCK_LEVEL)
  await commit(host, store, [entry(1), apply(entry(1))], { ...STATE, applied: 1 })
  expect(await recoveredValue(host)).toEqual(Buffer.alloc(1000, 1))
})

test.each(PLACES)('with segments in %s, recovery applies the last entry that was logged at an index', async place => {
  const host = newHost(place)
  const store = await open(host)
  store.engine.changeLevel(BLOCK_LEVEL)
  // Each of these commits fills a segment.
  await commit(host, store, [entry(1), entry(2), entry(3)])
  await commit(host, store, [entry(2, 20), entry(3, 30), entry(4)])
  await host.simulation.settle(store.engine.checkpoint())
  await commit(host, store, [apply(entry(1), entry(2, 20))], { ...STATE, applied: 2 })
  expect(await recoveredValue(host)).toEqual(Buffer.alloc(1000, 20))
})

test.each([FIRST_LEVEL, BLOCK_LEVEL])(
  'at level %i, the log has an applied record only if the level knows it',
  async level => {
    const host = newHost()
    const store = await open(host)
    store.engine.changeLevel(level)
    await commit(host, store, [entry(1), apply(entry(1))], { ...STATE, applied: 1 })
    const bytes = await host.simulation.settle(
      readSegment(host.files.open(host.environment.clock), 1, host.files.sizes.get(1)!)
    )
    let records = 0
    visitFrame(frameAt(bytes, { salt: saltOf(store.identity.storeId), segment: 1, offset: 0 })!, {
      applied: () => records++
    })
    expect(records).toBe(level === FIRST_LEVEL ? 0 : 1)
  }
)

test.each(PLACES)('with segments in %s, a write that fails during recovery is not reported as damage', async place => {
  for (let events = 0, isOpen = false; !isOpen; events++) {
    const host = newHost(place)
    await commit(host, await open(host), [entry(1)])
    host.crash(true)
    // An unused segment, which recovery removes.
    if (place === 'database') host.disk.corrupt(chunkKey(2, 0), new Uint8Array(0))
    const opening = host.open().then(
      () => {
        isOpen = true
      },
      (error: unknown) => {
        expect(error).toMatchObject({ code: 'STORE_DIRECTORY_INVALID' })
      }
    )
    await host.runEvents(events, () => isOpen)
    host.disk.failNextWrite()
    await host.simulation.settle(opening)
  }
})

/** Leaves entry 1 on the disk, and the other entries only in the page cache. */
async function hostAfterFailedSync(seed: number, seqs: readonly number[]): Promise<EngineHost> {
  const host = new EngineHost(seed, 'files', 6000)
  const store = await open(host)
  await commit(host, store, [entry(1)])
  host.files.failsNextSync = true
  const writes = seqs.map(seq => entry(seq))
  await expect(commit(host, store, writes)).rejects.toMatchObject({ code: 'EIO' })
  host.crash(false)
  return host
}

const seqsIn = ({ partitions }: RunningStore): number[] => partitions.get(0)!.entries.map(({ seq }) => seq)

test.each([
  ['in the middle of a segment', [2]],
  ['that ends a segment', [2, 3]]
])('a frame %s whose sync has failed is durable once a recovery has finished', async (_where, seqs) => {
  for (let events = 0; events < 40; events++) {
    for (const fault of ['kill', 'power loss', 'failed sync'] as const) {
      const host = await hostAfterFailedSync(events, seqs)
      await host.interruptOpening(events, fault === 'failed sync' ? fault : undefined)
      host.crash(fault === 'power loss')
      const store = await open(host)
      const recovered = seqsIn(store)
      expect(fault === 'power loss' ? [[1], [1, ...seqs]] : [[1, ...seqs]]).toContainEqual(recovered)
      await commit(host, store, [entry(recovered.length + 1)])
      host.crash(true)
      expect(seqsIn(await open(host))).toEqual([...recovered, recovered.length + 1])
    }
  }
})

test('recovery writes again only the last synced frame, and nothing that a checkpoint covers', async () => {
  const host = new EngineHost(1, 'files', 2 ** 20)
  const store = await open(host)
  for (let seq = 1; seq < 8; seq++) await commit(host, store, [entry(seq)])
  const before = host.files.sizes.get(1)!
  await commit(host, store, [entry(8)])
  for (let restart = 0; restart < 2; restart++) {
    host.crash(false)
    await open(host)
    expect(host.files.rewrittenBytes).toBe(host.files.sizes.get(1)! - before)
  }
})

test('recovery reports progress with every frame, so that the start stays quiet', async () => {
  const host = new EngineHost(1, 'files', 2 ** 20)
  const store = await open(host)
  for (let seq = 1; seq <= 8; seq++) await commit(host, store, [entry(seq)])
  host.crash(false)
  let steps = 0
  await host.simulation.settle(host.open(undefined, () => steps++))
  expect(steps).toBeGreaterThanOrEqual(8)
})

test('no sync succeeds beside a failed one, or after it', async () => {
  for (let seed = 1; seed <= 20; seed++) {
    const host = new EngineHost(seed, 'files', 2 ** 20)
    const { engine } = await open(host)
    const write = (seq: number, sync: boolean): Promise<void> => {
      engine.journal.add(0, [{ kind: 'state', state: STATE }, entry(seq)], new BodyBytes())
      return engine.journal.commit(sync)
    }
    await host.simulation.settle(write(1, false))
    host.files.failsNextSync = true
    const outcomes = await host.simulation.settle(Promise.allSettled([write(2, true), engine.checkpoint()]))
    expect(outcomes.map(({ status }) => status)).toEqual(['rejected', 'rejected'])
  }
})

test('the end of a segment is not visible to the collector before its commit resolves', async () => {
  const host = newHost()
  const {
    simulation,
    files,
    environment: { clock }
  } = host
  const store = await open(host)
  const dropped: number[] = []
  store.engine.start({
    dropValues: ({ seq }) => {
      dropped.push(seq)
    },
    failed: error => {
      throw error
    }
  })
  store.engine.limitGarbage(0)
  files.closeMs = 60_000
  const committed = commit(host, store, [entry(1), entry(2), entry(3)])
  for (let ms = 1000; ms < files.closeMs; ms += 1000)
    clock.setTimer(ms, () => {
      store.engine.tick(clock.now())
    })
  await committed
  store.engine.stateWritten(0, STATE)
  await simulation.runFor(files.closeMs)
  expect(dropped).toEqual([])
})

test('deletes a segment only after the reads of its values have finished', async () => {
  const host = newHost()
  const {
    simulation,
    files,
    environment: { clock }
  } = host
  const store = await open(host)
  const { engine } = store
  // Large enough to be read on a thread.
  const [key, value] = [Buffer.from('key'), Buffer.alloc(200_000, 1)]
  await commit(host, store, [{ kind: 'item', dataId: 0, key, value, seq: 0 }])
  files.readMs = 100_000
  const read = engine.reader.fetch([{ partition: 0, dataId: 0, keys: [key] }])
  await commit(host, store, [{ kind: 'item', dataId: 0, key, value: null, seq: 0 }])
  engine.start({
    dropValues: () => {},
    failed: error => {
      throw error
    }
  })
  engine.limitGarbage(0)
  for (let ms = 1000; ms < files.readMs; ms += 1000)
    clock.setTimer(ms, () => {
      engine.tick(clock.now())
    })
  expect(value.equals((await simulation.settle(read))[0]![0]!.value)).toBe(true)
  await simulation.run()
  expect(files.sizes.has(1)).toBe(false)
})

test('keeps the log of a directory whose database has lost all but its first record', async () => {
  const host = newHost()
  const store = await open(host)
  await commit(host, store, [entry(1)])
  host.crash(true)
  const { segments: _, ...first } = store.identity
  for (const [key] of host.disk.content.entries(undefined, false)) host.disk.corrupt(key, undefined)
  host.disk.corrupt(identityKey, encodeRecord(identityKey, first))
  const { sizes } = host.files
  await expect(open(host)).rejects.toMatchObject({ code: 'STORE_DIRECTORY_DAMAGED' })
  expect(host.files.sizes).toEqual(sizes)
})

const flip =
  (offset: number) =>
  (content: Buffer): Buffer =>
    content.fill(content[offset]! ^ 1, offset, offset + 1)

// Eight commits of one entry each fill segments 1 and 2, and leave two frames in segment 3.
test.each<
  [
    what: string,
    isCheckpointed: boolean,
    segment: number,
    change: (content: Buffer) => Buffer | undefined,
    message: string
  ]
>([
  ['a changed frame before a synced one', false, 3, flip(100), '000003.wal has an invalid frame at offset 0'],
  ['a changed last frame before the next segment', false, 2, flip(3000), '000002.wal has an invalid frame'],
  ['a missing newest segment', false, 3, () => undefined, '000003.wal is missing'],
  [
    'a newest segment that ends before the checkpoint',
    true,
    3,
    content => content.subarray(0, 1500),
    '000003.wal has an invalid frame'
  ],
  ['a missing old segment', true, 1, () => undefined, '000001.wal is missing'],
  ['a truncated old segment', true, 1, content => content.subarray(0, 1500), '000001.wal has 1500 bytes instead of'],
  ['a changed entry that is not applied', true, 1, flip(1000), 'of 000001.wal does not match its checksum']
])('%s is reported as damage, and no segment is changed', async (_what, isCheckpointed, segment, change, message) => {
  const host = newHost()
  const store = await open(host)
  for (let seq = 1; seq <= 8; seq++) await commit(host, store, [entry(seq)])
  if (isCheckpointed) await host.simulation.settle(store.engine.checkpoint())
  host.crash(true)
  host.files.damage(segment, change)
  const { sizes } = host.files
  await expect(open(host)).rejects.toMatchObject({
    code: 'STORE_DIRECTORY_DAMAGED',
    message: expect.stringContaining(message) as unknown
  })
  expect(host.files.sizes).toEqual(sizes)
})

test('reports a corrupt value when it is read', async () => {
  const host = newHost()
  const store = await open(host)
  const key = Buffer.from('key')
  await commit(host, store, [{ kind: 'item', dataId: 0, key, value: Buffer.alloc(2000), seq: 0 }])
  host.files.damage(1, flip(1000))
  await expect(
    host.simulation.settle(store.engine.reader.fetch([{ partition: 0, dataId: 0, keys: [key] }]))
  ).rejects.toMatchObject({ code: 'STORE_DIRECTORY_DAMAGED' })
})
