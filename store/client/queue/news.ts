/**
 * Watches the shards of a queue for a worker, so that an idle worker need not poll. A shard writes its record `due`
 * only when it gets its first waiting job, loses its last, or has a new earliest timer. A backlog therefore causes no
 * traffic here.
 *
 * Owns the feed, and the timer that replaces it after a failure.
 */
import type { CancelTimer } from '../../../membership/environment/index.ts'
import { type DueRecord, inboxId, newsPrefix, PATHS } from '../../protocol/queue-records.ts'
import { FROM_NOW } from '../../protocol/watch-messages.ts'
import { isPositionLost, isTransient, RETRY_MS } from '../outages.ts'
import type { Runner } from '../calls/runner.ts'
import { startQueueFeed } from '../watch/create-source.ts'
import type { ChangeFeed } from '../watch/feed.ts'
import type { ShardLink } from './shard-link.ts'

interface NewsOwner {
  /** The time at which the worker should act on news that arrives now. */
  readonly actAt: () => number
  readonly changed: () => void
  readonly failed: (error: unknown) => void
}

export class QueueNews {
  readonly #runner: Runner
  readonly #queue: string
  readonly #owner: NewsOwner
  /** By prefix. */
  readonly #shards: ReadonlyMap<string, { readonly link: ShardLink; readonly partition: number }>
  #feed: ChangeFeed | undefined
  #cancelRestart: CancelTimer | undefined

  constructor(runner: Runner, queue: string, links: readonly ShardLink[], owner: NewsOwner) {
    this.#runner = runner
    this.#queue = queue
    this.#owner = owner
    this.#shards = new Map(
      links.map(link => [link.prefix, { link, partition: runner.router.partitionOf(Buffer.from(link.prefix)) }])
    )
  }

  start(): void {
    const partitions = [...this.#shards.values()].map(({ partition }) => partition)
    this.#feed = startQueueFeed(this.#runner.watches, Buffer.from(newsPrefix(this.#queue)), partitions, () =>
      this.#owner.changed()
    )
  }

  /** True if no later change of the shard can be missed. */
  covers(link: ShardLink): boolean {
    return (this.#feed?.positionOf(this.#shards.get(link.prefix)!.partition) ?? FROM_NOW) !== FROM_NOW
  }

  /** Passes the news that have arrived to the links. */
  deliver(): void {
    const feed = this.#feed
    if (feed?.hasNext !== true) return
    const actAt = this.#owner.actAt()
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
