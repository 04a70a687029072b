/**
 * The two messages of rule S17: a block (../log/entry-block.ts), and its ack.
 *
 * They are most of the traffic between busy nodes, so each is one byte array, with a header in place of an envelope:
 *
 *     header  <kind:1> <link:6> run start mark number incarnation
 *     block   header <the block>
 *     ack     header lease unsynced { declined }
 *
 * Sizes are in bytes, and the numbers without a size are varints. The kind is 1 for a block and 2 for an ack. The link
 * stands for the cluster, the sender and the receiver. Run, start and mark are the sender's (write-marks.ts).
 *
 * Pure.
 */
import { VARINT_BYTES_MAX, VarintReader, writeVarint } from '../../../membership/base/index.ts'
import { hash64, type StoreId } from '../../../membership/model/index.ts'
import { checks } from '../../base/validation.ts'
import { StoreError } from '../../base/errors.ts'
import { read48, write48 } from '../log/big-endian.ts'
import type { BytePool } from '../log/byte-pool.ts'
import { NUMBER_MAX } from '../log/entries.ts'
import type { RunHeader } from '../log/entry-block.ts'
import { ReceivedBlock } from '../log/received-block.ts'
import type { GroupMessage } from '../replication/protocol/messages.ts'
import type { BlockAck, BlockMessage, RunAck } from '../plane/blocks.ts'

/** The sender's process, the mark at which it started, and its current mark. */
export interface SenderMarks {
  readonly run: number
  readonly start: number
  readonly mark: number
}

const BLOCK = 1
const ACK = 2
const FIXED_BYTES = 7
const NUMBERS_MAX = 7

const LINK_SEED = 0x6c696e6bn

const { fail } = checks(problem => new StoreError('STORE_INVALID_MESSAGE', `invalid block message: ${problem}`))

/** Returns 48 bits that identify one direction between two stores of a cluster. */
export const linkOf = (clusterId: string, from: StoreId, to: StoreId): number =>
  Number(hash64(JSON.stringify([clusterId, from, to]), LINK_SEED) >> 16n)

/** Returns the append that the current run of a block stands for. */
export function appendOfRun({ block, incarnation }: BlockMessage): GroupMessage & { kind: 'append' } {
  const { generation, ballot, first, commit, settled } = block.cursor
  const prev = { ballot, seq: first - 1 }
  return { kind: 'append', generation, ballot, incarnation, prev, entries: block.entriesOfRun(), commit, settled }
}

/** Returns the `appended` that an ack stands for, for one run of its block. */
export function appendedOf(run: RunHeader, { incarnation, lease, unsynced }: RunAck): GroupMessage {
  const { generation, ballot, last: seq, commit, settled } = run
  return {
    kind: 'appended',
    generation,
    ballot,
    incarnation,
    seq,
    commit,
    settled,
    lease,
    unsynced: unsynced || undefined
  }
}

export function encodeBlockMessage(
  link: number,
  { run, start, mark }: SenderMarks,
  message: BlockMessage<Uint8Array> | BlockAck
): Uint8Array {
  const isBlock = message.kind === 'block'
  const bytes = Buffer.allocUnsafe(
    FIXED_BYTES + VARINT_BYTES_MAX * (NUMBERS_MAX + (isBlock ? 0 : message.declined.length))
  )
  bytes[0] = isBlock ? BLOCK : ACK
  let at = write48(bytes, 1, link)
  for (const number of [run, start, mark, message.number, message.incarnation]) at = writeVarint(bytes, at, number)
  if (isBlock) return Buffer.concat([bytes.subarray(0, at), message.block])
  at = writeVarint(bytes, writeVarint(bytes, at, message.lease), message.unsynced ? 1 : 0)
  for (const position of message.declined) at = writeVarint(bytes, at, position)
  return bytes.subarray(0, at)
}

/** @throws {StoreError} STORE_INVALID_MESSAGE */
export const linkIn = (bytes: Uint8Array): number => (bytes.length < FIXED_BYTES ? fail('cut off') : read48(bytes, 1))

/**
 * Validates and decodes a message.
 * @param pool takes ownership of the block
 * @param partitions the number of partitions
 * @throws {StoreError} STORE_INVALID_MESSAGE
 */
export function decodeBlockMessage(
  bytes: Uint8Array,
  pool: BytePool,
  partitions: number,
  sender?: StoreId
): SenderMarks & { readonly message: BlockMessage | BlockAck } {
  const numbers = new VarintReader(bytes, FIXED_BYTES, bytes.length, fail)
  const run = numbers.next('a run')
  const start = numbers.next('a mark')
  const mark = numbers.next('a mark')
  const number = numbers.next('the number of a block')
  const incarnation = numbers.next('an incarnation', NUMBER_MAX)
  if (bytes[0] === BLOCK) {
    const block = new ReceivedBlock(bytes.subarray(numbers.position), pool, partitions, sender)
    return { run, start, mark, message: { kind: 'block', number, incarnation, block } }
  }
  if (bytes[0] !== ACK) fail('its kind')
  const lease = numbers.next('the number of a lease')
  const unsynced = numbers.next('a flag', 1) === 1
  const declined: number[] = []
  while (!numbers.ended) {
    const position = numbers.next('a position', partitions - 1)
    if (position <= (declined.at(-1) ?? -1)) fail('the order of its declined runs')
    declined.push(position)
  }
  return { run, start, mark, message: { kind: 'ack', number, incarnation, lease, unsynced, declined } }
}
