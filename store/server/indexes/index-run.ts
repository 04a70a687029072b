/**
 * One run of an index, from its launch to its `close` or to a crash. A loop gives the waiting queries their turn, makes
 * one update, and sleeps until there is more to do.
 *
 * A store that is not concurrent gets all its calls from that loop, so they never overlap. A concurrent one also gets
 * each query as soon as that is due.
 *
 * Owns the index's runtime, and the timers of the loop.
 */
import { whenAborted } from '../../../membership/base/index.ts'
import { type CancelTimer, delay, type Environment } from '../../../membership/environment/index.ts'
import type { RunningQuery } from '../../protocol/cluster/index-status.ts'
import type { QueryOutcome } from '../../protocol/index-messages.ts'
import { DamagedCopy, type IndexRuntime } from './calls.ts'
import { COLLECT_MS, Feed, type FeedComponents } from './feed.ts'
import { mayBeServed, type Partitions, type Query, QueryQueue } from './query-queue.ts'
import { RunningQueries, type RunningQueriesComponents } from './running-queries.ts'

export interface IndexRunComponents
  extends Pick<FeedComponents, 'name' | 'host' | 'reader' | 'lines' | 'counters' | 'damage'>,
    Pick<RunningQueriesComponents, 'shapeOf'> {
  readonly environment: Pick<Environment, 'clock' | 'log'>
  readonly launch: () => IndexRuntime
  /** True once the node has its data, and the feed has all of it. */
  readonly hasCaughtUp: (feed: Feed) => boolean
  /** Called after each turn of the loop. */
  readonly progressed: (feed: Feed) => void
  /** The outcome of the queries that still wait when the run ends. */
  readonly unanswered: (query: Query) => QueryOutcome
}

/** How a run has ended. The error is undefined if it was stopped. */
export interface RunEnd {
  readonly error: unknown
  readonly phase: 'open' | 'update' | 'query'
  readonly hasCaughtUp: boolean
}

/** How long the end of a run waits for the call in progress and for `close`. */
const CLOSING_MS = 5000

export class IndexRun {
  /** Whether the code has ever caught up on this node. Undefined until it is loaded. */
  isProven: boolean | undefined
  readonly #components: IndexRunComponents
  readonly #queue = new QueryQueue()
  readonly #ending = new AbortController()
  #runtime: IndexRuntime | undefined
  #opened: { readonly feed: Feed; readonly running: RunningQueries } | undefined
  /** The call that the loop waits for. */
  #call: { readonly kind: RunEnd['phase']; readonly since: number } | undefined
  /** Ends the loop's sleep, if it is sleeping. */
  #sleep: { readonly until: number; readonly wake: () => void } | undefined
  #patience: { readonly at: number; readonly cancel: CancelTimer } | undefined

  constructor(components: IndexRunComponents) {
    this.#components = components
  }

  /** Defined while the index is open. */
  get feed(): Feed | undefined {
    return this.#ending.signal.aborted ? undefined : this.#opened?.feed
  }

  get pid(): number | undefined {
    return this.#ending.signal.aborted ? undefined : this.#runtime?.pid
  }

  /** For how long the loop has been waiting for the store. */
  get busyMs(): number {
    return this.#call === undefined ? 0 : this.#now() - this.#call.since
  }

  runningQueries(): RunningQuery[] {
    return this.#opened?.running.list() ?? []
  }

