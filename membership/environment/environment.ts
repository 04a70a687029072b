/**
 * The interfaces to everything outside a process: time, randomness, the network, the disk and the log.
 *
 * `system.ts` and `../transport` implement them for production. The deterministic simulator implements the same
 * interfaces, so the same classes run on WebSockets and in virtual time. Pure protocol cores use none of them; only the
 * classes that drive the cores do.
 */
import type { AbstractLevel } from 'abstract-level'
import type { Principal } from './principal.ts'

/** A network address of the form `host:port`, with an IPv6 host in brackets. */
export type Address = string

/** Cancels a timer. Calling it twice, or after the timer fired, does nothing. */
export type CancelTimer = () => void

/** Time and timers. {@link createSystemClock} creates the production clock; a simulator provides a virtual clock. */
export interface Clock {
  /** Monotonic time in milliseconds, with an arbitrary origin. */
  now(): number
  /**
   * Wall-clock time in milliseconds since 1970. It can jump in either direction, so a protocol may use it as an extra
   * precaution but must never rely on it.
   */
  wallNow(): number
  /**
   * Calls back once, after at least `delayMs`. A pending timer keeps the process alive, unless the clock was created
   * with `unref`.
   * @param slackMs how much later the timer may fire; 0 by default. A clock may use this to coalesce timers, so that an
   * idle process wakes less often.
   */
  setTimer(delayMs: number, callback: () => void, slackMs?: number): CancelTimer
  /**
   * Calls back once all messages that have already arrived are handled, so that a node can write their changes in one
   * batch. Without this method, a node starts writing after the first message.
   */
  afterTurn?(callback: () => void): void
  /**
   * @internal The time since the machine booted, which is the same for all its processes. Unlike `now`, it includes the
   * time in which the machine was suspended. A whole number may be up to 10 ms behind.
   */
  uptimeMs?(): number
  /** @internal The total time in which the event loop was not waiting for events. */
  busyMs?(): number
  /** @internal The CPU time of this thread so far, or of the process if the runtime cannot tell threads apart. */
  cpuMs?(): number
  /** @internal Calls back after the current callback of the event loop and its promise callbacks, before the next. */
  afterTask?(callback: () => void): void
}

/** A source of randomness. {@link createSystemRandom} creates the production source. */
export interface Random {
  /** Returns a uniformly distributed number in [0, 1). */
  next(): number
  /** Returns a new ID of 128 random bits, as 32 lowercase hexadecimal digits. */
  id(): string
}

/**
 * A structured log. Its methods take the same arguments as pino's, so a pino logger can be passed as it is. {@link
 * createJsonLog} creates a simple log.
 */
export interface Log {
  /** Logs a detail that only matters when diagnosing a problem. */
  debug(fields: Readonly<Record<string, unknown>>, message: string): void
  /** Logs a normal event. */
  info(fields: Readonly<Record<string, unknown>>, message: string): void
  /** Logs a problem that may need attention. */
  warn(fields: Readonly<Record<string, unknown>>, message: string): void
  /** Logs a failure that needs attention. */
  error(fields: Readonly<Record<string, unknown>>, message: string): void
}

/**
 * An `abstract-level` database whose keys and values are bytes. Callers set other encodings per call or per sublevel.
 */
export type Database = AbstractLevel<string | Buffer | Uint8Array, Uint8Array, Uint8Array>

/* eslint-disable @typescript-eslint/no-explicit-any -- the types of abstract-level are invariant in the class itself */
/** Any `abstract-level` database, such as a `Level`. Its default encodings do not matter. */
export interface AnyDatabase extends AbstractLevel<any, any, any> {
  /** The hooks of abstract-level. Coterie does not use them. */
  hooks: any
}
/* eslint-enable @typescript-eslint/no-explicit-any */

/** Opens the database in a directory, and creates it if it does not exist. */
export type StorageFactory = (directory: string) => AnyDatabase

/** The sender of a received message, and the means to reply to it. */
export interface Remote {
  /** The address that the sender listens on; undefined for a client, which does not listen. */
  readonly address: Address | undefined
  /**
   * The IP address and port that the connection came from, for logs. Absent if this process opened the connection, or
   * if the transport does not know.
   */
  readonly origin?: string | undefined
  /**
   * Who the sender is, as far as the transport has verified it. If this is absent, the sender is trusted like a node. A
   * transport that sets it must deliver only the client channel, and no `address`, for a sender that is not so trusted.
   */
  readonly principal?: Principal | undefined
  /** Identifies the connection within this transport. A client gets a new ID when it reconnects. */
  readonly connectionId: number
  /**
   * Queues a reply on the connection that the message came from. `stream` is as for `Transport.send`. If the connection
   * is closed, the reply is silently dropped.
   */
  reply(message: unknown, stream?: number): void
  /** The number of bytes that wait to be delivered on that connection, for backpressure. 0 if it is closed. */
  queuedBytes(): number
  /** @internal Reports that a message was malformed. A transport may disconnect a sender of many such messages. */
  reportInvalid?(): void
}

