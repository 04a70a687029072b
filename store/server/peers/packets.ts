/**
 * The format of replication traffic: all messages that a node sends to another node in one event loop turn become one
 * transport message, a packet.
 *
 * Hundreds of partitions send nearly identical messages in a turn. So the four kinds that writes and reads need are
 * encoded as a column of varints, and their small ordinary writes as a column of bytes
 * (../log/encoded-write.ts). Everything else is an attachment. A packet is the list
 *
 *     [<length of the writes:4> <writes> <numbers>, ...attachments]
 *
 * The numbers of each message start with its partition and its kind, and continue with:
 *
 *     0 any other   nothing: the message is the next attachment
 *     1 append      generation, ballot, incarnation, commit, settled, previous ballot, previous seq,
 *                   number of entries, and for each entry its ballot and the length of its write
 *     2 appended    generation, ballot, incarnation, commit, settled, seq, lease, 1 if unsynced or else 0
 *     3 confirm     generation, ballot, round
 *     4 confirmed   generation, ballot, round, lease
 *
 * - A ballot is an index into the packet's earlier ballots. The next unused index adds a ballot: its epoch and attempt
 *   follow, and its store is the next attachment.
 * - A lease is 0 for none, or 1 followed by its number.
 * - Entries have consecutive log indexes after the previous seq. If the length of a write is 0, the entry's body is the
 *   next attachment (../log/entry-codec.ts).
 *
 * Pure.
 */
import { varintBytes, VarintReader, writeVarint } from '../../../membership/base/index.ts'
import { PARTITIONS_MAX } from '../../../ring/index.ts'
import { checks } from '../../base/validation.ts'
import { StoreError } from '../../base/errors.ts'
import { read32, write32 } from '../log/big-endian.ts'
import type { BodyBytes } from '../log/body-bytes.ts'
import { type Block, POOLED_BYTES_MAX } from '../log/byte-pool.ts'
import { EncodedWrite, isOrdinaryKind } from '../log/encoded-write.ts'
import { decodeBody } from '../log/entry-codec.ts'
import type { Ballot } from '../../protocol/records/log-position.ts'
import { compareBallots, type Entry, type EntryBody } from '../log/entries.ts'
import { validateStoreId } from '../log/entry-validation.ts'
import {
  decodeGroupMessage,
  encodeGroupMessage,
  type GroupMessage,
  INVALID_APPEND,
  isValidAppend,
  MESSAGE_LIMITS
} from '../replication/protocol/messages.ts'

/** The messages of one turn to one node, or as many as fit. */
export type Packet = readonly [columns: Uint8Array, ...attachments: unknown[]]

export interface PartitionMessage {
  readonly partition: number
  readonly message: GroupMessage
}

const OTHER = 0
const APPEND = 1
const APPENDED = 2
const CONFIRM = 3
const CONFIRMED = 4

/** Bytes before the writes. */
const HEADER_BYTES = 4

/** Maximum number of messages in one packet: a few for each partition. */
const PACKET_MESSAGES_MAX = 4 * PARTITIONS_MAX

const { fail } = checks(problem => new StoreError('STORE_INVALID_MESSAGE', `invalid packet: ${problem}`))

export class PacketBuilder {
  readonly #ballots: Ballot[] = []
  readonly #numbers: number[] = []
  readonly #writes: Uint8Array[] = []
  #writesBytes = 0
  readonly #attachments: unknown[] = []
  readonly #bodies: BodyBytes

  constructor(bodies: BodyBytes) {
    this.#bodies = bodies
  }

