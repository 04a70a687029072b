/** The options of the WebSocket transport, with their defaults. */
import type { RequestListener } from 'node:http'
import type { Address, Clock, Log, Random } from '../../environment/environment.ts'
import { withSystemDefaults } from '../../environment/system.ts'
import { guardedLog } from '../../environment/user-callbacks.ts'
import { TIMER_MS_MAX } from '../../base/durations.ts'
import { TransportError } from '../../base/errors.ts'
import { type Filled, describeValue } from '../../base/validation.ts'
import { checkEnvironment } from '../../environment/checks.ts'
import { optionChecks } from '../../base/option-validation.ts'
import { parseAddress } from '../../environment/address.ts'
import { misspelledNameProblem } from '../../base/option-names.ts'
import { type AccessOptions, type AccessSettings, isExposedAt, resolveAccessOptions } from '../access/options.ts'
import type { TokenSource } from '../access/tokens.ts'
import { originsProblem } from './request-guard.ts'
import { reloadingTls, type TlsSource, type TransportTls } from '../tls/options.ts'

/** @internal The key of an option that only a store's node sets. */
export const NODE_GUARDS = Symbol('nodeGuards')

/** @internal What a node, which knows its protocols, can refuse earlier than a general transport. */
export interface NodeGuards {
  /** True if `onHttpRequest` sends 100 (Continue) itself, once it wants the body. */
  readonly defersContinue: boolean
  /** Maximum memory that the messages of one frame from a client may take once they are decoded. */
  readonly clientHeapBytesMax: number
}

const NO_GUARDS: NodeGuards = Object.freeze({ defersContinue: false, clientHeapBytesMax: Infinity })

/** The options of {@link createWebSocketTransport}. */
export interface WebSocketTransportOptions extends AccessOptions {
  /** The host and port to listen on. Port 0 picks a free port. Omit this option for a client's transport. */
  readonly listen?: { readonly host: string; readonly port: number } | undefined
  /**
   * The address at which other processes reach this transport.
   * @default the host and port of `listen`
   */
  readonly advertise?: Address | undefined
  /**
   * Handles plain HTTP requests on the same port.
   * @default every request gets status 404
   */
  readonly onHttpRequest?: RequestListener | undefined
  /**
   * Maximum size of a frame, and so of a message, in bytes. Must be the same on both sides.
   * @default 32 MiB
   */
  readonly frameBytesMax?: number | undefined
  /**
   * Maximum bytes of queued messages for one peer. Further messages are dropped.
   * @default 64 MiB
   */
  readonly queueBytesMax?: number | undefined
  /**
   * Memory for the incomplete messages of all clients together, in bytes. Above it, clients with large messages take
   * turns, and clients that stall are disconnected. It is exceeded by at most twice `frameBytesMax`.
   * @default 64 MiB
   */
  readonly inboundBytesMax?: number | undefined
  /**
   * Memory for the replies to all clients together, in bytes. Above it, the clients with the largest backlog are
   * disconnected.
   * @default 384 MiB
   */
  readonly outboundBytesMax?: number | undefined
  /**
   * Maximum number of concurrent connection attempts. Further attempts are queued, except for membership messages.
   * @default 4
   */
  readonly dialsMax?: number | undefined
  /**
   * Timeout for the peer's first message on a new connection, in milliseconds.
   * @default 10_000
   */
  readonly helloTimeoutMs?: number | undefined
  /**
   * Timeout for a TCP connection, and again for the handshake, in milliseconds. If a peer accepts connections without
   * responding, the handshake timeout doubles with each attempt, up to 16 times this value.
   * @default 5000
   */
  readonly connectTimeoutMs?: number | undefined
  /**
   * Backoff after a failed connection attempt, in milliseconds. Messages to the address are dropped in the meantime. It
   * doubles with each failure, up to 16 times this value, except for membership messages.
   * @default 100
   */
  readonly redialDelayMs?: number | undefined
  /**
   * A connection is closed when nothing, not even a ping, has arrived for about this many milliseconds.
   * @default 30_000
   */
  readonly silenceTimeoutMs?: number | undefined
  /**
   * If sent messages are unacknowledged for about this many milliseconds, the transport dials a second socket and keeps
   * whichever socket responds. No message is lost or duplicated.
   * @default 2000
   */
  readonly answerTimeoutMs?: number | undefined
  /**
   * Maximum number of inbound sockets; further sockets are refused. A fifth is reserved for members. A low limit on
   * open files lowers the maximum.
   * @default 10_000
   */
  readonly connectionsMax?: number | undefined
  /**
   * Origins of web pages that may use this transport, such as 'https://status.example.com', or '*' for all. Programs
   * other than browsers need no permission.
   * @default only pages that this transport serves itself
   */
  readonly allowedOrigins?: readonly string[] | undefined
  /**
   * Enables TLS for all connections. All nodes and clients of a cluster must agree on this. A function is called for
   * each new connection.
   * @default plain TCP
   */
  readonly tls?: TlsSource | undefined
  /**
   * For a client's transport: the token to prove to nodes that have a secret.
   * @default none
   */
  readonly token?: TokenSource | undefined
  /**
   * The clock for all timeouts.
   * @default createSystemClock()
   */
  readonly clock?: Clock | undefined
  /**
   * The source of connection keys, which should be unguessable.
   * @default createSystemRandom()
   */
  readonly random?: Random | undefined
  /**
   * Receives messages about failed connections and dropped messages.
   * @default silentLog
   */
  readonly log?: Log | undefined
  /** @internal */
  readonly [NODE_GUARDS]?: NodeGuards
}

