/**
 * Keeps the store of one open index equal to the committed keys of this node's replicas. It decides which partitions
 * go into a call of `apply`, and what happens if that throws. Nothing in replication waits for it.
 *
 * A call gets all that is pending, up to the index's batch size. A change is never skipped (rule I5): after a throw, the
 * next call gets half as many, and after a success the full number again. A partition fails once a single change does.
 * That change is retried alone, and its success is taken for the end of an outage, which all partitions then share.
 */
import type { Environment, LogThrottle } from '../../../membership/environment/index.ts'
import type { PartitionHost } from '../partitions/host.ts'
import { describeThrown } from '../../protocol/command-outcome.ts'
import type { IndexCounters } from '../../protocol/cluster/index-status.ts'
import { IndexPrefix } from '../../protocol/indexes/prefix.ts'
import { sameKey } from '../../protocol/records/key-range.ts'
import type { StorageEngine } from '../storage/engine.ts'
import { DamagedCopy, describeKey, type IndexDescription, type IndexRuntime, type Tally } from './calls.ts'
import { bytesOf, type Room } from './change-reader.ts'
import type { DamageCheck } from './damage-check.ts'
import { type FeedSource, PartitionFeed, type Step } from './partition-feed.ts'
import { decodePosition, encodePosition } from './position.ts'

export interface FeedComponents {
  readonly name: string
  readonly clock: Environment['clock']
  readonly lines: LogThrottle
  readonly host: PartitionHost
  readonly reader: StorageEngine['reader']
  readonly counters: { -readonly [Name in keyof IndexCounters]: number }
  readonly runtime: IndexRuntime
  readonly damage: DamageCheck
  /** Aborted when this run of the index ends. No call is made after that. */
  readonly ending: AbortSignal
}

/** Changes are collected for this long, unless a query needs them. */
export const COLLECT_MS = 50
/** A call of `apply` ends with the value that reaches this size. */
const BATCH_BYTES = 2 ** 20
/** How often a failed partition is retried. */
const RETRY_MS = 1000
/** How soon a replica is looked at again if it could not be read. */
const UNREADABLE_MS = 10
/** Maximum number of keys that the message about a crash names. */
const NAMED_KEYS_MAX = 3

const NO_ROOM = 'the disk is nearly full, so the index takes no new values until space is freed'

/** When a partition's work is due. Work that only collects changes may be done earlier. */
interface Due {
  readonly at: number
  readonly isCollecting?: true
}

const AT_ONCE: Due = Object.freeze({ at: -Infinity })

/** A step without changes counts as one, so that halving also isolates a position that the store fails on. */
const sizeOf = ({ changes }: Step): number => Math.max(1, changes.length)

export class Feed {
  readonly description: Omit<IndexDescription, 'positions' | 'tally'>
  readonly prefix: IndexPrefix
  /** Set while the copy is not proven, and has rejected most of its keys. It says why one of them was. */
  suspicion: { readonly example: Tally['example'] } | undefined
  readonly #components: FeedComponents
  readonly #source: FeedSource
  readonly #partitions = new Map<number, PartitionFeed>()
  /** The partitions that may have work to do, in the order of their turns. */
  readonly #pending = new Map<PartitionFeed, Due>()
  /** The partitions that wait for their call of `drop`. */
  readonly #dropping = new Set<PartitionFeed>()
  /** The most changes in the next call. */
  #size: number
  /** After a crash, the size doubles from one instead, because each try of a key that kills costs a restart. */
  #growth: 'doubling' | 'at once'
  /** Who goes first in the next call. Current partitions alternate with drops and builds, so that neither starves. */
  #turn: 'current' | 'others' = 'current'
  #hasApplied = false
  /** The earliest time of the next check for damage. */
  #checksAt = -Infinity

