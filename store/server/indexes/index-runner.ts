/**
 * Keeps one index running on one node: starts another run when one crashes, and discards a copy that is damaged.
 *
 * Owns the runs, and the pauses between them.
 */
import { backoff } from '../../../membership/base/index.ts'
import { delay, LogThrottle } from '../../../membership/environment/index.ts'
import type { RunningQuery } from '../../protocol/cluster/index-status.ts'
import { describeThrown } from '../../protocol/command-outcome.ts'
import type { QueryOutcome } from '../../protocol/index-messages.ts'
import { DamagedCopy } from './calls.ts'
import { DamageCheck, type DamageCheckComponents } from './damage-check.ts'
import { discardCopies } from './directory.ts'
import { type Feed, type FeedComponents, IndexCrash } from './feed.ts'
import { IndexRun, type IndexRunComponents, type RunEnd } from './index-run.ts'
import { indexFailure, type Query } from './query-queue.ts'

export interface IndexRunnerComponents
  extends Pick<IndexRunComponents, 'name' | 'environment' | 'host' | 'reader' | 'shapeOf' | 'hasCaughtUp'>,
    Pick<DamageCheckComponents, 'root' | 'launch'> {}

/** Why the index gives no answers. */
interface Problem {
  readonly message: string
  /** The keys that it has failed on, as text. Status does not show them. */
  readonly keys: string | undefined
}

/** Neither a handover nor the readiness of a node waits for a call that takes longer. */
const STUCK_MS = 10_000
/** The first restart is immediate. A run that catches up and lasts `resetMs` ends a series of crashes. */
const RESTART = Object.freeze({ startMs: 1000, maxMs: 8000, resetMs: 10_000 })

export class IndexRunner {
  readonly counters: FeedComponents['counters'] = {
    builds: 0,
    drops: 0,
    changes: 0,
    rejections: 0,
    queries: 0,
    queryMs: 0,
    restarts: 0
  }
  readonly #components: IndexRunnerComponents
  readonly #lines: LogThrottle
  readonly #damage: DamageCheck
  /** The current run, or the last one during a pause. */
  #run: IndexRun | undefined
  /** Set while the index cannot be opened, or keeps crashing. */
  #crash: Problem | undefined
  /** Ends the current run, or the pause before the next. */
  #ending = new AbortController()
  #supervising: Promise<void> = Promise.resolve()
  #discarding: Promise<void> | undefined
  #isStopped = false

  constructor(components: IndexRunnerComponents) {
    this.#components = components
    this.#lines = new LogThrottle(components.environment)
    this.#damage = new DamageCheck({ ...components, clock: components.environment.clock })
  }

  get feed(): Feed | undefined {
    return this.#run?.feed
  }

  get pid(): number | undefined {
    return this.#run?.pid
  }

  get problem(): string | undefined {
    return this.#problem?.message
  }

  /** True if the code has caught up on this node, now or before the node's start. A declared index has no code. */
  get isProven(): boolean {
    return this.#isDeclared || this.#run?.isProven === true
  }

  /** True if waiting for the index is of no use. */
  get isTroubled(): boolean {
    return this.#problem !== undefined || (this.#run?.busyMs ?? 0) >= STUCK_MS
  }

