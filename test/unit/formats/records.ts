/** Samples of everything in a data directory: database records, segments, log entries and internal values. */
import { MemoryLevel } from 'memory-level'
import { createSystemClock, type Database } from '../../../membership/environment/index.ts'
import {
  type ClusterId,
  type Configuration,
  type Cut,
  cutDigest,
  foundingConfiguration,
  type Member,
  nextConfiguration,
  type StoreId
} from '../../../membership/model/configuration.ts'
import { MemberStorage } from '../../../membership/view-change/storage.ts'
import { foldPlacement, type PlacementStrategy, type PlacementTable, tokenRing } from '../../../ring/index.ts'
import { claim } from '../../../store/server/commands/built-in/claim.ts'
import type { Entry, EntryBody, Group } from '../../../store/server/log/entries.ts'
import { BytePool } from '../../../store/server/log/byte-pool.ts'
import { NOT_LOGGED } from '../../../store/server/log/entry-block.ts'
import { decodeBody, encodeBody, retainedBody } from '../../../store/server/log/entry-codec.ts'
import { entryOf, readSummaries, storedForm, SummaryWriter } from '../../../store/server/log/entry-summary.ts'
import { packItems, unpackItems } from '../../../store/server/log/item-block.ts'
import type { DurableState } from '../../../store/server/log/store-writes.ts'
import type { RebalanceCounts } from '../../../store/protocol/cluster/status-parts.ts'
import { StoredMarks } from '../../../store/server/peers/write-marks.ts'
import { createAgreedStateFold, decodeAgreedState, encodeAgreedState } from '../../../store/protocol/agreed-state.ts'
import { CHANGE_TAG, encodeProposal } from '../../../store/protocol/cluster/cluster-change.ts'
import {
  CLOCK_KEY,
  type ClockRecord,
  decodeClockRecord,
  encodeClockRecord
} from '../../../store/protocol/records/clock-record.ts'
import * as ephemeral from '../../../store/protocol/records/ephemeral-records.ts'
import { ordersOf, withOrder } from '../../../store/protocol/cluster/force-order.ts'
import { keyLimitTags } from '../../../store/protocol/key-limit.ts'
import { levelTags } from '../../../store/protocol/cluster/levels.ts'
import * as locks from '../../../store/protocol/records/lock-records.ts'
import * as transactions from '../../../store/protocol/transaction-records.ts'
import { StateStore } from '../../../store/service/state-store.ts'
import { checksumOf } from '../../../store/server/storage/base/checksum.ts'
import {
  FrameBuilder,
  frameAt,
  type FrameVisitor,
  saltOf,
  visitFrame
} from '../../../store/server/storage/wal/frames.ts'
import { decodeIndexRecord, encodeIndexRecord } from '../../../store/server/storage/database/key-index.ts'
import * as layout from '../../../store/server/storage/base/layout.ts'
import type { Checkpoint } from '../../../store/server/storage/database/store-index.ts'
import { blockOf, entriesOf } from '../store/server/log/blocks.ts'
import { ballot, computed, del, id, key, message, put, RUNS, type Sample, sample, value } from './format.ts'

// The types below make the compiler ask for a sample of each new kind or field.

/** A database record, as its key and its value. */
const record = <Value>(
  recordKey: Uint8Array,
  content: Value,
  encode: (key: Uint8Array, content: Value) => Uint8Array,
  decode: (key: Uint8Array, record: Uint8Array) => unknown
): Sample =>
  message(
    content,
    () => [recordKey, encode(recordKey, content)],
    (stored: [Uint8Array, Uint8Array]) => decode(...stored)
  )

const numbers = (recordKey: Uint8Array, content: object): Sample =>
  record(recordKey, content, layout.encodeRecord, layout.decodeNumbers)

const data = (content: layout.DataRecord): Sample =>
  record(
    layout.dataKey(1, 2, key),
    content,
    (recordKey, { seq, value, expires }) => layout.encodeValue(recordKey, seq, value, expires),
    layout.decodeValue
  )

const group: Required<Group> = {
  generation: 1,
  members: [ballot.store],
  base: 29,
  previous: { ballot, seq: 28 },
  epoch: 33,
  forced: 34
}
const positions = { compactedIndex: 41, time: 42, applied: 43 }

