/**
 * Tests the disk comparison at the end of `coterie verify`. The fixture has three replicas with different applied
 * indexes and differently compacted logs, plus a node that has left. It must compare as equal, and every injected
 * difference must be detected.
 *
 * The tests catch the following mutations: skipping the comparison of data, logs, the expiry index, TTLs, or a log
 * against its own data; not replaying a lagging replica; and not looking for orphaned records or for replicas outside
 * the group.
 */
import { describe, expect, test } from 'vitest'
import type { StoreId } from '../../../../../membership/model/configuration.ts'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { silentLog } from '../../../../../membership/environment/system.ts'
import type { DurableState, StoreWrite } from '../../../../../store/server/log/store-writes.ts'
import {
  type EntryChange,
  type Entry,
  type Group,
  NO_BALLOT,
  withoutValues
} from '../../../../../store/server/log/entries.ts'
import {
  BINARY,
  dataKey,
  encodeExpiring,
  encodeLogBlock,
  encodeValue,
  expiryKey,
  LAYOUT_VERSION,
  logKey,
  ranges
} from '../../../../../store/server/storage/base/layout.ts'
import { openEngine } from '../../../../../store/server/storage/directory/open.ts'
import { compareReplicas, type ReplicaComparison } from '../../../../../store/testing/verify/replica-comparison.ts'
import { StoppedDirectory } from '../../../../../store/testing/verify/stopped-directory.ts'
import { retryRecordsOf } from '../../server/replication/replica-harness.ts'
import { commit, memoryDatabase, STILL } from '../../server/storage/store-harness.ts'

const DATA_ID = 3
const bytes = (text: string): Uint8Array => Buffer.from(text)
const group: Group = {
  generation: 2,
  members: ['a', 'b', 'c'] as StoreId[],
  base: 1,
  previous: { ballot: NO_BALLOT, seq: 0 },
  epoch: 5
}

const write = (seq: number, ...operations: EntryChange[]): Entry => ({
  seq,
  ballot: { epoch: 5, attempt: 0, store: 'a' as StoreId },
  body: { kind: 'write', id: { client: 'x', number: seq, base: 0 }, operations, time: 100 }
})
const put = (key: string, value: string, expires?: number): EntryChange => ({
  kind: 'put',
  key: bytes(key),
  value: bytes(value),
  ...(expires === undefined ? {} : { expires })
})
const del = (key: string): EntryChange => ({ kind: 'del', key: bytes(key) })

/** Entries 11 to 15. Earlier writes exist only in the data. */
const LOG: readonly Entry[] = [
  write(11, put('kept', 'k'), put('gone', 'g')),
  write(12, put('timed', 't', 900)),
  write(13, del('gone')),
  write(14, put('kept', 'again')),
  write(15, put('last', 'l'), del('none'))
]
const OLD = 'from before'

/** The contents of a node's data directory. */
interface Stored {
  readonly store: string
  group: Group | undefined
  dataId: number | undefined
  compactedIndex: number
  applied: number
  log: Entry[]
  data: Map<string, { seq: number; value: string; expires?: number }>
  /** Whether the expiry index lists the values that have a TTL. */
  indexed: boolean
  /** Extra raw records. */
  readonly extraRecords: [key: Uint8Array, record: Uint8Array][]
}

/** A replica that has applied the history up to `applied` and keeps the log entries after `compactedIndex`. */
function member(store: string, compactedIndex: number, applied: number): Stored {
  const data: Stored['data'] = new Map([[OLD, { seq: 4, value: 'old' }]])
  for (const { seq, body } of LOG) {
    if (seq > applied || body.kind !== 'write') continue
    for (const change of body.operations!) {
      const key = Buffer.from(change.key).toString()
      if (change.kind === 'del') data.delete(key)
      else
        data.set(key, {
          seq,
          value: Buffer.from(change.value).toString(),
          ...(change.expires === undefined ? {} : { expires: change.expires })
        })
    }
  }
  return {
    store,
    group,
    dataId: DATA_ID,
    compactedIndex,
    applied,
    log: LOG.filter(({ seq }) => seq > compactedIndex),
    data,
    indexed: true,
    extraRecords: []
  }
}

