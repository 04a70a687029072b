/**
 * In-process transports, for tests, examples and programs that contain a whole cluster.
 *
 * Messages are encoded and decoded as on a network, so sender and receiver share no objects. Messages and connection
 * attempts take effect in a later event loop turn, in call order.
 *
 * Owns the transports of one hub and the connections between them.
 */
import { bindContext } from '../environment/async-context.ts'
import type { Address, Channel, LinkEvent, Remote, Transport } from '../environment/environment.ts'
import { onNextTurn } from '../environment/system.ts'
import { callGuarded, warningOf } from '../base/callbacks.ts'
import { TransportError } from '../base/errors.ts'
import { isAddress, parseAddress } from '../environment/address.ts'
import { checkChannel, checkLinkListener, checkReceiver, checkTargets } from '../environment/call-validation.ts'
import { decodeMessage, encodeMessage } from './framing/message-codec.ts'

/** A transport of a {@link MemoryHub}. */
export interface MemoryTransport extends Transport {
  /** Closes all connections at once, as if the process had been killed. */
  kill(): void
}

/** An in-process network. {@link createMemoryHub} creates it. */
export interface MemoryHub {
  /**
   * Creates a transport that listens on `address` once it is started. Without an address, creates a client's transport.
   * @throws {TransportError} TRANSPORT_ADDRESS_INVALID
   */
  transport(address?: Address): MemoryTransport
}

/** One side of a connection. */
interface Endpoint {
  readonly id: number
  readonly owner: HubTransport
  readonly peerAddress: Address | undefined
  peer: Endpoint | undefined
  /** Messages that were sent before the connection was open. */
  waiting: { readonly channel: Channel; readonly bytes: Uint8Array }[]
  waitingBytes: number
  state: 'connecting' | 'open' | 'closed'
}

/** Maximum number of bytes that wait for one connection to open. Further messages are dropped. */
const WAITING_BYTES_MAX = 64 * 1024 * 1024

/** Creates a hub of in-process transports that can all reach each other. */
export function createMemoryHub(): MemoryHub {
  const listening = new Map<Address, HubTransport>()
  return {
    transport(address) {
      if (address !== undefined) parseAddress(address)
      return new HubTransport(address, listening)
    }
  }
}

class HubTransport implements MemoryTransport {
  readonly address: Address | undefined
  readonly #listening: Map<Address, HubTransport>
  readonly #receiverFailed = warningOf('a message receiver')
  readonly #listenerFailed = warningOf('a link event listener')
  readonly #receivers = new Map<Channel, (message: unknown, from: Remote) => void>()
  /** By the function that was passed to `onLink`. */
  readonly #listeners = new Map<unknown, (event: LinkEvent) => void>()
  /** Connections to listening peers, open or being opened. */
  readonly #byAddress = new Map<Address, Endpoint>()
  readonly #endpoints = new Set<Endpoint>()
  #state: 'new' | 'started' | 'closed' = 'new'
  #ids = 0

  constructor(address: Address | undefined, listening: Map<Address, HubTransport>) {
    this.address = address
    this.#listening = listening
  }