/** Layout 2's log is only ever read, from the fixtures of that layout. undo-log.test.ts has the bytes of the undo log. */
const DATABASE: Readonly<Record<Exclude<keyof typeof layout.TAG, 'oldLog' | 'undo'>, Sample>> = {
  // The hints `home` and `checkedAt` are newer than this sample. Their own tests have their bytes.
  identity: record<Required<Omit<layout.Identity, 'home' | 'checkedAt'>>>(
    layout.identityKey,
    {
      version: 5,
      segments: 'files',
      storeId: 's',
      clusterName: 'n',
      clusterId: 'c',
      incarnation: 2,
      addresses: ['a:1'],
      unsynced: 'boot',
      viewChangedAt: 3,
      rolledBack: true,
      damage: 'd',
      level: 4
    },
    layout.encodeRecord,
    (_, stored) => layout.decodeIdentity(stored)
  ),
  checkpoint: numbers(layout.checkpointKey, {
    segment: 1,
    offset: 2,
    liveBytes: 3,
    recordBytes: 4
  } satisfies Required<Checkpoint>),
  marks: record<StoredMarks>(
    layout.marksKey,
    { recovery: 1, peers: [{ store: ballot.store, run: 2, start: 3, mark: 4 }] },
    layout.encodeRecord,
    (_, stored) => layout.decodeMarks(stored, marks => StoredMarks.decode(marks, 'marks'))
  ),
  segment: numbers(layout.segmentKey(1), { size: 2, live: 3, overhead: 4 }),
  rebalanceStats: numbers(layout.rebalanceStatsKey(1), {
    planned: 2,
    done: 3,
    superseded: 4,
    snapshots: 5,
    restarted: 6,
    repaired: 7,
    duplicates: 8,
    bytes: 9,
    delta: 10
  } satisfies RebalanceCounts),
  // The hints `writers` and `keyless` are newer than the released fixtures. Their own tests have their bytes.
  state: record<Required<Omit<DurableState, 'writers' | 'keyless'>>>(
    layout.stateKey(1),
    {
      group,
      promised: ballot,
      dataId: 2,
      nextDataId: 3,
      ...positions,
      slot: { epoch: 4, completed: true },
      mayLackEntries: true,
      isDamaged: true
    },
    (recordKey, state) => layout.encodeRecord(recordKey, layout.stateRecord(state)),
    layout.decodeState
  ),
  positions: record(layout.positionsKey(1), positions, layout.encodePositions, layout.decodePositions),
  log: record(
    layout.logKey(1, 2, 3),
    { first: 4, summaries: value },
    (recordKey, { first, summaries }) => layout.encodeLogBlock(recordKey, first, summaries),
    layout.decodeLogBlock
  ),
  data: data({ seq: 3, value }),
  expiry: record(
    layout.expiryKey(1, 2, 3, key),
    { expires: 3, key, seq: 4 },
    (recordKey, { seq }) => layout.encodeExpiring(recordKey, seq),
    layout.decodeExpiring
  ),
  index: record(
    layout.indexKey(key),
    [{ partition: 1, dataId: 2, sizeClass: 3 }],
    encodeIndexRecord,
    decodeIndexRecord
  ),
  batch: computed(() => [layout.batchKey(1), layout.encodeBatch(1, 1)]),
  chunk: computed(() => layout.chunkKey(1, 2))
}

type BodyOf<Kind> = Extract<EntryBody, { readonly kind: Kind }>

const ordinary: EntryBody = { kind: 'write', id, operations: [put, del] }
const BODIES: { readonly [Kind in EntryBody['kind']]: Required<Omit<BodyOf<Kind>, 'changed'>> } = {
  noop: { kind: 'noop', time: 36 },
  stop: { kind: 'stop', next: group },
  write: {
    kind: 'write',
    id,
    operations: [{ ...put, expires: 38 }, del],
    failed: { operation: 0, version: 35 },
    outcome: value,
    time: 36,
    swept: 37
  }
}
const keysOnly: EntryBody = { kind: 'write', id, operations: null, changed: { keys: [key, key], bytes: 3 } }

const command: EntryBody = { ...ordinary, outcome: value }
const times = { operations: [{ ...put, expires: 38 }, put, del], time: 36 }
const encodeRetained = (body: EntryBody) => encodeBody(retainedBody(body, new BytePool()))

function retainedSummary(body: EntryBody): Uint8Array {
  const [writer, encoded] = [new SummaryWriter(), Buffer.from(encodeRetained(body))]
  writer.addOrdinary(ballot, 1, encoded, 0, encoded.length)
  return writer.block
}

const item = { key, value, seq: 5, expires: 6 }
const entry: Entry = { seq: 7, ballot, body: BODIES.write }
const place = { salt: saltOf('s'), segment: 1, offset: 2 }