const DEFAULTS = Object.freeze({
  frameBytesMax: 32 * 1024 * 1024,
  queueBytesMax: 64 * 1024 * 1024,
  inboundBytesMax: 64 * 1024 * 1024,
  outboundBytesMax: 384 * 1024 * 1024,
  dialsMax: 4,
  helloTimeoutMs: 10_000,
  connectTimeoutMs: 5000,
  redialDelayMs: 100,
  silenceTimeoutMs: 30_000,
  answerTimeoutMs: 2000,
  connectionsMax: 10_000,
  allowedOrigins: Object.freeze([]) as readonly string[]
})

const NAMES = Object.freeze([
  ...Object.keys(DEFAULTS),
  'listen',
  'advertise',
  'onHttpRequest',
  'tls',
  'secret',
  'nodeCertificateName',
  'anonymous',
  'token',
  'clock',
  'random',
  'log'
])
/** The maximum length of a DNS name, which exceeds that of any IP address. */
const HOST_LENGTH_MAX = 255
/** `ws` stores its size limit as a 32-bit integer. */
const FRAME_BYTES_MAX = 2 ** 31 - 1

export type WebSocketSettings = Filled<
  Pick<WebSocketTransportOptions, keyof typeof DEFAULTS | 'clock' | 'random' | 'log'>
> &
  Pick<WebSocketTransportOptions, 'listen' | 'advertise' | 'onHttpRequest'> & {
    /** Returns the options for the next connection. */
    readonly tls: (() => TransportTls) | undefined
    readonly access: AccessSettings
    /** @internal */
    readonly guards: NodeGuards
  }

/** The port may be a string, as from an environment variable. Without a port, a free port is picked. */
const portOf = (port: unknown = 0): unknown => (typeof port === 'string' && /^\d+$/.test(port) ? Number(port) : port)

/** Only misspellings are rejected, because the object may come from `server.address()` and have other properties. */
function checkListen(listen: unknown): void {
  if (typeof listen !== 'object' || listen === null || Array.isArray(listen)) {
    optionChecks.fail(
      `listen must be an object such as { host: '127.0.0.1', port: 7000 }, not ${describeValue(listen)}`
    )
  }
  const problem = misspelledNameProblem(listen, ['host', 'port'], 'listen.')
  if (problem !== undefined) optionChecks.fail(problem)
  const { host, port } = listen as Readonly<Record<string, unknown>>
  optionChecks.text(host, 'listen.host', HOST_LENGTH_MAX)
  optionChecks.integer(portOf(port), 'listen.port', 0, 65_535)
}

