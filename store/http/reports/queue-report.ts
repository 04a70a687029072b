/**
 * Counts the cluster's queues, for the metrics and the dashboard.
 *
 * Counting a queue scans each of its shards, and any of them may be unavailable. So a node counts only when it is asked
 * to (`queue-sharing.ts`), and pauses between counts however many nodes ask.
 *
 * A report has room for 100 queues. If there are more, it prefers those with jobs. It finds them by a probe of the
 * shards' heads, which costs far less than a count, and keeps them for as long as they have jobs.
 *
 * Owns: the latest report, and the scans for the next one.
 */
import { Semaphore } from '../../../membership/base/index.ts'
import type { Clock, Log } from '../../../membership/environment/index.ts'
import { REPORTING } from '../../client/calls/call.ts'
import { INTERNALS } from '../../client/internals.ts'
import type { QueueCounts } from '../../client/queue/job-info.ts'
import { occupiedQueues } from '../../client/queue/occupancy.ts'
import type { QueueCount, QueueReport } from '../../protocol/queue/queue-count.ts'
import type { ByteClient } from '../data/keys.ts'
import { reportSchedules } from './schedule-report.ts'

/** Bounds the scans of one report, and the number of time series. */
const QUEUES_MAX = 100
/** Each report probes this many queues, and the next report continues with the rest. */
const PROBED_QUEUES_MAX = 5000
const QUEUES_PER_PROBE = 1000
/** A probe misses jobs that have stayed in the inbox, so each report also counts this many other queues, in turn. */
const SAMPLED_QUEUES = 20
const CONCURRENT_QUEUES_MAX = 8
const SCAN_OPTIONS = Object.freeze({ deadlineMs: 3000, ...REPORTING })
/** The pause between two reports grows with the number of queues, which limits a node to about 8 queues a second. */
const PAUSE_MS_MIN = 5000
const PAUSE_MS_PER_QUEUE = 150

export type { QueueReport }

/** The time from the end of one report to the start of the next. */
export const pauseAfter = (report: QueueReport | undefined): number =>
  Math.max(PAUSE_MS_MIN, PAUSE_MS_PER_QUEUE * (report?.queues.length ?? 0))

export interface QueueCounterComponents {
  readonly connect: () => Promise<ByteClient>
  readonly probe?: typeof probeHeads
  readonly listSchedules?: typeof reportSchedules
  readonly clock: Pick<Clock, 'now'>
  readonly log: Log
}

export class QueueCounter {
  readonly #components: QueueCounterComponents
  #report: QueueReport | undefined
  /** When the latest report was finished, or failed. */
  #finishedAt = -Infinity
  #counting: { readonly startedAt: number; readonly done: Promise<void> } | undefined
  /** The queues that had jobs when they were last counted or probed. */
  #occupied = new Set<string>()
  #round = 0

  constructor(components: QueueCounterComponents) {
    this.#components = components
  }

  /** Returns the latest report, and starts the next one if that is due. */
  poll(): QueueCount {
    const now = this.#components.clock.now()
    if (now - this.#finishedAt >= pauseAfter(this.#report)) this.#counting ??= { startedAt: now, done: this.#refresh() }
    return {
      ...(this.#report && { latest: { report: this.#report, ageMs: Math.ceil(now - this.#finishedAt) } }),
      ...(this.#counting && { countingMs: Math.ceil(now - this.#counting.startedAt) })
    }
  }

  /** Like `poll`, but waits for a count that is due or under way. */
  async count(): Promise<QueueCount> {
    this.poll()
    await this.#counting?.done
    return this.poll()
  }

  /** Never rejects. */
  async #refresh(): Promise<void> {
    const { connect, clock, listSchedules = reportSchedules } = this.#components
    const opening = connect()
    const listed = await opening.then(client => client.queues(SCAN_OPTIONS)).catch(this.#onFailure)
    // The names are in one partition. While that is unavailable, the known queues can still be counted.
    const names = listed ?? this.#report?.queues.map(({ name }) => name)
    if (names !== undefined) {
      const counted = names.length > QUEUES_MAX ? await this.#choose(await opening, names) : names
      const turns = new Semaphore(CONCURRENT_QUEUES_MAX)
      const rows = counted.map(async name => {
        const counts = await turns
          .use(async () => await (await opening).queue(name).counts(SCAN_OPTIONS))
          .catch(this.#onFailure)
        return { name, ...(counts && { counts }) }
      })
      const listing = opening.then(client => listSchedules(client, counted, SCAN_OPTIONS, this.#onFailure))
      const schedules = await listing.catch(this.#onFailure)
      const all = await Promise.all(rows)
      const occupied = all.filter(({ name, counts }) =>
        counts === undefined ? this.#occupied.has(name) : hasJobs(counts)
      )
      this.#occupied = new Set(occupied.slice(0, QUEUES_MAX).map(({ name }) => name))
      const shown = new Set([...new Set([...occupied, ...all])].slice(0, QUEUES_MAX))
      const omitted = listed === undefined ? this.#report!.omitted : listed.length - shown.size
      this.#report = { queues: all.filter(row => shown.has(row)), omitted, ...(schedules && { schedules }) }
    }
    this.#finishedAt = clock.now()
    this.#counting = undefined
  }

  /** Chooses the queues to count, in order, among more than a report can show. */
  async #choose(client: ByteClient, names: readonly string[]): Promise<string[]> {
    const { probe = probeHeads } = this.#components
    const round = this.#round++
    const probed = partOf(names, PROBED_QUEUES_MAX, round)
    const found: string[] = []
    for (let at = 0; at < probed.length && found.length < QUEUES_MAX; at += QUEUES_PER_PROBE) {
      const batch = probed.slice(at, at + QUEUES_PER_PROBE)
      const occupied = await probe(client, batch, this.#onFailure).catch(this.#onFailure)
      found.push(...batch.filter(name => occupied?.has(name)))
    }
    for (const name of found.slice(0, QUEUES_MAX)) this.#occupied.add(name)
    const chosen = new Set(names.filter(name => this.#occupied.has(name)))
    const sampled =
      chosen.size < QUEUES_MAX
        ? partOf(
            names.filter((name, index) => index >= QUEUES_MAX - chosen.size && !chosen.has(name)),
            SAMPLED_QUEUES,
            round
          )
        : []
    for (const name of names) if (chosen.size < QUEUES_MAX) chosen.add(name)
    for (const name of sampled) chosen.add(name)
    return names.filter(name => chosen.has(name))
  }

  /** An outage has log lines and alerts of its own. */
  readonly #onFailure = (error: unknown): undefined => {
    this.#components.log.debug({ error }, 'could not count the jobs of a queue')
    return undefined
  }
}

const hasJobs = ({ waiting, delayed, running, dead }: QueueCounts): boolean => waiting + delayed + running + dead > 0

/** Divides the names into parts of `size`, and returns the part whose turn it is. */
function partOf(names: readonly string[], size: number, round: number): string[] {
  const start = (round % Math.ceil(names.length / size)) * size
  return names.slice(start, start + size)
}

async function probeHeads(
  client: ByteClient,
  names: readonly string[],
  onFailure: (error: unknown) => void
): Promise<Set<string>> {
  return await occupiedQueues(client[INTERNALS]().runner, names, SCAN_OPTIONS, onFailure)
}