/** For each kind of record in a segment: how it is written, and the arguments that its reader gets. */
const FRAMES: Readonly<Record<keyof FrameVisitor, readonly [(frame: FrameBuilder) => unknown, unknown]>> = {
  entry: [frame => frame.entry(1, 2, entry, storedForm(entry, encodeBody(entry.body))), [1, 2, entry]],
  applied: [frame => frame.applied(1, 2, 3, [ordinary, BODIES.noop]), [1, 2, 3, 2]],
  truncate: [frame => frame.truncate(1, 2, 3), [1, 2, 3]],
  drop: [frame => frame.drop(1, 2, 3), [1, 2, 3]],
  summaries: [frame => frame.summaries(1, 2, 3, value), [1, 2, 3, value]],
  items: [frame => frame.item(1, 2, item), [1, 2, [item]]],
  change: [frame => [frame.change(key, value), frame.change(key, null)], [key, value, key, null]]
}

/** The record does not depend on the size of the value, so a small one stands in for it. */
function hashedEntry(builder: FrameBuilder): void {
  const body = Buffer.from(encodeBody(entry.body))
  const start = body.indexOf(value)
  builder.entry(1, 2, entry, storedForm(entry, body), [
    { start, end: start + value.length, checksum: checksumOf(value) }
  ])
}

function readFrame(bytes: Buffer): unknown[] {
  const read: unknown[] = []
  const push = (...values: unknown[]): void => void read.push(...values)
  visitFrame(frameAt(bytes, place, 0)!, {
    entry: (partition, dataId, { seq, ballot, bodyStart, bodyEnd }) =>
      push(partition, dataId, { seq, ballot, body: decodeBody(bytes.subarray(bodyStart, bodyEnd)) }),
    applied: push,
    truncate: push,
    drop: push,
    summaries: push,
    items: (partition, dataId, block) => push(partition, dataId, unpackItems(block)),
    change: push
  })
  return read
}

const frame = ([write, read]: (typeof FRAMES)[keyof FrameVisitor]): Sample =>
  sample(
    read,
    () => {
      const builder = new FrameBuilder()
      write(builder)
      return builder.finish(place, 3, true)
    },
    readFrame
  )

function summaries(): Uint8Array {
  const [writer, encoded] = [new SummaryWriter(), Buffer.from(encodeBody(ordinary))]
  writer.addOrdinary(ballot, 1, encoded, 0, encoded.length)
  writer.add({ ballot, offset: 2, length: 3, lacksOutcome: true, body: encodeBody(keysOnly) })
  return writer.block
}

const TRANSACTIONS: { readonly [Kind in transactions.TransactionRecord['kind']]: transactions.TransactionRecord } = {
  prepared: {
    kind: 'prepared',
    attempt: 'a',
    home: 1,
    age: 2,
    steps: [{ ...put, ttlMs: 3, keepTtl: true }, del, { kind: 'checkRange', key, to: value, since: 0 }]
  },
  decision: { kind: 'decision', attempt: 'a', operation: 'o', votes: new Map([[1, 2]]) }
}

// Membership and the agreed state

const member = (name: string, zone = '', tags = {}): Member =>
  ({
    id: name,
    address: `${name}:1`,
    storeId: `store-${name}`,
    incarnation: 1,
    metadata: { zone, weight: 1, tags },
    metadataVersion: 0
  }) as Member

const NO_CHANGE: Cut = { joins: [], removals: [], updates: [] }
const order = {
  epoch: 4,
  abandoned: ['store-a' as StoreId],
  survivors: [{ partition: 1, store: 'store-b' as StoreId, empty: true }],
  era: 1
}
const proposal = { [CHANGE_TAG]: encodeProposal({ revision: 0, change: { kind: 'revoke', name: 'app' } }) }
const CUTS: readonly Cut[] = [
  { ...NO_CHANGE, joins: [member('b', 'x'), member('c', 'y', keyLimitTags(1000))] },
  { ...NO_CHANGE, joins: [member('d', 'y', proposal), member('e')] },
  { ...NO_CHANGE, removals: [member('a').id] },
  {
    ...NO_CHANGE,
    updates: [{ member: member('b').id, version: 1, metadata: { zone: 'x', weight: 2, tags: withOrder({}, order) } }]
  }
]
const first = foundingConfiguration('c' as ClusterId, 'n', { partitions: 8, replicas: 2, expect: 3 }, member('a', 'x'))
const historyOf = (start: Configuration, cuts: readonly Cut[]): Configuration[] =>
  cuts.reduce<Configuration[]>((all, cut) => [...all, nextConfiguration(all.at(-1)!, cut)], [start])