  /**
   * Runs the index until `stop` is aborted or the index crashes, and then closes it.
   * @param hasCrashed true if the previous run has ended during `apply`
   */
  async run(stop: AbortSignal, hasCrashed: boolean): Promise<RunEnd> {
    const { environment, name, unanswered } = this.#components
    const ending = this.#ending
    let error: unknown
    const looping = this.#loop(hasCrashed).catch((thrown: unknown) => {
      error = thrown
    })
    const unlisten = whenAborted(stop, () => ending.abort())
    await Promise.race([looping, new Promise<void>(resolve => whenAborted(ending.signal, resolve))])
    unlisten()
    ending.abort()

    const runtime = this.#runtime
    const phase = this.#call?.kind ?? (this.#opened?.running.wereInterrupted === true ? 'query' : 'update')
    const hasCaughtUp = this.#opened?.feed.isCatchingUp === false
    this.#sleep?.wake()
    this.#patience?.cancel()
    this.#queue.release(unanswered)
    const closed = new AbortController()
    void looping
      .then(() => (runtime?.ended.aborted === false ? runtime.calls.close() : undefined))
      .catch((cause: unknown) => {
        const fields = { index: name, error: cause }
        if (phase !== 'open') environment.log.warn(fields, `the index '${name}' could not be closed`)
      })
      .finally(() => closed.abort())
    await delay(environment.clock, CLOSING_MS, closed.signal)
    const reason: unknown = runtime?.ended.reason
    await runtime?.end()
    return { error: reason instanceof DamagedCopy ? reason : error, phase, hasCaughtUp }
  }

  replicaChanged(partition: number): void {
    if (this.feed?.notice(partition) === true) this.#wakeWithin(this.#queue.size > 0 ? 0 : COLLECT_MS)
  }

  wake(): void {
    this.#wakeWithin(COLLECT_MS)
  }

  /** The index must be open. */
  query(query: Query): void {
    if (!mayBeServed(query, this.#feedOf)) return query.resolve({})
    this.#queue.add(query)
    whenAborted(query.signal, () => this.#queue.delete(query))
    if (this.#opened!.feed.description.concurrent && this.#start(query) !== undefined) return
    if (this.#sleep === undefined) this.#watchPatience()
    else this.#sleep.wake()
  }

  /** A suspect copy gives no answers (rule I6). */
  readonly #feedOf: Partitions = partition => {
    const { feed } = this.#opened!
    return feed.suspicion === undefined ? feed.partition(partition) : undefined
  }

  #now(): number {
    return this.#components.environment.clock.now()
  }

  async #loop(hasCrashed: boolean): Promise<void> {
    const { hasCaughtUp, progressed } = this.#components
    const ending = this.#ending.signal
    await this.#during('open', () => this.#open(hasCrashed))
    if (this.#opened === undefined) return
    const { feed } = this.#opened
    const runtime = this.#runtime!
    whenAborted(runtime.ended, () => this.#sleep?.wake())
    while (!ending.aborted) {
      runtime.ended.throwIfAborted()
      await this.#serveQueries()
      if (!ending.aborted && feed.dueAt(this.#queue.size > 0) <= this.#now()) {
        await this.#during('update', () => feed.update(this.#queue.size > 0))
        await this.#serveQueries()
      }
      if (!ending.aborted && !this.isProven && feed.suspicion === undefined && hasCaughtUp(feed)) {
        await this.#during('update', () => runtime.calls.prove())
        this.isProven = true
      }
      if (ending.aborted) return
      progressed(feed)
      if (!runtime.ended.aborted) await this.#sleepUntilDue()
    }
  }

  async #open(hasCrashed: boolean): Promise<void> {
    const { environment, name, launch } = this.#components
    const ending = this.#ending.signal
    const runtime = (this.#runtime = launch())
    this.isProven = (await runtime.calls.load()).isProven
    if (ending.aborted) return
    const description = await runtime.calls.open()
    if (ending.aborted) return
    if (description.isUnproven === true) this.isProven = false
    const components = { ...this.#components, clock: environment.clock, runtime, ending }
    const feed = new Feed(components, description, hasCrashed)
    this.#opened = { feed, running: new RunningQueries(components, feed.description) }
    const { version, fingerprint, positions } = description
    environment.log.info(
      { index: name, version, fingerprint, positions: positions.length },
      `opened the index '${name}'`
    )
  }

  /** If the work throws, `#call` keeps saying what the run has ended in. */
  async #during(kind: RunEnd['phase'], work: () => Promise<void>): Promise<void> {
    this.#call = { kind, since: this.#now() }
    this.#watchPatience()
    await work()
    this.#call = undefined
  }

  async #serveQueries(): Promise<void> {
    const { concurrent } = this.#opened!.feed.description
    for (const query of this.#queue.list()) {
      const answering = this.#start(query)
      if (answering === undefined || concurrent) continue
      await this.#during('query', () => answering)
      this.#runtime!.ended.throwIfAborted()
    }
  }

  /** Starts a query if it is due, and the store has room for it. */
  #start(query: Query): Promise<void> | undefined {
    const { running } = this.#opened!
    const due = running.isFull ? undefined : this.#queue.take(this.#now(), query, this.#feedOf)
    return due && running.run(due).then(() => this.#wakeWithin(this.#queue.size > 0 ? 0 : Infinity))
  }

  /** Releases the waiting queries for which the loop's call takes too long. */
  #watchPatience(): void {
    if (this.#call === undefined || this.#queue.size === 0 || this.#ending.signal.aborted) return
    const at = this.#queue.impatientAt(this.#call.since)
    if (this.#patience !== undefined && this.#patience.at <= at) return
    this.#patience?.cancel()
    const cancel = this.#components.environment.clock.setTimer(Math.ceil(Math.max(0, at - this.#now())), () => {
      this.#patience = undefined
      if (this.#call !== undefined) this.#queue.releaseImpatient(this.#now(), this.#call.since)
      this.#watchPatience()
    })
    this.#patience = { at, cancel }
  }

  #wakeWithin(ms: number): void {
    if (this.#sleep !== undefined && this.#now() + ms < this.#sleep.until) this.#sleep.wake()
  }

  /** Always yields to the event loop, even if work is due, because a store in the node's thread may never do so. */
  #sleepUntilDue(): Promise<void> {
    const { feed, running } = this.#opened!
    const now = this.#now()
    const dueAt = Math.min(feed.dueAt(this.#queue.size > 0), running.isFull ? Infinity : this.#queue.dueAt)
    const until = Math.max(now, dueAt)
    return new Promise(resolve => {
      const wake = (): void => {
        cancel?.()
        this.#sleep = undefined
        resolve()
      }
      const { clock } = this.#components.environment
      const cancel = until === Infinity ? undefined : clock.setTimer(Math.ceil(until - now), wake)
      this.#sleep = { until, wake }
    })
  }
}
