/**
 * The counts of the cluster's queues, for the metrics and the dashboard.
 *
 * Counting a queue scans each of its shards, and any of them may be unavailable. So a request never waits: it gets the
 * previous report, and starts the next one if that is due. An unmonitored node does no counting.
 *
 * Owns: the latest report, and the scans for the next one.
 */
import { Semaphore } from '../../membership/base/index.ts'
import type { Clock, Log } from '../../membership/environment/index.ts'
import type { QueueCounts } from '../client/queue/types.ts'
import { RECORDS_LEVEL } from '../protocol/levels.ts'
import type { ByteClient } from './keys.ts'

/** Bounds the scans of one report, and the number of time series. */
const QUEUES_MAX = 100
const CONCURRENT_QUEUES_MAX = 8
const SCAN_OPTIONS = Object.freeze({ deadlineMs: 3000 })
/** The pause between two reports grows with the number of queues, which limits a node to under 7 queues a second. */
const PAUSE_MS_MIN = 5000
const PAUSE_MS_PER_QUEUE = 150
/** An older report is not shown. Prometheus, too, ignores samples after five minutes. */
const AGE_MS_MAX = 300_000

export interface QueueReport {
  /** The first queues by name. A queue has no `counts` if one of its shards could not be read. */
  readonly queues: readonly { readonly name: string; readonly counts?: QueueCounts }[]
  /** The number of further queues. */
  readonly omitted: number
}

export interface QueueReportComponents {
  readonly connect: () => Promise<Pick<ByteClient, 'queue' | 'queues'>>
  readonly clock: Pick<Clock, 'now'>
  readonly log: Log
}

export class QueueReporter {
  readonly #components: QueueReportComponents
  #report: QueueReport | undefined
  /** When the latest report was finished, or failed. */
  #finishedAt = -Infinity
  #isCounting = false

  constructor(components: QueueReportComponents) {
    this.#components = components
  }

  /** Returns the latest report, if there is a recent one. @param level the level of the cluster */
  latest(level: number): QueueReport | undefined {
    if (level < RECORDS_LEVEL) return undefined
    const ageMs = this.#components.clock.now() - this.#finishedAt
    const pauseMs = Math.max(PAUSE_MS_MIN, PAUSE_MS_PER_QUEUE * (this.#report?.queues.length ?? 0))
    if (ageMs >= pauseMs && !this.#isCounting) void this.#refresh()
    return ageMs < AGE_MS_MAX ? this.#report : undefined
  }

  /** Never rejects. */
  async #refresh(): Promise<void> {
    const { connect, clock } = this.#components
    this.#isCounting = true
    const opening = connect()
    const all = await opening.then(client => client.queues(SCAN_OPTIONS)).catch(this.#onFailure)
    // The names are in one partition. While that is unavailable, the known queues can still be counted.
    const names = all?.slice(0, QUEUES_MAX) ?? this.#report?.queues.map(({ name }) => name)
    if (names !== undefined) {
      const turns = new Semaphore(CONCURRENT_QUEUES_MAX)
      const queues = names.map(async name => {
        const counts = await turns
          .use(async () => await (await opening).queue(name).counts(SCAN_OPTIONS))
          .catch(this.#onFailure)
        return { name, ...(counts && { counts }) }
      })
      const omitted = all === undefined ? this.#report!.omitted : all.length - names.length
      this.#report = { queues: await Promise.all(queues), omitted }
    }
    this.#finishedAt = clock.now()
    this.#isCounting = false
  }

  /** An outage has log lines and alerts of its own. */
  readonly #onFailure = (error: unknown): undefined => {
    this.#components.log.debug({ error }, 'could not count the jobs of a queue')
    return undefined
  }
}
