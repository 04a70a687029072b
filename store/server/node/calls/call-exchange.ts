/**
 * Exchanges two-phase calls and their responses with other nodes, in one block per peer and turn (call-block.ts).
 *
 * A call ends exactly once: with its response, with NOT_READY if it or its response was lost, or with NOT_LEADER when
 * its peer is silent, refuses a probe, loses the connection or leaves the cluster. Nothing is resent here, and a
 * response that matches no open call is ignored. Responses are addressed to a node and not to a connection, so they can
 * reach the caller's next process. Each process therefore numbers its calls from a random start.
 *
 * A slow call is followed by probes in its stream. A probe is a `resolve` without an attempt, and has the number after
 * that of its call. The peer's exchange responds whether it is serving the call. All responses share a stream, so "no"
 * proves a loss. In a "yes", `seq` is the time in milliseconds for which the attempt's prepares have made no progress
 * at the peer.
 *
 * A peer's silence does not include the time in which this process was paused.
 *
 * Owns the open calls to other nodes, and one timer for all of them.
 */
import { ShortMap } from '../../../base/short-map.ts'
import { SequenceTable } from '../../../base/sequence-table.ts'
import {
  type Address,
  CHANNELS,
  type Environment,
  IoTimer,
  type LinkEvent,
  type LinkProgress,
  RENEWAL_STREAM,
  TurnEndTask
} from '../../../../membership/environment/index.ts'
import type { PrepareProgress } from '../../partitions/prepare-progress.ts'
import { stepsBytes } from '../../../protocol/client-messages.ts'
import { NO_CLUSTER } from '../../../protocol/cluster/cluster-number.ts'
import { LEVELS } from '../../../protocol/cluster/levels.ts'
import type { ReplicaResponse } from '../../replication/protocol/effects.ts'
import { CALL_BLOCK_BYTES, type CallBlock, CallBlockWriter, type PartitionCall } from './call-block.ts'
import type { Responder } from './responder.ts'

/** The interval at which a call is reviewed, and the delay before its first probe. */
const REVIEW_MS = 500
/** Calls that are due this soon are reviewed early, so that their probes share a block. */
const REVIEW_SLACK_MS = 100

const PROBE = Object.freeze({ kind: 'resolve', attempt: '', participant: 0, seq: 0 } as const)
const SERVING = Object.freeze({ kind: 'resolved', aborted: false } as const)
const NOT_SERVING = Object.freeze({ kind: 'done', seq: 0 } as const)

export interface CallExchangeComponents {
  readonly environment: Pick<Environment, 'clock' | 'random'> & {
    readonly transport: Pick<Environment['transport'], 'send' | 'connect' | 'onLink'>
  }
  readonly responder: Pick<Responder, 'cluster' | 'error'>
  readonly links: LinkProgress
  readonly prepares: PrepareProgress
  /** Called while a peer has not responded to a call, nor to the probe that followed it. */
  readonly onQuiet?: (peer: Address) => void
  /** Handles a valid call from a member, and calls `respond` at most once. */
  readonly serve: (call: PartitionCall, respond: (response: ReplicaResponse) => void, from: Address) => void
}

interface OpenCall {
  readonly number: number
  readonly to: Address
  readonly partition: number
  /** The attempt, if the call is a prepare. */
  readonly prepares: string | undefined
  readonly stream: number
  readonly timeoutMs: number
  readonly sentAt: number
  probedAt: number
  /** When the call last gave a reason to keep waiting. */
  aliveAt: number
  /** The time without progress that the peer last reported. */
  idleMs: number
  /** When the next review is due. */
  dueAt: number
  /** `hasResponded` is false if this node gave up, and created the error itself. */
  readonly then: (response: ReplicaResponse, hasResponded: boolean) => void
}

const newTable = (): SequenceTable<string> => new SequenceTable()

export class CallExchange {
  readonly #components: CallExchangeComponents
  /** By call number. */
  #open = new SequenceTable<OpenCall>()
  /** The blocks of this turn. Invariant: a flush is scheduled while there is one. */
  readonly #blocks = new ShortMap<Address, CallBlockWriter>()
  readonly #flushTask: TurnEndTask
  /** By caller and number, the attempts of the calls that this node is serving. */
  readonly #serving = new Map<Address, SequenceTable<string>>()
  #members: ReadonlySet<Address> = new Set()
  #level = LEVELS.min
  #lastNumber: number | undefined
  /** Invariant: no open call is due before it fires. */
  readonly #timer: IoTimer
  #unlisten: (() => void) | undefined
  #isStopped = false

