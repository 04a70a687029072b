/**
 * Encodes and decodes call blocks: the two-phase calls and responses that a node has for one peer in one turn, as a
 * single message on the client channel.
 *
 *     block      <cluster:8> { item }. At level 6 it is `{ kind: 'calls', cluster, items }`.
 *     item       <tag:1> <call number:8> <body>
 *
 *     prepare    <call> <home:2> <age:8> <steps>
 *     finish     <call> <seq:8> [<operation>]
 *     abort      <call>
 *     resolve    <call> <participant:2> <seq:8>
 *     done       <seq:8>
 *     packed     <length:4> <any other response, as MessagePack>
 *
 *     call       <partition:2> [<store to relay to> <wait ms:4>] [<attempt>]
 *
 * The low bits of a tag are the kind, and its other bits are flags or mark the optional fields. Strings start with their
 * length in two bytes. Integers are big-endian. ../../../protocol/packed-steps.ts has the layout of the steps.
 *
 * Pure.
 */
import type { StoreId } from '../../../../membership/model/index.ts'
import { decodeMessage, encodeMessage } from '../../../../membership/transport/index.ts'
import { checks } from '../../../base/validation.ts'
import { StoreError } from '../../../base/errors.ts'
import { read64, write16, write32, write64 } from '../../log/big-endian.ts'
import { ByteWriter, copyBytes } from '../../log/byte-writer.ts'
import { decodeResponse, encodeResponse } from '../../../protocol/client-codec.ts'
import {
  ATTEMPT_LENGTH_MAX,
  type OpenPrepare,
  stepsBytes,
  type TwoPhaseMessage,
  WIRE_LIMITS
} from '../../../protocol/client-messages.ts'
import { NO_CLUSTER } from '../../../protocol/cluster/cluster-number.ts'
import { PACKED_CALL_LEVEL } from '../../../protocol/cluster/levels.ts'
import { bit, packedStepsLength, packSteps, StepReader } from '../../../protocol/packed-steps.ts'
import type { ReplicaResponse } from '../../replication/protocol/effects.ts'

export interface PartitionCall {
  readonly partition: number
  readonly message: TwoPhaseMessage
  /** Asks the receiver to pass the call on if it would redirect it to this store, which the caller cannot reach. */
  readonly relay?: { readonly to: StoreId; readonly waitMs: number }
}

export type CallBlockItem =
  | { readonly kind: 'call'; readonly number: number; readonly call: PartitionCall }
  /** A call whose fields are out of bounds. The other items of its block are unaffected. */
  | { readonly kind: 'invalid'; readonly number: number; readonly problem: string }
  | { readonly kind: 'response'; readonly number: number; readonly response: ReplicaResponse }

/** A block as it travels. */
export type RawCallBlock = Uint8Array | Record<string, unknown>

export interface CallBlock {
  /** The number of the sender's cluster. */
  readonly cluster: number
  readonly items: readonly CallBlockItem[]
}

/** Every item starts below this offset. A block of small items thus stays below the size at which messages are split. */
export const CALL_BLOCK_BYTES = 48 * 1024

const CLUSTER_BYTES = 8
const KIND_BITS = 7
const ITEM = Object.freeze({ prepare: 0, finish: 1, abort: 2, resolve: 3, done: 4, packed: 5 })
const RELAY = 8
const ALONE = 16
const YIELDS = 32
const OPERATION = 64
const INEXACT = 128
/** From level 7, a call omits its attempt and operation if they are those of the block's previous call. */
const SAME_NAMES = 128

const invalid = (problem: string, cause?: unknown): StoreError =>
  new StoreError('STORE_INVALID_MESSAGE', `invalid block of calls: ${problem}`, { cause })
const { fail, natural } = checks(invalid)

export class CallBlockWriter {
  readonly #out = new ByteWriter(1024)
  readonly #level: number
  /** The names in the latest call, if the next call may omit them. */
  #attempt: string | undefined
  #operation: string | undefined

  constructor(level: number) {
    this.#level = level
    this.#out.reserve(CLUSTER_BYTES)
  }

