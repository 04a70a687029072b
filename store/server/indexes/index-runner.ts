/**
 * Runs one index on one node: opens it, alternates between updates and queries, and opens it again if its process ends.
 *
 * One loop makes all calls of the user's code, so a query never overlaps an update or a drop.
 *
 * Owns the index's runtime, and the timers of the loop.
 */
import { backoff, whenAborted } from '../../../membership/base/index.ts'
import { delay, LogThrottle, type Environment } from '../../../membership/environment/index.ts'
import { describeThrown } from '../../protocol/command-outcome.ts'
import type { QueryOutcome } from '../../protocol/index-messages.ts'
import { BATCH_MS } from './batch-size.ts'
import { discardVersions } from './directory.ts'
import { COLLECT_MS, Feed, type FeedComponents, IndexCrash } from './feed.ts'
import { type DueQuery, indexFailure, type Query, QueryQueue } from './query-queue.ts'
import type { IndexRuntime } from './runtime.ts'

export interface IndexRunnerComponents extends Pick<FeedComponents, 'name' | 'host' | 'reader'> {
  readonly environment: Pick<Environment, 'clock' | 'log'>
  /** The directory of all versions of the index, if there is one. */
  readonly root: string | undefined
  readonly launch: () => IndexRuntime
  /** Called before each round of updates. */
  readonly beforeUpdate: () => void
}

/** While one step of the loop takes longer, queries go to other replicas and no handover waits for the index. */
const STUCK_MS = 1000
/** A handover waits this long for an index that is being opened. */
const OPENING_MS = 10_000
/** How long the end of a run waits for the call in progress and for `close`. */
const CLOSING_MS = 5000
/** The first restart is immediate. A run that catches up and lasts `resetMs` ends a series of crashes. */
const RESTART = Object.freeze({ startMs: 1000, maxMs: 8000, resetMs: 10_000 })

export class IndexRunner {
  readonly counters: FeedComponents['counters'] = {
    builds: 0,
    drops: 0,
    changes: 0,
    rejected: 0,
    queries: 0,
    restarts: 0
  }
  readonly #components: IndexRunnerComponents
  readonly #lines: LogThrottle
  readonly #queries = new QueryQueue()
  #runtime: IndexRuntime | undefined
  /** Defined while the index is open. */
  #feed: Feed | undefined
  /** Why the index cannot be opened or keeps crashing, with the keys of the call that it crashed in. */
  #problem: { readonly message: string; readonly keys: string | undefined } | undefined
  /** Ends the current run, or the pause before the next. */
  #ending = new AbortController()
  #supervising: Promise<void> = Promise.resolve()
  #discarding: Promise<void> | undefined
  #isStopped = false
  /** When the run's current step began; undefined while the loop sleeps. */
  #busySince: number | undefined
  /** Ends the loop's sleep, if it is sleeping. */
  #sleep: { readonly until: number; readonly wake: () => void } | undefined
  #cancelStuckCheck: (() => void) | undefined

  constructor(components: IndexRunnerComponents) {
    this.#components = components
    this.#lines = new LogThrottle(components.environment)
  }

  get feed(): Feed | undefined {
    return this.#feed
  }

  get pid(): number | undefined {
    return this.#runtime?.pid
  }

  get problem(): string | undefined {
    return this.#problem?.message
  }

  start(files: 'resume' | 'discard'): void {
    const { root } = this.#components
    if (files === 'discard' && root !== undefined) discardVersions(root)
    this.#supervising = this.#supervise(this.#ending.signal)
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    this.#ending.abort()
    await this.#supervising
  }

  /** Closes the index and discards its files. It is then built again. A client repeats a request that takes long. */
  reindex(): Promise<void> {
    return (this.#discarding ??= this.#discard().finally(() => (this.#discarding = undefined)))
  }

  #discard(): Promise<void> {
    const { root } = this.#components
    this.#ending.abort()
    const { signal } = (this.#ending = new AbortController())
    const discarded = this.#supervising.then(() => {
      if (root !== undefined && !this.#isStopped) discardVersions(root)
      this.#problem = undefined
    })
    this.#supervising = Promise.allSettled([discarded]).then(() => this.#supervise(signal))
    return discarded
  }

