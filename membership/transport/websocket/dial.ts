/**
 * One connection attempt: opens a TCP connection, and then a WebSocket on it.
 *
 * Members dial a crashed process repeatedly until it is removed. Opening the TCP connection first makes a refused
 * attempt cost a third as much, since no WebSocket request is prepared.
 *
 * The operating system retransmits a lost SYN only after 1, 3 and 7 s, which is slow after a network outage. So while
 * there is no response, a second socket retries at short intervals, and the first socket to connect is used. The
 * original socket is kept, because the round trip may take longer than the interval. No retry starts while the host
 * name is being looked up, since no SYN has been sent yet.
 *
 * Owns the TCP sockets until there is a WebSocket, and the timeout until its handshake completes.
 */
import { isIP, type LookupFunction, Socket } from 'node:net'
import { checkServerIdentity, type ConnectionOptions, connect as connectTls, type TLSSocket } from 'node:tls'
import { WebSocket } from '#ws'
import type { Address, Clock } from '../../environment/environment.ts'
import { formatAddress, parseAddress, withoutZone } from '../../environment/address.ts'
import { peerLookups, sharedLookup } from '../../environment/host-lookups.ts'
import { onNextTurn } from '../../environment/system.ts'
import { messageOf } from '../../base/callbacks.ts'
import { CANNOT_DIAL, HTTP_REFUSAL } from './dial-failure.ts'
import { type DialRole, ROLE_HEADER, TRANSPORT_PATH } from './upgrade-request.ts'
import type { TransportTls } from '../tls/options.ts'
import { setIoTimeout } from '../../environment/io-timeout.ts'
import { WEBSOCKET_LIMITS } from './limits.ts'

/** Maximum number of characters that are read from the body of an HTTP refusal. */
const REASON_LENGTH_MAX = 500

const SLOW_DNS = 'has a host name whose DNS lookup has not finished'

export interface DialOptions {
  readonly clock: Clock
  /** The timeout for the TCP connection. */
  readonly connectTimeoutMs: number
  /** The timeout for the TLS and WebSocket handshakes. */
  readonly handshakeTimeoutMs: number
  /** Interval between retries of the TCP connection. */
  readonly retryMs: number
  readonly role: DialRole
  readonly frameBytesMax: number
  /** Returns the TLS options for the next connection. */
  readonly tls: (() => TransportTls) | undefined
}

export interface DialEvents {
  /** The TCP connection is open, and the WebSocket is about to start its handshake. */
  connected(socket: WebSocket): void
  /** The attempt failed before there was a WebSocket. Called at most once, and never before `dial` has returned. */
  failed(error: NodeJS.ErrnoException): void
}

/**
 * Starts an attempt.
 * @returns a function that aborts the attempt and calls `failed`, unless it has already connected
 */
export function dial(to: Address, options: DialOptions, events: DialEvents): () => void {
  const { clock, connectTimeoutMs, retryMs } = options
  const target = parseAddress(to)
  let isSettled = false
  let retrySocket: Socket | undefined
  let pendingLookups = 0
  let hasAddress = isIP(target.host) !== 0
  const lookup: LookupFunction = (host, wanted, callback) => {
    pendingLookups++
    sharedLookup(host, wanted, (error, address, family) => {
      pendingLookups--
      hasAddress ||= error === null
      callback(error === null ? null : lookupFailure(error), address, family)
    })
  }
  const end = (winner?: Socket): void => {
    isSettled = true
    cancelTimeout()
    cancelRetry()
    for (const socket of [first, retrySocket]) if (socket !== winner) socket?.destroy()
  }
  const fail = (error: Error): void => {
    if (isSettled) return
    end()
    events.failed(error)
  }
  const openSocket = (onError: (error: NodeJS.ErrnoException) => void): Socket => {
    const tcp = new Socket()
    tcp.once('error', onError)
    tcp.once('connect', () => {
      if (isSettled) return
      tcp.off('error', onError)
      end(tcp)
      let socket: WebSocket
      try {
        socket = upgrade(to, tcp, options)
      } catch (cause) {
        // A half-built TLS socket starts to read in the next tick, and has no listener for the error of a closed socket.
        onNextTurn(() => tcp.destroy())
        return events.failed(cannotDial(cause))
      }
      events.connected(socket)
    })
    try {
      return tcp.connect({ ...target, lookup })
    } catch (cause) {
      return tcp.destroy(cannotDial(cause))
    }
  }
  const first = openSocket(fail)
  const retry = (): void => {
    cancelRetry = setIoTimeout(clock, retryMs, retry)
    if (pendingLookups > 0) return
    retrySocket?.destroy()
    // The first socket reports any error other than a refusal.
    retrySocket = openSocket(error => {
      if (error.code === 'ECONNREFUSED') fail(error)
    })
  }
  let cancelRetry = setIoTimeout(clock, retryMs, retry)
  const cancelTimeout = setIoTimeout(clock, connectTimeoutMs, () => {
    first.destroy(
      hasAddress
        ? new Error(`not connected within ${connectTimeoutMs} ms`)
        : withReason(`${SLOW_DNS} within ${connectTimeoutMs} ms`)
    )
  })
  return () => {
    first.destroy(new Error('the connection attempt was aborted'))
  }
}

