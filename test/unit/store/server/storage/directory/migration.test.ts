/**
 * Tests the migrations from layouts 2 and 3, on a simulated disk with the records of a real directory
 * (../../process/layout-2-contents.ts). Each write in turn is interrupted by a kill, a power failure or a full disk.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { beforeAll, describe, expect, test } from 'vitest'
import { asBuffer } from '../../../../../../membership/base/index.ts'
import { silentLog } from '../../../../../../membership/environment/system.ts'
import { read48 } from '../../../../../../store/server/log/big-endian.ts'
import { BodyBytes } from '../../../../../../store/server/log/body-bytes.ts'
import { encodeBody } from '../../../../../../store/server/log/entry-codec.ts'
import { ballotEnd, readBallot } from '../../../../../../store/server/log/entry-summary.ts'
import type { DatabaseRecord } from '../../../../../../store/server/storage/base/batches.ts'
import { CHECKSUM_BYTES, writeChecksum, verifyChecksum } from '../../../../../../store/server/storage/base/checksum.ts'
import {
  BINARY,
  replicaOf,
  decodeIdentity,
  decodeState,
  decodeValue,
  encodeRecord,
  identityKey,
  indexKey,
  oldLogKey,
  partitionOfState,
  ranges,
  type RecordRange,
  userKeyLength
} from '../../../../../../store/server/storage/base/layout.ts'
import { levelStorage } from '../../../../../../store/server/storage/leveldb/level-storage.ts'
import { extendedTest } from '../../../../../extended.ts'
import { unpackLayout2 } from '../../../../../process/harness/layout-2-contents.ts'
import { EngineHost, PLACES, type SegmentPlace } from '../engine-host.ts'
import { keyIndexProblem } from '../reads/page-harness.ts'

const FAULTS = ['kill', 'power loss', 'full disk', 'failed sync'] as const

let original: DatabaseRecord[]

beforeAll(async () => {
  const root = await mkdtemp(join(tmpdir(), 'coterie-migration-'))
  try {
    const database = levelStorage((await unpackLayout2(root)).directory)
    original = await database.iterator<Uint8Array, Uint8Array>(BINARY).all()
    await database.close()
  } finally {
    await rm(root, { recursive: true, force: true })
  }
})

const within = ({ gte, lt }: RecordRange, records = original): DatabaseRecord[] =>
  records.filter(([key]) => Buffer.compare(key, gte) >= 0 && Buffer.compare(key, lt) < 0)

const recordsOf = ({ disk }: EngineHost): DatabaseRecord[] =>
  [...disk.content.entries(undefined, false)].map(([key, record]) => [key, record])

const text = (bytes: Uint8Array): string => asBuffer(bytes).toString('latin1')

function hostWithLayout2(place: SegmentPlace): EngineHost {
  const host = new EngineHost(1, place, 64 * 1024)
  for (const [key, record] of original) host.disk.corrupt(key, record)
  return host
}

const ONLY_IN_LOG = Buffer.from('only in the log')

/** Layout 3 is layout 4 without the key index. The directory was killed with a write that is not checkpointed. */
async function hostWithLayout3(place: SegmentPlace): Promise<EngineHost> {
  const host = hostWithLayout2(place)
  const { identity, engine } = await host.simulation.settle(host.open())
  const { partition, dataId: copy } = replicaOf(within(ranges.data)[0]![0])
  const item = { kind: 'item', dataId: copy, key: ONLY_IN_LOG, value: Buffer.from('v'), seq: 1 } as const
  engine.journal.add(partition, [item], new BodyBytes())
  await host.simulation.settle(engine.journal.commit(true))
  host.crash(false)
  for (const [key] of within(ranges.index, recordsOf(host))) host.disk.corrupt(key, undefined)
  host.disk.corrupt(identityKey, encodeRecord(identityKey, { ...identity, version: 3 }))
  return host
}

/** Compares the records as text, because Vitest is slow to compare byte arrays. */
function expectUnchanged(host: EngineHost, kinds: readonly (keyof typeof ranges)[], before = original): void {
  const texts = (records: DatabaseRecord[]): string[] =>
    kinds.flatMap(kind => within(ranges[kind], records).flat().map(text))
  expect(texts(recordsOf(host))).toEqual(texts(before))
}

