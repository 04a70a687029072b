/**
 * Exchanges two-phase calls and their responses with other nodes, in one block per peer and turn (call-block.ts).
 *
 * A call ends exactly once: with its response, or with NOT_LEADER when it times out, its connection fails, or its peer
 * leaves the cluster. Nothing is resent here, and a response that matches no open call is ignored. Responses are
 * addressed to a node and not to a connection, so they can reach the caller's next process. Each process therefore
 * numbers its calls from a random start.
 *
 * Owns the open calls to other nodes, and one timer for all of them.
 */
import {
  type Address,
  type CancelTimer,
  CHANNELS,
  type Environment,
  inMicrotask,
  type LinkEvent
} from '../../membership/environment/index.ts'
import { stepsBytes } from '../protocol/client-messages.ts'
import { NO_CLUSTER } from '../protocol/cluster-number.ts'
import type { ReplicaResponse } from '../replication/protocol/effects.ts'
import { CALL_BLOCK_BYTES, type CallBlock, CallBlockWriter, type PartitionCall } from './call-block.ts'
import type { Responder } from './responder.ts'

export interface CallExchangeComponents {
  readonly environment: Pick<Environment, 'clock' | 'random'> & {
    readonly transport: Pick<Environment['transport'], 'send' | 'connect' | 'onLink'>
  }
  readonly responder: Pick<Responder, 'cluster' | 'error'>
  /** Handles a valid call from a member, and calls `respond` at most once. */
  readonly serve: (call: PartitionCall, respond: (response: ReplicaResponse) => void) => void
}

interface OpenCall {
  readonly to: Address
  readonly dueAt: number
  /** `hasResponded` is false if this node gave up, and created the error itself. */
  readonly then: (response: ReplicaResponse, hasResponded: boolean) => void
}

export class CallExchange {
  readonly #components: CallExchangeComponents
  /** By call number. */
  readonly #open = new Map<number, OpenCall>()
  /** The blocks of this turn. Invariant: a flush is scheduled while there is one. */
  readonly #blocks = new Map<Address, CallBlockWriter>()
  #members: ReadonlySet<Address> = new Set()
  #lastNumber: number | undefined
  /** Invariant: no open call is due before `#timerAt`. */
  #timerAt = Infinity
  #cancelTimer: CancelTimer | undefined
  #unlisten: (() => void) | undefined
  #isStopped = false

  constructor(components: CallExchangeComponents) {
    this.#components = components
  }

  changeView(members: ReadonlySet<Address>): void {
    this.#members = members
    this.#giveUp(({ to }) => !members.has(to), 'the leader has left the cluster')
  }

  /** Calls `then` once, but not before this method has returned. */
  call(to: Address, call: PartitionCall, timeoutMs: number, then: OpenCall['then']): void {
    if (this.#isStopped) return
    const { clock, random, transport } = this.#components.environment
    this.#unlisten ??= transport.onLink(event => this.#onLink(event))
    const number = (this.#lastNumber = (this.#lastNumber ?? Math.floor(random.next() * 2 ** 52)) + 1)
    const dueAt = clock.now() + timeoutMs
    this.#open.set(number, { to, dueAt, then })
    if (dueAt < this.#timerAt) this.#setTimer(dueAt)
    // Connect explicitly. While the transport backs off after a failed connection attempt, it drops messages.
    transport.connect(to)
    const { message } = call
    if (message.kind === 'prepare' && stepsBytes(message.steps) >= CALL_BLOCK_BYTES) {
      // A large part gets a stream of its own, so that it delays no other call.
      const block = new CallBlockWriter()
      block.addCall(number, call)
      this.#send(to, block, number)
    } else this.#blockFor(to).addCall(number, call)
  }

  receive({ cluster, items }: CallBlock, from: Address): void {
    const { responder, serve } = this.#components
    // A node of another cluster may have taken over a member's address. One without a cluster can only refuse calls.
    const isForeign = cluster !== responder.cluster && cluster !== NO_CLUSTER
    for (const item of items) {
      const { number } = item
      if (item.kind === 'response') {
        const open = this.#open.get(number)
        if (open?.to !== from) continue
        this.#open.delete(number)
        if (isForeign) open.then(responder.error('NOT_LEADER', `the node at ${from} is in another cluster`), false)
        else open.then(item.response, true)
        continue
      }
      const respond = (response: ReplicaResponse): void => this.#blockFor(from).addResponse(number, response)
      if (cluster !== responder.cluster || !this.#members.has(from))
        respond(responder.error('NOT_READY', 'this node does not know the caller as a member of its cluster'))
      else if (item.kind === 'invalid') respond(responder.error('STORE_INVALID_MESSAGE', item.problem))
      else serve(item.call, respond)
    }
  }

  /** Drops the open calls, and makes no further ones. Responses are still sent. */
  stop(): void {
    this.#isStopped = true
    this.#unlisten?.()
    this.#cancelTimer?.()
    this.#open.clear()
  }

  #blockFor(to: Address): CallBlockWriter {
    const open = this.#blocks.get(to)
    if (open?.isFull === false) return open
    if (this.#blocks.size === 0) inMicrotask(() => this.#flush())
    const block = new CallBlockWriter()
    this.#blocks.set(to, block)
    if (open !== undefined) this.#send(to, open)
    return block
  }

  #flush(): void {
    for (const [to, block] of this.#blocks) {
      this.#blocks.delete(to)
      this.#send(to, block)
    }
  }

  #send(to: Address, block: CallBlockWriter, stream = 0): void {
    const { environment, responder } = this.#components
    environment.transport.send(to, CHANNELS.client, block.build(responder.cluster), stream)
  }

  #setTimer(at: number): void {
    const { clock } = this.#components.environment
    this.#cancelTimer?.()
    this.#timerAt = at
    this.#cancelTimer =
      at === Infinity ? undefined : clock.setTimer(Math.max(0, at - clock.now()), () => this.#expire())
  }

  #expire(): void {
    // A timer may fire a fraction of a millisecond early.
    const now = Math.max(this.#timerAt, this.#components.environment.clock.now())
    this.#giveUp(({ dueAt }) => dueAt <= now, 'the leader does not respond')
    let next = Infinity
    for (const { dueAt } of this.#open.values()) next = Math.min(next, dueAt)
    this.#setTimer(next)
  }

  #onLink({ kind, address }: LinkEvent): void {
    if (kind !== 'opened') this.#giveUp(({ to }) => to === address, 'the connection to the leader has failed')
  }

  #giveUp(isAffected: (call: OpenCall) => boolean, message: string): void {
    for (const [number, call] of [...this.#open])
      if (isAffected(call) && this.#open.delete(number))
        call.then(this.#components.responder.error('NOT_LEADER', message), false)
  }
}
