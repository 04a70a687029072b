/**
 * Encodes and decodes entry bodies. Appends and the log on disk use the same bytes, so a leader encodes a write once
 * for itself and all followers, and a follower logs the bytes that it received.
 *
 * Ordinary writes have their own layout (encoded-write.ts). Any other body is a zero byte followed by MessagePack.
 *
 * Only the leader gives that layout to a write with an outcome or with times, in `retainedBody`. Other nodes keep the
 * bytes that they receive. Outcomes below level 5 and times below level 6 were logged as MessagePack, and `encodeBody`
 * gives a decoded write that form again. So replicas may hold the same entry in different layouts.
 *
 * Pure.
 */
import { decodeMessage, encodeMessage } from '../../../membership/transport/index.ts'
import { Block, type BytePool } from './byte-pool.ts'
import {
  encodedLength,
  EncodedWrite,
  encodeInto,
  entryChecks,
  isOrdinaryKind,
  type OrdinaryWrite
} from './encoded-write.ts'
import { type EntryChange, type EntryBody, isKeyless } from './entries.ts'
import { validateBody } from './entry-validation.ts'

const PACKED = 0

/** True for a write that has only an id and changes, and perhaps an outcome or times. */
function isOrdinary(body: EntryBody): body is EntryBody & OrdinaryWrite {
  if (body.kind !== 'write' || body.operations === null || body.operations.length === 0 || body.id.base < 0)
    return false
  if (body.changed !== undefined || body.failed !== undefined || body.swept !== undefined) return false
  // The log takes every ordinary write for a change of a key, which a write of the clock record is not.
  return body.time === undefined || !isKeyless(body)
}

const hasTimes = ({ time, operations }: OrdinaryWrite): boolean =>
  time !== undefined || operations.some(change => change.kind !== 'del' && change.expires !== undefined)

export function encodeBody(body: EntryBody): Uint8Array {
  if (body instanceof EncodedWrite) return body.bytes
  if (!isOrdinary(body) || body.outcome !== undefined || hasTimes(body))
    return Buffer.concat([Buffer.of(PACKED), encodeMessage(body)])
  const bytes = Buffer.allocUnsafe(encodedLength(body))
  encodeInto(bytes, 0, body)
  return bytes
}

/**
 * Returns a plain object. Its keys, values and outcome may be views of `encoded`, which must not change afterwards.
 * @throws {StoreError} STORE_INVALID_MESSAGE
 */
export function decodeBody(encoded: Uint8Array): EntryBody {
  const block = new Block(encoded)
  if (isOrdinaryKind(encoded[0])) return EncodedWrite.checked(block, 0, encoded.length).decoded()
  if (encoded[0] !== PACKED) return entryChecks.fail('its kind')
  let body: unknown
  try {
    // The transport has validated the enclosing message, but not these bytes.
    body = decodeMessage(block.view(1, encoded.length))
  } catch (cause) {
    return entryChecks.fail('no message', cause)
  }
  return validateBody(body)
}

/**
 * Returns a body that the leader's log can retain. Keys, values and the outcome are copied, because they may be views of
 * a larger buffer or belong to a command.
 */
export function retainedBody(body: EntryBody, pool: BytePool): EntryBody {
  if (body instanceof EncodedWrite || isOrdinary(body)) return EncodedWrite.of(body, pool)
  if (body.kind !== 'write' || body.operations === null) return body
  const retained = { ...body, operations: body.operations.map(copied) }
  if (body.outcome === undefined) return retained
  // The bytes in a result get the type of the outcome, and callers expect Buffers. `alloc` does not use the pool.
  retained.outcome = Buffer.alloc(body.outcome.length)
  retained.outcome.set(body.outcome)
  return retained
}

function copied(change: EntryChange): EntryChange {
  const key = new Uint8Array(change.key)
  if (change.kind === 'del') return { kind: 'del', key }
  // A client's operation may stand for a change, and its condition does not belong in the log.
  const [value, expires] = [new Uint8Array(change.value), change.expires]
  return expires === undefined ? { kind: 'put', key, value } : { kind: 'put', key, value, expires }
}
