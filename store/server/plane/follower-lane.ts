/**
 * A partition's lane in the plane while its replica follows. It extends the log and advances the commit index, for the
 * runs of blocks and for appends alike.
 *
 * The replica owns the lane's *gate*. It opens the gate for one generation and ballot once it has checked that an
 * append of theirs would need nothing else, and closes it before every input, because only inputs can change that. The
 * plane appends runs through an open gate without asking the replica (rule S17).
 *
 * Pure.
 */
import type { Ballot } from '../../protocol/records/log-position.ts'
import { type Entry, NO_BALLOT } from '../log/entries.ts'
import type { RunHeader } from '../log/entry-block.ts'
import type { ReceivedBlock } from '../log/received-block.ts'
import type { ReplicaData } from '../log/replica-data.ts'
import type { BlockCount, RunLog } from './blocks.ts'

export class FollowerLane {
  /** Since when committed entries have been waiting to be applied. */
  unappliedSince = 0
  readonly #disk: RunLog
  readonly #options: { readonly batchEntriesMax: number }
  /** The data behind the gate, or undefined while the gate is closed. */
  #data: ReplicaData | undefined
  #ballot = NO_BALLOT
  /** The term of the gate. It repeats the fields of `#ballot`, which is rarely in the CPU's cache. */
  #generation = -1
  #epoch = 0
  #attempt = 0
  #leader = NO_BALLOT.store

  constructor(disk: RunLog, options: { readonly batchEntriesMax: number }) {
    this.#disk = disk
    this.#options = options
  }

  /** @param promised equals the run's ballot */
  open(data: ReplicaData, { generation, ballot }: RunHeader, promised: Ballot): void {
    this.#data = data
    this.#ballot = promised
    this.#generation = generation
    this.#epoch = ballot.epoch
    this.#attempt = ballot.attempt
    this.#leader = ballot.store
  }

  close(): void {
    this.#data = undefined
  }

  /** True if the gate is open for the run's term, and the run continues the log. */
  takes(run: RunHeader): boolean {
    if (this.#data?.log.last !== run.first - 1) return false
    const { epoch, attempt, store } = run.ballot
    return (
      run.generation === this.#generation &&
      epoch === this.#epoch &&
      attempt === this.#attempt &&
      store === this.#leader
    )
  }

  /**
   * Appends the current run of a block, which the lane `takes`. The caller hands the block to the disk, and
   * acknowledges the run once that is durable.
   * @returns true if the replica must apply its committed entries
   */
  appendRun(now: number, block: ReceivedBlock, blocks: BlockCount): boolean {
    const data = this.#data!
    const run = block.cursor
    run.setDataId(data.id)
    block.appendRun(data.log, this.#ballot)
    data.noteTime(now, this.#ballot)
    this.#disk.logRun(run.last, blocks)
    return this.commit(now, data, run.commit) && !data.mayApplyLater(this.#options.batchEntriesMax)
  }

  /** Appends the entries of an append that continue the log. The caller persists them. */
  append(now: number, data: ReplicaData, ballot: Ballot, entries: readonly Entry[]): void {
    for (const entry of entries) data.log.append(entry)
    data.noteTime(now, ballot)
  }

  /** Advances the commit index. Returns false if that is no news. */
  commit(now: number, data: ReplicaData, commit: number): boolean {
    if (commit <= data.commit) return false
    if (!data.hasUnapplied) this.unappliedSince = Math.floor(now)
    data.advanceCommit(commit)
    return true
  }
}