/**
 * Fills in the defaults and validates the options.
 * @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS naming the first option that is unknown, of the wrong type or
 * out of range, or if `listen` is beyond loopback without a secret, mutual TLS or `anonymous`
 * @throws {TransportError} TRANSPORT_ADDRESS_INVALID if `advertise` is invalid, or is required and missing
 * @throws {TransportError} TRANSPORT_ORIGIN_INVALID if an entry of `allowedOrigins` is not an origin
 */
export function resolveWebSocketOptions(options: WebSocketTransportOptions): WebSocketSettings {
  optionChecks.names(options, NAMES)
  const { listen, advertise, onHttpRequest, allowedOrigins = DEFAULTS.allowedOrigins, tls } = options
  const { clock, random, log: givenLog } = withSystemDefaults(options)
  if (listen !== undefined) checkListen(listen)
  if (advertise !== undefined) parseAddress(advertise)
  if (onHttpRequest !== undefined) optionChecks.callable(onHttpRequest, 'onHttpRequest', 'handles HTTP requests')
  const originProblem = originsProblem(allowedOrigins)
  if (originProblem !== undefined) throw new TransportError('TRANSPORT_ORIGIN_INVALID', originProblem)
  checkEnvironment({ clock, random, log: givenLog })
  const log = guardedLog(givenLog)
  const anyHost = listen !== undefined && ['', '0.0.0.0', '::'].includes(listen.host)
  if (anyHost && advertise === undefined) {
    throw new TransportError(
      'TRANSPORT_ADDRESS_INVALID',
      `Listening on all interfaces ('${listen.host}') requires \`advertise\`, the address at which other processes reach this one`
    )
  }
  const { frameBytesMax = DEFAULTS.frameBytesMax } = options
  const limit = (
    name: 'queueBytesMax' | 'inboundBytesMax' | 'outboundBytesMax' | 'dialsMax' | 'connectionsMax'
  ): number => (options[name] === undefined ? DEFAULTS[name] : optionChecks.limit(options[name], name, 1))
  const time = (name: keyof typeof DEFAULTS & `${string}Ms`, minimum = 1): number =>
    options[name] === undefined
      ? DEFAULTS[name]
      : Math.min(optionChecks.number(options[name], name, minimum), TIMER_MS_MAX)
  if (listen !== undefined && options.token !== undefined)
    optionChecks.fail('token is only for a transport that does not listen: members prove the secret')
  const currentTls = tls === undefined ? undefined : reloadingTls(tls, log)
  const access = resolveAccessOptions(options, { log, tls: currentTls }, optionChecks)
  if (listen !== undefined && options.anonymous === undefined && isExposedAt(listen.host, access, currentTls)) {
    optionChecks.fail(
      `a transport that listens on '${listen.host}' would let in any process that can reach it: set the option secret, ` +
        "or mutual TLS (tls.requestCert and tls.ca). To let everyone in, set anonymous: 'all'"
    )
  }
  return {
    ...(listen === undefined ? {} : { listen: { host: listen.host, port: portOf(listen.port) as number } }),
    ...(advertise === undefined ? {} : { advertise }),
    ...(onHttpRequest === undefined ? {} : { onHttpRequest }),
    frameBytesMax: optionChecks.integer(frameBytesMax, 'frameBytesMax', 1, FRAME_BYTES_MAX),
    queueBytesMax: limit('queueBytesMax'),
    inboundBytesMax: limit('inboundBytesMax'),
    outboundBytesMax: limit('outboundBytesMax'),
    dialsMax: limit('dialsMax'),
    connectionsMax: limit('connectionsMax'),
    helloTimeoutMs: time('helloTimeoutMs'),
    connectTimeoutMs: time('connectTimeoutMs'),
    redialDelayMs: time('redialDelayMs', 0),
    silenceTimeoutMs: time('silenceTimeoutMs'),
    answerTimeoutMs: time('answerTimeoutMs'),
    allowedOrigins,
    tls: currentTls,
    guards: options[NODE_GUARDS] ?? NO_GUARDS,
    access,
    clock,
    random,
    log
  }
}
