/**
 * One process's end of the WebSocket transport (transport.ts).
 *
 * All messages that are sent to a peer in one event loop turn share a frame.
 *
 * Owns the listener, the connections (peers.ts), and the timers that check them.
 */
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { ADVICE } from '../../base/advice.ts'
import { bindContext } from '../../environment/async-context.ts'
import type { Address, CancelTimer, Channel, LinkEvent, Remote, Transport } from '../../environment/environment.ts'
import { LogThrottle } from '../../environment/log-throttle.ts'
import { onNextTurn } from '../../environment/system.ts'
import { callGuarded, isPromise } from '../../base/callbacks.ts'
import { TransportError } from '../../base/errors.ts'
import { formatAddress, parseAddress } from '../../environment/address.ts'
import { Authenticator } from '../access/authenticator.ts'
import { isExposedAt } from '../access/options.ts'
import { checkChannel, checkLinkListener, checkReceiver, checkTargets } from '../../environment/call-validation.ts'
import { ExpiryWatch } from '../tls/expiry-watch.ts'
import { setIoTimeout } from '../../environment/io-timeout.ts'
import type { Listener } from './listener.ts'
import { checkLength, decodeMessage, encodeMessage } from '../framing/message-codec.ts'
import { Peers, SWEEPS_PER_SILENCE } from './peers.ts'
import type { TransportTraffic } from './traffic.ts'
import { resolveWebSocketOptions, type WebSocketSettings, type WebSocketTransportOptions } from './options.ts'

/** The slack of a sweep as a fraction of its interval, so that it can be coalesced with another timer. */
const SWEEP_SLACK = 0.1

/** The access control of a WebSocket transport, for the node that runs on it. */
export interface TransportAccess {
  readonly authenticator: Authenticator
  /** Present if the transport listens with TLS. */
  readonly certificates: ExpiryWatch | undefined
  /**
   * True if any peer beyond loopback can connect and do anything. A node also sets it if that holds for its separate
   * HTTP port.
   */
  isExposed: boolean
  /** The number of open connections whose peers have proved no credentials. */
  anonymousConnections(): number
  /** True while a connection to another node has not been proved again since the secrets changed. */
  isRotating(): boolean
}

/** A transport over WebSockets. {@link createWebSocketTransport} creates it. */
export interface WebSocketTransport extends Transport {
  /** Synchronously destroys every socket and stops listening, as if the process had been killed. */
  kill(): void
  /** The messages, frames and bytes sent and received so far. */
  readonly traffic: TransportTraffic
  /**
   * The number of open accepted connections, and the current limit. Both are 0 for a transport that does not listen.
   */
  readonly connections: { readonly open: number; readonly max: number }
  /** @internal */
  readonly access: TransportAccess
}

/** Creates the listener. It is passed in, so that a program that only dials does not load an HTTP server. */
export type CreateListener = (...parameters: ConstructorParameters<typeof Listener>) => Listener

/** Creates a transport that only dials, as clients do. */
export function createDialingTransport(options: Omit<WebSocketTransportOptions, 'listen'>): WebSocketTransport {
  return new WebSocketEndpoint(resolveWebSocketOptions(options))
}

/** The remote address of a socket as `host:port`, or undefined if the socket is closed. */
export function remoteAddressOf(socket: Duplex): string | undefined {
  const { remoteAddress: host, remotePort: port } = socket as Socket
  return host === undefined ? undefined : formatAddress({ host, port: port! })
}

export class WebSocketEndpoint implements WebSocketTransport {
  readonly access: TransportAccess
  readonly #settings: WebSocketSettings
  readonly #createListener: CreateListener | undefined
  readonly #peers: Peers
  readonly #lines: LogThrottle
  readonly #receivers = new Map<Channel, (message: unknown, from: Remote) => unknown>()
  /** By the function that was passed to `onLink`. */
  readonly #listeners = new Map<unknown, (event: LinkEvent) => void>()
  #state: 'new' | 'starting' | 'started' | 'closed' = 'new'
  #address: Address | undefined
  #listener: Listener | undefined
  #cancelSweep: CancelTimer = () => {}

