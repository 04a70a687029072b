/**
 * Damaged data directories (rule S8). Each test applies one kind of damage to one of three nodes, and checks the
 * promises of store/docs/operations/recover.md:
 *
 * - The node stops with an error code and refuses to start again.
 * - If LevelDB silently drops the end of its log, the node recovers from the write-ahead log. If that is truncated too,
 *   the node has lost acknowledged entries, and its peers make it stop (rule S15).
 * - No client ever reads a wrong value, and after the repair all three replicas are byte-identical.
 *
 * Mutations caught: LevelDB read errors after opening are passed through unclassified; a directory without an identity
 * gets a new one; corruption reported at run time, or an unreadable membership record, is not treated as damage;
 * detected damage is not recorded for the next start; batch numbers or checksums are not compared.
 */
import { cp, type FileHandle, open, readdir, readFile, rm, stat, truncate, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { afterAll, beforeEach, describe, expect, test } from 'vitest'
import { SeededRandom } from '../../membership/environment/seeded-random.ts'
import type { Database } from '../../membership/environment/environment.ts'
import type { Client } from '../../store/client/client.ts'
import { connect } from '../../store/client/connect.ts'
import {
  BINARY,
  checkpointKey,
  decodeNumbers,
  decodeValue,
  identityKey,
  isPointer,
  rebalanceStatsKey,
  type Pointer,
  ranges,
  userKeyOf
} from '../../store/server/storage/base/layout.ts'
import { isLogSegment, segmentName } from '../../store/server/storage/segments/segment-store.ts'
import { type CoterieNode, levelStorage, quarantine } from '../../store/launch/start.ts'
import { eventually, WAIT_TIMEOUT_MS } from '../../store/testing/verify/eventually.ts'
import { compareReplicas } from '../../store/testing/verify/replica-comparison.ts'
import { StoppedDirectory } from '../../store/testing/verify/stopped-directory.ts'
import { extendedDescribe, extendedTest } from '../extended.ts'
import { hasTornTail, tearTail, writtenSegments } from '../process/harness/torn-tail.ts'
import { Nodes } from './nodes.ts'
import { blockTypeOffsets, withGarbledBlocks } from './table-blocks.ts'

const KEYS = 400
const PARTITIONS = 8
/** Number of keys to rewrite after the damage. They cover all partitions. */
const TOUCHED = 100
/** Segments roll over at half this size, and are collected once 32 times this much has been overwritten since. */
const LOG_DISK_BYTES = 32 * 1024
/** An idle leader sends its commit index after a few times `retryMs`, and `settled` has to wait for that. */
const REPLICATION = { rereplicateAfterMs: 0, retryMs: 100 }

/** The victim's log is either one segment, or many with the oldest collected into value segments. */
type Layout = 'one segment' | 'many segments'

const keyOf = (index: number): string => `key-${index}`
/** Half of the values stay in their segments. The others are small enough to be stored in LevelDB. */
const valueOf = (index: number): string => `${index}: ${'v'.repeat(index % 4 < 2 ? 500 : 240)}`
const touched = (index: number): string => `${index}: again`
const all = Array.from({ length: KEYS }, (_, index) => index)

let nodes: Nodes
let survivors: readonly CoterieNode[]
let storeId: string
/** The directory of the victim, which is stopped. */
let directory: string
/** The survivors' directories. */
let directories: string[]
let client: Client
/** Shuts down the cluster. */
let shutDown = (): Promise<void> => Promise.resolve()

async function settled(members: readonly CoterieNode[]): Promise<void> {
  await eventually(WAIT_TIMEOUT_MS, () => {
    const statuses = members.map(node => node.status())
    const done = statuses.reduce((sum, { partitions }) => sum + partitions.settled, 0)
    const behind = [...members[0]!.replicas.keys()].filter(partition => {
      const positions = members.map(node => node.replicas.get(partition)?.data?.commit)
      return positions.some(position => position !== positions[0])
    })
    if (behind.length > 0) return Promise.resolve(`not at one position: partitions ${behind.join()}`)
    return Promise.resolve(
      done === PARTITIONS && statuses.every(({ members: count }) => count === members.length)
        ? undefined
        : `${done} of ${PARTITIONS} partitions are settled; members counted: ${statuses.map(({ members: count }) => count).join()}`
    )
  })
}

async function putAll(indexes: readonly number[], value: (index: number) => string): Promise<void> {
  for (let first = 0; first < indexes.length; first += 100) {
    await client.batch(
      indexes
        .slice(first, first + 100)
        .map(index => ({ type: 'put' as const, key: keyOf(index), value: value(index) })),
      { atomic: false }
    )
  }
}

/**
 * Leaves the values of the even keys in value segments, those of the odd keys in older segments of the log, and some
 * frames in the newest.
 */
async function fillSegments(victim: CoterieNode): Promise<void> {
  const odd = all.filter(index => index % 2 === 1)
  await putAll(odd, () => 'garbage '.repeat(1000))
  await putAll(odd, valueOf)
  await eventually(WAIT_TIMEOUT_MS, async () => {
    const names = await readdir(directory)
    return names.some(name => name.endsWith('.values')) && !names.includes('000001.wal')
      ? undefined
      : `nothing is collected: ${names.join()}`
  })
  await eventually(WAIT_TIMEOUT_MS, async () => {
    await client.put(keyOf(1), valueOf(1))
    await settled([...survivors, victim])
    const { size } = await stat((await filesLike(/\.wal$/)).at(-1)!)
    return size > 500 && size < LOG_DISK_BYTES / 4 ? undefined : `the newest segment has ${size} bytes`
  })
}

/** Forms a cluster of three, writes data and stops the victim. */
async function form(layout: Layout): Promise<void> {
  nodes = await Nodes.create()
  shutDown = () => nodes.close()
  directory = nodes.directory()
  directories = [nodes.directory(), nodes.directory()]
  const founder = await nodes.found({
    expect: 3,
    partitions: PARTITIONS,
    replicas: 3,
    directory: directories[0]!,
    replication: REPLICATION
  })
  const start = (name: string, more = {}): Promise<CoterieNode> =>
    nodes.start({ seeds: [founder.address], directory: name, replication: { ...REPLICATION, ...more } })
  const [other, victim] = await Promise.all([
    start(directories[1]!),
    start(directory, layout === 'many segments' ? { logDiskBytes: LOG_DISK_BYTES } : {})
  ])
  survivors = [founder, other]
  storeId = victim.storeId
  client = await connect([founder.address])
  shutDown = async () => {
    await client.close()
    await nodes.close()
  }
  await settled([...survivors, victim])
  await putAll(all, valueOf)
  if (layout === 'many segments') await fillSegments(victim)
  expected = all.map(valueOf)
  await settled([...survivors, victim])
  await victim.close()
  await cp(directory, undamaged(), { recursive: true })
}

/** A copy of the victim's directory. */
const undamaged = (): string => `${directory}-undamaged`

async function restore(): Promise<void> {
  await rm(directory, { recursive: true })
  await cp(undamaged(), directory, { recursive: true })
}

/** The layout of the victim's directory; false once the victim has rejoined or been replaced. */
let unchanged: Layout | false = false

/** A rejected directory leaves the cluster unchanged, so the next test can reuse it after restoring the directory. */
async function prepare(layout: Layout): Promise<void> {
  if (unchanged === layout) return await restore()
  await shutDown()
  await form(layout)
  unchanged = layout
}

afterAll(() => shutDown())

/** Makes LevelDB convert its log into tables, as any restart does. */
async function compact(): Promise<void> {
  const database = levelStorage(directory)
  await database.open()
  await database.close()
}

async function filesLike(pattern: RegExp): Promise<string[]> {
  const names = (await readdir(directory)).filter(name => pattern.test(name)).sort()
  expect(names).not.toEqual([])
  return names.map(name => join(directory, name))
}

async function editFile(path: string, change: (file: FileHandle, bytes: number) => Promise<void>): Promise<void> {
  const file = await open(path, 'r+')
  try {
    await change(file, (await file.stat()).size)
  } finally {
    await file.close()
  }
}

/** Flips bits all over a file. */
async function garble(path: string): Promise<void> {
  const random = new SeededRandom(1)
  await editFile(path, async (file, bytes) => {
    for (let count = 0; count < 20; count++) {
      const position = Math.floor(random.next() * bytes)
      const byte = Buffer.alloc(1)
      await file.read(byte, 0, 1, position)
      byte[0] = byte[0]! ^ 0x55
      await file.write(byte, 0, 1, position)
    }
  })
}

/** Overwrites 40 bytes at `place`, a fraction of the file's length. */
const overwrite = (path: string, place: number): Promise<void> =>
  editFile(path, async (file, bytes) => {
    await file.write(Buffer.alloc(40, 0x55), 0, 40, Math.min(bytes - 40, Math.floor(bytes * place)))
  })

const cutInHalf = (path: string): Promise<void> => editFile(path, (file, bytes) => file.truncate(Math.floor(bytes / 2)))

/** The value that each key must have. */
let expected: string[]

async function writeAgain(): Promise<void> {
  await client.batch(
    all.slice(0, TOUCHED).map(index => ({ type: 'put' as const, key: keyOf(index), value: touched(index) })),
    { atomic: false }
  )
  for (let index = 0; index < TOUCHED; index++) expected[index] = touched(index)
}

/** Checks reads from the leader, and session reads from each replica in turn. */
async function expectCorrectReads(): Promise<void> {
  expect(await client.getMany(all.map(keyOf))).toEqual(expected)
  for (let turn = 0; turn < 3; turn++)
    expect(await client.getMany(all.map(keyOf), { consistency: 'session' })).toEqual(expected)
}

/** Starts twice, to check that the first attempt does not make the directory look healthy. */
async function expectRefusal(code: string, file = ''): Promise<void> {
  for (let attempt = 0; attempt < 2; attempt++) {
    const again = nodes.create({ directory, seeds: survivors.map(({ address }) => address) })
    await expect(again.start()).rejects.toMatchObject({ code, message: expect.stringContaining(file) as string })
    expect(again.status().state).toBe('closed')
  }
  await expectCorrectReads()
}

/** Checks that all replicas are byte-identical and hold the values that were written. */
async function expectEqualDisks(third: CoterieNode, thirdDirectory: string): Promise<void> {
  const members = [...survivors, third]
  await settled(members)
  await expectCorrectReads()
  await eventually(WAIT_TIMEOUT_MS, () => {
    const busy = members.reduce((sum, node) => sum + node.status().partitions.busy, 0)
    return Promise.resolve(busy === 0 ? undefined : `${busy} partitions are busy`)
  })
  // Kill them together, so that no node notices another's absence.
  await Promise.all(members.map(node => node.kill()))
  const opened = await Promise.all(
    [...directories, thirdDirectory].map(async (name, index) => ({
      name: `node ${index}`,
      directory: await StoppedDirectory.open(name)
    }))
  )
  try {
    expect(await compareReplicas(opened, PARTITIONS)).toMatchObject({
      problems: [],
      copies: 3 * PARTITIONS,
      values: 3 * KEYS
    })
  } finally {
    for (const { directory } of opened) await directory.close()
  }
}

/** Replaces the victim with a new store on an empty directory, as `coterie start --repair` does. */
async function expectRepair(): Promise<void> {
  unchanged = false
  quarantine(directory)
  const replaced = await nodes.start({
    directory,
    seeds: survivors.map(({ address }) => address),
    replication: REPLICATION
  })
  expect(replaced.storeId).not.toBe(storeId)
  await writeAgain()
  await expectEqualDisks(replaced, directory)
}

/** Edits records directly, without updating their checksums. */
async function inDatabase(change: (database: Database) => Promise<void>): Promise<void> {
  const database = levelStorage(directory)
  await database.open()
  await change(database)
  await database.close()
}

const garbleRecord = (range: { gte: Uint8Array; lt: Uint8Array }): Promise<void> =>
  inDatabase(async database => {
    const [found] = await database.iterator<Uint8Array, Uint8Array>({ ...range, ...BINARY, limit: 1 }).all()
    const record = Buffer.from(found![1])
    record[0] = record[0]! ^ 0x55
    await database.put(found![0], record, BINARY as object)
  })

const DAMAGED = 'STORE_DIRECTORY_DAMAGED'
type FileChange = (path: string) => Promise<void>
const eachLike = (pattern: RegExp, change: FileChange) => async (): Promise<void> => {
  for (const path of await filesLike(pattern)) await change(path)
}
const eachTable = async (change: FileChange): Promise<void> => {
  await compact()
  await eachLike(/\.ldb$/, change)()
}
/** The keys of membership's sublevel. */
const MEMBERSHIP = { gte: Buffer.from('!membership!'), lt: Buffer.from('!membership"') }

const refused: readonly (readonly [string, string, () => Promise<void>])[] = [
  ['a manifest cut in half', DAMAGED, eachLike(/^MANIFEST/, cutInHalf)],
  ['a garbled manifest', DAMAGED, eachLike(/^MANIFEST/, garble)],
  [
    'a CURRENT file that names a missing manifest',
    DAMAGED,
    async () => {
      await writeFile(join(directory, 'CURRENT'), 'MANIFEST-999999\n')
    }
  ],
  // LevelDB would create a new database and delete the tables.
  ['a missing CURRENT file', DAMAGED, () => rm(join(directory, 'CURRENT'))],
  ['a missing log', DAMAGED, eachLike(/\.log$/, rm)],
  [
    'an empty CURRENT file',
    DAMAGED,
    async () => {
      await truncate(join(directory, 'CURRENT'))
    }
  ],
  ['a garbled table', DAMAGED, () => eachTable(async path => writeFile(path, withGarbledBlocks(await readFile(path))))],
  [
    'a table with one garbled data block',
    DAMAGED,
    () =>
      eachTable(async path => {
        const table = await readFile(path)
        const offsets = blockTypeOffsets(table)
        await writeFile(path, withGarbledBlocks(table, [offsets[(offsets.length >> 1) - 1]!]))
      })
  ],
  ['a table cut in half', DAMAGED, () => eachTable(cutInHalf)],
  ['an empty table', DAMAGED, () => eachTable(truncate)],
  ['a missing table', DAMAGED, () => eachTable(rm)],
  // This also destroys the store's identity.
  ['a log garbled at its beginning', DAMAGED, eachLike(/\.log$/, path => overwrite(path, 0))],
  ['a garbled state record', DAMAGED, () => garbleRecord(ranges.states)],
  ['a garbled checkpoint', DAMAGED, () => garbleRecord({ gte: checkpointKey, lt: Buffer.from('d') })],
  ['a garbled segment table', DAMAGED, () => garbleRecord(ranges.segments)],
  [
    'a garbled rebalance record',
    DAMAGED,
    () => inDatabase(database => database.put(rebalanceStatsKey(1), Buffer.from('a ledger'), BINARY as object))
  ],
  ['a garbled record of membership', DAMAGED, () => garbleRecord(MEMBERSHIP)],
  ['no identity', DAMAGED, () => inDatabase(database => database.del(identityKey, BINARY as object))]
]

describe('a damaged directory is rejected, serves nothing, and can be replaced by a new store', () => {
  beforeEach(() => prepare('one segment'))

  test.each(refused)('%s: %s', async (_name, code, damage) => {
    await damage()
    await expectRefusal(code)
    quarantine(directory)
    expect(await readdir(directory)).toEqual([])
  })

  // Each case above ends with an empty directory and the same survivors, so one replacement covers them all.
  test('the new store recovers all data', async () => {
    await rm(join(directory, 'CURRENT'))
    await expectRefusal(DAMAGED)
    await expectRepair()
  })
})

/**
 * Returns the oldest pointer to a current value in a segment of the given kind. A stopped node may not have applied its
 * last entries, and never reads the values that they overwrite.
 */
async function pointerInto(kind: 'log' | 'values'): Promise<Pointer> {
  const records = await readUndamaged(database =>
    database.iterator<Uint8Array, Uint8Array>({ ...ranges.data, ...BINARY }).all()
  )
  const current = await client.getEntries(records.map(([key]) => Buffer.from(userKeyOf(key)).toString()))
  return records
    .map(([key, record]) => decodeValue(key, record))
    .filter(({ seq }, index) => seq === current[index]!.version)
    .map(({ value }) => value)
    .filter(isPointer)
    .filter(({ segment }) => isLogSegment(segment) === (kind === 'log'))
    .sort((a, b) => a.segment - b.segment)[0]!
}

async function readUndamaged<Result>(read: (database: Database) => Promise<Result>): Promise<Result> {
  const database = levelStorage(await nodes.copyOf(undamaged()))
  await database.open()
  try {
    return await read(database)
  } finally {
    await database.close()
  }
}

const SEGMENTS = {
  'the newest segment': async () => (await filesLike(/\.wal$/)).at(-1)!,
  'an older segment': async () => join(directory, segmentName((await pointerInto('log')).segment)),
  'a value segment': async () => join(directory, segmentName((await pointerInto('values')).segment))
}

/** Replaces a segment with the same number of bytes from another store's log. */
async function replaceWithForeign(path: string): Promise<void> {
  const foreign = await readFile((await writtenSegments(directories[0]!))[0]!)
  await writeFile(path, Buffer.alloc((await stat(path)).size, foreign))
}

const refusedSegments: readonly (readonly [keyof typeof SEGMENTS, string, FileChange])[] = [
  ['the newest segment', 'garbled', path => overwrite(path, 0.4)],
  ['the newest segment', 'garbled at its end', path => overwrite(path, 1)],
  ['the newest segment', 'from another store', replaceWithForeign],
  ...(Object.keys(SEGMENTS) as (keyof typeof SEGMENTS)[]).flatMap(
    segment =>
      [
        [segment, 'cut in half', cutInHalf],
        [segment, 'empty', truncate],
        [segment, 'missing', rm]
      ] as const
  )
]

extendedDescribe('a directory with many segments is refused', () => {
  beforeEach(() => prepare('many segments'))

  test.each(refusedSegments)('when %s is %s, and the error names the file', async (segment, _how, damage) => {
    const path = await SEGMENTS[segment]()
    await damage(path)
    await expectRefusal(DAMAGED, basename(path))
  })

  test.each<[string, () => Promise<void>]>([
    ['a block of the log index is garbled', () => garbleRecord(ranges.logs)],
    // LevelDB skips the rest of the 32 KiB block, so some batches are lost while later ones survive.
    ['the log of LevelDB is garbled in its middle', eachLike(/\.log$/, path => overwrite(path, 0.2))],
    [
      'LevelDB has lost batches whose segments are gone',
      eachLike(/\.log$/, path => editFile(path, (file, bytes) => file.truncate(Math.floor(bytes / 5))))
    ]
  ])('when %s', async (_name, damage) => {
    await damage()
    await expectRefusal(DAMAGED)
  })
})

const unnoticed: typeof refused = [['a value with a wrong checksum', DAMAGED, () => garbleRecord(ranges.data)]]

async function expectStop(code: string, file = ''): Promise<void> {
  unchanged = false
  const again = nodes.create({ directory, seeds: survivors.map(({ address }) => address) })
  const failed = new Promise<unknown>(resolve => {
    again.once('failed', resolve)
  })
  let error: unknown
  void failed.then(reason => {
    error = reason
  })
  await again.start()
  // Session reads go to random replicas, so the victim eventually reads every key.
  await eventually(WAIT_TIMEOUT_MS, async () => {
    await expectCorrectReads()
    return error === undefined ? `it has not failed: ${JSON.stringify(again.status())}` : undefined
  })
  expect(error).toMatchObject({ code, message: expect.stringContaining(file) as string })
  expect(again.status().state).toBe('failed')
  await again.close()
  await expectRefusal(code, file)
  await expectRepair()
}

const flipValue = (path: string, { offset }: Pointer): Promise<void> =>
  editFile(path, async file => {
    await file.write('!', offset + 100)
  })

const unnoticedSegments = [
  ['values', 'has a garbled value', flipValue],
  ['log', 'has a garbled value', flipValue],
  ['values', 'is from another store', replaceWithForeign],
  ['log', 'is from another store', replaceWithForeign]
] as const

extendedDescribe(
  'damage that is not detected on opening stops the node when it is read, and prevents a restart',
  () => {
    test.each(unnoticedSegments)(
      'an older segment (%s) %s, and the error names the file',
      async (kind, _how, damage) => {
        for (let attempt = 1; ; attempt++) {
          await prepare('many segments')
          const pointer = await pointerInto(kind)
          await damage(join(directory, segmentName(pointer.segment)), pointer)
          try {
            return await expectStop(DAMAGED, segmentName(pointer.segment))
          } catch (error) {
            // The start itself reads the segment if it has an entry that the node had not applied. That needs a new directory.
            if ((error as { code?: string }).code !== DAMAGED || attempt === ATTEMPTS_MAX) throw error
            unchanged = false
          }
        }
      }
    )

    test.each(unnoticed)('%s: %s', async (_name, code, damage) => {
      await prepare('one segment')
      await damage()
      await expectStop(code)
    })
  }
)

// LevelDB silently drops a damaged log tail as if it had never been synced, which leaves an older checkpoint.
const ends: readonly (readonly [string, (path: string, attempt: number) => Promise<void>])[] = [
  // What is lost may include no checkpoint, or no entries, so each attempt damages more.
  [
    'cut in half',
    async (path, attempt) => {
      await truncate(path, Math.floor(((await stat(path)).size / 2) * (1 - attempt / (ATTEMPTS_MAX + 1))))
    }
  ],
  [
    'garbled at its end',
    (path, attempt) =>
      editFile(path, async (file, bytes) => {
        const length = Math.min(bytes, 40 + 200 * attempt ** 2)
        await file.write(Buffer.alloc(length, 0x55), 0, length, bytes - length)
      })
  ]
]
const ATTEMPTS_MAX = 20

/** Returns each partition's last and applied log index in the victim's directory. */
async function logIndexes(): Promise<Map<number, { readonly last: number; readonly applied: number }>> {
  const stopped = await StoppedDirectory.open(directory)
  const found = new Map(
    [...stopped.partitions].map(([partition, { state, entries }]) => [
      partition,
      { last: state.compactedIndex + entries.length, applied: state.applied }
    ])
  )
  await stopped.close()
  return found
}

async function checkpointOffset(database: Database): Promise<number> {
  return decodeNumbers<'offset'>(checkpointKey, (await database.get(checkpointKey, BINARY)) as Uint8Array).offset
}

/**
 * Damages more and more of the tail of LevelDB's log, until a checkpoint is lost.
 * @param isEnough decides whether to stop, given the write-ahead log offset of the remaining checkpoint
 */
async function loseCheckpoint(
  damage: (typeof ends)[number][1],
  isEnough?: (offset: number) => Promise<boolean>
): Promise<void> {
  const whole = await readUndamaged(checkpointOffset)
  for (let attempt = 0; ; attempt++) {
    // Restore first, because opening the database has rewritten its log.
    await restore()
    await eachLike(/\.log$/, path => damage(path, attempt))()
    let left = whole
    await inDatabase(async database => {
      left = await checkpointOffset(database)
    })
    if (left < whole && ((await isEnough?.(left)) ?? true)) return
    expect(attempt).toBeLessThan(ATTEMPTS_MAX)
  }
}

async function expectReturn(): Promise<void> {
  unchanged = false
  await writeAgain()
  const again = await nodes.start({ directory, seeds: survivors.map(({ address }) => address) })
  expect(again.storeId).toBe(storeId)
  await expectCorrectReads()
  await expectEqualDisks(again, directory)
}

extendedDescribe('a store whose LevelDB has lost the end of its log', () => {
  beforeEach(() => prepare('one segment'))

  test.each(ends)('%s: recovers everything from its write-ahead log', async (_name, damage) => {
    // Read the state from disk, because the node keeps writing until it is closed.
    const whole = await logIndexes()
    await loseCheckpoint(damage)
    expect(await logIndexes()).toEqual(whole)
    await expectReturn()
  })

  test.each(ends)(
    '%s, and the write-ahead log truncated too: is stopped by its peers, and refuses to start again',
    async (_name, damage) => {
      const whole = await logIndexes()
      // The last checkpoints may cover no new entries, so continue until the store has really lost some.
      await loseCheckpoint(damage, async offset => {
        await truncate(join(directory, '000001.wal'), offset + 10)
        const left = await logIndexes()
        return [...whole].some(([partition, { last }]) => (left.get(partition)?.last ?? 0) < last)
      })
      unchanged = false
      await writeAgain()
      const again = nodes.create({ directory, seeds: survivors.map(({ address }) => address) })
      const failure = new Promise(resolve => again.once('failed', resolve))
      // A peer may notice before or after the node has learned that it is a member.
      const error = await again.start().then(
        () => failure,
        (error: unknown) => error
      )
      expect(error).toMatchObject({ code: 'STORE_ROLLED_BACK' })
      await again.close()
      await expectCorrectReads()
      await expectRefusal('STORE_ROLLED_BACK')
      await expectRepair()
    }
  )
})

extendedTest('a log that is garbled throughout is either recovered or rejected', async () => {
  await prepare('one segment')
  unchanged = false
  await eachLike(/\.log$/, garble)()
  await writeAgain()
  const again = nodes.create({ directory, seeds: survivors.map(({ address }) => address) })
  const refusal: unknown = await again.start().then(
    () => undefined,
    (error: unknown) => error
  )
  if (refusal === undefined) {
    await expectEqualDisks(again, directory)
  } else {
    expect(refusal).toMatchObject({ code: DAMAGED })
    await expectRefusal(DAMAGED)
    await expectRepair()
  }
})

extendedTest.each(['many segments', 'one segment'] as const)(
  'an undamaged directory with %s opens, and a torn tail is truncated',
  async layout => {
    await prepare(layout)
    const segment = await tearTail(directory)
    await expectReturn()
    expect(await hasTornTail(segment)).toBe(false)
  }
)
