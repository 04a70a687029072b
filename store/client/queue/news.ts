/**
 * Tells a worker when the shards of its queue are due, so that it need not poll (rule Q7).
 *
 * From level 4, the leaders of the shards keep the timers and wake a few workers (wakes.ts). At lower levels, every
 * worker watches the record `due` and the inbox of each shard, and keeps the timers itself.
 *
 * Owns the feed, and the timer that replaces it after a failure.
 */
import { jitter } from '../../../membership/base/index.ts'
import type { CancelTimer, Random } from '../../../membership/environment/index.ts'
import { WAKES_LEVEL } from '../../protocol/levels.ts'
import { type DueRecord, inboxId, newsPrefix, PATHS, type QueueResult } from '../../protocol/queue-records.ts'
import { FROM_NOW } from '../../protocol/watch-messages.ts'
import { isPositionLost, isTransient, RETRY_MS } from '../outages.ts'
import type { Runner } from '../calls/runner.ts'
import { startQueueFeed } from '../watch/create-source.ts'
import type { ChangeFeed } from '../watch/feed.ts'
import type { ShardLink } from './shard-link.ts'
import { type PlacedLink, WorkerWakes } from './wakes.ts'

interface NewsOwner {
  readonly random: Random
  readonly changed: () => void
  readonly failed: (error: unknown) => void
}

/**
 * Below level 4, all idle workers hear of a new job. Each that claims in vain doubles the time that it waits after the
 * next news, so that one claim per job is usual with up to a few dozen workers.
 */
const BACKOFF_MS = Object.freeze({ first: 8, max: 250 })

export class QueueNews {
  readonly #runner: Runner
  readonly #queue: string
  readonly #owner: NewsOwner
  /** By prefix. */
  readonly #shards: ReadonlyMap<string, PlacedLink>
  #feed: ChangeFeed | undefined
  /** Undefined below level 4. */
  #wakes: WorkerWakes | undefined
  #backoffMs = 0
  #cancelRestart: CancelTimer | undefined

  /** @param links in the order of the shards */
  constructor(runner: Runner, queue: string, links: readonly ShardLink[], owner: NewsOwner) {
    this.#runner = runner
    this.#queue = queue
    this.#owner = owner
    this.#shards = new Map(
      links.map(link => [link.prefix, { link, partition: runner.router.partitionOf(Buffer.from(link.prefix)) }])
    )
  }

  start(): void {
    const { clock, router, watches } = this.#runner
    const shards = [...this.#shards.values()]
    const partitions = shards.map(({ partition }) => partition)
    this.#wakes = router.level >= WAKES_LEVEL ? new WorkerWakes(shards, () => clock.now()) : undefined
    const listeners = { wake: this.#owner.changed, worker: this.#wakes }
    this.#feed = startQueueFeed(watches, Buffer.from(newsPrefix(this.#queue)), partitions, listeners)
  }

  /** True if the worker has to read the state of the shard, and can do so without missing a later change. */
  needsRead(link: ShardLink): boolean {
    if (this.#wakes !== undefined || !link.mustRead) return false
    return (this.#feed?.positionOf(this.#shards.get(link.prefix)!.partition) ?? FROM_NOW) !== FROM_NOW
  }

  /**
   * Records what the result of a round says about its shard.
   * @param expectedJobs true if the round has claimed jobs that the worker had heard of
   */
  learn(link: ShardLink, { due, deliveries }: QueueResult, version: number, expectedJobs: boolean): void {
    const now = this.#runner.clock.now()
    if (deliveries.length > 0) this.#backoffMs = 0
    else if (expectedJobs) this.#backoffMs = Math.min(BACKOFF_MS.max, 2 * this.#backoffMs || BACKOFF_MS.first)
    const wakes = this.#wakes
    if (wakes === undefined) return link.learn(due, version, due.inMs === 0 ? now : this.#actAt())
    wakes.hasBacklog ||= deliveries.length > 0 && due.inMs === 0
    // The shard may have run this round just before its timer was due. Its leader would not wake this worker twice.
    link.learn(due.inMs === 0 || wakes.woken.has(link) ? due : { ...due, inMs: null }, version, now)
  }

  /** Call it after the worker has sent all the claims that it can. */
  report(freeSlots: number, hasFailed: boolean): void {
    if (this.#feed !== undefined) this.#wakes?.report(this.#feed.streams, freeSlots, hasFailed)
  }

  /** The time at which the worker should act on news that arrives now. */
  #actAt(): number {
    return this.#runner.clock.now() + (this.#backoffMs && this.#backoffMs * jitter(this.#owner.random.next(), 0.5))
  }

  /** Passes the news that have arrived to the links. */
  deliver(): void {
    if (this.#feed !== undefined && this.#wakes === undefined && this.#runner.router.level >= WAKES_LEVEL) {
      this.stop()
      this.start()
    }
    const feed = this.#feed
    if (feed?.hasNext !== true) return
    const actAt = this.#actAt()
    try {
      for (let change = feed.peek(); change !== undefined; change = feed.peek()) {
        feed.consume()
        const key = change.key.toString()
        const split = key.indexOf('\0') + 1
        const [link, path] = [this.#shards.get(key.slice(0, split))?.link, key.slice(split)]
        const id = inboxId(path)
        if (id !== undefined && change.value === null) link?.inbox.delete(id)
        else if (id !== undefined) link?.addToInbox(id, actAt)
        else if (path === PATHS.due && change.value !== null) {
          const { inMs, waiting, writtenAt } = JSON.parse(change.value.toString()) as DueRecord
          // If the wall clocks differ, the worker only claims too early, and the response corrects it.
          const ageMs = Math.max(0, this.#runner.clock.wallNow() - writtenAt)
          link?.learn({ inMs: inMs === null ? null : Math.max(0, inMs - ageMs), waiting }, change.seq, actAt)
        }
      }
    } catch (error) {
      this.stop()
      if (!isPositionLost(error) && !isTransient(error)) return this.#owner.failed(error)
      for (const { link } of this.#shards.values()) link.mustRead = true
      this.#cancelRestart = this.#runner.setTimer(RETRY_MS, () => this.start())
    }
  }

  stop(): void {
    this.#cancelRestart?.()
    this.#feed?.discard()
    this.#feed = undefined
  }
}
