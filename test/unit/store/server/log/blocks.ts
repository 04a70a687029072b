/** Builds and reads blocks for tests. */
import { asBuffer } from '../../../../../membership/base/index.ts'
import type { StoreId } from '../../../../../membership/model/index.ts'
import { BytePool } from '../../../../../store/server/log/byte-pool.ts'
import type { Ballot } from '../../../../../store/protocol/records/log-position.ts'
import { type Entry, type EntryBody, plainEntry } from '../../../../../store/server/log/entries.ts'
import { BlockCursor, BlockWriter, type RunHeader } from '../../../../../store/server/log/entry-block.ts'
import { ReceivedBlock } from '../../../../../store/server/log/received-block.ts'

export const PARTITIONS = 1024
export const LEADER = 'A' as StoreId

export interface Run extends RunHeader {
  readonly partition: number
  readonly dataId: number
  readonly bodies: readonly EntryBody[]
}

/** An ordinary write of one key. */
export const writeOf = (key: string, value = ''): EntryBody => ({
  kind: 'write',
  id: { client: key, number: 1, base: 0 },
  operations: [{ kind: 'put', key: Uint8Array.from(Buffer.from(key)), value: Uint8Array.from(Buffer.from(value)) }]
})

/** By default, a run of one write that follows the first entry of a cluster's first leader. */
export function runOf(fields: Partial<Omit<Run, 'last'>> = {}): Run {
  const { first = 2, bodies = [writeOf('x')] } = fields
  const ballot: Ballot = { epoch: 1, attempt: 0, store: LEADER }
  const defaults = { partition: 0, dataId: 1, generation: 0, ballot, settled: 0, commit: first - 1 }
  return { ...defaults, ...fields, first, last: first + bodies.length - 1, bodies }
}

export const entriesOf = ({ first, ballot, bodies }: Run): Entry[] =>
  bodies.map((body, offset) => ({ seq: first + offset, ballot, body }))

/** A log that has only the entries of a run. */
export const logOf = ({ first, bodies }: Run): { body(seq: number): EntryBody } => ({
  body: seq => bodies[seq - first]!
})

export function writerOf(runs: readonly Run[]): BlockWriter {
  const writer = new BlockWriter(runs[0]?.ballot.store ?? LEADER)
  for (const run of runs) writer.addRun(run.partition, run.dataId, run, logOf(run))
  return writer
}

export const blockOf = (...runs: Run[]): Buffer => writerOf(runs).whole()

/** @throws {StoreError} STORE_INVALID_MESSAGE */
export const received = (block: Uint8Array): ReceivedBlock => new ReceivedBlock(block, new BytePool(), PARTITIONS)

/** Validates a block, and returns its runs. */
export function runsOf(bytes: Uint8Array): Run[] {
  const block = received(bytes)
  const runs: Run[] = []
  while (block.cursor.nextRun()) {
    const { partition, dataId, generation, ballot, settled, commit, first, last } = block.cursor
    const bodies = block.entriesOfRun().map(entry => plainEntry(entry).body)
    runs.push({ partition, dataId, generation, ballot, settled, commit, first, last, bodies })
  }
  return runs
}

/** A cursor before the first run of a block. */
export const cursorOf = (block: Uint8Array): BlockCursor => new BlockCursor(asBuffer(block), 0, block.length)