  /** @param hasCrashed true if the previous run has ended during `apply` */
  constructor(components: FeedComponents, { positions, tally, ...description }: IndexDescription, hasCrashed: boolean) {
    const { host, reader } = components
    this.description = description
    this.prefix = new IndexPrefix(description.prefix)
    this.#components = components
    this.#source = { host, reader, fingerprint: description.fingerprint, prefix: this.prefix }
    this.#size = hasCrashed ? 1 : description.batchSize
    this.#growth = hasCrashed ? 'doubling' : 'at once'
    for (const [partition, position] of positions) {
      const feed = new PartitionFeed(partition, decodePosition(position), this.#source)
      this.#partitions.set(partition, feed)
      this.#pending.set(feed, AT_ONCE)
    }
    for (const partition of host.replicas.keys()) this.notice(partition)
    this.#record(tally)
  }

  partition(partition: number): PartitionFeed | undefined {
    return this.#partitions.get(partition)
  }

  /** True once the store has taken a change, or has nothing to take. */
  get isWorking(): boolean {
    return this.#hasApplied || this.isIdle
  }

  get isIdle(): boolean {
    return this.#pending.size + this.#dropping.size === 0
  }

  /** True while some partition is yet to be dropped, built or resumed. */
  get isCatchingUp(): boolean {
    return this.#dropping.size > 0 || this.#pending.keys().some(({ state }) => state !== 'current')
  }

  /** The time from which `update` has work to do, or Infinity. */
  dueAt(hasQueries: boolean): number {
    let at = Infinity
    // Until the first view, a missing replica may only be one that the host has not created yet.
    if (!this.#components.host.hasView) return at
    if (this.#dropping.size > 0) return -Infinity
    for (const due of this.#pending.values()) at = Math.min(at, hasQueries && due.isCollecting ? -Infinity : due.at)
    return at
  }

  /** Looks whether a replica has news. Returns false if it has none, or if they were known. */
  notice(partition: number): boolean {
    const { host, clock } = this.#components
    let feed = this.#partitions.get(partition)
    if (feed === undefined) {
      if (host.replica(partition)?.data === undefined) return false
      this.#partitions.set(partition, (feed = new PartitionFeed(partition, undefined, this.#source)))
    }
    // A query that follows the cure of a key must not fail until the next retry.
    if (feed.mayBeCured) feed.failure = undefined
    else if (this.#pending.has(feed) || feed.isIdle) return false
    const now = clock.now()
    feed.behindSince ??= now
    this.#pending.set(feed, { at: now + COLLECT_MS, isCollecting: true })
    return true
  }

  /**
   * Makes one call of `drop`, or else one of `apply` for the partitions that work, and one for a partition that has failed.
   * Drops precede builds, so that these share their calls.
   * @param hasQueries true if queries wait, which a call for current partitions then does not prolong with builds
   * @throws if the index's process has ended
   */
  async update(hasQueries: boolean): Promise<void> {
    const { current, others, failed } = this.#due()
    const isCurrentFirst = this.#turn === 'current' && current.length > 0
    const [dropped] = this.#dropping
    if (dropped !== undefined && !isCurrentFirst) return await this.#drop(dropped)
    const feeds = isCurrentFirst ? [...current, ...(hasQueries ? [] : others)] : [...others, ...current]
    const steps = await this.#gather(feeds, this.#size)
    const hasOthers = dropped === undefined && steps.some(({ feed }) => feed.state !== 'current')
    const hasSucceeded = await this.#apply(steps)
    if (hasSucceeded) this.#afterSuccess()
    // After a throw, the same changes must come first again, or halving would not find the one at fault.
    if (hasSucceeded || steps.length === 0) this.#turn = hasOthers ? 'current' : 'others'
    if (failed === undefined) return
    if (await this.#apply(await this.#gather([failed], 1))) this.#afterOutage()
    else await this.#checkForDamage(failed)
  }

  /** Repeats a partition's position without any changes. If even that fails, no key is to blame. */
  async #checkForDamage({ partition, position }: PartitionFeed): Promise<void> {
    const { clock, damage, ending, runtime } = this.#components
    if (ending.aborted || clock.now() < this.#checksAt) return
    this.#checksAt = clock.now() + RETRY_MS
    const updates = [{ partition, changes: [], position: encodePosition(position) }]
    try {
      await runtime.calls.apply(updates)
      damage.worked()
    } catch (error) {
      runtime.ended.throwIfAborted()
      if (await damage.isDamaged(ending, updates)) throw new DamagedCopy(describeThrown(error).message)
    }
  }

  /** Sorts the partitions whose turn has come by what they need. */
  #due(): { current: PartitionFeed[]; others: PartitionFeed[]; failed: PartitionFeed | undefined } {
    const { clock, counters } = this.#components
    const now = clock.now()
    const [current, others]: [PartitionFeed[], PartitionFeed[]] = [[], []]
    let failed: PartitionFeed | undefined
    for (const [feed, due] of this.#pending) {
      if (due.at > now && due.isCollecting !== true) continue
      const need = feed.next()
      if (need === 'build') counters.builds++
      if (need === 'drop') this.#dropping.add(feed)
      if (need === 'drop' || need === 'wait') this.#pending.delete(feed)
      else if (feed.failure !== undefined) failed ??= feed
      else (feed.state === 'current' ? current : others).push(feed)
    }
    return { current, others, failed }
  }

  async #drop(feed: PartitionFeed): Promise<void> {
    const { counters, host, runtime } = this.#components
    const { isStored, partition } = feed
    this.#turn = 'current'
    feed.dropping()
    try {
      const tally = await runtime.calls.drop(partition)
      if (tally !== undefined) this.#record(tally)
    } catch (error) {
      this.#fail(feed, error)
      this.#dropping.delete(feed)
      return await this.#checkForDamage(feed)
    }
    this.#dropping.delete(feed)
    feed.dropped()
    if (isStored) counters.drops++
    if (host.replica(partition)?.data !== undefined) return void this.#pending.set(feed, AT_ONCE)
    this.#partitions.delete(partition)
    this.#pending.delete(feed)
  }

  /** Reads steps until they have enough changes or bytes. */
  async #gather(feeds: readonly PartitionFeed[], changes: number): Promise<Step[]> {
    const steps: Step[] = []
    let room: Room = { changes, bytes: BATCH_BYTES }
    for (const feed of feeds) {
      if (room.changes <= 0 || room.bytes <= 0 || this.#components.ending.aborted) break
      const step = await this.#step(feed, room).catch((error: unknown) => this.#fail(feed, error))
      if (step === undefined) continue
      steps.push(step)
      room = { changes: room.changes - sizeOf(step), bytes: room.bytes - bytesOf(step.changes) }
    }
    return steps
  }

  /** Returns a step that the store must apply, if the partition has one. */
  async #step(feed: PartitionFeed, room: Room): Promise<Step | undefined> {
    const { clock, host } = this.#components
    const step = await feed.read(clock.now(), room)
    if (step === undefined) return this.#putOff(feed, UNREADABLE_MS)
    if (feed.isQuiet(step)) return this.#advance(step, 'quiet')
    const bytes = bytesOf(step.changes)
    return bytes === 0 || host.space.admitsDerived(bytes) ? step : this.#fail(feed, new Error(NO_ROOM))
  }

  /** Returns true if it has made a call, and that has succeeded. */
  async #apply(steps: readonly Step[]): Promise<boolean> {
    const { counters, ending, runtime } = this.#components
    if (steps.length === 0 || ending.aborted) return false
    const updates = steps.map(({ feed: { partition }, changes, position }) => ({
      partition,
      changes,
      position: encodePosition(position)
    }))
    for (const step of steps) step.feed.applying(step)
    try {
      this.#record(await runtime.calls.apply(updates))
    } catch (error) {
      this.#onThrow(steps, error)
      return false
    }
    for (const step of steps) {
      counters.changes += step.changes.length
      this.#hasApplied ||= step.changes.length > 0
      this.#advance(step, steps.length > 1 && step === steps.at(-1) ? 'last of several' : 'stored')
    }
    return true
  }

  #record({ rejected, example, isSuspect = false }: Tally): void {
    const { counters, lines, name } = this.#components
    for (const [partition, count] of rejected) {
      const feed = this.#partitions.get(partition)
      if (feed === undefined) continue
      counters.rejections += Math.max(0, count - feed.rejected)
      feed.rejected = count
    }
    this.suspicion = isSuspect ? { example: example ?? this.suspicion?.example } : undefined
    if (example === undefined) return
    const fields = { index: name, ...example, next: 'correct or delete the key, or change the index' }
    lines.write('warn', fields, `the index '${name}' has found keys that do not fit it`)
  }

  #advance(step: Step, outcome: 'quiet' | 'stored' | 'last of several'): undefined {
    const { feed, position, commit } = step
    feed.advance(step, outcome !== 'quiet')
    const hasOnlyNews = feed.state === 'current' && position.seq >= commit.seq
    // An unfinished build keeps its turn, so that partitions become usable one after another. So does a partition that
    // the others have left too little room, because it may not answer until it has the rest.
    const keepsTurn = feed.state === 'building' || (outcome === 'last of several' && !hasOnlyNews)
    if (!keepsTurn || feed.isIdle) this.#pending.delete(feed)
    if (!feed.isIdle)
      this.#pending.set(feed, hasOnlyNews ? { at: commit.at + COLLECT_MS, isCollecting: true } : AT_ONCE)
  }

