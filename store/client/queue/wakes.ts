/**
 * The worker's side of wakes (rule Q7). It applies them to the links, and tells each node what that needs to choose a
 * worker: whether this one has free slots, and whether it has acted on a wake.
 *
 * A worker that becomes busy does not say so. Most nodes would not have chosen it before it is idle again.
 *
 * Owns nothing.
 */
import type { Wake } from '../../protocol/watch-messages.ts'
import type { ClientStream } from '../watch/stream.ts'
import type { ShardLink } from './shard-link.ts'

interface Reported {
  /** The node knows of at least this many free slots. */
  slots: number
  /** By shard, the versions of the wakes that have no report yet. */
  readonly wakes: Map<number, number>
}

export class WorkerWakes {
  /** By the number of the shard. */
  readonly #links: readonly ShardLink[]
  readonly #reported = new WeakMap<ClientStream, Reported>()

  constructor(links: readonly ShardLink[]) {
    this.#links = links
  }

  receive(stream: ClientStream, wakes: readonly Wake[], now: number): void {
    const reported = this.#reportedTo(stream)
    reported.slots = 0
    for (const { shard, version, waiting } of wakes) {
      const link = this.#links[shard]!
      if (waiting === undefined) {
        link.learn({ inMs: null, waiting: 0 }, version, now)
        reported.wakes.delete(shard)
      } else {
        // A timer becomes due without a new version. A wake that a response has overtaken costs only one claim.
        link.forgetVersion()
        link.learn({ inMs: 0, waiting }, version, now)
        reported.wakes.set(shard, version)
      }
    }
  }

  /** Call it after the worker has sent all the claims that it can. */
  report(streams: Iterable<ClientStream>, slots: number): void {
    for (const stream of streams) {
      const reported = this.#reportedTo(stream)
      const acted: number[] = []
      for (const [shard, version] of reported.wakes) {
        const link = this.#links[shard]!
        if ((!link.isBusy || link.version > version) && reported.wakes.delete(shard)) acted.push(shard)
      }
      // Reporting every slot that becomes free would cost a message per job and node.
      if (acted.length === 0 && (reported.wakes.size > 0 || slots < Math.max(1, 2 * reported.slots))) continue
      reported.slots = slots
      stream.report({ slots, acted })
    }
  }

  #reportedTo(stream: ClientStream): Reported {
    let reported = this.#reported.get(stream)
    if (reported === undefined) this.#reported.set(stream, (reported = { slots: 0, wakes: new Map() }))
    return reported
  }
}