  add(partition: number, message: GroupMessage): void {
    const numbers = this.#numbers
    switch (message.kind) {
      case 'append':
        this.#header(partition, APPEND, message.generation, message.ballot)
        numbers.push(message.incarnation, message.commit, message.settled)
        this.#ballot(message.prev.ballot)
        numbers.push(message.prev.seq, message.entries.length)
        for (const entry of message.entries) this.#entry(entry)
        return
      case 'appended':
        this.#header(partition, APPENDED, message.generation, message.ballot)
        numbers.push(message.incarnation, message.commit, message.settled, message.seq)
        this.#lease(message.lease)
        numbers.push(message.unsynced === true ? 1 : 0)
        return
      case 'confirm':
        this.#header(partition, CONFIRM, message.generation, message.ballot)
        numbers.push(message.round)
        return
      case 'confirmed':
        this.#header(partition, CONFIRMED, message.generation, message.ballot)
        numbers.push(message.round)
        this.#lease(message.lease)
        return
      default:
        numbers.push(partition, OTHER)
        this.#attachments.push(encodeGroupMessage(message))
    }
  }

  build(): Packet {
    const numbers = this.#numbers
    let bytes = HEADER_BYTES + this.#writesBytes
    // Indexed loops: V8's iterator is slow when some arrays hold only small integers and others do not.
    for (let index = 0; index < numbers.length; index++) bytes += varintBytes(numbers[index]!)
    const columns = Buffer.allocUnsafe(bytes)
    let position = write32(columns, 0, this.#writesBytes)
    for (const write of this.#writes) {
      columns.set(write, position)
      position += write.length
    }
    for (let index = 0; index < numbers.length; index++) position = writeVarint(columns, position, numbers[index]!)
    return [columns, ...this.#attachments]
  }

  #header(partition: number, kind: number, generation: number, ballot: Ballot): void {
    this.#numbers.push(partition, kind, generation)
    this.#ballot(ballot)
  }

  /** A turn has few ballots, and the most recent is the likeliest match. */
  #ballot(ballot: Ballot): void {
    const ballots = this.#ballots
    let index = ballots.length - 1
    while (index >= 0 && compareBallots(ballots[index]!, ballot) !== 0) index--
    if (index >= 0) {
      this.#numbers.push(index)
      return
    }
    this.#numbers.push(ballots.length, ballot.epoch, ballot.attempt)
    this.#attachments.push(ballot.store)
    ballots.push(ballot)
  }

  #lease(lease: number | undefined): void {
    if (lease === undefined) this.#numbers.push(0)
    else this.#numbers.push(1, lease)
  }

  #entry({ ballot, body }: Entry): void {
    this.#ballot(ballot)
    const bytes = this.#bodies.of(body)
    if (isOrdinaryKind(bytes[0]) && bytes.length <= POOLED_BYTES_MAX) {
      this.#numbers.push(bytes.length)
      this.#writes.push(bytes)
      this.#writesBytes += bytes.length
    } else {
      this.#numbers.push(0)
      this.#attachments.push(bytes)
    }
  }
}

/**
 * Validates and unpacks a packet from another node.
 * @param bodies retains the encoded entries for the log. It is cleared if the packet is rejected, because no turn may
 * follow that would clear it.
 * @param partitions the number of partitions
 * @throws {StoreError} STORE_INVALID_MESSAGE
 */
export function unpack(value: unknown, bodies: BodyBytes, partitions = PARTITIONS_MAX): PartitionMessage[] {
  if (!Array.isArray(value) || !(value[0] instanceof Uint8Array) || value[0].length < HEADER_BYTES)
    return fail('the columns are missing')
  try {
    return new PacketReader(value as unknown as Packet, bodies).messages(partitions)
  } catch (error) {
    bodies.clear()
    throw error
  }
}

class PacketReader {
  readonly #packet: Packet
  readonly #bodies: BodyBytes
  readonly #numbers: VarintReader
  readonly #ballots: Ballot[] = []
  /** The unread writes are between these offsets of this block. */
  readonly #writes: Block
  #writesStart: number
  readonly #writesEnd: number
  #nextAttachment = 1