const configurations = historyOf(first, CUTS)

const owner = (name: string): Member => member(name, name[0], levelTags({ min: 1, max: 5 }, 5))
/** Owners and a substitute leave, one is replaced, one returns, and a node joins a full zone. */
const withLoans = historyOf(
  foundingConfiguration('c' as ClusterId, 'n', { partitions: 16, replicas: 3, expect: 8 }, owner('x1')),
  [
    { ...NO_CHANGE, joins: ['x2', 'x3', 'y1', 'y2', 'y3', 'z1', 'z2'].map(owner) },
    { ...NO_CHANGE, removals: [owner('x1').id, owner('y1').id] },
    { ...NO_CHANGE, removals: [owner('x2').id, owner('y2').id] },
    { ...NO_CHANGE, joins: [owner('y4'), { ...owner('x2'), id: owner('x2 again').id, incarnation: 2 }] },
    { ...NO_CHANGE, joins: [owner('z3')] }
  ]
)

const server = (name: string, weight = 1): Member => {
  const services = { 'coterie.service.rooms': '32 2000 a', 'coterie.service.rows': '8 2000 b data' }
  const { metadata, ...rest } = owner(name)
  return { ...rest, metadata: { ...metadata, weight, tags: { ...metadata.tags, ...services } } }
}
/** Instances of a service join and crash. */
const withServices = historyOf(
  foundingConfiguration('c' as ClusterId, 'n', { partitions: 2, replicas: 1, expect: 3 }, server('x1')),
  [
    { ...NO_CHANGE, joins: [server('x2'), server('x3', 2)] },
    { ...NO_CHANGE, joins: [server('x4', 3), server('x5'), server('x6', 0)] },
    { ...NO_CHANGE, removals: [server('x2').id] }
  ]
)

/** Rule U7: every release computes the same state, and so the same placement, from these configurations. */
function agreedState(strategy: PlacementStrategy<PlacementTable>, history = configurations): Sample {
  const fold = createAgreedStateFold(strategy)
  const state = history.slice(1).reduce((state, next) => fold.next(state, next), fold.initial(history[0]!))
  return sample(
    encodeAgreedState(state),
    bytes => bytes,
    bytes => encodeAgreedState(decodeAgreedState(bytes))
  )
}

const stored = {
  configuration: configurations[1]!,
  origin: {
    previousId: first.id,
    epoch: 2,
    id: configurations[1]!.id,
    cut: CUTS[0]!,
    ballot: { round: 1, member: 0 },
    voters: [member('a').id]
  }
}

async function writeMembership(): Promise<unknown> {
  const database = new MemoryLevel<string, Uint8Array>({ valueEncoding: 'view' })
  const storage = new MemberStorage<undefined>(database as unknown as Database, undefined)
  await storage.write({ kind: 'configuration', state: undefined, ...stored } as never)
  await storage.write({ kind: 'acceptor', record: {} as never })
  await storage.write({ kind: 'founding', record: {} as never })
  return await database.iterator().all()
}

/** The operations with which a service saves a partition's state, and its next owner takes it. */
async function serviceRecords(): Promise<unknown> {
  const batches: unknown[] = []
  const client = {
    getEntry: () => Promise.resolve(),
    batchEntries: (operations: unknown) => Promise.resolve(batches.push(operations))
  }
  const store = new StateStore(client as never, createSystemClock(), 'name', 4, () => {})
  await store.save(1, 2, { from: ballot.store, state: value })
  await store.take(1, 3)
  return batches
}

async function claimRecord(): Promise<Record<string, unknown>> {
  let record = { claimant: 'b', atMs: 0 }
  const store = {
    get: () => record,
    put: (_key: string, next: typeof record) => (record = next),
    nodeClocks: () => [3]
  }
  await claim(store as never, { key: 'k', claimant: 'c', periodMs: 1, nowMs: 2 })
  return record
}

const named = <Item>(prefix: string, items: Readonly<Record<string, Item>>, sampleOf: (item: Item) => Sample) =>
  Object.fromEntries(Object.entries(items).map(([name, item]) => [`${prefix} ${name}`, sampleOf(item)]))

