/**
 * Detects a node whose data directory was rolled back, for example to a file-system snapshot (rule S15).
 *
 * A node's *mark* is the position up to which its write-ahead log is durable, so it never falls, even in a power
 * failure. Every envelope carries the sender's current mark, and the mark with which its process started. Each node
 * remembers the highest mark of every peer. If a peer's next process starts below it, that peer has forgotten promises
 * and writes that it acknowledged. Its messages are then dropped, so that it counts in no quorum here, and it is told
 * to stop. Membership makes the same check before that process can vote or join (rule M20).
 *
 * The remembered marks are stored with the node's own writes. So if all nodes are rolled back to different moments, the
 * later snapshots still expose the earlier ones. A forced recovery from a lost quorum accepts the survivors as they
 * are, and resets the marks.
 *
 * Pure: time is an argument.
 */
import { parseRefusal, REFUSAL_PHRASES, wire } from '../../../membership/base/index.ts'
import type { StartMark, StartMarks, StoreId } from '../../../membership/model/index.ts'
import { StoreError } from '../../base/errors.ts'

/** Maximum number of peers whose marks are remembered. The peers that started longest ago are forgotten first. */
const PEERS_MAX = 1024
/** Changed marks are stored at most this often, and less often with many peers, which make the record larger. */
const STORE_INTERVAL_MS = 100
const STORE_INTERVAL_PER_PEER_MS = 10

const { list, natural, object } = wire

/** The record of the remembered marks on disk. */
export const StoredMarks = object({
  /** The epoch of the latest recovery from a lost quorum when the record was written; 0 if there was none. */
  recovery: natural(),
  peers: list(object({ store: wire.text<StoreId>(128), run: natural(), start: natural(), mark: natural() }), PEERS_MAX)
})
export type StoredMarks = wire.Infer<typeof StoredMarks>

/** @param finding who has found the rollback, such as "the node at 10.0.0.1:7000 reports" */
export const rolledBackError = (finding: string): StoreError =>
  new StoreError(
    'STORE_ROLLED_BACK',
    `${finding} that this data directory ${REFUSAL_PHRASES.rolledBack}: it is a copy, was restored from a ` +
      'snapshot, or its disk lost synced data. Use an empty directory, or the option restored on all nodes'
  )

/** Returns the store's error for a join that was refused because of the marks, and undefined for any other error. */
export function rolledBackErrorOf({ message }: Error): StoreError | undefined {
  const { reporter } = parseRefusal(message)
  return reporter === undefined ? undefined : rolledBackError(`the node at ${reporter} reports`)
}

export interface WriteMarksComponents {
  /** Identifies this process: the incarnation with which it opened the directory. */
  readonly run: number
  /** The mark when it opened the directory. */
  readonly start: number
  /** Returns this node's current mark. */
  readonly mark: () => number
  readonly stored: StoredMarks | undefined
}

export class WriteMarks implements StartMarks {
  readonly run: number
  readonly start: number
  readonly mark: () => number
  /** The latest process of each peer, with its highest mark. */
  readonly #peers = new Map<StoreId, { readonly run: number; readonly start: number; mark: number }>()
  #recovery: number
  #abandoned: ReadonlySet<StoreId> = new Set()
  #hasChanged = false
  #storedAt = -Infinity

  constructor({ run, start, mark, stored }: WriteMarksComponents) {
    this.run = run
    this.start = start
    this.mark = mark
    this.#recovery = stored?.recovery ?? 0
    for (const { store, ...stamp } of stored?.peers ?? []) this.#peers.set(store, stamp)
  }

  get own(): StartMark {
    return { run: this.run, start: this.start }
  }

  /** The epoch of the latest recovery from a lost quorum; 0 if there was none. */
  get recovery(): number {
    return this.#recovery
  }

  changeView(recovery: number, abandoned: readonly StoreId[]): void {
    this.#abandoned = new Set(abandoned)
    if (recovery === this.#recovery) return
    this.#recovery = recovery
    this.#peers.clear()
    this.#hasChanged = true
  }

  /** True for a store that a forced recovery has given up on. Its log is no longer part of the history (rule S12). */
  isAbandoned(store: StoreId): boolean {
    return this.#abandoned.has(store)
  }

  /** The check of `accept`, without recording anything. Marks from before the latest recovery prove nothing. */
  isRolledBack(store: StoreId, { run, start }: StartMark, recovery: number): boolean {
    const known = recovery === this.#recovery ? this.#peers.get(store) : undefined
    return known !== undefined && (known.run !== run || known.start !== start) && start < known.mark
  }

  /**
   * Records the marks of a received envelope. Returns false if its process started below a mark that the peer had
   * already reached. That is also the case for a late envelope from an earlier process, which is harmless to drop.
   */
  accept(from: StoreId, run: number, start: number, mark: number): boolean {
    const known = this.#peers.get(from)
    if (known?.run === run && known.start === start) {
      if (mark <= known.mark) return true
      known.mark = mark
    } else {
      if (known !== undefined && start < known.mark) return false
      this.#peers.delete(from)
      this.#peers.set(from, { run, start, mark })
      if (this.#peers.size > PEERS_MAX) this.#peers.delete(this.#peers.keys().next().value!)
    }
    this.#hasChanged = true
    return true
  }

  /** Returns the record to store with the next frame of the write-ahead log, if one is due. */
  takeChanged(now: number): StoredMarks | undefined {
    const intervalMs = STORE_INTERVAL_MS + STORE_INTERVAL_PER_PEER_MS * this.#peers.size
    if (!this.#hasChanged || now - this.#storedAt < intervalMs) return undefined
    this.#hasChanged = false
    this.#storedAt = now
    return { recovery: this.#recovery, peers: [...this.#peers].map(([store, stamp]) => ({ store, ...stamp })) }
  }
}