async function expectMigrated(host: EngineHost): Promise<void> {
  const { identity, engine, partitions } = await host.simulation.settle(host.open())
  expect(identity).toMatchObject({ version: 5, segments: host.place })
  expectUnchanged(host, ['states', 'data', 'expiries', 'rebalanceStats'])
  expect(within(ranges.oldLogs, recordsOf(host))).toEqual([])
  expect(keyIndexProblem(recordsOf(host))).toBeUndefined()
  expect(host.files.sizes.size > 0).toBe(host.place === 'files')
  const sizes = within(ranges.data).map(([key, record]) => userKeyLength(key) + decodeValue(key, record).value.length)
  expect(engine.liveBytes).toBe(sizes.reduce((sum, size) => sum + size))
  for (const [
    partition,
    {
      state: { dataId: copy, applied },
      entries: unapplied
    }
  ] of partitions) {
    const expected = within(ranges.oldLogs)
      .filter(([key]) => replicaOf(key).partition === partition)
      .map(([key, record]) => {
        const bytes = asBuffer(verifyChecksum(key, record, 'an entry'))
        return { seq: read48(key, 7), ballot: readBallot(bytes, 0), body: text(bytes.subarray(ballotEnd(bytes, 0))) }
      })
    const entries = await host.simulation.settle(
      engine.reader.entries(partition, copy!, { from: 1, to: Infinity, bytesMax: Infinity, keysOnly: false })
    )
    expect(entries.map(entry => ({ ...entry, body: text(encodeBody(entry.body)) }))).toEqual(expected)
    expect(unapplied.map(({ seq }) => seq)).toEqual(expected.map(({ seq }) => seq).filter(seq => seq > applied))
  }
}

/** The events of a migration that change the database or a segment. With `isEveryEvent`, all its events. */
async function pointsOfFailure(host: EngineHost, isEveryEvent = true): Promise<number[]> {
  const start = host.simulation.eventCount
  const points: number[] = []
  let before = ''
  host.simulation.addInvariant(() => {
    const now = JSON.stringify([host.disk.statistics.writes, ...host.files.sizes])
    if (isEveryEvent || now !== before) points.push(host.simulation.eventCount - start)
    before = now
  })
  await host.simulation.settle(host.open())
  return points
}

async function interrupt(host: EngineHost, event: number, fault: (typeof FAULTS)[number]): Promise<void> {
  if (fault === 'full disk' || fault === 'failed sync') await host.interruptOpening(event - 1, fault)
  else await host.interruptOpening(event)
  host.crash(fault === 'power loss')
}

test('the fixture has layout 2, and unapplied entries', () => {
  expect(decodeIdentity(original.find(([key]) => Buffer.compare(key, identityKey) === 0)![1]).version).toBe(2)
  const applied = new Map(
    within(ranges.states).map(([key, record]) => [partitionOfState(key), decodeState(key, record).applied])
  )
  expect(
    within(ranges.oldLogs).filter(([key]) => read48(key, 7) > applied.get(replicaOf(key).partition)!).length
  ).toBeGreaterThan(5)
})

describe.each(PLACES)('with segments in %s', place => {
  // In the database, the fixture has many more points of failure.
  const testOfPlace = place === 'files' ? test : extendedTest
  testOfPlace(
    'the migration survives a fault at every point, and changes nothing of layout 2 before it commits',
    async () => {
      const versions = new Set<number>()
      for (const event of await pointsOfFailure(hostWithLayout2(place))) {
        for (const fault of FAULTS) {
          const host = hostWithLayout2(place)
          await interrupt(host, event, fault)
          const { version } = decodeIdentity(host.disk.content.get(identityKey)!)
          versions.add(version)
          if (version === 2) expectUnchanged(host, ['states', 'data', 'expiries', 'rebalanceStats', 'oldLogs'])
          await expectMigrated(host)
        }
      }
      expect([...versions]).toEqual([2, 5])
    }
  )

  test('the migration from layout 3 survives a fault after every write, and indexes what only the log has', async () => {
    const versions = new Set<number>()
    for (const event of await pointsOfFailure(await hostWithLayout3(place), false)) {
      for (const fault of FAULTS) {
        const host = await hostWithLayout3(place)
        const before = recordsOf(host)
        await interrupt(host, event, fault)
        const { version } = decodeIdentity(host.disk.content.get(identityKey)!)
        versions.add(version)
        if (version === 3) expectUnchanged(host, ['data'], before)
        await host.simulation.settle(host.open())
        expect(keyIndexProblem(recordsOf(host))).toBeUndefined()
        expect(host.disk.content.get(indexKey(ONLY_IN_LOG))).toBeDefined()
      }
    }
    expect([...versions].sort()).toEqual([3, 5])
  })
})

