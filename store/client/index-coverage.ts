/**
 * Collects answers from an index until they cover some partitions (../docs/internals/indexes.md). Each partition is in one
 * request at a time, so it ends up in exactly one answer, or is missing (rule I2).
 *
 * A round first asks the leaders, which report their commit indexes as floors even if their index cannot answer. It then
 * offers the unanswered partitions, with these floors, to one replica after another. Each round may wait longer
 * than the one before, so a quick replica is found soon, and a query stays queued if all are slow.
 */
import { backoff, plainCount } from '../../membership/base/index.ts'
import { type Address, delay } from '../../membership/environment/index.ts'
import type { StoreId } from '../../membership/model/index.ts'
import { StoreError } from '../base/errors.ts'
import { errorOf } from '../protocol/command-outcome.ts'
import type { IndexQuery, QueryAnswer, QueryFailure, QueryReply } from '../protocol/index-messages.ts'
import { NOT_COVERED } from '../protocol/scan-messages.ts'
import type { ClientInternals } from './internals.ts'
import type { CallOptions } from './base/options.ts'

export interface CoverageTask {
  /** What all requests have in common. */
  readonly request: Omit<IndexQuery, 'partitions' | 'floors' | 'waits' | 'remainingMs'>
  /** True if partitions that have failed, or have no leader, are left missing. */
  readonly isPartial: boolean
  readonly signal: AbortSignal | undefined
  readonly remainingMs: () => number
  /** Other answers are ignored. */
  readonly accepts?: (answer: QueryAnswer) => boolean
}

/** The pauses between the rounds for partitions that no replica could answer for. */
const PAUSE = Object.freeze({ startMs: 10, maxMs: 200 })

/**
 * How long the requests of each round wait at a node. The first round looks for a replica that is free. The last one
 * outlasts the longest call that a store may make.
 */
const WAITS = Object.freeze([
  { catchUpMs: 100, callMs: 100 },
  { catchUpMs: 400, callMs: 3200 },
  { catchUpMs: 1600, callMs: 12_800 },
  { catchUpMs: 6400, callMs: 102_400 }
] as const)

/** What is known about a partition without an answer. */
interface Unanswered {
  /** The lowest commit index that a leader has confirmed since the query began. */
  floor?: number
  /** The latest failure, and all stores that have reported one. */
  failure?: QueryFailure
  failedAt?: Set<StoreId>
}

export class Coverage {
  readonly answers: QueryAnswer[] = []
  readonly #internals: ClientInternals
  readonly #task: CoverageTask
  readonly #unanswered = new Map<number, Unanswered>()
  /** The latest request that ran out of time. */
  #outage: StoreError | undefined
  #isOver = false

  constructor(internals: ClientInternals, task: CoverageTask, partitions: readonly number[]) {
    this.#internals = internals
    this.#task = task
    for (const partition of partitions) this.#unanswered.set(partition, {})
  }

