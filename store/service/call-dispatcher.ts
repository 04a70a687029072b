/**
 * Sends each call to the owner of its partition, in this process or another, and retries during handovers.
 *
 * A process that does not own the partition redirects the call without running it. Once an owner may have started a
 * call, the call goes to no other owner, so a missing response leaves its outcome unknown.
 *
 * Owns the pending calls and their timers.
 */
import type { StoreId } from '../../membership/model/index.ts'
import type { Address } from '../../membership/environment/index.ts'
import { backoff, jitter, whenAborted } from '../../membership/base/index.ts'
import { SequenceTable } from '../base/sequence-table.ts'
import { StoreError } from '../base/errors.ts'
import type { ServicePort } from '../server/node/services/service-router.ts'
import type { CallResponse, CallMessage, CallObstacle, CallResult } from '../protocol/service/service-messages.ts'
import type { CallFailure } from './call-failure.ts'
import { replyMsOf } from './incoming-calls.ts'
import type { Ownership } from './ownership.ts'
import { RemoteCalls } from './remote-calls.ts'

interface CallDispatcherComponents {
  readonly port: ServicePort
  readonly service: string
  readonly ownership: Pick<Ownership, 'self' | 'member' | 'ownerOf' | 'addressOf' | 'instanceOn'>
  /** Runs a call in this process, if it owns the partition. */
  readonly callLocally: (partition: number, call: CallMessage) => Promise<CallResult>
  /** Cancels a call that was given to `callLocally`. */
  readonly cancelLocally: (call: number) => void
}

export interface CallLimits {
  readonly deadlineMs: number
  readonly signal: AbortSignal | undefined
}

/** One attempt of a call, or the pause between two. Each has its own number. */
interface Wait {
  readonly begin: (call: number, settle: (outcome: CallResult | Error) => void) => void
  /** Returns the error of a timeout, if that is one. */
  readonly late: (mayHaveStarted: boolean) => Error | undefined
  readonly mayHaveStarted: (call: number) => boolean
  readonly cancel: (call: number) => void
}

const BACKOFF_FIRST_MS = 2
const BACKOFF_MAX_MS = 100
const ROUND_TRIP_MS_MIN = 5

const BUSY: CallObstacle = { reason: 'its owner is still sending earlier answers to this process', error: null }

export class CallDispatcher {
  readonly #components: CallDispatcherComponents
  readonly #remote: RemoteCalls
  /** Ends each pending wait, by its number. */
  readonly #onClose = new SequenceTable<() => void>()
  #closed = false

  constructor(components: CallDispatcherComponents) {
    this.#components = components
    this.#remote = new RemoteCalls(components.port)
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
      ownership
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
      const owner: StoreId | undefined = hint ?? ownership.ownerOf(partition)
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
      if (outcome?.isBusy === true && deadline - clock.now() <= replyMsOf(deadlineMs) + BACKOFF_MAX_MS) {
        await this.#backOff(Math.max(0, deadline - clock.now()), signal)
        throw notServed(this.#components.service, partition, BUSY)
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
    await this.#wait(ms, signal, {
      begin: () => {},
      late: () => undefined,
      mayHaveStarted: () => false,
      cancel: () => {}
    })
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
    const { port, service, ownership, callLocally, cancelLocally } = this.#components
    const remote = this.#remote
    const to = ownership.addressOf(owner)
    const waitMs = Math.ceil(leftMs)
    const request = (call: number): CallMessage => ({ service, kind: 'call', call, key, waitMs, message })
    const late = (mayHaveStarted: boolean): Error =>
      new StoreError(
        'STORE_DEADLINE_EXCEEDED',
        mayHaveStarted
          ? `the owner of partition ${partition} of the service '${service}' did not respond in time`
          : `the call to partition ${partition} of the service '${service}' could not be sent in time: the link to ${to} is congested`,
        { definite: !mayHaveStarted }
      )
    if (owner === ownership.self) {
      return await this.#wait(leftMs, signal, {
        begin: (call, settle) => void callLocally(partition, request(call)).then(settle, settle),
        late,
        mayHaveStarted: () => true,
        cancel: cancelLocally
      })
    }
    if (to === undefined) return undefined
    const instance = port.routes === undefined ? undefined : ownership.instanceOn(owner)
    const repeatable = (call: number, instance: string): CallMessage => ({
      service,
      kind: 'repeatableCall',
      call,
      key,
      waitMs,
      message,
      caller: ownership.member,
      owner: instance,
      isRepeat: false
    })
    return await this.#wait(leftMs, signal, {
      begin: (call, settle) =>
        remote.start(to, instance === undefined ? request(call) : repeatable(call, instance), settle),
      late,
      mayHaveStarted: call => remote.mayHaveArrived(call),
      cancel: call => remote.cancel(call)
    })
  }

  /** Waits for an outcome, a timeout, an abort or `close`. */
  #wait(ms: number, signal: AbortSignal | undefined, wait: Wait): Promise<CallResult | undefined> {
    const { port } = this.#components
    return new Promise((resolve, reject) => {
      const aborted = (definite: boolean): Error =>
        new StoreError('STORE_ABORTED', 'the call was aborted by its signal', { definite, cause: signal?.reason })
      if (this.#closed) return reject(closedError(true))
      if (signal?.aborted === true) return reject(aborted(true))
      const call = port.nextCall()
      const settle = (outcome: CallResult | Error | undefined): void => {
        if (!this.#onClose.delete(call)) return
        cancel()
        unlisten?.()
        this.#remote.end(call)
        if (outcome instanceof Error) reject(outcome)
        else resolve(outcome)
      }
      const onClose = (): void => settle(closedError(!wait.mayHaveStarted(call)))
      const onAbort = (): void => {
        wait.cancel(call)
        settle(aborted(!wait.mayHaveStarted(call)))
      }
      const cancel = port.clock.setTimer(ms, () => settle(wait.late(wait.mayHaveStarted(call))))
      const unlisten = signal === undefined ? undefined : whenAborted(signal, onAbort)
      this.#onClose.add(call, onClose)
      wait.begin(call, settle)
    })
  }

  onResponse(response: CallResponse, from: Address): void {
    this.#remote.onResponse(response, from)
  }

  memberLeft(address: Address): void {
    this.#remote.memberLeft(address)
  }

  close(): void {
    this.#closed = true
    for (const onClose of this.#onClose.all()) onClose()
    this.#remote.close()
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

const closedError = (definite: boolean): StoreError =>
  new StoreError('STORE_CLOSED', 'the service was closed', { definite })