/** A change in the connection to an address. */
export interface LinkEvent {
  /**
   * `opened` or `closed` for a connection. For a failed attempt, `refused` if no process listens on the port, and
   * `unreachable` for any other failure.
   */
  readonly kind: 'opened' | 'closed' | 'refused' | 'unreachable'
  /** The peer's address. For a client, which has none, it is `client#` followed by the connection ID. */
  readonly address: Address
  /** Identifies the connection if the peer is a client, which does not listen. */
  readonly connectionId?: number
  /**
   * Why a connection attempt failed, if more is known than that it timed out. Completes a sentence that starts with the
   * address, such as "has an expired certificate".
   */
  readonly reason?: string
  /** Set if the peer speaks another protocol version. Names both versions, and the steps to upgrade. */
  readonly otherVersion?: string
  /**
   * True if one side did not accept the other's credentials, so that a retry will not help. `reason` has the details.
   */
  readonly isDenied?: boolean
  /** @internal True if only other TLS options can make a connection succeed. */
  readonly isTlsRejected?: boolean
  /** True if the address turned out to belong to this process. */
  readonly isSelf?: boolean
}

/** The independent message channels of a connection. Under congestion, channels with lower numbers are sent first. */
export const CHANNELS = Object.freeze({ membership: 0, client: 1, store: 2, bulk: 3 } as const)
/** One of the values of {@link CHANNELS}. */
export type Channel = (typeof CHANNELS)[keyof typeof CHANNELS]

/** The stream of the client channel that renews leases. Under congestion, it is sent before the channel's others. */
export const RENEWAL_STREAM: number = 2 ** 31 - 1

/**
 * Sends messages between processes. A message is a tree of plain objects, arrays, strings, finite numbers, booleans,
 * null and Uint8Arrays. It arrives at most once. Messages between two processes on the same channel and stream arrive
 * in the order they were sent. Nothing else is guaranteed.
 *
 * A stream is any number that the sender chooses. Messages of other streams may overtake a large message, so give a
 * message its own stream if its order does not matter.
 */
export interface Transport {
  /**
   * The address of this transport. Undefined for a client's transport, which does not listen. It does not change after
   * the start.
   */
  readonly address: Address | undefined
  /**
   * Starts listening, unless this is a client's transport.
   * @throws {TransportError} TRANSPORT_ADDRESS_IN_USE, TRANSPORT_ADDRESS_INVALID
   */
  start(): Promise<void>
  /**
   * Queues a message, and connects first if necessary. Messages sent to one address in the same event loop turn share
   * frames. If the peer is unreachable, the message is dropped and a link event gives the reason; this method does not
   * throw. During the backoff after a failed connection attempt, messages are dropped without an event. `connect` skips
   * the backoff.
   * @param stream a non-negative integer; 0 by default
   * @throws {TypeError} if the message is invalid or has more than a million values
   * @throws {RangeError} if the message is too large
   */
  send(to: Address, channel: Channel, message: unknown, stream?: number): void
  /** True while a large message of this stream is being sent, which messages of other streams may overtake. */
  isBusy(to: Address, channel: Channel, stream: number): boolean
  /** Sends one message to several peers in stream 0. It is encoded only once. */
  sendToAll(to: readonly Address[], channel: Channel, message: unknown): void
  /** Sets the receiver of a channel. Messages are decoded but not validated, so treat them as untrusted. */
  receive(channel: Channel, receiver: (message: unknown, from: Remote) => void): void
  /** Whether a channel has a receiver. Without this method, two users of the same channel go undetected. */
  receives?(channel: Channel): boolean
  /** Adds a listener for link events, and returns a function that removes it. */
  onLink(listener: (event: LinkEvent) => void): () => void
  /** Number of bytes queued for an address and not yet handed to the operating system, for backpressure. */
  queuedBytes(to: Address): number
  /**
   * Milliseconds since a part of a large message or of a backlog last arrived from a peer, or was confirmed by it.
   * Infinity if that has not happened on the current connection. Keep-alives must not count. While data moves, requests
   * wait for their responses. Without this method, a request whose response is held up by a slow link may be resent.
   */
  sinceProgressMs?(peer: Address): number
  /** Opens a connection to an address if there is none. A link event reports the result. */
  connect(to: Address): void
  /** @internal What holds up the pending attempt to connect to an address, if that is known. As `LinkEvent.reason`. */
  dialObstacle?(to: Address): string | undefined
  /** @internal Says that these peers are about to connect, so messages between stores may briefly wait for that. */
  expect?(from: readonly Address[]): void
  /**
   * @internal Resolves to true if this transport's address leads to another process that advertises it too, and to
   * false if it does not, or if nothing responds in time. It disturbs no connection of that process.
   */
  isAddressTaken?(timeoutMs: number): Promise<boolean>
  /** @internal Writes the queued messages without waiting for the end of the turn. */
  flushNow?(): void
  /** @internal Sets the function that is called before a frame is decoded or written, to measure the time of that. */
  onWork?(listener: () => void): void
  /**
   * Stops listening and closes every connection. Queued replies are delivered first, unless the peer takes too long to
   * read them. Other queued messages may be lost.
   */
  close(): Promise<void>
}

/** Looks up all IP addresses of a host name. Rejects if it has none, or if the lookup fails. */
export type HostLookup = (host: string) => Promise<readonly string[]>

/** Everything that a process needs from the outside world. Replace its members to run in tests or simulations. */
export interface Environment {
  /** Provides the time and the timers. */
  readonly clock: Clock
  /** Provides IDs and jitter. */
  readonly random: Random
  /** Carries messages to other processes. */
  readonly transport: Transport
  /** Opens the database in a data directory. */
  readonly storage: StorageFactory
  /** Receives log messages. */
  readonly log: Log
  /**
   * Resolves seeds such as `dns:coterie.svc:7000`.
   * @default the resolver of the operating system
   */
  readonly lookup?: HostLookup | undefined
}