  get missing(): number[] {
    return [...this.#unanswered.keys()]
  }

  /**
   * Resolves when no partition is missing, or at the deadline.
   * @throws {StoreError} if no replica will answer for some partition
   */
  async run(): Promise<void> {
    try {
      await this.#cover(this.#internals.runner.router.groupByLeader(this.missing), 0)
    } finally {
      this.stop()
    }
  }

  /** Sends no more requests. */
  stop(): void {
    this.#isOver = true
  }

  /** Records an answer. */
  add(answer: QueryAnswer): void {
    this.answers.push(answer)
    for (const partition of answer.partitions) this.#unanswered.delete(partition)
  }

  async #cover(groups: readonly (readonly number[])[], round: number): Promise<void> {
    // The countdown never falls below 1 ms.
    if (this.#isOver || (this.#task.remainingMs() <= 1 && (round > 0 || this.#outage !== undefined))) return
    await Promise.all(groups.map(group => this.#round(group, round)))
  }

  async #round(partitions: readonly number[], round: number): Promise<void> {
    const { router } = this.#internals.runner
    if (this.#task.request.stale === true) return await this.#offer(partitions, undefined, round)
    const reply = await this.#ask(partitions, undefined, round)
    // An anchor without a majority holds up its whole group.
    if (reply === undefined) return await this.#cover(partitions.length > 1 ? partitions.map(one => [one]) : [], round)
    const [led, elsewhere]: [number[], number[]] = [[], []]
    for (const [at, partition] of partitions.entries()) {
      const [known, floor] = [this.#unanswered.get(partition), reply.logIndexes[at]!]
      if (known === undefined) continue
      if (floor === NOT_COVERED) elsewhere.push(partition)
      else {
        // A lagging index might never reach floors that rise with every round.
        known.floor = Math.min(known.floor ?? floor, floor)
        led.push(partition)
      }
    }
    const leader = round === 0 ? router.view!.addresses[reply.store] : undefined
    await Promise.all([this.#cover(router.groupByLeader(elsewhere), round), this.#offer(led, leader, round)])
  }

  /** Offers partitions to each of their replicas except `skipped`, and starts the next round for those that remain. */
  async #offer(partitions: readonly number[], skipped: Address | undefined, round: number): Promise<void> {
    const { runner, clock } = this.#internals
    const { router } = runner
    // A stale query asks no leader, so nothing else would find out that a suspect is back.
    const triesAll = this.#task.request.stale === true && round > 0
    const untried = new Map(
      partitions.map(partition => {
        const avoided = [skipped, ...(triesAll ? [] : router.suspects(partition))]
        return [partition, router.candidates(partition).filter(address => !avoided.includes(address))]
      })
    )
    while (!this.#isOver) {
      const groups = new Map<Address, number[]>()
      for (const [partition, addresses] of untried) {
        const address = this.#unanswered.has(partition) ? addresses.shift() : undefined
        if (address !== undefined) (groups.get(address) ?? groups.set(address, []).get(address)!).push(partition)
      }
      if (groups.size === 0) break
      const replies = await Promise.all([...groups].map(([address, group]) => this.#ask(group, address, round)))
      if (replies.includes(undefined) && this.#task.remainingMs() <= 1) return
    }
    const remaining = partitions.filter(partition => this.#isWorthRetrying(partition))
    if (remaining.length === 0) return
    await delay(
      clock,
      Math.min(backoff(round, PAUSE.startMs, PAUSE.maxMs, 1), this.#task.remainingMs()),
      this.#task.signal
    )
    await this.#cover(router.groupByLeader(remaining), round + 1)
  }

  /** @throws {StoreError} QUERY_FAILED, INDEX_UNKNOWN or INDEX_FAILED if no replica will answer */
  #isWorthRetrying(partition: number): boolean {
    const known = this.#unanswered.get(partition)
    if (known?.failure === undefined) return known !== undefined
    const { failure, failedAt } = known
    const members = this.#internals.runner.router.slots(partition).filter(({ address }) => address !== undefined)
    // If `query` has thrown and no other replica could answer in this round, the input is the likely cause.
    if (failure.code !== 'QUERY_FAILED' && members.some(({ storeId }) => !failedAt!.has(storeId))) return true
    if (failure.code === 'INDEX_FAILED' && this.#task.isPartial) return false
    if (failure.isRefusal === true) throw new StoreError('STORE_INVALID_OPTIONS', this.#describe(failure))
    throw new StoreError(failure.code, this.#describe(failure), { definite: true, cause: errorOf(failure.error) })
  }

  /**
   * Sends one request, to the leaders or else to `replica`, and records its outcome.
   * @returns undefined if the request has run out of time
   */
  async #ask(
    partitions: readonly number[],
    replica: Address | undefined,
    round: number
  ): Promise<QueryReply | undefined> {
    const { runner } = this.#internals
    const known = partitions.map(one => this.#unanswered.get(one)!)
    const remainingMs = Math.ceil(this.#task.remainingMs())
    // A leader waits for floors of its own, which rise with every round, so they are not worth a long wait.
    const waits = replica === undefined ? WAITS[0] : (WAITS[round] ?? WAITS[3])
    const query = { ...this.#task.request, partitions, waits, remainingMs }
    const payload =
      replica === undefined ? { query } : { query: { ...query, floors: known.map(({ floor = 0 }) => floor) }, replica }
    const within = (share: number): CallOptions => ({
      deadlineMs: Math.ceil(this.#task.remainingMs() * share),
      signal: this.#task.signal
    })
    const anchor = runner.router.anchorOf(partitions)
    try {
      // If the anchor has no leader, a partial query keeps half of its time for asking about each partition alone.
      if (this.#task.isPartial && replica === undefined && partitions.length > 1)
        await runner.perform({ kind: 'lookup' }, anchor, 0, within(1 / 2))
      const { reply } = await runner.perform({ kind: 'query', ...payload }, anchor, query.input.length, within(1))
      this.#record(reply)
      return reply
    } catch (error) {
      if (!(error instanceof StoreError) || !isOutOfTime(error)) throw error
      this.#outage = error
      return undefined
    }
  }

  #record({ store, answer, failure }: QueryReply): void {
    if (answer !== undefined && this.#task.accepts?.(answer) !== false) this.add(answer)
    for (const partition of failure?.partitions ?? []) {
      const known = this.#unanswered.get(partition)!
      // A node that lacks the index says the least about why the query fails.
      if (known.failure === undefined || RANKS[failure!.code] >= RANKS[known.failure.code]) known.failure = failure!
      ;(known.failedAt ??= new Set()).add(store)
    }
  }

  #describe({ code, isRefusal, error: { message } }: QueryFailure): string {
    if (isRefusal === true) return `the index '${this.#task.request.index}' refuses the query: ${message}`
    if (code === 'INDEX_UNKNOWN') return `there is no index '${this.#task.request.index}': ${message}`
    return `${code === 'QUERY_FAILED' ? 'the query of ' : ''}the index '${this.#task.request.index}' has failed: ${message}`
  }

  /** The error for the missing partitions. @param otherwise the likely cause, unless a replica has reported one */
  deadlineError(
    otherwise = 'it is being built, is behind the writes or is busy with slow queries, or a node does not respond'
  ): StoreError {
    const known = [...this.#unanswered.values()]
    const lacksLeader = this.#task.request.stale !== true && known.some(({ floor }) => floor === undefined)
    if (this.#outage?.code === 'PARTITION_UNAVAILABLE' && lacksLeader) return this.#outage
    const failure = known.find(({ failure }) => failure !== undefined)?.failure
    const reason = failure === undefined ? otherwise : `on some replicas, ${this.#describe(failure)}`
    const message = `the index '${this.#task.request.index}' did not answer for ${plainCount(known.length, 'partition')} before the deadline: ${reason}`
    return new StoreError('STORE_DEADLINE_EXCEEDED', message, { definite: true, cause: this.#outage })
  }
}

const RANKS = Object.freeze({ INDEX_UNKNOWN: 0, INDEX_FAILED: 1, QUERY_FAILED: 2 })

export const isOutOfTime = ({ code }: StoreError): boolean =>
  code === 'STORE_DEADLINE_EXCEEDED' || code === 'PARTITION_UNAVAILABLE'