async function directoryOf({
  store,
  group,
  dataId,
  compactedIndex,
  applied,
  log,
  data,
  indexed,
  extraRecords
}: Stored): Promise<StoppedDirectory> {
  const database = memoryDatabase()
  await database.open()
  const state: DurableState = {
    group,
    promised: NO_BALLOT,
    dataId,
    nextDataId: DATA_ID + 1,
    compactedIndex,
    time: 0,
    applied,
    slot: undefined
  }
  const identity = {
    version: LAYOUT_VERSION,
    storeId: store,
    clusterName: 'coterie',
    clusterId: 'c',
    incarnation: 1,
    addresses: []
  }
  const { engine } = await openEngine(
    { database, clock: STILL, random: new SeededRandom(1), log: silentLog },
    { directory: store, logDiskBytes: 1 },
    identity
  )
  const writes: StoreWrite[] = [{ kind: 'state', state }]
  for (const entry of log) writes.push({ kind: 'entry', dataId: DATA_ID, entry })
  for (const [key, { value, ...version }] of data)
    writes.push({ kind: 'item', dataId: DATA_ID, key: bytes(key), value: bytes(value), ...version })
  await commit(engine, 0, writes)
  await engine.close(true)
  if (!indexed) await database.clear({ ...ranges.expiries, keyEncoding: 'view' })
  for (const [key, record] of extraRecords) await database.put(key, record, BINARY as object)
  await database.close()
  return await StoppedDirectory.open(store, () => database)
}

interface Disks {
  readonly a: Stored
  readonly b: Stored
  readonly c: Stored
  readonly left: Stored
}

async function compare(
  change: (disks: Disks) => void = () => {},
  nodes = ['a', 'b', 'c', 'left'],
  partitions = 1
): Promise<ReplicaComparison> {
  const disks: Disks = {
    a: member('a', 10, 15),
    b: member('b', 10, 12),
    c: member('c', 12, 14),
    left: {
      ...member('left', 0, 0),
      dataId: undefined,
      log: [],
      data: new Map(),
      group: { ...group, generation: 1, members: ['left'] as never }
    }
  }
  // Node a has dropped the values of most of its applied entries.
  disks.a.log = disks.a.log.map(entry => (entry.seq < 14 ? withoutValues(entry) : entry))
  change(disks)
  const compared = [disks.a, disks.b, disks.c, disks.left].filter(({ store }) => nodes.includes(store))
  const opened = await Promise.all(
    compared.map(async stored => ({ name: `node ${stored.store}`, directory: await directoryOf(stored) }))
  )
  try {
    return await compareReplicas(opened, partitions)
  } finally {
    for (const { directory } of opened) await directory.close()
  }
}

const changed = (
  stored: Stored,
  key: string,
  value: Partial<{ seq: number; value: string; expires: number }>
): void => {
  stored.data.set(key, { ...stored.data.get(key)!, ...value })
}

test('treats replicas of one history as equal regardless of their applied and compacted indexes', async () => {
  // The replicas have applied entries up to 15, 12 and 14, and are compared at 15.
  expect(await compare()).toEqual({ problems: [], copies: 3, values: 12, entries: 13 })
})

