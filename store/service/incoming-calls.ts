/**
 * The owner's side of calls. A call runs if this process serves its partition, waits if it is about to, and is
 * redirected otherwise.
 *
 * Owns the calls that are running or waiting in this process, and their timers.
 */
import { plainCount } from '../../membership/base/index.ts'
import type { Address, Remote } from '../../membership/environment/index.ts'
import type { ServicePort } from '../node/service-router.ts'
import { SERVICE_LIMITS } from '../protocol/service-limits.ts'
import {
  type CallMessage,
  type CallObstacle,
  type CallResult,
  encodeServiceMessage
} from '../protocol/service-messages.ts'
import type { Activation } from './activation.ts'
import { failure } from './call-failure.ts'
import { CallPacer } from './call-pacer.ts'
import type { Ownership } from './ownership.ts'

interface IncomingCallsComponents {
  readonly port: ServicePort
  readonly service: string
  /** False if the service has no `call` function. */
  readonly hasHandler: boolean
  readonly ownership: Pick<Ownership, 'self' | 'expects' | 'ownerOf'>
  /** Returns the partition's activation if calls may start in it. */
  readonly serving: (partition: number) => Pick<Activation<unknown>, 'call'> | undefined
  /** Explains why this process does not serve a partition that it expects. */
  readonly obstacleOf: (partition: number) => CallObstacle
}

/**
 * A call stops waiting for its partition this fraction of its time early, but at most `REPLY_MS_MAX`. The caller then
 * learns before its deadline that the call did not run, and why.
 */
const REPLY_FRACTION = 0.1
const REPLY_MS_MAX = 500

export const replyMsOf = (waitMs: number): number => Math.min(waitMs * REPLY_FRACTION, REPLY_MS_MAX)

/** @param from undefined for a call from this process */
const callName = (from: Address | undefined, call: number): string => `${from ?? ''}/${call}`

export class IncomingCalls {
  readonly pacer: CallPacer
  readonly #components: IncomingCallsComponents
  /** Calls that wait until this process either serves their partition or no longer expects to. */
  readonly #waiting = new Set<{ readonly partition: number; readonly wake: () => void }>()
  /** The calls that are running or waiting, by `callName`. */
  readonly #inFlight = new Map<string, { readonly from: Address | undefined; isCancelled: boolean }>()
  readonly #unlisten: () => void

  constructor(components: IncomingCallsComponents) {
    this.#components = components
    this.pacer = new CallPacer(components.port.clock, () => this.#inFlight.size > SERVICE_LIMITS.callsMax / 2)
    this.#unlisten = components.port.onLink(({ kind, address }) => {
      if (kind !== 'closed') return
      for (const call of this.#inFlight.values()) if (call.from === address) call.isCancelled = true
    })
  }

  /** Handles a call from another process, and sends the response. */
  receive(partition: number, message: CallMessage, remote: Remote): void {
    const { port, service } = this.#components
    this.handle(partition, message, remote.address)
      .then(result => {
        respond(message, result, remote)
      })
      .catch((error: unknown) => {
        port.log.error({ error }, `could not respond to a call of the service '${service}'`)
      })
  }

  /** @param from undefined for a call from this process */
  async handle(
    partition: number,
    { call, key, message, waitMs }: CallMessage,
    from: Address | undefined
  ): Promise<CallResult> {
    const { port, service, hasHandler, ownership, serving, obstacleOf } = this.#components
    if (!hasHandler) return failure(`the service '${service}' has no function 'call'`, true)
    const { callsMax } = SERVICE_LIMITS
    if (this.#inFlight.size >= callsMax)
      return failure(
        `the owner already has ${plainCount(callsMax, 'call')} of the service '${service}' in flight`,
        true
      )
    const entry = { from, isCancelled: false }
    const isCancelled = (): boolean => entry.isCancelled
    this.#inFlight.set(callName(from, call), entry)
    const untilMs = port.clock.now() + waitMs
    try {
      const hasTimedOut = await this.#awaitOwnership(partition, waitMs - replyMsOf(waitMs))
      if (hasTimedOut && this.#mustWait(partition))
        return { kind: 'elsewhere', owner: null, obstacle: obstacleOf(partition) }
      this.pacer.advance()
      const result = isCancelled() ? undefined : await serving(partition)?.call({ key, message, untilMs, isCancelled })
      if (result !== undefined) return result
      const owner = ownership.ownerOf(partition) ?? null
      return { kind: 'elsewhere', owner: owner === ownership.self ? null : owner }
    } finally {
      this.#inFlight.delete(callName(from, call))
    }
  }

  /** Keeps a call from starting, unless it has started already. */
  cancel(from: Address | undefined, number: number): void {
    const call = this.#inFlight.get(callName(from, number))
    if (call !== undefined) call.isCancelled = true
  }

  /** Resumes the calls that no longer have to wait. Call it when ownership changes. */
  wake(): void {
    for (const waiting of this.#waiting) if (!this.#mustWait(waiting.partition)) waiting.wake()
  }

  /** Resumes the calls of a partition that has been acquired. */
  wakePartition(partition: number): void {
    for (const waiting of this.#waiting) if (waiting.partition === partition) waiting.wake()
  }

  close(): void {
    this.#unlisten()
  }

  #mustWait(partition: number): boolean {
    const { serving, ownership } = this.#components
    return serving(partition) === undefined && ownership.expects(partition)
  }

  /** Waits until this process serves the partition or no longer expects to. Resolves with true if `ms` pass first. */
  async #awaitOwnership(partition: number, ms: number): Promise<boolean> {
    if (!this.#mustWait(partition)) return false
    return await new Promise(resolve => {
      const finish = (hasTimedOut: boolean): void => {
        this.#waiting.delete(waiting)
        cancel()
        resolve(hasTimedOut)
      }
      const waiting = { partition, wake: () => finish(false) }
      const cancel = this.#components.port.clock.setTimer(ms, () => finish(true))
      this.#waiting.add(waiting)
    })
  }
}

function respond({ service, call }: CallMessage, result: CallResult, remote: Remote): void {
  try {
    remote.reply(encodeServiceMessage({ service, call, ...result }), call)
  } catch (error) {
    if (!(error instanceof RangeError)) throw error
    remote.reply(
      encodeServiceMessage({ service, call, ...failure(`the answer cannot be sent: ${error.message}`, false) }),
      call
    )
  }
}
