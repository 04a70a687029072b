/**
 * Group commit: writes all pending changes as one frame of the write-ahead log, with one frame in flight at a time.
 *
 * A frame is synced if any write in it requires that, which with durability 'sync' is always. A sync also covers all
 * earlier frames.
 *
 * Rule S8: after a write error the node acknowledges nothing more, even if the disk would accept further writes.
 *
 * Owns: the commit in progress.
 */
import { type Clock, TurnEndTask } from '../../../../membership/environment/index.ts'
import type { BodyBytes } from '../../log/body-bytes.ts'
import type { BlockTotals } from '../../log/entry-block.ts'
import type { StoreWrite } from '../../log/store-writes.ts'
import { Histogram } from '../../../base/histogram.ts'
import { asError, type Completion } from '../base/completions.ts'
import type { Journal } from './journal.ts'
import type { DiskTimes } from '../../../protocol/cluster/status-parts.ts'

export interface StoreWriterComponents {
  readonly journal: Pick<Journal, 'add' | 'addBlock' | 'needsCommit' | 'startCommit' | 'unwrittenBytes'>
  readonly bodies: BodyBytes
  readonly clock: Pick<Clock, 'now' | 'afterTurn'>
  /** Called before a commit is encoded, so that its CPU time can be measured. */
  readonly working?: () => void
  /** Called before each commit, to add records that must share a frame with the writes already persisted. */
  readonly collect: () => void
  /** Called with the duration of each commit. */
  readonly committed?: (tookMs: number) => void
  /** Called once, with the error that stopped the writer. */
  readonly failed: (error: unknown) => void
}

interface Commit {
  readonly begunAtMs: number
  readonly sync: boolean
  readonly callbacks: readonly (() => void)[]
}

export class StoreWriter {
  readonly #components: StoreWriterComponents
  readonly #task: TurnEndTask
  #callbacks: (() => void)[] = []
  /** True if any pending write must be synced. */
  #mustSync = false
  /** False while all pending writes may wait for `hurry`. */
  #isDue = false
  /** The commit in flight. */
  #commit: Commit | undefined
  /** Set if `stop` waits for that commit. */
  #idle: PromiseWithResolvers<void> | undefined
  #stopped = false
  readonly #times = { synced: new Histogram(), unsynced: new Histogram() }

  constructor(components: StoreWriterComponents) {
    this.#components = components
    this.#task = new TurnEndTask(components.clock, 'log', this.#begin)
  }

  /**
   * Adds the writes of one partition. `done` is called once they and all earlier writes are durable or, if `synced` is
   * false, once the operating system has them. Callbacks run in call order.
   */
  persist(partition: number, writes: readonly StoreWrite[], done: () => void, synced = true): void {
    this.persistLater(partition, writes, done, synced)
    this.#isDue = true
  }

  /** Like `persist`, but the writes wait for other writes or for `hurry`. */
  persistLater(partition: number, writes: readonly StoreWrite[], done: () => void, synced: boolean): void {
    if (synced) this.#mustSync = true
    this.#components.journal.add(partition, writes, this.#components.bodies)
    this.#callbacks.push(done)
  }

  /** Like `persist`, for a block of entries (../../log/entry-block.ts). */
  persistBlock(block: Uint8Array, totals: BlockTotals, done: () => void, synced: boolean): void {
    if (synced) this.#mustSync = true
    this.#components.journal.addBlock(block, totals)
    this.#callbacks.push(done)
    this.#isDue = true
  }

  /** Like `flush`, and includes the writes of `persistLater`. */
  hurry(): void {
    this.#isDue = this.#callbacks.length > 0
    this.flush()
  }

  /** Bytes not yet written, including the frame in flight. */
  get unwrittenBytes(): number {
    return this.#components.journal.unwrittenBytes
  }

  /** When the commit in flight began, or Infinity. */
  get writingSince(): number {
    return this.#commit?.begunAtMs ?? Infinity
  }

  /** Number of callbacks that wait for the next commit. */
  get waiting(): number {
    return this.#callbacks.length
  }

  get times(): DiskTimes {
    const { synced, unsynced } = this.#times
    return { synced: synced.totals(), unsynced: unsynced.totals() }
  }

  /** Commits the pending writes at the end of the turn, or after the commit in progress if there is one. */
  flush(): void {
    if (this.#isDue && this.#commit === undefined) this.#task.schedule()
  }

  readonly #begin = (): void => {
    if (this.#stopped) return
    const { journal, working, collect, clock } = this.#components
    working?.()
    collect()
    const sync = this.#mustSync
    const callbacks = this.#callbacks
    this.#callbacks = []
    this.#mustSync = this.#isDue = false
    if (!journal.needsCommit(sync)) return this.#acknowledge(callbacks)
    this.#commit = { begunAtMs: clock.now(), sync, callbacks }
    try {
      journal.startCommit(sync, this.#end)
    } catch (error) {
      this.#end(asError(error))
    }
  }

  readonly #end: Completion = error => {
    const { clock, committed } = this.#components
    const { begunAtMs, sync, callbacks } = this.#commit!
    this.#commit = undefined
    this.#idle?.resolve()
    if (this.#stopped) return
    if (error !== null) return this.#fail(error)
    const tookMs = clock.now() - begunAtMs
    this.#times[sync ? 'synced' : 'unsynced'].add(tookMs)
    committed?.(tookMs)
    this.#acknowledge(callbacks)
  }

  #acknowledge(callbacks: Commit['callbacks']): void {
    for (const callback of callbacks) if (!this.#stopped) callback()
    this.flush()
  }

  #fail(error: Error): void {
    this.#stopped = true
    this.#components.failed(error)
  }

  /** Stops committing and suppresses all callbacks. Resolves when the commit in progress has finished. */
  async stop(): Promise<void> {
    this.#stopped = true
    if (this.#commit !== undefined) await (this.#idle ??= Promise.withResolvers()).promise
  }
}
