/**
 * Locates each replica's log entries in the shared write-ahead log.
 *
 * A replica's entries in one segment form a block of summaries (../../log/entry-summary.ts). The block grows in memory
 * while the segment is being written, and is stored in the database by the first checkpoint after the segment ends.
 * Summaries outlive their segment, so a log keeps its dedup records and changed keys after its values are gone, and
 * startup reads summaries instead of segments.
 *
 * A stored block is never rewritten. Instead, each block overrides all earlier entries from its `first` on, and a
 * truncation that reaches into an earlier segment starts an empty block.
 *
 * Pure.
 */
import { readSummaries, SummaryWriter } from '../../log/entry-summary.ts'
import type { DatabaseChange } from '../base/batches.ts'
import { damaged } from '../base/checksum.ts'
import { replicaKey, encodeLogBlock, logKey } from '../base/layout.ts'

export interface LogBlock {
  readonly segment: number
  /** The log index of the block's first summary. */
  readonly first: number
  /** The block's last entry that is still in the log, or `first - 1` if there is none. */
  last: number
  /** Undefined once the block is stored in the database. */
  summaries: SummaryWriter | undefined
}

/** A block that may still grow. */
interface GrowingBlock extends LogBlock {
  readonly dataId: number
}

interface ReplicaLog {
  readonly partition: number
  readonly dataId: number
  /** Entries up to this index have been dropped, although the first block may still have their summaries. */
  compactedIndex: number
  /** Invariant: segments and log indexes ascend. */
  blocks: LogBlock[]
}

/** Identifies an entry in a replica's log. */
export interface LogEntryId {
  readonly partition: number
  readonly dataId: number
  readonly seq: number
}

export class LogIndex {
  readonly #logs = new Map<number, ReplicaLog>()
  /** By partition, the block that got its latest entry, as long as no other change has been made to that log. */
  readonly #open: (GrowingBlock | undefined)[] = []
  /** The blocks that are not in the database yet. */
  readonly #unwritten = new Map<LogBlock, ReplicaLog>()
  /** Keys of blocks to delete from the database. */
  #obsolete: Uint8Array[] = []