  constructor(components: CallExchangeComponents) {
    this.#components = components
    this.#flushTask = new TurnEndTask(components.environment.clock, 'messages', () => this.#flush())
    this.#timer = new IoTimer(components.environment.clock, now => this.#review(now))
    components.prepares.addSource(report => {
      for (const call of this.#open.all()) if (call.prepares !== undefined) report(call.prepares, this.#idleMs(call))
    })
  }

  changeView(members: ReadonlySet<Address>, level: number): void {
    this.#members = members
    this.#level = level
    for (const address of this.#serving.keys()) if (!members.has(address)) this.#serving.delete(address)
    this.#giveUp(({ to }) => !members.has(to), 'the leader has left the cluster')
  }

  /**
   * Calls `then` once, but not before this method has returned.
   * @param timeoutMs how long the peer may be silent
   */
  call(to: Address, call: PartitionCall, timeoutMs: number, then: OpenCall['then']): void {
    if (this.#isStopped) return
    const { clock, random, transport } = this.#components.environment
    this.#unlisten ??= transport.onLink(event => this.#onLink(event))
    const number = (this.#lastNumber = (this.#lastNumber ?? Math.floor(random.next() * 2 ** 52)) + 2)
    const { partition, message } = call
    // A large part gets a stream of its own, so that it delays no other call.
    const stream = message.kind === 'prepare' && stepsBytes(message.steps) >= CALL_BLOCK_BYTES ? number : 0
    const now = clock.now()
    const dueAt = now + Math.min(timeoutMs, REVIEW_MS)
    const open: OpenCall = {
      number,
      to,
      partition,
      prepares: message.kind === 'prepare' ? message.attempt : undefined,
      stream,
      timeoutMs,
      sentAt: now,
      probedAt: now,
      aliveAt: now,
      idleMs: 0,
      dueAt,
      then
    }
    this.#open.add(number, open)
    this.#timer.fireBy(dueAt)
    // Connect explicitly. While the transport backs off after a failed connection attempt, it drops messages.
    transport.connect(to)
    this.#sendCall(to, number, call, stream)
  }

  #idleMs(call: OpenCall): number {
    const now = this.#components.environment.clock.now()
    const aliveAt = Math.max(call.aliveAt, this.#components.links.aliveAt(now, call.to))
    return Math.max(call.idleMs, this.#timer.elapsedMs(aliveAt))
  }

  #sendCall(to: Address, number: number, call: PartitionCall, stream: number): void {
    if (stream === 0) return this.#blockFor(to).addCall(number, call)
    const block = new CallBlockWriter(this.#level)
    block.addCall(number, call)
    this.#send(to, block, stream)
  }

  receive({ cluster, items }: CallBlock, from: Address): void {
    const { environment, links, responder } = this.#components
    // A node of another cluster may have taken over a member's address. One without a cluster can only refuse calls.
    const isForeign = cluster !== responder.cluster && cluster !== NO_CLUSTER
    if (!isForeign && this.#members.has(from) && items.some(({ kind }) => kind === 'response'))
      links.responded(environment.clock.now(), from)
    for (const item of items) {
      const { number } = item
      if (item.kind === 'response') {
        const open = this.#open.get(number)
        if (open === undefined && !isForeign) this.#onProbeResponse(number - 1, from, item.response)
        if (open?.to !== from) continue
        this.#open.delete(number)
        if (isForeign) open.then(responder.error('NOT_LEADER', `the node at ${from} is in another cluster`), false)
        else open.then(item.response, true)
        continue
      }
      const respond = (response: ReplicaResponse): void => this.#blockFor(from).addResponse(number, response)
      // With a hung disk this node never learns of a joiner, so the error must send the caller to another replica.
      if (cluster !== responder.cluster || !this.#members.has(from))
        respond(responder.error('NOT_OWNER', 'this node does not know the caller as a member of its cluster'))
      else if (item.kind === 'invalid') respond(responder.error('STORE_INVALID_MESSAGE', item.problem))
      else this.#serve(number, from, item.call, respond)
    }
  }

  #serve(number: number, from: Address, call: PartitionCall, respond: (response: ReplicaResponse) => void): void {
    const serving = this.#serving.getOrInsertComputed(from, newTable)
    const { kind, attempt } = call.message
    if (kind === PROBE.kind && attempt === PROBE.attempt) {
      const served = serving.get(number - 1)
      if (served === undefined) return respond(NOT_SERVING)
      return respond({ ...SERVING, seq: Math.floor(this.#components.prepares.idleMs(served)) })
    }
    serving.add(number, attempt)
    const end = (response: ReplicaResponse): void => {
      serving.delete(number)
      respond(response)
    }
    this.#components.serve(call, end, from)
  }

  #onProbeResponse(number: number, from: Address, response: ReplicaResponse): void {
    const { environment, responder } = this.#components
    const open = this.#open.get(number)
    if (open?.to !== from) return
    if (response.kind === SERVING.kind) {
      open.aliveAt = environment.clock.now()
      open.idleMs = response.seq
      return
    }
    this.#open.delete(number)
    // A peer that does not know this node as a member responds to every probe with an error.
    const error =
      response.kind === NOT_SERVING.kind
        ? responder.error('NOT_READY', 'the call or its response was lost', false)
        : responder.error('NOT_LEADER', 'the leader refuses the calls of this node', false)
    open.then(error, false)
  }

  /** Ends the calls to a peer that is known to be silent. */
  abandon(peer: Address): void {
    this.#giveUp(({ to }) => to === peer, 'the leader does not respond')
  }

  /** Drops the open calls, and makes no further ones. Responses are still sent. */
  stop(): void {
    this.#isStopped = true
    this.#unlisten?.()
    this.#timer.cancel()
    this.#open = new SequenceTable()
  }

  #blockFor(to: Address): CallBlockWriter {
    const open = this.#blocks.get(to)
    if (open?.isFull === false) return open
    this.#flushTask.schedule()
    const block = new CallBlockWriter(this.#level)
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

  #review(now: number): void {
    const behindData = new Map<Address, number>()
    for (const call of this.#open.all()) {
      if (call.dueAt > now + REVIEW_SLACK_MS) continue
      this.#probeIfDue(now, call)
      if (call.stream !== 0) behindData.set(call.to, call.partition)
      call.dueAt = Math.min(now + REVIEW_MS, call.aliveAt + call.timeoutMs + this.#timer.pausedMs(call.aliveAt))
    }
    // If the transport reports no progress, a probe that belongs to no call and overtakes the data is the sign of life.
    if (!this.#components.links.isReported)
      for (const [to, partition] of behindData) this.#sendCall(to, 0, { partition, message: PROBE }, RENEWAL_STREAM)
    this.#giveUp(({ dueAt }) => dueAt <= now, 'the leader does not respond')
    let next = Infinity
    for (const { dueAt } of this.#open.all()) next = Math.min(next, dueAt)
    this.#timer.fireBy(next)
  }

  #probeIfDue(now: number, call: OpenCall): void {
    const { number, to, partition, sentAt, probedAt } = call
    call.aliveAt = Math.max(call.aliveAt, this.#components.links.aliveAt(now, to))
    const silentMs = this.#timer.elapsedMs(call.aliveAt)
    if (silentMs >= 2 * (REVIEW_MS - REVIEW_SLACK_MS)) this.#components.onQuiet?.(to)
    // While the peer shows signs of life, the pauses double, so that the probes of many calls cannot fill a thin link.
    if (silentMs < REVIEW_MS && now - probedAt < probedAt - sentAt) return
    call.probedAt = now
    this.#sendCall(to, number + 1, { partition, message: PROBE }, call.stream)
  }

  #onLink({ kind, address }: LinkEvent): void {
    if (kind !== 'opened') this.#giveUp(({ to }) => to === address, 'the connection to the leader has failed')
  }

  #giveUp(isAffected: (call: OpenCall) => boolean, message: string): void {
    for (const call of this.#open.filter(isAffected))
      if (this.#open.delete(call.number)) call.then(this.#components.responder.error('NOT_LEADER', message), false)
  }
}