/** What holds up an attempt that has no TCP connection yet, if that is known. */
export const dialObstacle = (to: Address): string | undefined =>
  peerLookups.isSlow(parseAddress(to).host) ? SLOW_DNS : undefined

/** An error whose message becomes the `reason` of the link event. */
const withReason = (reason: string, cause?: unknown): Error =>
  Object.assign(new Error(reason, { cause }), { code: CANNOT_DIAL })

const cannotDial = (cause: unknown): Error => withReason(`cannot be dialled: ${messageOf(cause)}`, cause)

function lookupFailure(error: NodeJS.ErrnoException): Error {
  if (error.code === 'ENOTFOUND') return withReason('has a host name that does not resolve in DNS', error)
  return withReason(`has a host name whose DNS lookup failed: ${messageOf(error)}`, error)
}

/**
 * The address for the URL and the `Host` header. A URL cannot hold every address that works, such as `[::1%lo]:7000` or
 * `web.1:7000`. The IP address of the peer then takes its place.
 */
function authorityOf(to: Address, { remoteAddress, remotePort }: Socket): string {
  return URL.canParse(`ws://${to}`) ? to : formatAddress({ host: withoutZone(remoteAddress!), port: remotePort! })
}

/** Starts the TLS handshake. An error from the user's `checkServerIdentity` rejects the certificate. */
function secure(to: Address, socket: Socket, given: ConnectionOptions): TLSSocket {
  const host = withoutZone(parseAddress(to).host)
  const { checkServerIdentity: check = checkServerIdentity } = given
  return connectTls({
    servername: isIP(host) === 0 ? host : '',
    ...given,
    socket,
    host,
    checkServerIdentity(name, certificate) {
      try {
        return check(name, certificate)
      } catch (cause) {
        return cannotDial(cause)
      }
    }
  })
}

/**
 * Starts the handshakes on a connected socket: for TLS, if it is used, and for the WebSocket.
 * @throws if the TLS options cannot be read or used
 */
function upgrade(
  to: Address,
  tcp: Socket,
  { clock, handshakeTimeoutMs, role, frameBytesMax, tls }: DialOptions
): WebSocket {
  // The socket has no other error handler until the request takes it over.
  tcp.on('error', () => {})
  const url = `${tls === undefined ? 'ws' : 'wss'}://${authorityOf(to, tcp)}${TRANSPORT_PATH}`
  const stream = tls === undefined ? tcp : secure(to, tcp, tls())
  const socket = new WebSocket(url, {
    createConnection: () => stream,
    headers: { [ROLE_HEADER]: role },
    maxPayload: frameBytesMax,
    perMessageDeflate: false,
    skipUTF8Validation: true,
    ...WEBSOCKET_LIMITS,
    // Masks protect proxies from misleading data that browsers send. Between servers they only cost CPU.
    generateMask: mask => {
      mask.fill(0)
    }
  })
  socket.once('unexpected-response', (_request, response) => {
    let reason = ''
    response.setEncoding('utf8').on('data', (text: string) => {
      if (reason.length < REASON_LENGTH_MAX) reason += text
    })
    response.once('close', () => {
      const text = reason.slice(0, REASON_LENGTH_MAX).trim().split('\n', 1)[0]!
      const error = new Error(
        `refused the connection with HTTP status ${response.statusCode}${text === '' ? '' : `: ${text}`}`
      )
      socket.emit('error', Object.assign(error, { code: HTTP_REFUSAL }))
      socket.terminate()
    })
  })
  // One timeout covers both handshakes, because socket and request timeouts miss a peer that accepts the connection but
  // never starts TLS.
  const cancelTimeout = setIoTimeout(clock, handshakeTimeoutMs, () => {
    tcp.destroy(new Error(`the WebSocket handshake did not complete within ${handshakeTimeoutMs} ms`))
    socket.terminate()
  })
  socket.once('open', cancelTimeout).once('close', cancelTimeout)
  return socket
}