  /** True if the block takes no further item. */
  get isFull(): boolean {
    return this.#out.length - CLUSTER_BYTES >= CALL_BLOCK_BYTES
  }

  addCall(number: number, { partition, message, relay }: PartitionCall): void {
    const operation = message.kind === 'finish' ? message.operation : undefined
    const hasSameNames = message.attempt === this.#attempt && operation === this.#operation
    if (this.#level >= PACKED_CALL_LEVEL) this.#attempt = message.attempt
    this.#operation = operation
    let tag = ITEM[message.kind] | bit(RELAY, relay) | bit(OPERATION, operation) | (hasSameNames ? SAME_NAMES : 0)
    if (message.kind === 'prepare') tag |= bit(ALONE, message.alone) | bit(YIELDS, message.yields)
    this.#tag(tag)
    this.#integer(8, number)
    this.#integer(2, partition)
    if (relay !== undefined) {
      this.#text(relay.to)
      this.#integer(4, relay.waitMs)
    }
    if (!hasSameNames) this.#text(message.attempt)
    if (message.kind === 'prepare') {
      this.#integer(2, message.home)
      this.#integer(8, message.age)
      const at = this.#out.reserve(packedStepsLength(message.steps))
      packSteps(this.#out.bytes, at, message.steps)
    } else if (message.kind === 'finish') {
      this.#integer(8, message.seq)
      if (operation !== undefined && !hasSameNames) this.#text(operation)
    } else if (message.kind === 'resolve') {
      this.#integer(2, message.participant)
      this.#integer(8, message.seq)
    }
  }

  addResponse(number: number, response: ReplicaResponse): void {
    this.#tag(response.kind === 'done' ? ITEM.done | bit(INEXACT, response.inexact) : ITEM.packed)
    this.#integer(8, number)
    if (response.kind === 'done') this.#integer(8, response.seq)
    else this.#bytes(encodeMessage(encodeResponse({ request: 0, cluster: NO_CLUSTER, ...response })))
  }

  build(cluster: number): RawCallBlock {
    const { written } = this.#out
    if (this.#level < PACKED_CALL_LEVEL) return { kind: 'calls', cluster, items: written.subarray(CLUSTER_BYTES) }
    write64(written, 0, cluster)
    return written
  }

  #tag(tag: number): void {
    const at = this.#out.reserve(1)
    this.#out.bytes[at] = tag
  }

  #integer(size: 2 | 4 | 8, number: number): void {
    const at = this.#out.reserve(size)
    ;(size === 2 ? write16 : size === 4 ? write32 : write64)(this.#out.bytes, at, number)
  }

  #bytes(bytes: Uint8Array): void {
    this.#integer(4, bytes.length)
    const at = this.#out.reserve(bytes.length)
    copyBytes(this.#out.bytes, at, bytes)
  }

  #text(text: string): void {
    const out = this.#out
    const at = out.reserve(2 + 3 * text.length)
    const length = out.bytes.write(text, at + 2)
    out.length = write16(out.bytes, at, length) + length
  }
}

/** The message does not have to be valid. */
export const isCallBlock = (message: unknown): message is RawCallBlock =>
  message instanceof Uint8Array || (message as { readonly kind?: unknown } | null | undefined)?.kind === 'calls'

/**
 * Validates and decodes a block. The keys and values of its steps are views of the message's bytes.
 * @throws {StoreError} STORE_INVALID_MESSAGE
 */
export function decodeCallBlock(raw: RawCallBlock): CallBlock {
  if (raw instanceof Uint8Array)
    return raw.length < CLUSTER_BYTES ? fail('it is truncated') : readItems(read64(raw, 0), raw, CLUSTER_BYTES)
  const { cluster, items } = raw
  return items instanceof Uint8Array ? readItems(cluster, items, 0) : fail('it has no items')
}

function readItems(cluster: unknown, bytes: Uint8Array, start: number): CallBlock {
  const reader = new ItemReader(bytes, fail)
  const items: CallBlockItem[] = []
  for (reader.position = start; reader.position < bytes.length;) {
    if (reader.position - start >= CALL_BLOCK_BYTES) fail('it has too many items')
    items.push(reader.item())
  }
  return { cluster: natural(cluster, 'its cluster'), items }
}

/** Accepts what the schema `TwoPhaseMessage` accepts. It does not use that schema, which is slow. */
class ItemReader extends StepReader {
  /** The names in the latest call. */
  #attempt: string | undefined
  #operation: string | undefined