const differences: Record<string, { readonly change: (disks: Disks) => void; readonly expected: RegExp }> = {
  'a differing value that is older than every log': {
    change: ({ b }) => {
      changed(b, OLD, { value: 'older' })
    },
    expected: /at "from before" node a has .* and node b has/
  },
  'a value with a different version': {
    change: ({ c }) => {
      changed(c, OLD, { seq: 3 })
    },
    expected: /at "from before" node a has .* \(version 4\), and node c has .* \(version 3\)/
  },
  'a value with a different TTL': {
    change: ({ c }) => {
      changed(c, 'timed', { expires: 901 })
    },
    expected: /at "timed" node a has .* expiring at 900, and node c/
  },
  'a missing value': {
    change: ({ c }) => {
      c.data.delete(OLD)
    },
    expected: /node c has nothing/
  },
  'an extra value': {
    change: ({ b }) => {
      b.data.set('more', { seq: 2, value: 'm' })
    },
    expected: /at "more" node a has nothing/
  },
  'a value that its own log contradicts': {
    change: ({ b }) => {
      changed(b, 'kept', { value: 'wrong' })
    },
    expected: /node b has .* at "kept", but its log entry 11 left 6b \(version 11\)/
  },
  'a deleted value that came back': {
    change: ({ c }) => {
      c.data.set('gone', { seq: 11, value: 'g' })
    },
    expected: /node c has .* at "gone", but its log entry 13 left nothing/
  },
  'a version that contradicts a compacted log entry': {
    change: ({ a }) => {
      changed(a, 'timed', { seq: 11 })
    },
    expected: /node a has .* at "timed", but its log entry 12 left version 12 or nothing/
  },
  'a differing log entry that is not applied yet': {
    change: ({ b }) => {
      b.log[3] = write(14, put('kept', 'other'))
    },
    expected: /at "kept" node a has .* node b has/
  },
  'a differing log entry with the same effect': {
    change: ({ b }) => {
      b.log[4] = { ...b.log[4]!, body: { ...b.log[4]!.body, id: { client: 'y', number: 1, base: 0 } } as Entry['body'] }
    },
    expected: /entry 15 differs between the logs of node a and node b/
  },
  'missing log entries': {
    change: ({ b }) => {
      b.log.length = 4
    },
    expected: /node b is missing entries 15 to 15/
  },
  'a value missing from the expiry index': {
    change: ({ c }) => {
      c.indexed = false
    },
    expected: /node c has "timed" \(version 12\) expiring at 900, which is missing from its expiry index/
  },
  'a record that fails its checksum': {
    change: ({ c }) => {
      c.extraRecords.push([dataKey(0, DATA_ID, bytes('bad')), Buffer.from('bad record')])
    },
    expected: /node c cannot be read: STORE_DIRECTORY_DAMAGED/
  },
  'orphaned data': {
    change: ({ a }) => {
      a.extraRecords.push([
        dataKey(0, DATA_ID - 1, bytes('x')),
        encodeValue(dataKey(0, DATA_ID - 1, bytes('x')), 1, bytes('x'))
      ])
    },
    expected: /node a still has the data records with data ID 2 of partition 0/
  },
  'an orphaned log on a node that has left': {
    change: ({ left }) => {
      left.extraRecords.push([logKey(0, 1, 1), encodeLogBlock(logKey(0, 1, 1), 11, retryRecordsOf(LOG).block)])
    },
    expected: /node left still has the log records with data ID 1/
  },
  'an orphaned expiry index': {
    change: ({ b }) => {
      b.extraRecords.push([expiryKey(0, 1, 5, bytes('x')), encodeExpiring(expiryKey(0, 1, 5, bytes('x')), 1)])
    },
    expected: /node b still has the expiry records with data ID 1/
  },
  'a replica on a node outside the group': {
    change: ({ left }) => {
      left.dataId = DATA_ID
    },
    expected: /node left keeps replica data 3 but is not in the group/
  },
  'a member without a replica': {
    change: ({ b }) => {
      Object.assign(b, { dataId: undefined, compactedIndex: 0, applied: 0, log: [], data: new Map() })
    },
    expected: /node b has no replica/
  },
  'a member in another generation': {
    change: ({ c }) => {
      c.group = { ...group, generation: 1 }
    },
    expected: /node c is in generation 1 of a,b,c starting at index 1 instead of generation 2/
  },
  'a different group with the same generation': {
    change: ({ c }) => {
      c.group = { ...group, base: 9, previous: { ballot: NO_BALLOT, seq: 8 } }
    },
    expected:
      /node c is in generation 2 of a,b,c starting at index 9 instead of generation 2 of a,b,c starting at index 1/
  }
}

describe('the comparison detects', () => {
  test.each(Object.entries(differences))('%s', async (_name, { change, expected }) => {
    const { problems } = await compare(change)
    expect(
      problems.filter(problem => expected.test(problem)),
      problems.join('\n')
    ).toHaveLength(1)
    for (const problem of problems) expect(problem).toMatch(/partition 0/)
  })

  test('a group member that is not a node, and a partition that no node holds', async () => {
    expect((await compare(() => {}, ['a', 'c', 'left'])).problems).toEqual([
      'partition 0: its group includes b, which matches no node'
    ])
    expect((await compare(() => {}, undefined, 2)).problems).toEqual([
      'partition 1: no node has a replica group for it'
    ])
  })

  test('a directory without an identity record', async () => {
    const database = memoryDatabase()
    await expect(StoppedDirectory.open('empty', () => database)).rejects.toMatchObject({
      code: 'STORE_DIRECTORY_DAMAGED'
    })
    expect(database.status).toBe('closed')
  })
})
