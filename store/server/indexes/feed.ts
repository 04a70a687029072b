/**
 * Keeps the store of one open index equal to the committed keys of this node's replicas. It decides which partitions
 * go into a call of `apply`, and what happens if that throws. Nothing in replication waits for it.
 *
 * A change is never skipped (rule I5). After a throw, each partition of the call is updated alone, with half as many
 * changes after each further throw. A partition fails once a single change does, and that change is retried.
 */
import type { Environment, LogThrottle } from '../../../membership/environment/index.ts'
import type { PartitionHost } from '../partitions/host.ts'
import { describeThrown } from '../../protocol/command-outcome.ts'
import type { IndexCounters } from '../../protocol/cluster/index-status.ts'
import { prefixEnd, sameKey } from '../../protocol/records/key-range.ts'
import type { StorageEngine } from '../storage/engine.ts'
import { BATCH_MS, BatchSize } from './batch-size.ts'
import { READ_BYTES } from './change-reader.ts'
import { describeKey, type IndexDescription } from './opened-index.ts'
import { type FeedSource, PartitionFeed, type Step } from './partition-feed.ts'
import { decodePosition, encodePosition } from './position.ts'
import type { IndexRuntime } from './runtime.ts'

export interface FeedComponents {
  readonly name: string
  readonly clock: Environment['clock']
  readonly lines: LogThrottle
  readonly host: PartitionHost
  readonly reader: StorageEngine['reader']
  readonly counters: { -readonly [Name in keyof IndexCounters]: number }
  readonly runtime: IndexRuntime
  /** Aborted when this run of the index ends. No call is made after that. */
  readonly ending: AbortSignal
}

/** Changes are collected for this long, unless a query needs them. */
export const COLLECT_MS = 50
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

const bytesOf = ({ changes }: Step): number => changes.reduce((sum, [, value]) => sum + (value?.length ?? 0), 0)

export class Feed {
  readonly version: number
  readonly #components: FeedComponents
  readonly #source: FeedSource
  readonly #partitions = new Map<number, PartitionFeed>()
  /** The partitions that may have work to do, in the order of their turns. */
  readonly #pending = new Map<PartitionFeed, Due>()
  readonly #batch = new BatchSize()
  #hasApplied = false