  item(): CallBlockItem {
    const tag = this.integer(1)
    const number = natural(this.integer(8), 'the number of a call')
    const kind = tag & KIND_BITS
    if (kind === ITEM.packed) return { kind: 'response', number, response: unpackResponse(this.bytes(4)) }
    if (kind === ITEM.done) {
      const seq = natural(this.integer(8), 'a log index')
      const response =
        tag & INEXACT ? ({ kind: 'done', seq, inexact: true } as const) : ({ kind: 'done', seq } as const)
      return { kind: 'response', number, response }
    }
    const partition = this.integer(2)
    const relay = tag & RELAY ? this.#relay() : undefined
    this.invalidSteps = 0
    const message = this.#message(tag)
    const problem = this.invalidSteps > 0 ? 'a step has an invalid field' : problemOf(message)
    if (problem !== undefined) return { kind: 'invalid', number, problem: `invalid call: ${problem}` }
    return { kind: 'call', number, call: relay === undefined ? { partition, message } : { partition, message, relay } }
  }

  #relay(): NonNullable<PartitionCall['relay']> {
    return { to: this.text() as StoreId, waitMs: natural(this.integer(4), 'a timeout', WIRE_LIMITS.relayWaitMsMax) }
  }

  #message(tag: number): TwoPhaseMessage {
    const hasSameNames = (tag & SAME_NAMES) !== 0
    if (!hasSameNames) this.#attempt = this.text()
    const attempt = this.#attempt ?? fail('its first call has no attempt')
    switch (tag & KIND_BITS) {
      case ITEM.prepare: {
        const home = this.integer(2)
        const age = this.integer(8)
        const steps = this.steps()
        const prepare: OpenPrepare = { kind: 'prepare', attempt, home, age, steps }
        if (tag & ALONE) prepare.alone = true
        if (tag & YIELDS) prepare.yields = true
        return prepare
      }
      case ITEM.finish: {
        const seq = this.integer(8)
        if ((tag & OPERATION) === 0) return { kind: 'finish', attempt, seq }
        if (!hasSameNames) this.#operation = this.text()
        return { kind: 'finish', attempt, seq, operation: this.#operation ?? fail('a call lacks its operation') }
      }
      case ITEM.abort:
        return { kind: 'abort', attempt }
      case ITEM.resolve:
        return { kind: 'resolve', attempt, participant: this.integer(2), seq: this.integer(8) }
      default:
        return fail('an item is of an unknown kind')
    }
  }
}

/** Checks the fields whose bytes can hold more than their limits. */
function problemOf(message: TwoPhaseMessage): string | undefined {
  if (message.attempt.length > ATTEMPT_LENGTH_MAX) return 'its attempt is too long'
  if (message.kind === 'abort') return undefined
  if (!Number.isSafeInteger(message.kind === 'prepare' ? message.age : message.seq)) return 'a number is too large'
  if (message.kind === 'prepare' && stepsBytes(message.steps) > WIRE_LIMITS.transactionBytesMax)
    return 'it is too large'
  if (message.kind === 'finish' && (message.operation?.length ?? 0) > WIRE_LIMITS.textMax)
    return 'its operation is too long'
  return undefined
}

function unpackResponse(bytes: Uint8Array): ReplicaResponse {
  let packed: unknown
  try {
    packed = decodeMessage(bytes)
  } catch (cause) {
    return fail('a response is not a message', cause)
  }
  const { request: _request, cluster: _cluster, ...response } = decodeResponse(packed)
  return response.kind === 'error' || response.kind === 'resolved' ? response : fail('a response is of the wrong kind')
}
