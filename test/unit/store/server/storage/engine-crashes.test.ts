/**
 * Tests the storage engine against a model, with kills, power failures, full disks and failed syncs at random points,
 * including during recovery and collection.
 *
 * After each restart, the directory must match the model at some commit no older than the last durable ack. Each read
 * must return a state that existed while it ran. At the end, space must be reclaimed without further writes.
 */
import assert from 'node:assert/strict'
import { isDeepStrictEqual } from 'node:util'
import { describe, test } from 'vitest'
import { delay } from '../../../../../membership/environment/index.ts'
import type { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { StoreError } from '../../../../../store/base/errors.ts'
import { BodyBytes } from '../../../../../store/server/log/body-bytes.ts'
import {
  compacted,
  type Entry,
  isKeysOnly,
  plainEntry,
  withoutValues
} from '../../../../../store/server/log/entries.ts'
import { BlockWriter } from '../../../../../store/server/log/entry-block.ts'
import { type Item, unpackItems } from '../../../../../store/server/log/item-block.ts'
import { checksumOf } from '../../../../../store/server/storage/base/checksum.ts'
import { BLOCK_LEVEL, EXACT_EXPIRY_LEVEL, FIRST_LEVEL } from '../../../../../store/protocol/cluster/levels.ts'
import { pagesOf } from '../../../../../store/server/storage/base/batches.ts'
import { DatabaseSegments } from '../../../../../store/server/storage/segments/database-segments.ts'
import {
  BINARY,
  replicaKey,
  decodeNumbers,
  decodeValue,
  isPointer,
  rebalanceStatsKey,
  ranges,
  segmentOf,
  userKeyLength
} from '../../../../../store/server/storage/base/layout.ts'
import { weightOf } from '../../../../../store/server/storage/segments/segment-table.ts'
import { StoreWriter } from '../../../../../store/server/storage/wal/writer.ts'
import { seedsToRun } from '../../../../effort.ts'
import { ifExtended } from '../../../../extended.ts'
import { type DiskFault, EngineHost, PLACES, type RunningStore, type SegmentPlace } from './engine-host.ts'
import {
  type ReplicaModel,
  keysOf,
  lastOf,
  LEADER,
  NO_COPIES,
  type PartitionModel,
  stateOf,
  Step
} from './engine-model.ts'
import { keyIndexProblem, readRange } from './reads/page-harness.ts'

const PARTITIONS = [0, 1, 2]
const RESTARTS = 10
const LOG_DISK_BYTES = 6000
const TICK_MS = 1000
const FAULTS: readonly DiskFault[] = ['full disk', 'failed sync', 'failed sync']
/** Each frame records the number of the last commit in it, so that the test knows which prefix was recovered. */
const COMMIT_KEY = rebalanceStatsKey(1)

type Model = readonly PartitionModel[]

/** Normalizes byte arrays, so that Buffers and Uint8Arrays compare as equal. */
function plain(value: unknown): unknown {
  if (value instanceof Uint8Array) return Buffer.from(value).toString('latin1')
  if (Array.isArray(value)) return value.map(plain)
  return typeof value === 'object' && value !== null
    ? Object.fromEntries(Object.entries(value).map(([name, field]) => [name, plain(field)]))
    : value
}

const itemsOf = ({ data }: ReplicaModel): Item[] => [...data.values()].sort((a, b) => Buffer.compare(a.key, b.key))
const bytesOf = (model: Model): number =>
  model
    .flatMap(({ live }) => (live === undefined ? [] : itemsOf(live)))
    .reduce((sum, { key, value }) => sum + key.length + value.length, 0)

class Scenario {
  readonly #host: EngineHost
  readonly #random: SeededRandom
  /** The fraction of commits that are synced, which is 1 with durability 'sync'. */
  readonly #syncedShare: number
  /** The model after each commit. */
  #history: Model[] = [PARTITIONS.map(() => NO_COPIES)]
  /** The last acknowledged commit, and the last commit that must survive a power failure. */
  #written = 0
  #synced = 0
  /** For each replica, the entry up to which the engine has announced dropping values. */
  readonly #valueFloors = new Map<number, number>()
  #store!: RunningStore
  #writer!: StoreWriter
  #isRunning = false
  /** A cluster that starts at the first level is upgraded at a random moment. */
  #level: number
  /** The error that stopped the running engine. */
  #error: unknown
  readonly #work = new Set<Promise<void>>()

  constructor(seed: number, place: SegmentPlace) {
    this.#host = new EngineHost(seed, place, LOG_DISK_BYTES)
    this.#random = this.#host.simulation.random
    this.#syncedShare = seed % 2 === 0 ? 1 : 0.1
    this.#level = [FIRST_LEVEL, BLOCK_LEVEL, EXACT_EXPIRY_LEVEL][seed % 3]!
  }

  async run(): Promise<void> {
    for (let restart = 0; restart < RESTARTS; restart++) {
      while (this.#random.chance(0.4)) await this.#interruptedStart()
      await this.#start()
      this.#drive()
      await this.#host.runEvents(this.#random.below(600), () => this.#error !== undefined)
      assert.ifError(this.#error)
      await this.#end()
    }
    await this.#start()
    for (const clear of [false, true]) await this.#checkSpace(clear)
    await this.#close(true)
    await this.#start()
  }

  #crash(losesPower = this.#random.chance(0.6)): void {
    this.#host.crash(losesPower)
    this.#host.files.leaveZeros()
    if (losesPower) this.#written = this.#synced
    this.#work.clear()
  }

  async #interruptedStart(): Promise<void> {
    const random = this.#random
    await this.#host.interruptOpening(random.below(40), random.chance(0.4) ? random.pick(FAULTS) : undefined)
    this.#crash()
  }

  async #start(): Promise<void> {
    const host = this.#host
    const { database, engine } = (this.#store = await host.simulation.settle(host.open()))
    const record = (await host.simulation.settle(database.get(COMMIT_KEY, BINARY))) as Uint8Array | undefined
    const commit = record === undefined ? 0 : decodeNumbers<'commit'>(COMMIT_KEY, record).commit
    assert.ok(commit >= this.#written, `commit ${this.#written} was acknowledged, but only ${commit} were recovered`)
    this.#history = [
      ...this.#history.slice(0, commit),
      this.#history[commit]!.map(model => ({ ...model, partial: undefined }))
    ]
    this.#written = this.#synced = commit
    await host.simulation.settle(this.#checkRecovered())

    engine.changeLevel(this.#level)
    const { clock } = host.environment
    const failed = (error: unknown): void => {
      this.#error ??= error
    }
    this.#error = undefined
    this.#isRunning = true
    this.#writer = new StoreWriter({
      journal: engine.journal,
      bodies: new BodyBytes(),
      clock,
      collect: () => {
        engine.journal.put(COMMIT_KEY, { commit: this.#history.length - 1 })
      },
      failed
    })
    engine.start({
      failed,
      paceDeletion: () => delay(clock, this.#random.pick([0, 10, 1000])),
      salvaged: what => {
        assert.fail(what)
      },
      dropValues: ({ partition, dataId: replica, seq }) => {
        const live = this.#history
          .slice(this.#written)
          .map(model => model[partition]!.live)
          .findLast(live => live?.number === replica)
        assert.ok(
          live === undefined || seq <= live.applied || seq > lastOf(live),
          `the values of entry ${seq} are dropped before it is applied`
        )
        this.#valueFloors.set(
          replicaKey(partition, replica),
          Math.max(seq, this.#valueFloors.get(replicaKey(partition, replica)) ?? 0)
        )
      }
    })
    const tick = (): void => {
      engine.tick(clock.now())
      clock.setTimer(TICK_MS, tick)
    }
    tick()
  }

  /** Writes and reads until the process stops. */
  #drive(): void {
    if (!this.#isRunning) return
    const random = this.#random
    const partition = random.pick(PARTITIONS)
    if (random.chance(0.3)) this.#track(this.#checkRead(partition))
    else if (this.#level >= BLOCK_LEVEL && random.chance(0.2)) this.#persistBlock()
    else this.#persist(partition, step => step.any())
    if (random.chance(0.01)) this.#store.engine.changeLevel((this.#level = EXACT_EXPIRY_LEVEL))
    if (random.chance(0.03)) this.#store.engine.limitGarbage(random.pick([0, 0, Infinity]))
    this.#host.environment.clock.setTimer(random.next() * random.pick([1, 10, 10, 10, 100, 1000, 5000]), () => {
      this.#drive()
    })
  }

  #track(work: Promise<void>): void {
    const settled = work
      .catch((error: unknown) => {
        if (this.#isRunning) this.#error ??= error
      })
      .finally(() => {
        this.#work.delete(settled)
      })
    this.#work.add(settled)
  }

  #persist(partition: number, change: (step: Step) => Step): void {
    const { engine } = this.#store
    const before = this.#history.at(-1)!
    const { model, writes } = change(new Step(this.#random, before[partition]!, partition))
    const commit = this.#history.push(before.map((other, index) => (index === partition ? model : other))) - 1
    const copiesOf = ({ live, partial }: PartitionModel): number[] =>
      [live, partial].flatMap(replica => replica?.number ?? [])
    // A replica syncs every state record that changes more than positions.
    const isSynced =
      this.#random.chance(this.#syncedShare) || !isDeepStrictEqual(copiesOf(model), copiesOf(before[partition]!))
    this.#writer.persist(
      partition,
      writes,
      () => {
        this.#written = commit
        if (isSynced) this.#synced = commit
        engine.stateWritten(partition, stateOf(model))
        for (const replica of copiesOf(before[partition]!))
          if (!copiesOf(model).includes(replica)) engine.deleteReplica(partition, replica)
      },
      isSynced
    )
    this.#writer.flush()
  }

  #persistBlock(): void {
    const random = this.#random
    const block = new BlockWriter(LEADER)
    const models = this.#history
      .at(-1)!
      .map((model, partition) =>
        random.chance(0.6) ? new Step(random, model, partition).run(block, partition).model : model
      )
    const commit = this.#history.push(models) - 1
    const isSynced = random.chance(this.#syncedShare)
    const done = (): void => {
      this.#written = commit
      if (isSynced) this.#synced = commit
    }
    this.#writer.persistBlock(block.whole(), block.totals, done, isSynced)
    this.#writer.flush()
  }

  /** Ends a run with a crash, a disk error or a clean shutdown. */
  async #end(): Promise<void> {
    const way = this.#random.below(10)
    if (way >= 5) {
      this.#crash()
      return
    }
    if (way > 0) {
      this.#host.breakDisk(this.#random.pick(FAULTS))
      await this.#host.runEvents(Infinity, () => this.#error !== undefined)
      assert.ok(
        !(this.#error instanceof StoreError || this.#error instanceof assert.AssertionError),
        this.#error as Error
      )
    }
    await this.#close(way === 0)
  }

  async #close(isOrderly: boolean): Promise<void> {
    const { simulation, files } = this.#host
    const { engine } = this.#store
    this.#isRunning = false
    await simulation.settle(Promise.all([this.#writer.stop(), engine.stop(), ...this.#work]))
    await simulation.settle(engine.close(isOrderly))
    assert.equal(files.openAppenders, 0)
    if (isOrderly) this.#synced = this.#written
    // A node that has failed is usually restarted without a reboot.
    this.#crash(this.#random.chance(isOrderly ? 0.6 : 0.2))
  }

  /** Reads from the current replica, and checks that the result existed at some point during the read. */
  async #checkRead(partition: number): Promise<void> {
    const { reader } = this.#store.engine
    const from = this.#written
    const replica = this.#history[from]![partition]!.live
    if (replica === undefined) return
    const key = this.#random.pick(keysOf(partition))
    const wanted = { partition, dataId: replica.number, keys: [key] }
    const kind = this.#random.pick(['sync', 'fetch', 'range', 'chunk', 'log'] as const)
    if (kind === 'range') return await this.#checkPage(from)
    if (kind === 'log') {
      const entries = await reader.entries(partition, replica.number, {
        from: replica.compactedIndex + 1,
        to: replica.applied,
        bytesMax: Infinity,
        keysOnly: false
      })
      this.#checkEntries(partition, replica, entries)
      const now = this.#history.at(-1)![partition]!.live
      if (now?.number === replica.number)
        assert.ok(entries.length >= replica.applied - now.compactedIndex, 'entries are missing')
      return
    }
    const found =
      kind === 'chunk'
        ? unpackItems((await reader.chunk(partition, replica.number, { after: null, bytesMax: 2 ** 20 })).items)
        : (kind === 'sync' ? reader.fetchSync(wanted) : (await reader.fetch([wanted]))[0]!).flatMap(item =>
            item === null ? [] : [{ key, ...item }]
          )
    const candidates = this.#history.slice(from).map(model => model[partition]!.live)
    if (candidates.some(live => live?.number !== replica.number)) return
    const expected = (live: ReplicaModel): Item[] =>
      itemsOf(live).filter(item => kind === 'chunk' || key.equals(item.key))
    assert.ok(
      candidates.some(live => isDeepStrictEqual(plain(found), plain(expected(live!)))),
      `a read (${kind}) returned what the replica never held`
    )
  }

  /** Reads a page of some partitions, which must be exactly their state after the last commit that was written. */
  async #checkPage(commit: number): Promise<void> {
    // The memtable has a commit a moment before the writer reports it.
    const candidates = this.#history.slice(commit)
    const dataIds = candidates[0]!.map(({ live }) => live?.number)
    const covered = PARTITIONS.filter(
      partition =>
        dataIds[partition] !== undefined &&
        candidates.every(model => model[partition]!.live?.number === dataIds[partition]) &&
        this.#random.chance(0.7)
    )
    if (covered.length === 0) return
    const replicas = new Map(covered.map(partition => [partition, dataIds[partition]!]))
    // A page of one partition uses the key index only if it lists a second one, which has no data.
    if (this.#random.chance(0.7)) replicas.set(PARTITIONS.length, 1)
    const found = await readRange(this.#store.engine, replicas, { limit: 10_000 })
    const expected = (model: Model): unknown =>
      plain(
        covered
          .flatMap(partition => itemsOf(model[partition]!.live!))
          .sort((a, b) => Buffer.compare(a.key, b.key))
          .map(({ key, value }) => [key, value])
      )
    assert.ok(
      candidates.some(model => isDeepStrictEqual(plain(found), expected(model))),
      'a page is not the state in which it started'
    )
  }

  /** Entries may lack their values only if the engine has announced that. */
  #checkEntries(partition: number, { number, compactedIndex, log }: ReplicaModel, entries: readonly Entry[]): void {
    const valuesCompactedIndex = this.#valueFloors.get(replicaKey(partition, number)) ?? 0
    assert.deepEqual(
      plain(entries),
      plain(
        entries.map(found => {
          const entry = plainEntry(log[found.seq - compactedIndex - 1]!)
          return isKeysOnly(found) && !isKeysOnly(entry) && found.seq <= valuesCompactedIndex ? compacted(entry) : entry
        })
      )
    )
  }

  async #checkRecovered(): Promise<void> {
    const {
      engine: { reader },
      partitions
    } = this.#store
    for (const [partition, model] of this.#history.at(-1)!.entries()) {
      const { live } = model
      const stored = partitions.get(partition)
      assert.deepEqual(stored?.state ?? stateOf(NO_COPIES), stateOf(model))
      if (live === undefined) continue
      assert.deepEqual(plain(stored!.entries), plain(live.log.filter(({ seq }) => seq > live.applied).map(plainEntry)))
      const whole = { from: live.compactedIndex + 1, to: lastOf(live), bytesMax: Infinity }
      const entries = await reader.entries(partition, live.number, { ...whole, keysOnly: false })
      assert.equal(entries.length, live.log.length)
      this.#checkEntries(partition, live, entries)
      assert.equal(stored!.archive.keysOnlyUpTo, entries.findLast(isKeysOnly)?.seq ?? live.compactedIndex)
      assert.deepEqual(
        plain(await reader.entries(partition, live.number, { ...whole, keysOnly: true })),
        plain(entries.map(withoutValues))
      )
      const chunk = await reader.chunk(partition, live.number, { after: null, bytesMax: 2 ** 20 })
      const items = unpackItems(chunk.items)
      assert.deepEqual(plain(items), plain(itemsOf(live)))
      assert.equal(chunk.checksums!.length, items.length)
      for (const [index, { value }] of items.entries())
        assert.ok([undefined, checksumOf(value)].includes(chunk.checksums![index]))
      const index = plain(
        await reader.expiring(partition, live.number, { after: null, upTo: Infinity, limit: 10_000 })
      ) as unknown[]
      for (const { key, seq, expires } of itemsOf(live)) {
        assert.ok(
          expires === undefined || index.some(record => isDeepStrictEqual(record, plain({ expires, key, seq }))),
          'a value will never expire'
        )
      }
    }
    await this.#checkPage(this.#history.length - 1)
    await this.#checkCounts()
  }

  /** The counts of live bytes are exact: in total, and for each segment. */
  async #checkCounts(): Promise<void> {
    const { database, engine } = this.#store
    assert.equal(engine.liveBytes, bytesOf(this.#history.at(-1)!))
    const [counted, recorded] = [new Map<number, number>(), new Map<number, number>()]
    for await (const page of pagesOf(database, ranges.data)) {
      for (const [key, record] of page) {
        const { value } = decodeValue(key, record)
        if (isPointer(value))
          counted.set(value.segment, (counted.get(value.segment) ?? 0) + weightOf(userKeyLength(key), value.length))
      }
    }
    for await (const page of pagesOf(database, ranges.segments)) {
      for (const [key, record] of page) {
        const { live } = decodeNumbers<'live'>(key, record)
        if (live > 0) recorded.set(segmentOf(key), live)
      }
    }
    assert.deepEqual(recorded, counted)
    assert.equal(keyIndexProblem(this.#host.disk.content.entries(undefined, false)), undefined)
  }

  async #checkSpace(clear: boolean): Promise<void> {
    const {
      simulation,
      files,
      place,
      environment: { clock }
    } = this.#host
    // Use one frame each, since a frame never spans segments.
    for (const partition of PARTITIONS) {
      this.#persist(partition, step => step.finish(clear))
      await simulation.run({ until: () => this.#written === this.#history.length - 1 || this.#error !== undefined })
    }
    await simulation.runFor(180_000)
    assert.ifError(this.#error)
    await simulation.settle(this.#checkCounts())
    const sizes =
      place === 'files'
        ? files.sizes
        : await simulation.settle(new DatabaseSegments({ database: this.#store.database, clock }).list())
    const used = [...sizes.values()].reduce((sum, size) => sum + size, 0)
    const liveBytes = bytesOf(this.#history.at(-1)!)
    // The budget grows to a tenth of the live data. It ends within a segment, and the segment is kept whole.
    const budget = Math.max(LOG_DISK_BYTES, liveBytes / 10)
    const allowed = (place === 'files' ? 1.5 * liveBytes : 0) + budget + Math.max(...sizes.values())
    assert.ok(used <= allowed, `the segments take ${used} bytes, more than ${allowed}`)
  }
}

describe.each(PLACES)('with segments in %s', place => {
  test.each(seedsToRun(ifExtended(60, 15)))(
    'seed %i: every restart recovers a prefix of the commits, and space comes back',
    seed => new Scenario(seed, place).run()
  )
})