  #afterSuccess(): void {
    const { batchSize } = this.description
    this.#components.damage.worked()
    if (2 * this.#size >= batchSize) this.#growth = 'at once'
    this.#size = this.#growth === 'doubling' ? 2 * this.#size : batchSize
  }

  #afterOutage(): void {
    this.#afterSuccess()
    for (const feed of this.#pending.keys()) {
      if (feed.failure === undefined) continue
      feed.failure = undefined
      this.#pending.set(feed, AT_ONCE)
    }
  }

  #onThrow(steps: readonly Step[], error: unknown): void {
    const { lines, name, runtime } = this.#components
    const keys = steps.flatMap(({ changes }) => changes.slice(0, NAMED_KEYS_MAX + 1).map(([key]) => describeKey(key)))
    if (runtime.ended.aborted) {
      const named = keys.slice(0, NAMED_KEYS_MAX).join(', ') + (keys.length > NAMED_KEYS_MAX ? ' and others' : '')
      throw new IndexCrash(describeThrown(error).message, keys.length === 0 ? undefined : named)
    }
    const size = steps.reduce((sum, step) => sum + sizeOf(step), 0)
    if (size === 1) return this.#fail(steps[0]!.feed, error, steps[0])
    const fields = { index: name, reason: describeThrown(error).message }
    lines.write('warn', fields, `apply of the index '${name}' has thrown; retrying with fewer changes`)
    this.#size = size >> 1
    for (const { feed } of steps) this.#pending.set(feed, AT_ONCE)
  }

  /** @param step has the one change that has failed, if any */
  #fail(feed: PartitionFeed, error: unknown, step?: Step): undefined {
    const { lines, name, runtime, ending } = this.#components
    runtime.ended.throwIfAborted()
    if (ending.aborted) return
    const { message } = describeThrown(error)
    const key = step?.changes[0]?.[0]
    if (feed.failure?.message !== message || !sameKey(feed.failure.key ?? null, key ?? null)) {
      const next = key === undefined ? 'fix the cause' : 'overwrite or delete the key, or fix the index'
      const fields = { index: name, partition: feed.partition, key: key && describeKey(key), reason: message, next }
      lines.write('error', fields, `the index '${name}' cannot be updated; retrying every second`)
    }
    feed.failure = { message, key, seen: step?.commit.seq ?? 0 }
    this.#putOff(feed, RETRY_MS)
  }

  /** The partition also loses its turn, so that a build which never ends does not hold up the others. */
  #putOff(feed: PartitionFeed, ms: number): undefined {
    this.#pending.delete(feed)
    this.#pending.set(feed, { at: this.#components.clock.now() + ms })
  }
}

/** The process of an index has ended during `apply`. */
export class IndexCrash extends Error {
  /** Some keys of the call, as text for a message. */
  readonly keys: string | undefined

  constructor(message: string, keys: string | undefined) {
    super(message)
    this.keys = keys
  }
}
