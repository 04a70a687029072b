/**
 * Carries calls to their owners in other processes. A call waits until its path has room (rule T13). If the path breaks
 * before the response has arrived, the call is repeated on another (rule T11).
 *
 * Owns the calls that await a response, and the timer that reviews their paths.
 */
import type { Address, CancelTimer, LinkEvent } from '../../membership/environment/index.ts'
import { SequenceTable } from '../base/sequence-table.ts'
import { StoreError } from '../base/errors.ts'
import type { ServiceLink } from '../server/node/services/service-link.ts'
import type { ServicePort } from '../server/node/services/service-router.ts'
import {
  type CallMessage,
  type CallResponse,
  type CallResult,
  payloadBytes,
  streamOf
} from '../protocol/service/service-messages.ts'
import { failure } from './call-failure.ts'
import { replyMsOf } from './incoming-calls.ts'

/** The path of a call is tested once the call has waited this long, and reviewed this often. */
const REVIEW_MS = 250

/** The call did not start, and can be made again. */
const NOT_STARTED: CallResult = Object.freeze({ kind: 'elsewhere', owner: null })

interface RemoteCall {
  readonly request: CallMessage
  readonly startedAt: number
  readonly settle: (outcome: CallResult | Error) => void
  /** The path of the latest copy, which may still be waiting for room. */
  link: ServiceLink
  /** True if a connection on that path has failed. */
  isBroken: boolean
  /** True if the call has been on another path before. */
  hasMoved: boolean
  /** The number of copies that have been sent. */
  copies: number
  withdraw: () => void
}

export class RemoteCalls {
  readonly #port: ServicePort
  readonly #calls = new SequenceTable<RemoteCall>()
  readonly #unlisten: () => void
  #cancelReview: CancelTimer | undefined

  constructor(port: ServicePort) {
    this.#port = port
    this.#unlisten = port.onLink(event => this.#onLink(event))
  }

  /** @param settle receives the outcome, and must then call `end` */
  start(to: Address, request: CallMessage, settle: RemoteCall['settle']): void {
    const port = this.#port
    const routes = request.kind === 'repeatableCall' ? port.routes : undefined
    const link = routes?.linkTo(to) ?? port.directLink(to)
    const startedAt = port.clock.now()
    const call: RemoteCall = {
      request,
      startedAt,
      settle,
      link,
      isBroken: false,
      hasMoved: false,
      copies: 0,
      withdraw: () => {}
    }
    this.#calls.add(request.call, call)
    if (routes !== undefined) this.#scheduleReview()
    this.#send(call)
  }

  /** False while no copy of a call has left this process. */
  mayHaveArrived(number: number): boolean {
    return (this.#calls.get(number)?.copies ?? 0) > 0
  }

  /** Asks the owner not to start a call. */
  cancel(number: number): void {
    const { request, link, copies } = this.#calls.get(number)!
    if (copies > 0) link.send({ service: request.service, kind: 'cancel', call: number }, streamOf(number))
  }

  end(number: number): void {
    this.#calls.get(number)?.withdraw()
    this.#calls.delete(number)
  }

  /** Ignores a response that is late, or that comes from a process that the call was not sent to. */
  onResponse(response: CallResponse, from: Address): void {
    const call = this.#calls.get(response.call)
    if (call?.link.address !== from) return
    if (response.kind !== 'untracked') call.settle(response)
    else if (call.copies === 1) call.settle(NOT_STARTED)
    else call.settle(failure(`the link to ${from} broke, and the owner no longer knows whether it ran the call`, false))
  }

  /** Fails the calls to a member that has left. It may have run them, but is unlikely to respond. */
  memberLeft(address: Address): void {
    for (const call of this.#calls.all()) if (call.link.address === address) this.#lose(call, call.copies > 0)
  }

  close(): void {
    this.#unlisten()
    this.#cancelReview?.()
    this.#port.routes?.listeners.delete(this.#reroute)
  }

  #send(call: RemoteCall): void {
    const { clock, pacer } = this.#port
    const { request, startedAt, link, settle } = call
    const stream = streamOf(request.call)
    const untilMs = startedAt + request.waitMs
    const send = (receipt: number): void => {
      const waitMs = Math.max(0, Math.ceil(untilMs - clock.now()))
      try {
        // Connect explicitly. While the transport backs off after a failed connection attempt, it drops messages.
        this.#port.connect(link.relay ?? link.address)
        const copy = call.copies === 0 ? { ...request, waitMs } : { ...request, waitMs, isRepeat: true }
        link.send(copy, stream, receipt)
        call.copies++
      } catch (error) {
        // The message could not be sent, so no part of it has left this process.
        const isInvalid = error instanceof TypeError || error instanceof RangeError
        const definite = call.copies === 0
        settle(
          isInvalid
            ? new StoreError('STORE_INVALID_VALUE', error.message, { cause: error, definite })
            : (error as Error)
        )
      }
    }
    // A call that is sent at the last moment would only end with an unknown outcome. It keeps waiting for its deadline.
    const waitMs = Math.max(0, untilMs - replyMsOf(request.waitMs) - clock.now())
    call.withdraw = pacer.send(link, { stream, bytes: payloadBytes(request), waitMs, send, expired: () => {} })
  }

  #scheduleReview(): void {
    if (this.#cancelReview !== undefined) return
    const { clock, routes } = this.#port
    routes!.listeners.add(this.#reroute)
    this.#cancelReview = clock.setTimer(REVIEW_MS, () => {
      this.#cancelReview = undefined
      for (const { link, startedAt } of this.#calls.all())
        if (clock.now() - startedAt >= REVIEW_MS) routes!.doubt(link.address)
      this.#reroute()
      if (this.#calls.size > 0) this.#scheduleReview()
    })
  }

  /** Moves each call whose owner is now reached on another path. */
  readonly #reroute = (): void => {
    const { routes } = this.#port
    for (const call of this.#calls.all()) {
      const link = call.request.kind === 'repeatableCall' ? routes?.linkTo(call.link.address) : undefined
      if (link === undefined || (link.relay === call.link.relay && !call.isBroken)) continue
      call.withdraw()
      call.link = link
      call.isBroken = false
      call.hasMoved = true
      this.#send(call)
    }
  }

  #onLink({ kind, address }: LinkEvent): void {
    if (kind === 'opened') return
    for (const call of this.#calls.all()) {
      const { link, copies, hasMoved } = call
      if (link.relay === address) call.isBroken = true
      // A failed attempt to connect has delivered nothing.
      else if (link.relay === undefined && link.address === address)
        this.#lose(call, copies > 0 && (kind === 'closed' || hasMoved))
    }
  }

  #lose({ link, settle }: RemoteCall, mayHaveArrived: boolean): void {
    settle(
      mayHaveArrived
        ? failure(`the connection to ${link.address} closed before the owner responded`, false)
        : NOT_STARTED
    )
  }
}