  replicaChanged(partition: number): void {
    if (this.#feed?.notice(partition) === true) this.#wakeWithin(this.#queries.size > 0 ? 0 : COLLECT_MS)
  }

  /** Positions that were read before the first view can now be checked. */
  viewChanged(): void {
    this.#wakeWithin(COLLECT_MS)
  }

  /** Rule I4: true while the partition cannot answer yet, and the index is on its way there. */
  isWarming(partition: number): boolean {
    if (this.#problem !== undefined || this.#isStopped) return false
    if (this.#feed === undefined) return this.#busyMs < OPENING_MS
    const feed = this.#feed.partition(partition)
    if (this.#busyMs >= STUCK_MS || feed?.failure !== undefined) return false
    return feed === undefined || !(feed.state === 'current' || feed.isUndecided || feed.isOutrun)
  }

  query(query: Query): void {
    if (this.#feed === undefined || this.#busyMs >= STUCK_MS) return query.resolve(this.#unanswered(query))
    this.#queries.add(this.#components.environment.clock.now(), query)
    if (this.#sleep === undefined) this.#watchForStall()
    else this.#sleep.wake()
  }

  get #busyMs(): number {
    return this.#busySince === undefined ? 0 : this.#components.environment.clock.now() - this.#busySince
  }

  #unanswered({ floors }: Query): QueryOutcome {
    if (this.#problem === undefined) return {}
    const { message, keys } = this.#problem
    return { failure: indexFailure([...floors.keys()], keys === undefined ? message : `${message} at the key ${keys}`) }
  }

  /** Releases the waiting queries if the loop gets stuck. */
  #watchForStall(): void {
    if (this.#queries.size === 0) return
    this.#cancelStuckCheck ??= this.#components.environment.clock.setTimer(Math.ceil(STUCK_MS - this.#busyMs), () => {
      this.#cancelStuckCheck = undefined
      if (this.#busyMs >= STUCK_MS) this.#queries.release(() => ({}))
      else this.#watchForStall()
    })
  }

  #beginStep(): void {
    this.#busySince = this.#components.environment.clock.now()
    this.#watchForStall()
  }

  #wakeWithin(ms: number): void {
    const sleep = this.#sleep
    if (sleep !== undefined && this.#components.environment.clock.now() + ms < sleep.until) sleep.wake()
  }

  async #supervise(ending: AbortSignal): Promise<void> {
    const { environment, name } = this.#components
    const { clock } = environment
    for (let crashes = 0; !ending.aborted && !this.#isStopped;) {
      const startedAt = clock.now()
      const { error, phase, hasCaughtUp } = await this.#runOnce(ending)
      if (ending.aborted) break
      // A query that kills the process must not keep the index from serving others.
      if (phase === 'query' || (hasCaughtUp && clock.now() - startedAt >= RESTART.resetMs)) crashes = 0
      const { message: reason } = describeThrown(error)
      const keys = error instanceof IndexCrash ? error.keys : undefined
      const what = phase === 'open' ? 'cannot be opened' : 'has crashed'
      if (phase === 'open' || crashes > 0) this.#problem = { message: `it ${what}: ${reason}`, keys }
      this.#lines.write('error', { index: name, reason, keys }, `the index '${name}' ${what}; opening it again`)
      if (crashes > 0) await delay(clock, backoff(crashes - 1, RESTART.startMs, RESTART.maxMs, 1), ending)
      crashes++
      this.counters.restarts++
    }
  }

  /** Runs the index until `ending` is aborted or the index crashes, and then closes it. */
  async #runOnce(ending: AbortSignal): Promise<{ error: unknown; phase: RunPhase; hasCaughtUp: boolean }> {
    const { clock, log } = this.#components.environment
    const run: Run = { phase: 'open', ending: new AbortController() }
    let error: unknown
    const looping = this.#loop(run).catch((thrown: unknown) => {
      error = thrown
    })
    const unlisten = whenAborted(ending, () => run.ending.abort())
    await Promise.race([looping, new Promise<void>(resolve => whenAborted(run.ending.signal, resolve))])
    unlisten()
    run.ending.abort()