  /** @param createListener required if `settings.listen` is set */
  constructor(settings: WebSocketSettings, createListener?: CreateListener) {
    this.#createListener = createListener
    this.#settings = settings
    this.#lines = new LogThrottle(settings)
    this.#address = settings.listen === undefined ? undefined : settings.advertise
    const authenticator = new Authenticator(settings, settings.access)
    const isExposed = settings.listen !== undefined && isExposedAt(settings.listen.host, settings.access, settings.tls)
    this.access = {
      authenticator,
      certificates: settings.listen && settings.tls && new ExpiryWatch(settings, settings.tls),
      isExposed,
      anonymousConnections: () => this.#peers.anonymousConnections,
      isRotating: () => this.#peers.hasOldProofs
    }
    this.#peers = new Peers(settings, authenticator, {
      address: () => this.#address,
      emit: event => {
        this.#emit(event)
      },
      message: (connection, channel, message) => {
        this.#receive(channel, message, connection.remote(channel))
      }
    })
  }

  get address(): Address | undefined {
    return this.#address
  }

  get traffic(): TransportTraffic {
    const { sent, received } = this.#peers
    return { sent: { ...sent }, received: { ...received } }
  }

  get connections(): WebSocketTransport['connections'] {
    return this.#listener?.connections ?? { open: 0, max: 0 }
  }

  async start(): Promise<void> {
    if (this.#state === 'closed') throw new TransportError('TRANSPORT_CLOSED', 'A closed transport cannot be started')
    if (this.#state !== 'new') return
    this.#state = 'starting'
    try {
      if (this.#settings.listen !== undefined) await this.#listen(this.#settings.listen)
    } catch (error) {
      if (this.#state === 'starting') this.#state = 'new'
      throw error
    }
    this.#state = 'started'
    this.#sweep()
    this.access.authenticator.start()
    this.access.certificates?.start()
    this.#peers.stallClock.start(() => this.#peers.checkStalls())
  }

  /** Periodically pings idle connections, and closes connections that stay silent. */
  #sweep(): void {
    const periodMs = this.#settings.silenceTimeoutMs / SWEEPS_PER_SILENCE
    const slackMs = periodMs * SWEEP_SLACK
    this.#cancelSweep = this.#settings.clock.setTimer(
      periodMs - slackMs,
      () => {
        this.#peers.sweep()
        if (this.#state !== 'closed') this.#sweep()
      },
      slackMs
    )
  }

  async #listen({ host, port }: { readonly host: string; readonly port: number }): Promise<void> {
    const { advertise, clock, frameBytesMax, helloTimeoutMs, connectionsMax, allowedOrigins, onHttpRequest, tls } =
      this.#settings
    const listener = this.#createListener!(
      this.#settings.log,
      (socket, raw, onAdmitted) => {
        this.#peers.accept(socket, { socket: raw, from: remoteAddressOf(raw), onAdmitted })
      },
      {
        host,
        port,
        clock,
        frameBytesMax,
        helloTimeoutMs,
        connectionsMax,
        allowedOrigins,
        ownHost: advertise === undefined ? host : parseAddress(advertise).host,
        onHttpRequest,
        defersContinue: this.#settings.guards.defersContinue,
        tls,
        authenticator: this.access.authenticator,
        otherSockets: () => this.#peers.dialledSockets
      }
    )
    this.#listener = listener
    const listeningPort = await listener.listen()
    this.#address ??= formatAddress({ host, port: listeningPort })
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

  #emit(event: LinkEvent): void {
    for (const listener of [...this.#listeners.values()]) {
      callGuarded(
        () => listener(event),
        error => {
          this.#settings.log.error({ error, event, next: ADVICE.reportBug }, 'a link event listener failed')
        }
      )
    }
  }

  queuedBytes(to: Address): number {
    return this.#peers.queuedBytes(to)
  }

  sinceProgressMs(peer: Address): number {
    return this.#peers.sinceProgressMs(peer)
  }

  dialObstacle(to: Address): string | undefined {
    return this.#peers.dialObstacle(to)
  }

  isBusy(to: Address, channel: Channel, stream: number): boolean {
    return this.#peers.isBusy(to, channel, stream)
  }

  send(to: Address, channel: Channel, message: unknown, stream = 0): void {
    checkChannel(channel)
    if (this.#state !== 'closed') this.#queue(to, channel, this.#encode(message), stream)
  }

  sendToAll(to: readonly Address[], channel: Channel, message: unknown): void {
    checkTargets(to)
    checkChannel(channel)
    if (this.#state === 'closed' || to.length === 0) return
    const bytes = this.#encode(message)
    for (const address of to) this.#queue(address, channel, bytes, 0)
  }

  #encode(message: unknown): Uint8Array {
    const bytes = encodeMessage(message)
    checkLength(bytes, this.#settings.frameBytesMax)
    return bytes
  }

  #queue(to: Address, channel: Channel, bytes: Uint8Array, stream: number): void {
    if (to === this.#address) onNextTurn(() => this.#deliverToSelf(channel, bytes))
    else if (!this.#peers.send(to, channel, bytes, stream)) {
      this.#lines.write(
        'warn',
        { to, queuedBytes: this.queuedBytes(to), next: ADVICE.overloaded },
        'dropped a message: too many bytes are queued for this peer'
      )
    }
  }

  #deliverToSelf(channel: Channel, bytes: Uint8Array): void {
    if (this.#state === 'closed') return
    this.#receive(channel, decodeMessage(bytes), {
      address: this.#address,
      connectionId: 0,
      reply: message => {
        const bytes = encodeMessage(message)
        onNextTurn(() => this.#deliverToSelf(channel, bytes))
      },
      queuedBytes: () => 0
    })
  }

  connect(to: Address): void {
    if (this.#state !== 'closed' && to !== this.#address) this.#peers.connect(to)
  }

  async isAddressTaken(timeoutMs: number): Promise<boolean> {
    const { listen, advertise, clock } = this.#settings
    if (listen === undefined || advertise === undefined || advertise === formatAddress(listen)) return false
    // Dial as a client, because a process refuses a peer that claims its own address.
    const client = new WebSocketEndpoint({ ...this.#settings, listen: undefined })
    try {
      await client.start()
      return await new Promise<boolean>(resolve => {
        const cancel = setIoTimeout(clock, timeoutMs, () => resolve(false))
        client.onLink(({ address }) => {
          if (address !== advertise) return
          cancel()
          resolve(client.#peers.hasReachedTwinOf(this.#peers))
        })
        client.connect(advertise)
      })
    } finally {
      client.kill()
    }
  }

  flushNow(): void {
    this.#peers.flushNow()
  }

  onWork(listener: () => void): void {
    this.#peers.onWork = listener
  }

  expect(from: readonly Address[]): void {
    if (this.#state !== 'closed') this.#peers.expect(from)
  }

  #receive(channel: Channel, message: unknown, from: Remote): void {
    const receiver = this.#state === 'closed' ? undefined : this.#receivers.get(channel)
    if (receiver === undefined) return
    try {
      const result = receiver(message, from)
      if (isPromise(result)) result.then(undefined, (error: unknown) => this.#receiverFailed(error, channel, from))
    } catch (error) {
      this.#receiverFailed(error, channel, from)
    }
  }

  #receiverFailed(error: unknown, channel: Channel, { address, connectionId }: Remote): void {
    const fields = { error, channel, from: address ?? connectionId, next: ADVICE.reportBug }
    this.#lines.write('error', fields, 'a message receiver failed')
  }

  kill(): void {
    this.#markClosed()
    this.#peers.close()
    this.#listener?.destroy()
  }

  async close(): Promise<void> {
    if (!this.#markClosed()) return
    const closed = this.#peers.closeGracefully()
    await this.#listener?.close(closed)
    await closed
  }

  /** @returns false if this transport was already closed */
  #markClosed(): boolean {
    if (this.#state === 'closed') return false
    this.#state = 'closed'
    this.#cancelSweep()
    this.access.authenticator.stop()
    this.access.certificates?.stop()
    this.#peers.stallClock.stop()
    this.#listeners.clear()
    return true
  }
}