  async start(): Promise<void> {
    if (this.#state === 'closed') throw new TransportError('TRANSPORT_CLOSED', 'A closed transport cannot be started')
    if (this.#state === 'started') return
    if (this.address !== undefined) {
      if (this.#listening.has(this.address))
        throw new TransportError('TRANSPORT_ADDRESS_IN_USE', `Another transport listens on ${this.address}`)
      this.#listening.set(this.address, this)
    }
    this.#state = 'started'
  }

  receive(channel: Channel, receiver: (message: unknown, from: Remote) => void): void {
    checkReceiver(channel, receiver)
    this.#receivers.set(channel, receiver)
  }

  receives(channel: Channel): boolean {
    return this.#receivers.has(channel)
  }

  onLink(listener: (event: LinkEvent) => void): () => void {
    checkLinkListener(listener)
    this.#listeners.set(listener, bindContext(listener))
    return () => {
      this.#listeners.delete(listener)
    }
  }

  /** Messages always arrive in the order in which they were sent, whatever their stream. */
  send(to: Address, channel: Channel, message: unknown): void {
    this.sendToAll([to], channel, message)
  }

  isBusy(): boolean {
    return false
  }

  sendToAll(to: readonly Address[], channel: Channel, message: unknown): void {
    checkTargets(to)
    checkChannel(channel)
    if (this.#state === 'closed') return
    const bytes = encodeMessage(message)
    for (const address of to) {
      if (address === this.address) this.#sendToSelf(channel, bytes)
      else this.#transmit(this.#byAddress.get(address) ?? this.#dial(address), channel, bytes)
    }
  }

  connect(to: Address): void {
    if (this.#state !== 'closed' && to !== this.address && !this.#byAddress.has(to)) this.#dial(to)
  }

  queuedBytes(to: Address): number {
    return this.#byAddress.get(to)?.waitingBytes ?? 0
  }

  #sendToSelf(channel: Channel, bytes: Uint8Array): void {
    onNextTurn(() => {
      const reply = (message: unknown): void => {
        this.#sendToSelf(channel, encodeMessage(message))
      }
      this.#deliver(channel, bytes, { address: this.address, connectionId: 0, reply, queuedBytes: () => 0 })
    })
  }

  #newEndpoint(peerAddress: Address | undefined): Endpoint {
    const endpoint: Endpoint = {
      id: ++this.#ids,
      owner: this,
      peerAddress,
      peer: undefined,
      waiting: [],
      waitingBytes: 0,
      state: 'connecting'
    }
    this.#endpoints.add(endpoint)
    if (peerAddress !== undefined) this.#byAddress.set(peerAddress, endpoint)
    return endpoint
  }

  #dial(to: Address): Endpoint {
    const endpoint = this.#newEndpoint(to)
    onNextTurn(() => {
      if (endpoint.state !== 'connecting') return
      const target = this.#listening.get(to)
      if (target === undefined) this.#closeEndpoint(endpoint, isAddress(to) ? 'refused' : 'unreachable')
      else target.#accept(endpoint)
    })
    return endpoint
  }

  #accept(dialled: Endpoint): void {
    const { address } = dialled.owner
    const existing = address === undefined ? undefined : this.#byAddress.get(address)
    // If both sides dial at the same time, the first attempt connects both.
    const endpoint = existing?.state === 'connecting' ? existing : this.#newEndpoint(address)
    endpoint.peer = dialled
    dialled.peer = endpoint
    this.#open(endpoint)
    dialled.owner.#open(dialled)
  }

  #open(endpoint: Endpoint): void {
    endpoint.state = 'open'
    const { waiting } = endpoint
    endpoint.waiting = []
    endpoint.waitingBytes = 0
    for (const { channel, bytes } of waiting) this.#transmit(endpoint, channel, bytes)
    this.#emit(endpoint, 'opened')
  }

  #transmit(endpoint: Endpoint, channel: Channel, bytes: Uint8Array): void {
    if (endpoint.state === 'connecting') {
      if (endpoint.waitingBytes + bytes.length > WAITING_BYTES_MAX) return
      endpoint.waiting.push({ channel, bytes })
      endpoint.waitingBytes += bytes.length
    } else if (endpoint.state === 'open') {
      const peer = endpoint.peer!
      onNextTurn(() => {
        if (peer.state === 'open') peer.owner.#deliver(channel, bytes, peer.owner.#remote(peer, channel))
      })
    }
  }

  #remote(endpoint: Endpoint, channel: Channel): Remote {
    return {
      address: endpoint.peerAddress,
      connectionId: endpoint.id,
      reply: message => this.#transmit(endpoint, channel, encodeMessage(message)),
      queuedBytes: () => endpoint.waitingBytes
    }
  }

  #deliver(channel: Channel, bytes: Uint8Array, from: Remote): void {
    if (this.#state === 'closed') return
    callGuarded(() => this.#receivers.get(channel)?.(decodeMessage(bytes), from), this.#receiverFailed)
  }

  #closeEndpoint(endpoint: Endpoint, kind: 'closed' | 'refused' | 'unreachable'): void {
    if (endpoint.state === 'closed') return
    endpoint.state = 'closed'
    this.#endpoints.delete(endpoint)
    if (endpoint.peerAddress !== undefined && this.#byAddress.get(endpoint.peerAddress) === endpoint)
      this.#byAddress.delete(endpoint.peerAddress)
    this.#emit(endpoint, kind)
  }

  #emit(endpoint: Endpoint, kind: LinkEvent['kind']): void {
    const event: LinkEvent =
      endpoint.peerAddress === undefined
        ? { kind, address: `client#${endpoint.id}`, connectionId: endpoint.id }
        : { kind, address: endpoint.peerAddress }
    for (const listener of [...this.#listeners.values()]) callGuarded(() => listener(event), this.#listenerFailed)
  }

  kill(): void {
    if (this.#state === 'closed') return
    const listened = this.#state === 'started' && this.address !== undefined
    this.#state = 'closed'
    if (listened) this.#listening.delete(this.address!)
    this.#listeners.clear()
    for (const endpoint of this.#endpoints) {
      endpoint.state = 'closed'
      const { peer } = endpoint
      if (peer !== undefined) onNextTurn(() => peer.owner.#closeEndpoint(peer, 'closed'))
    }
    this.#endpoints.clear()
    this.#byAddress.clear()
  }

  async close(): Promise<void> {
    this.kill()
  }
}