    const runtime = this.#runtime
    const hasCaughtUp = this.#feed?.isCatchingUp === false
    this.#feed = this.#runtime = this.#busySince = undefined
    this.#sleep?.wake()
    this.#cancelStuckCheck?.()
    this.#cancelStuckCheck = undefined
    this.#queries.release(query => this.#unanswered(query))
    const closed = new AbortController()
    void looping
      .then(() => (runtime?.ended.aborted === false ? runtime.calls.close() : undefined))
      .catch((cause: unknown) => {
        const { name } = this.#components
        if (run.phase !== 'open') log.warn({ index: name, error: cause }, `the index '${name}' could not be closed`)
      })
      .finally(() => closed.abort())
    await delay(clock, CLOSING_MS, closed.signal)
    await runtime?.end()
    return { error, phase: run.phase, hasCaughtUp }
  }

  async #loop(run: Run): Promise<void> {
    const { environment, name, launch, beforeUpdate } = this.#components
    const { clock } = environment
    const ending = run.ending.signal
    this.#beginStep()
    const runtime = (this.#runtime = launch())
    const description = await runtime.calls.open()
    if (ending.aborted) return
    const components = { ...this.#components, clock, lines: this.#lines, counters: this.counters, runtime, ending }
    const feed = (this.#feed = new Feed(components, description))
    const { version, positions } = description
    environment.log.info({ index: name, version, positions: positions.length }, `opened the index '${name}'`)
    whenAborted(runtime.ended, () => this.#sleep?.wake())
    while (!ending.aborted) {
      run.phase = 'update'
      runtime.ended.throwIfAborted()
      let hasMore = await this.#answerQueries(run, runtime, feed)
      // A call may outlast its run, and the state of the runner then belongs to the next.
      if (!ending.aborted && feed.dueAt(this.#queries.size > 0) <= clock.now()) {
        this.#beginStep()
        beforeUpdate()
        await feed.update()
        hasMore = await this.#answerQueries(run, runtime, feed)
      }
      if (ending.aborted) return
      if (feed.isWorking) this.#problem = undefined
      if (!hasMore && !runtime.ended.aborted) await this.#sleepUntilDue(feed)
    }
  }

  /** Returns true if queries are left that it had no time for. */
  async #answerQueries(run: Run, runtime: IndexRuntime, feed: Feed): Promise<boolean> {
    const { clock } = this.#components.environment
    for (const endsAt = clock.now() + BATCH_MS; clock.now() <= endsAt && !run.ending.signal.aborted;) {
      const due = this.#queries.take(clock.now(), partition => feed.partition(partition))
      if (due === undefined) return false
      run.phase = 'query'
      this.#beginStep()
      due.query.resolve(await this.#answer(due, runtime, feed.version))
      runtime.ended.throwIfAborted()
      run.phase = 'update'
    }
    return true
  }

  async #answer(
    { query, partitions, failure }: DueQuery,
    runtime: IndexRuntime,
    version: number
  ): Promise<QueryOutcome> {
    const others = failure === undefined ? {} : { failure }
    if (partitions.length === 0 || query.isCancelled()) return others
    this.counters.queries++
    try {
      return { ...others, answer: { partitions, version, value: await runtime.calls.query(query.input, partitions) } }
    } catch (thrown) {
      const error = describeThrown(thrown)
      if (!runtime.ended.aborted) return { failure: { code: 'QUERY_FAILED', partitions, error } }
      return this.#isStopped ? {} : { failure: indexFailure(partitions, `${error.message} during the query`) }
    }
  }

  /** Always yields to the event loop, even if work is due, because a store in the node's thread may never do so. */
  #sleepUntilDue(feed: Feed): Promise<void> {
    const { clock } = this.#components.environment
    const now = clock.now()
    const until = Math.max(now, Math.min(feed.dueAt(this.#queries.size > 0), this.#queries.dueAt))
    this.#busySince = undefined
    return new Promise(resolve => {
      const wake = (): void => {
        cancel?.()
        this.#sleep = undefined
        resolve()
      }
      const cancel = until === Infinity ? undefined : clock.setTimer(Math.ceil(until - now), wake)
      this.#sleep = { until, wake }
    })
  }
}

type RunPhase = 'open' | 'update' | 'query'

/** One run of the index, from `open` to `close` or to a crash. */
interface Run {
  phase: RunPhase
  readonly ending: AbortController
}
