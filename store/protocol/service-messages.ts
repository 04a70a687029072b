/**
 * The messages of services: calls to the owner of a partition, their responses, and the ownership protocol.
 *
 * They share the transport channel `client` with the client protocol, and are recognized by their field `service`.
 * user-values.ts encodes the application's messages and results.
 *
 * Pure.
 */
import { wire } from '../../membership/base/index.ts'
import type { StoreId } from '../../membership/model/index.ts'
import { MoveMessage } from './move-messages.ts'
import { invalidServiceMessage, OwnershipMessage } from './ownership-messages.ts'
import { SERVICE_LIMITS } from './service-limits.ts'

const TEXT_MAX = 64 * 1024

const { natural, nullable, object } = wire

const service = wire.text(TEXT_MAX)
const ofCall = { service, call: natural() }
const payload = wire.bytes(SERVICE_LIMITS.callBytesMax)
/** Keys and error messages come from the application. Only the frame size limits them. */
const userText = wire.text(Number.MAX_SAFE_INTEGER)

/** Why an owner does not serve its partition yet. `error` is the latest error of `acquire`, if that is failing. */
const CallObstacle = object({
  reason: userText,
  error: nullable(object({ message: userText, code: nullable(userText) }))
})
export type CallObstacle = wire.Infer<typeof CallObstacle>

export const ServiceMessage = wire.union({
  /** Calls the owner of `key`. `waitMs` is how long the caller will wait. */
  call: object({ ...ofCall, key: userText, waitMs: natural(), message: payload }),
  /** The caller has given up. The owner drops the call if it has not started. */
  cancel: object(ofCall),
  done: object({ ...ofCall, answer: payload }),
  /** `code` is the code of the error that the application threw. If `definite` is true, the call had no effect. */
  failed: object({ ...ofCall, message: userText, code: nullable(userText), definite: wire.boolean }),
  /**
   * The call did not start, because the sender does not serve the partition. `owner` is the likely owner, if known.
   * `obstacle` is a hint (rule U2): the sender is the owner, and the call has waited for nearly all of its time.
   */
  elsewhere: object({
    ...ofCall,
    owner: nullable(wire.text<StoreId>(TEXT_MAX)),
    obstacle: wire.optional(CallObstacle)
  }),
  ownership: object({ service, message: OwnershipMessage }),
  move: object({ service, message: MoveMessage })
})
export type ServiceMessage = wire.Infer<typeof ServiceMessage>

export type CallMessage = wire.OfKind<ServiceMessage, 'call'>
export type CallResponse = wire.OfKind<ServiceMessage, 'done' | 'failed' | 'elsewhere'>
/** The outcome of a call. */
export type CallResult = wire.Without<CallResponse, 'service' | 'call'>

const codec = wire.codec(ServiceMessage, invalidServiceMessage)

export const encodeServiceMessage = codec.encode
/** Validates and decodes a received message. @throws {StoreError} STORE_INVALID_MESSAGE */
export const validateServiceMessage = codec.decode