  constructor(packet: Packet, bodies: BodyBytes) {
    const columns = packet[0]
    const writesBytes = read32(columns, 0)
    if (HEADER_BYTES + writesBytes > columns.length) fail('the writes are truncated')
    // The writes are copied, so that they do not keep the rest of the packet in memory.
    const { block, start } = bodies.pool.take(writesBytes)
    if (writesBytes > 0) block.bytes.set(columns.subarray(HEADER_BYTES, HEADER_BYTES + writesBytes), start)
    this.#packet = packet
    this.#bodies = bodies
    this.#numbers = new VarintReader(columns, HEADER_BYTES + writesBytes, columns.length, fail)
    this.#writes = block
    this.#writesStart = start
    this.#writesEnd = start + writesBytes
  }

  messages(partitions: number): PartitionMessage[] {
    const messages: PartitionMessage[] = []
    while (!this.#numbers.ended) {
      if (messages.length === PACKET_MESSAGES_MAX) return fail('it has too many messages')
      const partition = this.#numbers.next('a partition', partitions - 1)
      messages.push({ partition, message: this.#message(this.#numbers.next('the kind of a message', CONFIRMED)) })
    }
    return this.#writesStart === this.#writesEnd && this.#nextAttachment === this.#packet.length
      ? messages
      : fail('it has data that belongs to no message')
  }

  #message(kind: number): GroupMessage {
    if (kind === OTHER) return decodeGroupMessage(this.#attachment())
    const generation = this.#number('a generation')
    const ballot = this.#ballot()
    if (kind === CONFIRM) return { kind: 'confirm', generation, ballot, round: this.#number('a round') }
    if (kind === CONFIRMED)
      return { kind: 'confirmed', generation, ballot, round: this.#number('a round'), lease: this.#lease() }
    const incarnation = this.#number('an incarnation')
    const commit = this.#number('a commit index')
    const settled = this.#number('an epoch')
    if (kind === APPENDED) {
      const seq = this.#number('a log index')
      return {
        kind: 'appended',
        generation,
        ballot,
        incarnation,
        seq,
        commit,
        settled,
        lease: this.#lease(),
        unsynced: this.#flag('unsynced') || undefined
      }
    }
    const prev = { ballot: this.#ballot(), seq: this.#number('a log index') }
    const count = this.#numbers.next('the number of entries', MESSAGE_LIMITS.entriesMax)
    const entries = new Array<Entry>(count)
    for (let index = 0; index < count; index++)
      entries[index] = { seq: prev.seq + 1 + index, ballot: this.#ballot(), body: this.#body() }
    const append = { kind: 'append', generation, ballot, incarnation, prev, entries, commit, settled } as const
    return isValidAppend(append) ? append : fail(INVALID_APPEND)
  }

  #number(what: string): number {
    return this.#numbers.next(what, MESSAGE_LIMITS.numberMax)
  }

  #flag(what: string): boolean {
    return this.#numbers.next(what, 1) === 1
  }

  #lease(): number | undefined {
    return this.#flag('a lease') ? this.#numbers.next('the number of a lease', Number.MAX_SAFE_INTEGER) : undefined
  }

  #ballot(): Ballot {
    const ballots = this.#ballots
    const index = this.#numbers.next('a ballot', ballots.length)
    if (index === ballots.length)
      ballots.push({
        epoch: this.#number('an epoch'),
        attempt: this.#number('an attempt'),
        store: validateStoreId(this.#attachment())
      })
    return ballots[index]!
  }

  #body(): EntryBody {
    const start = this.#writesStart
    const length = this.#numbers.next('the length of a write', this.#writesEnd - start)
    this.#writesStart += length
    if (length > 0) return EncodedWrite.checked(this.#writes, start, start + length)
    const bytes = this.#attachment()
    if (!(bytes instanceof Uint8Array)) return fail('an entry is not bytes')
    if (isOrdinaryKind(bytes[0])) {
      const { block, start } = this.#bodies.pool.keep(bytes)
      return EncodedWrite.checked(block, start, start + bytes.length)
    }
    const body = decodeBody(bytes)
    this.#bodies.received(body, bytes)
    return body
  }

  #attachment(): unknown {
    return this.#nextAttachment < this.#packet.length
      ? this.#packet[this.#nextAttachment++]
      : fail('an attachment is missing')
  }
}
