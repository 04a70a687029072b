/**
 * The worker's side of wakes (rule Q7). It applies them to the links, and tells each node what that needs to choose a
 * worker: whether this one has free slots or a backlog, whether its latest job has failed, and whether it has acted on
 * a wake.
 *
 * A worker that becomes busy does not say so. Most nodes would not have chosen it before it is idle again.
 *
 * Owns nothing.
 */
import type { Wake } from '../../protocol/watch-messages.ts'
import type { WakeListener } from '../watch/feed.ts'
import type { ClientStream } from '../watch/stream.ts'
import type { ShardLink } from './shard-link.ts'

export interface PlacedLink {
  readonly link: ShardLink
  readonly partition: number
}

/** What a node knows about this worker. A wake uses up both `slots` and `hasBacklog`. */
interface Reported {
  slots: number
  hasBacklog: boolean
  hasFailed: boolean
  /** By shard, the versions of the wakes that have no report yet. */
  readonly wakes: Map<number, number>
}

export class WorkerWakes implements WakeListener {
  /** The shards whose leaders rely on this worker to claim. */
  readonly woken = new Set<ShardLink>()
  /** True if a claim since the last reports has left jobs behind. */
  hasBacklog = false
  /** By the number of the shard. */
  readonly #shards: readonly PlacedLink[]
  readonly #now: () => number
  readonly #reported = new WeakMap<ClientStream, Reported>()

  constructor(shards: readonly PlacedLink[], now: () => number) {
    this.#shards = shards
    this.#now = now
  }

  received(stream: ClientStream, wakes: readonly Wake[]): void {
    const reported = this.#reportedTo(stream)
    for (const { shard, version, waiting } of wakes) {
      const { link } = this.#shards[shard]!
      // A timer becomes due without a new version. If a result has overtaken this message, another message follows.
      link.forgetVersion()
      link.learn({ inMs: waiting === undefined ? null : 0, waiting: waiting ?? 0 }, version, this.#now())
      // The end of a wake may have replaced the wake itself, which has used up the report too.
      reported.slots = 0
      reported.hasBacklog = false
      if (waiting === undefined) {
        this.woken.delete(link)
        reported.wakes.delete(shard)
      } else {
        this.woken.add(link)
        reported.wakes.set(shard, version)
      }
    }
  }

  unsubscribed(partitions: readonly number[]): void {
    for (const { link, partition } of this.#shards) if (partitions.includes(partition)) this.woken.delete(link)
  }

  /** Call it after the worker has sent all the claims that it can. */
  report(streams: Iterable<ClientStream>, slots: number, hasFailed: boolean): void {
    for (const stream of streams) {
      const reported = this.#reportedTo(stream)
      const acted: number[] = []
      for (const [shard, version] of reported.wakes) {
        const { link } = this.#shards[shard]!
        if ((!link.isBusy || link.version > version) && reported.wakes.delete(shard)) acted.push(shard)
      }
      // Reporting every slot that becomes free would cost a message per job and node.
      const hasMoreSlots = slots >= Math.max(1, 2 * reported.slots)
      const hasNewBacklog = this.hasBacklog && !reported.hasBacklog && reported.slots === 0
      const hasNewRank = hasFailed !== reported.hasFailed && slots > 0
      if (acted.length === 0 && !hasMoreSlots && !hasNewBacklog && !hasNewRank) continue
      reported.slots = slots
      reported.hasBacklog ||= this.hasBacklog
      reported.hasFailed = hasFailed
      stream.report({ slots, acted, ...(reported.hasBacklog && { hasBacklog: true }), ...(hasFailed && { hasFailed }) })
    }
    this.hasBacklog = false
  }

  #reportedTo(stream: ClientStream): Reported {
    let reported = this.#reported.get(stream)
    if (reported === undefined)
      this.#reported.set(stream, (reported = { slots: 0, hasBacklog: false, hasFailed: false, wakes: new Map() }))
    return reported
  }
}
