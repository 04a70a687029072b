/**
 * Sends each call to the owner of its partition, in this process or another, and retries during handovers.
 *
 * A process that does not own the partition redirects the call without running it. Once an owner may have started a
 * call, the call is never sent again, so a missing response leaves its outcome unknown.
 *
 * Owns the pending calls and their timers.
 */
import type { StoreId } from '../../membership/model/index.ts'
import type { Address, LinkEvent } from '../../membership/environment/index.ts'
import { backoff, jitter, whenAborted } from '../../membership/base/index.ts'
import { StoreError } from '../base/errors.ts'
import type { ServicePort } from '../node/service-router.ts'
import type { CallResponse, CallMessage, CallObstacle, CallResult } from '../protocol/service-messages.ts'
import { type CallFailure, failure } from './call-failure.ts'
import { replyMsOf } from './incoming-calls.ts'

interface CallDispatcherComponents {
  readonly port: ServicePort
  readonly service: string
  readonly self: StoreId
  /** The partition's owner in the latest known assignment. */
  readonly ownerOf: (partition: number) => StoreId | undefined
  /** Returns undefined if the store is not a member. */
  readonly addressOf: (storeId: StoreId) => Address | undefined
  /** Runs a call in this process, if it owns the partition. */
  readonly callLocally: (partition: number, call: CallMessage) => Promise<CallResult>
  /** Cancels a call that was given to `callLocally`. */
  readonly cancelLocally: (call: number) => void
}

export interface CallLimits {
  readonly deadlineMs: number
  readonly signal: AbortSignal | undefined
}

interface PendingCall {
  readonly to: Address | undefined
  readonly settle: (outcome: CallResult | Error) => void
}

const BACKOFF_FIRST_MS = 2
const BACKOFF_MAX_MS = 100
const ROUND_TRIP_MS_MIN = 5

export class CallDispatcher {
  readonly #components: CallDispatcherComponents
  readonly #pending = new Map<number, PendingCall>()
  readonly #unlisten: () => void
  #closed = false