export const RECORDS: Readonly<Record<string, Sample>> = {
  ...named('record', DATABASE, same => same),
  'record data with a pointer': data({ seq: 3, expires: 4, value: { segment: 5, offset: 6, length: 7, checksum: 8 } }),
  ...named('frame', FRAMES, frame),
  'frame values': frame([hashedEntry, [1, 2, entry]]),
  'frame block': frame([
    builder => builder.block(blockOf(...RUNS, { ...RUNS[0]!, dataId: NOT_LOGGED })),
    RUNS.flatMap(run => [run.partition, run.dataId, ...entriesOf(run)])
  ]),
  ...named<EntryBody>('entry', { ...BODIES, ordinary, keysOnly }, body => sample(body, encodeBody, decodeBody)),
  'entry of a command below level 5': sample(command, encodeBody, decodeBody),
  'entry of a command': sample(command, encodeRetained, decodeBody),
  'summary of a command': sample<EntryBody>(
    { ...keysOnly, outcome: value },
    () => retainedSummary(command),
    bytes => entryOf(readSummaries(bytes, 1)[0]!).body
  ),
  'entry with TTLs': sample({ ...ordinary, ...times }, encodeRetained, decodeBody),
  'entry of a command with TTLs': sample({ ...command, ...times }, encodeRetained, decodeBody),
  'summary with a time': sample<EntryBody>(
    { ...keysOnly, time: 36 },
    () => retainedSummary({ ...ordinary, time: 36 }),
    bytes => entryOf(readSummaries(bytes, 1)[0]!).body
  ),
  'block of items': sample([item], packItems, unpackItems),
  'block of summaries': sample([keysOnly, keysOnly], summaries, bytes =>
    readSummaries(bytes, 1).map(summary => entryOf(summary).body)
  ),

  // Values of internal keys
  ...named('transaction', TRANSACTIONS, stored => sample(stored, transactions.encodeRecord, transactions.decodeRecord)),
  'transaction prepared with a session': sample<transactions.TransactionRecord>(
    { kind: 'prepared', attempt: 'a', home: 1, age: 2, steps: [{ ...put, session: 2 ** 45 - 1 }] },
    transactions.encodeRecord,
    transactions.decodeRecord
  ),
  'transaction slots': computed(() => [
    transactions.SLOT_COUNT_KEY,
    transactions.encodeSlotCount(3),
    transactions.slotKey(2)
  ]),
  'clock key': computed(() => [CLOCK_KEY]),
  clock: sample<ClockRecord>(
    { time: 3, offsets: [{ store: 'a' as StoreId, offset: -4 }], skips: [{ seq: 5, ms: 6 }] },
    encodeClockRecord,
    decodeClockRecord
  ),
  lock: sample<Required<locks.LockRecord>>(
    { phase: 'offer', holder: 'h', value: 'v', ttlMs: 1, lastTicket: 2 },
    lock => Buffer.from(JSON.stringify(lock)),
    bytes => locks.decodeLock(bytes.toString())
  ),
  'lock queue': sample(
    [{ id: locks.waiterId('g', 1), ticket: 2, hasAnswered: true, isSuspect: false }],
    queue => Buffer.from(locks.encodeQueue(queue)),
    bytes => locks.decodeQueue(bytes.toString())
  ),
  'lock keys': computed(() => [locks.queueKey('k'), locks.wakeKey('k', 'w')]),
  'ephemeral keys': computed(() => [
    [ephemeral.leaseKey(1), ephemeral.stateKey(2), ephemeral.tieKey(3, key)],
    [ephemeral.OPEN, ephemeral.ENDED],
    [1, ephemeral.SESSION_MAX].map(ephemeral.ephemeralExpiry)
  ]),
  claim: computed(() => claimRecord().then(({ claimant, atMs }) => [{ claimant, atMs }])),
  'claim with hints': computed(claimRecord),
  service: computed(serviceRecords),

  // Membership
  'membership records': computed(writeMembership),
  'membership hashes': computed(() => [configurations.map(({ id }) => id), CUTS.map(cutDigest)]),
  'reserved tags': computed(() => [levelTags({ min: 1, max: 2 }, 2), keyLimitTags(1000), proposal]),
  'force order': message(
    [order],
    ([sent]) => withOrder({}, sent!),
    (tags: object) => ordersOf({ members: [member('a', '', tags)] })
  ),
  'agreed state': agreedState(foldPlacement),
  'agreed state with a token ring': agreedState(tokenRing),
  'agreed state with lent slots': agreedState(foldPlacement, withLoans),
  'agreed state with services': agreedState(tokenRing, withServices)
}