test('an interrupted migration does not resurrect entries that the previous release has since removed', async () => {
  const host = hostWithLayout2('files')
  const [lastKey, lastRecord] = within(ranges.oldLogs).at(-1)!
  const { partition, dataId: copy } = replicaOf(lastKey)
  const ballot = lastRecord.subarray(0, ballotEnd(asBuffer(lastRecord), 0))
  // Each of these entries fills a segment.
  const keys = [1, 2, 3].map(more => oldLogKey(partition, copy, read48(lastKey, 7) + more))
  const operations = [{ kind: 'put', key: Buffer.from('key'), value: Buffer.alloc(1024 * 1024) }] as const
  const body = encodeBody({ kind: 'write', id: { client: 'c', number: 1, base: 0 }, operations })
  for (const key of keys)
    host.disk.corrupt(key, writeChecksum(key, Buffer.concat([ballot, body, Buffer.alloc(CHECKSUM_BYTES)])))
  void host.open()
  await host.runEvents(Infinity, () => within(ranges.segments, recordsOf(host)).length >= keys.length)
  host.crash(false)
  expect(decodeIdentity(host.disk.content.get(identityKey)!).version).toBe(2)
  for (const key of keys) host.disk.corrupt(key, undefined)
  await expectMigrated(host)
})

test('a migration discards the key index of an earlier attempt, since the previous release may have deleted keys', async () => {
  const host = hostWithLayout2('files')
  void host.open()
  await host.runEvents(Infinity, () => within(ranges.index, recordsOf(host)).length > 0)
  host.crash(false)
  host.disk.corrupt(within(ranges.data)[0]![0], undefined)
  await host.simulation.settle(host.open())
  expect(keyIndexProblem(recordsOf(host))).toBeUndefined()
})

test('a slow migration logs its progress', async () => {
  const host = hostWithLayout2('files')
  const reports: Readonly<Record<string, unknown>>[] = []
  host.disk.slowness = 10_000
  await host.simulation.settle(
    host.open({
      ...silentLog,
      warn: fields => {
        reports.push(fields)
      }
    })
  )
  expect([...new Set(reports.flatMap(({ step }) => step ?? []))]).toEqual([
    'indexing the keys',
    'counting the data',
    'copying the logs',
    'deleting the old logs'
  ])
  const percents = reports.filter(({ step }) => step === 'copying the logs').map(({ percent }) => percent as number)
  expect(new Set(percents).size).toBeGreaterThan(2)
  expect(percents).toEqual([...percents].sort((a, b) => a - b))
  expect(percents.at(-1)).toBeLessThanOrEqual(100)
})

test.each([
  ['missing', (): undefined => undefined],
  ['changed', (record: Uint8Array): Uint8Array => record.map((byte, index) => (index === 20 ? byte ^ 1 : byte))]
])('a %s entry is reported as damage, and the directory keeps layout 2', async (_what, change) => {
  const host = hostWithLayout2('files')
  const [key, record] = within(ranges.oldLogs)[5]!
  host.disk.corrupt(key, change(record))
  await expect(host.simulation.settle(host.open())).rejects.toMatchObject({ code: 'STORE_DIRECTORY_DAMAGED' })
  expect(decodeIdentity(host.disk.content.get(identityKey)!).version).toBe(2)
  expect(host.files.sizes.size).toBe(0)
})