  constructor(components: CallDispatcherComponents) {
    this.#components = components
    this.#unlisten = components.port.onLink(event => {
      this.#onLink(event)
    })
  }

  /**
   * @returns the encoded result of the owner's `call` function
   * @throws {StoreError} SERVICE_CALL_FAILED, STORE_DEADLINE_EXCEEDED, STORE_ABORTED, STORE_CLOSED
   */
  async call(
    partition: number,
    key: string,
    message: Uint8Array,
    { deadlineMs, signal }: CallLimits
  ): Promise<Uint8Array> {
    const {
      port: { clock, random },
      ownerOf
    } = this.#components
    const deadline = clock.now() + deadlineMs
    let hint: StoreId | null = null
    for (let attempt = 0; ; attempt++) {
      const leftMs = deadline - clock.now()
      if (leftMs <= 0)
        throw new StoreError(
          'STORE_DEADLINE_EXCEEDED',
          `no process of the service '${this.#components.service}' owned partition ${partition} in time`
        )
      const owner: StoreId | undefined = hint ?? ownerOf(partition)
      const outcome: CallResult | undefined =
        owner === undefined ? undefined : await this.#sendTo(owner, partition, key, message, leftMs, signal)
      if (outcome?.kind === 'done') return outcome.answer
      if (outcome?.kind === 'failed') throw callFailed(outcome)
      if (outcome?.obstacle !== undefined) {
        const restMs = deadline - clock.now()
        const roundTripMs = Math.max(ROUND_TRIP_MS_MIN, replyMsOf(leftMs) - restMs)
        if (replyMsOf(restMs) >= 2 * roundTripMs) continue
        // Another attempt could end without a response, and so with an unknown outcome.
        await this.#backOff(Math.max(0, deadline - clock.now()), signal)
        throw notServed(this.#components.service, partition, outcome.obstacle)
      }
      // Follow the first redirect immediately. A second redirect means that a handover is in progress, so back off.
      const next: StoreId | null = outcome?.owner ?? null
      hint = next === owner ? null : next
      if (attempt === 0 && hint !== null) continue
      const backoffMs = backoff(attempt, BACKOFF_FIRST_MS, BACKOFF_MAX_MS, jitter(random.next(), 0.75))
      await this.#backOff(Math.min(backoffMs, Math.max(0, deadline - clock.now())), signal)
    }
  }

  async #backOff(ms: number, signal: AbortSignal | undefined): Promise<void> {
    await this.#wait(
      undefined,
      ms,
      signal,
      () => 'over' as const,
      () => {},
      true
    )
  }

  /** Sends the call to one process. Returns undefined if that process is not a member. */
  async #sendTo(
    owner: StoreId,
    partition: number,
    key: string,
    message: Uint8Array,
    leftMs: number,
    signal: AbortSignal | undefined
  ): Promise<CallResult | undefined> {
    const { port, service, self, addressOf, callLocally } = this.#components
    const to = owner === self ? undefined : addressOf(owner)
    if (to === undefined && owner !== self) return undefined
    const late = (): Error =>
      new StoreError(
        'STORE_DEADLINE_EXCEEDED',
        `the owner of partition ${partition} of the service '${service}' did not respond in time`,
        { definite: false }
      )
    return await this.#wait(
      to,
      leftMs,
      signal,
      late,
      (call, settle) => {
        const request: CallMessage = { service, kind: 'call', call, key, waitMs: Math.ceil(leftMs), message }
        if (to === undefined) {
          callLocally(partition, request).then(settle, settle)
          return
        }
        // Connect explicitly. While the transport backs off after a failed connection attempt, it drops messages.
        port.connect(to)
        port.send(to, request, call)
      },
      false
    )
  }

  /**
   * Waits for a response, a timeout, an abort or `close`.
   * @param late returns the outcome of a timeout
   * @param definite true if the call cannot have had an effect when the wait is interrupted
   */
  #wait<Late>(
    to: Address | undefined,
    ms: number,
    signal: AbortSignal | undefined,
    late: () => Late,
    begin: (call: number, settle: (outcome: CallResult | Error) => void) => void,
    definite: boolean
  ): Promise<CallResult | Exclude<Late, Error>> {
    return new Promise((resolve, reject) => {
      const call = this.#components.port.nextCall()
      const aborted = (isDefinite: boolean): Error =>
        new StoreError('STORE_ABORTED', 'the call was aborted by its signal', {
          definite: isDefinite,
          cause: signal?.reason
        })
      if (this.#closed) {
        reject(closedError(true))
        return
      }
      if (signal?.aborted === true) {
        reject(aborted(true))
        return
      }
      const settle = (outcome: CallResult | Late | Error): void => {
        if (!this.#pending.delete(call)) return
        cancel()
        unlisten?.()
        if (outcome instanceof Error) reject(outcome)
        else resolve(outcome as CallResult | Exclude<Late, Error>)
      }
      const cancel = this.#components.port.clock.setTimer(ms, () => {
        settle(late())
      })
      const unlisten =
        signal === undefined
          ? undefined
          : whenAborted(signal, () => {
              if (!definite) this.#cancel(to, call)
              settle(aborted(definite))
            })
      this.#pending.set(call, {
        to,
        settle: outcome => {
          settle(outcome instanceof ClosedMarker ? closedError(definite) : outcome)
        }
      })
      try {
        begin(call, settle)
      } catch (error) {
        // The message could not be sent, so no part of it has left this process.
        const isInvalid = error instanceof TypeError || error instanceof RangeError
        settle(isInvalid ? new StoreError('STORE_INVALID_VALUE', error.message, { cause: error }) : (error as Error))
      }
    })
  }

  #cancel(to: Address | undefined, call: number): void {
    const { port, service, cancelLocally } = this.#components
    if (to === undefined) cancelLocally(call)
    else port.send(to, { service, kind: 'cancel', call }, call)
  }

  /** Ignores a response that is late, or that comes from a process that the call was not sent to. */
  onResponse(outcome: CallResponse, from: Address | undefined): void {
    const pending = this.#pending.get(outcome.call)
    if (pending !== undefined && pending.to !== undefined && pending.to === from) pending.settle(outcome)
  }

  #onLink({ kind, address }: LinkEvent): void {
    if (kind !== 'opened') this.#connectionLost(address, kind === 'closed')
  }

  /** Fails the calls to a member that has left. It may have run them, but is unlikely to respond. */
  memberLeft(address: Address): void {
    this.#connectionLost(address, true)
  }

  #connectionLost(address: Address, mayHaveArrived: boolean): void {
    for (const { to, settle } of [...this.#pending.values()]) {
      if (to !== address) continue
      settle(
        mayHaveArrived
          ? failure(`the connection to ${address} closed before the owner responded`, false)
          : { kind: 'elsewhere', owner: null }
      )
    }
  }

  close(): void {
    this.#closed = true
    this.#unlisten()
    for (const { settle } of [...this.#pending.values()]) settle(new ClosedMarker())
  }
}

/** If the user's error had a `code`, the `cause` of the result has the same code. */
function callFailed({ message, code, definite }: CallFailure): StoreError {
  return new StoreError('SERVICE_CALL_FAILED', message, {
    definite,
    cause: code === null ? undefined : userError({ message, code })
  })
}

function notServed(service: string, partition: number, { reason, error }: CallObstacle): StoreError {
  const message = `partition ${partition} of the service '${service}' was not ready in time: ${reason}`
  return error === null
    ? new StoreError('STORE_DEADLINE_EXCEEDED', message)
    : new StoreError('STORE_DEADLINE_EXCEEDED', `${message}: ${error.message}`, { cause: userError(error) })
}

const userError = ({ message, code }: Pick<CallFailure, 'message' | 'code'>): Error =>
  Object.assign(new Error(message), code === null ? {} : { code })

/** Tells a pending wait that the dispatcher has closed. The wait converts it to an error with the right `definite`. */
class ClosedMarker extends Error {}

const closedError = (definite: boolean): StoreError =>
  new StoreError('STORE_CLOSED', 'the service was closed', { definite })