  constructor(components: FeedComponents, { prefix, version, positions }: IndexDescription) {
    const { host, reader } = components
    const from = Buffer.from(prefix)
    this.version = version
    this.#components = components
    this.#source = { host, reader, version, range: { from, to: prefixEnd(from) } }
    for (const [partition, position] of positions) {
      const feed = new PartitionFeed(partition, decodePosition(position), this.#source)
      this.#partitions.set(partition, feed)
      this.#pending.set(feed, AT_ONCE)
    }
    for (const partition of host.replicas.keys()) this.notice(partition)
  }

  partition(partition: number): PartitionFeed | undefined {
    return this.#partitions.get(partition)
  }

  /** True once the store has taken a change, or has nothing to take. */
  get isWorking(): boolean {
    return this.#hasApplied || this.#pending.size === 0
  }

  /** True while some partition is yet to be dropped, built or resumed. */
  get isCatchingUp(): boolean {
    return [...this.#pending.keys()].some(({ state }) => state !== 'current')
  }

  /** The time from which `update` has work to do, or Infinity. */
  dueAt(hasQueries: boolean): number {
    let at = Infinity
    // Until the first view, a missing replica may only be one that the host has not created yet.
    if (!this.#components.host.hasView) return at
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
   * Makes a short round of calls: one `apply` for the partitions that work, and one for a partition that has thrown.
   * @throws if the index's process has ended
   */
  async update(): Promise<void> {
    const now = this.#components.clock.now()
    const [following, others]: [PartitionFeed[], PartitionFeed[]] = [[], []]
    let suspect: PartitionFeed | undefined
    for (const [feed, due] of this.#pending) {
      if (due.at > now && due.isCollecting !== true) continue
      if (feed.changesMax !== undefined) suspect ??= feed
      else (feed.state === 'current' ? following : others).push(feed)
    }
    // Builds have a share of their own, so that neither they nor queries starve.
    const { changes } = this.#batch
    await this.#apply([...(await this.#gather(following, changes)), ...(await this.#gather(others, changes))])
    if (suspect !== undefined) await this.#apply(await this.#gather([suspect], suspect.changesMax!))
  }

  /** Reads steps until they have enough changes or bytes, or reading has taken as long as a call should. */
  async #gather(feeds: readonly PartitionFeed[], changesMax: number): Promise<Step[]> {
    const { clock, ending } = this.#components
    const endsAt = clock.now() + BATCH_MS
    const steps: Step[] = []
    let [changes, bytes] = [0, 0]
    for (const feed of feeds) {
      if (changes >= changesMax || bytes >= READ_BYTES || clock.now() > endsAt || ending.aborted) break
      const step = await this.#step(feed, changesMax - changes).catch((error: unknown) => this.#fail(feed, error))
      if (step === undefined) continue
      steps.push(step)
      changes += step.changes.length
      bytes += bytesOf(step)
    }
    return steps
  }

  /** Returns a step that the store must apply, if the partition has one. */
  async #step(feed: PartitionFeed, changesMax: number): Promise<Step | undefined> {
    const { clock, host, counters } = this.#components
    let need = feed.next()
    if (need === 'drop') {
      await this.#drop(feed)
      if (host.replica(feed.partition)?.data === undefined) {
        this.#partitions.delete(feed.partition)
        return void this.#pending.delete(feed)
      }
      need = feed.next()
    }
    if (need === 'wait') return void this.#pending.delete(feed)
    if (need === 'build') counters.builds++
    const step = await feed.read(clock.now(), changesMax)
    if (step === undefined) return this.#putOff(feed, UNREADABLE_MS)
    if (feed.isQuiet(step)) return this.#advance(step, false)
    const bytes = bytesOf(step)
    return bytes === 0 || host.space.admitsDerived(bytes) ? step : this.#fail(feed, new Error(NO_ROOM))
  }

  async #drop(feed: PartitionFeed): Promise<void> {
    const { isStored } = feed
    feed.dropping()
    await this.#components.runtime.calls.drop(feed.partition)
    feed.dropped()
    if (isStored) this.#components.counters.drops++
  }

  async #apply(steps: readonly Step[]): Promise<void> {
    const { clock, counters, ending, lines, name, runtime } = this.#components
    if (steps.length === 0 || ending.aborted) return
    const count = steps.reduce((sum, { changes }) => sum + changes.length, 0)
    const startedAt = clock.now()
    try {
      const rejected = await runtime.calls.apply(
        steps.map(({ feed: { partition }, changes, position }) => ({
          partition,
          changes,
          position: encodePosition(position)
        }))
      )
      if (rejected !== undefined) {
        counters.rejected += rejected.count
        const next = 'correct or delete the key, or change parse and raise the version of the index'
        lines.write(
          'warn',
          { index: name, ...rejected, next },
          `the index '${name}' has left out keys that it cannot parse`
        )
      }
    } catch (error) {
      return this.#onThrow(steps, error)
    }
    this.#batch.record(count, clock.now() - startedAt)
    counters.changes += count
    this.#hasApplied ||= count > 0
    for (const step of steps) this.#advance(step, true)
  }

  #advance(step: Step, isStored: boolean): undefined {
    const { feed } = step
    feed.advance(step, isStored)
    if (feed.changesMax !== undefined)
      feed.changesMax = feed.isIdle || feed.changesMax >= this.#batch.changes ? undefined : 2 * feed.changesMax
    // An unfinished build keeps its turn, so that partitions become usable one after another.
    if (feed.state !== 'building' || feed.changesMax !== undefined) this.#pending.delete(feed)
    if (feed.isIdle) return
    const hasOnlyNews = feed.state === 'current' && step.position.seq >= step.commit.seq
    this.#pending.set(feed, hasOnlyNews ? { at: step.commit.at + COLLECT_MS, isCollecting: true } : AT_ONCE)
  }

  #onThrow(steps: readonly Step[], error: unknown): void {
    const { lines, name, runtime } = this.#components
    const keys = steps.flatMap(({ changes }) => changes.slice(0, NAMED_KEYS_MAX + 1).map(([key]) => describeKey(key)))
    if (runtime.ended.aborted) {
      const named = keys.slice(0, NAMED_KEYS_MAX).join(', ') + (keys.length > NAMED_KEYS_MAX ? ' and others' : '')
      throw new IndexCrash(describeThrown(error).message, keys.length === 0 ? undefined : named)
    }
    if (steps.length === 1 && keys.length <= 1) return this.#fail(steps[0]!.feed, error, steps[0])
    const fields = { index: name, reason: describeThrown(error).message }
    lines.write('warn', fields, `apply of the index '${name}' has thrown; retrying with fewer changes`)
    for (const { feed, changes } of steps) {
      feed.changesMax = Math.max(1, steps.length === 1 ? changes.length >> 1 : changes.length)
      this.#pending.set(feed, AT_ONCE)
    }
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
    feed.changesMax = 1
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