  /** Returns a log that is about to change. */
  #log(partition: number, dataId: number): ReplicaLog {
    this.#open[partition] = undefined
    let log = this.#logs.get(replicaKey(partition, dataId))
    if (log === undefined)
      this.#logs.set(replicaKey(partition, dataId), (log = { partition, dataId, compactedIndex: 0, blocks: [] }))
    return log
  }

  #start(log: ReplicaLog, segment: number, first: number): GrowingBlock {
    const block = { dataId: log.dataId, segment, first, last: first - 1, summaries: new SummaryWriter() }
    log.blocks.push(block)
    this.#unwritten.set(block, log)
    return block
  }

  #discard({ partition, dataId }: ReplicaLog, block: LogBlock): void {
    this.#unwritten.delete(block)
    this.#obsolete.push(logKey(partition, dataId, block.segment))
  }

  /**
   * Makes `seq` the last entry of a log, replacing any entries from `seq` on. The caller adds its summary to the
   * returned writer.
   */
  append(partition: number, dataId: number, segment: number, seq: number): SummaryWriter {
    const open = this.#open[partition]
    if (open?.last === seq - 1 && open.segment === segment && open.dataId === dataId) {
      open.last = seq
      return open.summaries!
    }
    const log = this.#log(partition, dataId)
    if (seq <= (log.blocks.at(-1)?.last ?? 0)) this.truncate(partition, dataId, segment, seq)
    // An empty log may continue at any index, as it does after a forced recovery.
    if (log.blocks.length === 1 && log.blocks[0]!.last < log.blocks[0]!.first) this.#discard(log, log.blocks.pop()!)
    const newest = log.blocks.at(-1)
    const block = newest?.segment === segment ? (newest as GrowingBlock) : this.#start(log, segment, seq)
    if (newest !== undefined && seq !== newest.last + 1)
      throw damaged(`the log of partition ${partition} has entry ${seq} after entry ${newest.last}`)
    block.last = seq
    this.#open[partition] = block
    return block.summaries!
  }

  /**
   * Removes the entries from `from` on.
   * @param segment the segment being written
   */
  truncate(partition: number, dataId: number, segment: number, from: number): void {
    const log = this.#log(partition, dataId)
    this.#cut(log, from)
    const newest = log.blocks.at(-1)
    if (newest?.segment !== segment) {
      this.#start(log, segment, from)
      return
    }
    const kept = readSummaries(newest.summaries!.block, newest.first).filter(({ seq }) => seq < from)
    newest.summaries = new SummaryWriter()
    for (const summary of kept) newest.summaries.add(summary)
  }

  #cut(log: ReplicaLog, from: number): void {
    const { blocks } = log
    while (blocks.length > 0 && blocks.at(-1)!.first >= from) this.#discard(log, blocks.pop()!)
    const newest = blocks.at(-1)
    if (newest !== undefined) newest.last = Math.min(newest.last, from - 1)
  }

  /** Removes the entries up to `to`. */
  drop(partition: number, dataId: number, to: number): void {
    const log = this.#log(partition, dataId)
    const kept = log.blocks.findIndex(({ last }) => last > to)
    log.compactedIndex = Math.max(log.compactedIndex, to)
    for (const block of log.blocks.splice(0, kept < 0 ? Infinity : kept)) this.#discard(log, block)
  }

  /** Forgets a replica's log. The caller deletes its blocks from the database. */
  forget(partition: number, dataId: number): void {
    for (const block of this.#log(partition, dataId).blocks) this.#unwritten.delete(block)
    this.#logs.delete(replicaKey(partition, dataId))
  }

  /**
   * Completes a log after recovery, once the database has the blocks of all but the newest segment.
   * @param stored the replica's blocks in the database, in order
   */
  restore(partition: number, dataId: number, compactedIndex: number, stored: readonly LogBlock[]): void {
    const log = this.#log(partition, dataId)
    const replayed = log.blocks.filter(({ summaries }) => summaries !== undefined)
    log.blocks = []
    for (const block of [...stored, ...replayed]) {
      this.#cut(log, block.first)
      log.blocks.push(block)
    }
    this.drop(partition, dataId, compactedIndex)
  }

  /** Returns the database changes for all segments before `segment`, and a function to call once they are written. */
  takeChanges(segment: number): { readonly changes: DatabaseChange[]; readonly written: () => void } {
    const changes = this.#obsolete.map((key): DatabaseChange => [key, null])
    this.#obsolete = []
    const blocks: LogBlock[] = []
    for (const [block, { partition, dataId }] of this.#unwritten) {
      // `#unwritten` is in segment order.
      if (block.segment >= segment) break
      const key = logKey(partition, dataId, block.segment)
      changes.push([key, encodeLogBlock(key, block.first, block.summaries!.block)])
      blocks.push(block)
      this.#unwritten.delete(block)
    }
    return {
      changes,
      written: () => {
        for (const block of blocks) block.summaries = undefined
      }
    }
  }

  /** Returns a replica's blocks and its compacted index. */
  logOf(partition: number, dataId: number): { readonly compactedIndex: number; readonly blocks: readonly LogBlock[] } {
    return this.#logs.get(replicaKey(partition, dataId)) ?? { compactedIndex: 0, blocks: [] }
  }

  /** Every replica that has a log. */
  get replicas(): Iterable<{ readonly partition: number; readonly dataId: number }> {
    return this.#logs.values()
  }

  /** Returns each replica's last entry in a segment. */
  lastEntriesIn(segment: number): LogEntryId[] {
    const places: LogEntryId[] = []
    for (const { partition, dataId, blocks } of this.#logs.values()) {
      const block = blocks.find(block => block.segment >= segment)
      if (block?.segment === segment && block.last >= block.first) places.push({ partition, dataId, seq: block.last })
    }
    return places
  }
}