  get #isDeclared(): boolean {
    return this.#components.shapeOf !== undefined
  }

  get #problem(): Problem | undefined {
    const { feed } = this
    if (this.#crash !== undefined || feed?.suspicion === undefined || feed.isCatchingUp) return this.#crash
    const { example } = feed.suspicion
    return { message: 'parse has rejected most of its keys', keys: example && `${example.key}: ${example.reason}` }
  }

  runningQueries(): RunningQuery[] {
    return this.#run?.runningQueries() ?? []
  }

  start(files: 'resume' | 'discard'): void {
    if (files === 'discard') this.#discardFiles()
    this.#supervising = this.#supervise(this.#ending.signal)
  }

  /** Starts a version that has been declared while the node runs, once the files of its namesake are gone. */
  startAfter(removal: Promise<void> = Promise.resolve()): void {
    const { signal } = this.#ending
    this.#supervising = removal.then(() => this.#supervise(signal))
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
    this.#ending.abort()
    const { signal } = (this.#ending = new AbortController())
    const discarded = this.#supervising.then(() => {
      if (!this.#isStopped) this.#discardFiles()
      this.#crash = undefined
    })
    this.#supervising = Promise.allSettled([discarded]).then(() => this.#supervise(signal))
    return discarded
  }

  #discardFiles(): void {
    const { root } = this.#components
    if (root !== undefined) discardCopies(root)
  }

  replicaChanged(partition: number): void {
    this.#run?.replicaChanged(partition)
  }

  /** Has the loop take another look at the node. */
  wake(): void {
    this.#run?.wake()
  }

  /** Rule I4: true while the partition cannot answer yet, and the index is on its way there. */
  isWarming(partition: number): boolean {
    if (this.isTroubled || this.#isStopped) return false
    const feed = this.feed?.partition(partition)
    if (feed?.failure !== undefined) return false
    return feed === undefined || !(feed.state === 'current' || feed.isUndecided || feed.isOutrun)
  }

  query(query: Query): void {
    if (this.feed === undefined || this.feed.suspicion !== undefined) query.resolve(this.#unanswered(query))
    else this.#run!.query(query)
  }

  #unanswered({ floors }: Query): QueryOutcome {
    const problem = this.#problem
    if (problem === undefined) return {}
    const { message, keys } = problem
    // The keys of a declared index may be another tenant's.
    const isNamed = keys !== undefined && !this.#isDeclared
    return { failure: indexFailure([...floors.keys()], isNamed ? `${message}, at the key ${keys}` : message) }
  }

  async #supervise(ending: AbortSignal): Promise<void> {
    const { environment, name } = this.#components
    const { clock } = environment
    let end: RunEnd | undefined
    for (let crashes = 0; !ending.aborted && !this.#isStopped; crashes++) {
      const startedAt = clock.now()
      end = await this.#nextRun().run(ending, end?.error instanceof IndexCrash)
      if (ending.aborted) break
      const { error, phase, hasCaughtUp } = end
      // A query that kills the process must not keep the index from serving others.
      if (phase === 'query' || (hasCaughtUp && clock.now() - startedAt >= RESTART.resetMs)) crashes = 0
      const { message: reason } = describeThrown(error)
      const keys = error instanceof IndexCrash ? error.keys : undefined
      const what = phase === 'open' ? 'cannot be opened' : 'has crashed'
      this.#lines.write('error', { index: name, reason, keys }, `the index '${name}' ${what}; opening it again`)
      if (phase === 'open' || crashes > 0) this.#crash = { message: `it ${what}: ${reason}`, keys }
      const isBlameless = keys === undefined && phase !== 'query'
      if (error instanceof DamagedCopy || (isBlameless && (await this.#damage.isDamaged(ending)))) this.#replaceCopy()
      if (crashes > 0 && !this.#damage.isInDoubt)
        await delay(clock, backoff(crashes - 1, RESTART.startMs, RESTART.maxMs, 1), ending)
      this.counters.restarts++
    }
  }

  #nextRun(): IndexRun {
    const { launch, root } = this.#components
    this.#run = new IndexRun({
      ...this.#components,
      lines: this.#lines,
      counters: this.counters,
      launch: () => launch(root),
      damage: this.#damage,
      progressed: feed => {
        if (feed.isWorking) this.#crash = undefined
        if (feed.isIdle) this.#damage.worked()
        if (!feed.isCatchingUp) this.#damage.caughtUp()
      },
      unanswered: query => this.#unanswered(query)
    })
    return this.#run
  }

  #replaceCopy(): void {
    const { environment, name } = this.#components
    try {
      this.#discardFiles()
      this.#crash = undefined
      environment.log.warn({ index: name }, `the files of the index '${name}' are damaged; building it again`)
    } catch (error) {
      this.#lines.write('error', { index: name, error }, `the damaged files of the index '${name}' cannot be removed`)
    }
  }
}
