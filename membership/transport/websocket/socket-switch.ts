/**
 * Switches stalled connections: opens a second WebSocket beside the stalled socket, and continues on whichever responds
 * first.
 *
 * When a connection stalls (stall-detector.ts), this side dials the peer again and sends the connection's key. The peer
 * responds with the number of frames that it has received. If the old WebSocket is still stalled, this side sends a
 * move, resends the missing frames, and uses the new WebSocket from then on. The peer switches when it receives the
 * move. Users of the connection notice nothing: no message is lost, and no link event is emitted.
 *
 * Closing and redialling would be simpler, but a peer that is merely busy for two seconds would then cause a `closed`
 * event, which is harmful in two ways. The store treats a close followed by a refused connection as a crash, and
 * replaces the peer's leaders (store/server/liveness/failover.ts). And a close fails pending service calls and relayed
 * writes, with an unknown outcome.
 *
 * Either side may dial, unless one side is a client, which does not listen. If both dial, the attempt from the lower
 * address wins: once that side has sent its hello it refuses the other attempt, and the higher side abandons its own
 * when it receives that hello.
 *
 * A stalled connection has one attempt at a time. If the TCP connection opens but gets no response, the peer is
 * suspended or busy, not disconnected, so each further attempt gets a longer timeout.
 *
 * An attempt is authenticated like a new connection, and must turn out to be the same peer. So a socket switch also
 * lets two nodes prove a new secret to each other without closing their connection.
 *
 * Owns the attempts, and the keys of the connections that can be switched.
 */
import type { Address } from '../../environment/environment.ts'
import { isSamePeer } from '../access/authenticator.ts'
import type { Connection } from './connection.ts'
import type { Hello, MoveFrame } from './hello.ts'

/** Maximum number of concurrent attempts. Further stalled connections wait. */
const ATTEMPTS_MAX = 100
/**
 * Timeout for the response to the first attempt once its TCP connection is open, in ticks. It doubles with each further
 * attempt.
 */
const RESPONSE_TICKS = 4
const RESPONSE_TICKS_MAX = 32
/**
 * Timeout for the move after this side has responded to an attempt, in ticks. It is long because the peer may already
 * have switched while its move is delayed. Abandoning the attempt would then close the connection.
 */
const MOVE_TICKS = 120
/** Maximum number of the peer's attempts that one connection keeps. */
const OFFERS_MAX = 8
/** After waiting this many ticks for a move, this side starts its own attempt too. */
const OWN_ATTEMPT_TICKS = 12

export interface SocketSwitchCallbacks {
  /** This transport's own address; undefined if it does not listen. */
  address(): Address | undefined
  /** Starts an attempt to reach the peer of a connection. */
  dial(connection: Connection, to: Address): Connection
  /** The attempt's WebSocket now belongs to the switched connection. The attempt emits no further events. */
  forget(attempt: Connection): void
}

interface SwitchAttempt {
  /**
   * The connection object of the attempt. It never opens: its WebSocket is taken over by the stalled connection, or
   * closed.
   */
  readonly carrier: Connection
  /** The number of ticks until the attempt times out. */
  ticks: number
}

export class SocketSwitch {
  readonly #callbacks: SocketSwitchCallbacks
  /** The connections that are open or being dialled, by their key. */
  readonly #byKey = new Map<string, Connection>()
  /** The attempts that this side dialled, by the connection that they switch. */
  readonly #dialled = new Map<Connection, SwitchAttempt>()
  /**
   * The attempts that the peer dialled and this side accepted, oldest first, by the connection that they switch. The
   * newest need not be the one that the peer uses: the hello of an attempt that it has abandoned may arrive last.
   * Invariant: no list is empty.
   */
  readonly #offered = new Map<Connection, readonly SwitchAttempt[]>()
  /** The timeout of the next attempt in ticks, for connections whose last attempt got no response. */
  readonly #responseTicks = new WeakMap<Connection, number>()
  /**
   * Connections whose dialled address is shared by several processes, as shown by an attempt that reached a different
   * process.
   */
  readonly #behindSharedAddress = new WeakSet<Connection>()

  constructor(callbacks: SocketSwitchCallbacks) {
    this.#callbacks = callbacks
  }

  /** Adds a connection that is open or being dialled. */
  add(connection: Connection): void {
    if (connection.key !== undefined) this.#byKey.set(connection.key, connection)
  }

  /** Starts an attempt for a stalled connection, unless it already has one or too many are in flight. */
  onStalled(connection: Connection): void {
    const to = this.#behindSharedAddress.has(connection)
      ? connection.hello?.address
      : (connection.dialled ?? connection.hello?.address)
    if (to === undefined || connection.key === undefined || this.#dialled.size >= ATTEMPTS_MAX) return
    if (
      this.#dialled.has(connection) ||
      (this.#offered.get(connection)?.at(-1)!.ticks ?? 0) > MOVE_TICKS - OWN_ATTEMPT_TICKS
    )
      return
    const ticks = this.#responseTicks.get(connection) ?? RESPONSE_TICKS
    this.#dialled.set(connection, { carrier: this.#callbacks.dial(connection, to), ticks })
  }

  /** True if there is no attempt, so that `tick` has nothing to do. */
  get isIdle(): boolean {
    return this.#dialled.size === 0 && this.#offered.size === 0
  }

  /** Aborts the attempts that have timed out. Must be called every tick unless `isIdle`. */
  tick(): void {
    for (const [connection, attempt] of this.#dialled) {
      // Until the TCP connection is open, the connect timeout applies instead.
      if (!attempt.carrier.isConnected || --attempt.ticks > 0) continue
      this.#responseTicks.set(
        connection,
        Math.min(RESPONSE_TICKS_MAX, 2 * (this.#responseTicks.get(connection) ?? RESPONSE_TICKS))
      )
      attempt.carrier.terminate()
    }
    for (const attempt of [...this.#offered.values()].flat()) if (--attempt.ticks <= 0) attempt.carrier.terminate()
  }

  /** Aborts this side's attempt, because the old WebSocket works again. */
  onRecovered(connection: Connection): void {
    this.#responseTicks.delete(connection)
    this.#dialled.get(connection)?.carrier.terminate()
  }

  /** Whether a connection whose WebSocket has closed may still move to another. */
  mayMove(connection: Connection): boolean {
    return this.#offered.has(connection) || this.#dialled.get(connection)?.carrier.hasSentHello === true
  }

  /** Handles the peer's response to an attempt that this side dialled. */
  onResponse(attempt: Connection, hello: Hello): void {
    const connection = attempt.switches!
    // A closing connection must not get a new WebSocket, or its end would never be reported.
    if (this.#dialled.get(connection)?.carrier !== attempt || !connection.isOpen) return attempt.terminate()
    if (hello.run !== connection.hello?.run && hello.address !== connection.hello?.address) {
      // A different process responded, as can happen behind a load balancer. That reveals nothing about the stalled
      // peer.
      this.#behindSharedAddress.add(connection)
      attempt.terminate()
      return
    }
    if (
      hello.received === undefined ||
      hello.run !== connection.hello?.run ||
      !isSamePeer(attempt.authentication, connection.authentication)
    ) {
      // The peer has restarted, or has closed the connection.
      this.#dialled.delete(connection)
      attempt.terminate()
      connection.terminate()
      return
    }
    connection.sendMove(attempt, hello.received)
    this.#dialled.delete(connection)
    this.#responseTicks.delete(connection)
    this.#callbacks.forget(attempt)
    this.#endOffers(connection)
  }

  #setOffers(connection: Connection, offers: readonly SwitchAttempt[]): void {
    if (offers.length === 0) this.#offered.delete(connection)
    else this.#offered.set(connection, offers)
  }

  #endOffers(connection: Connection): void {
    const offers = this.#offered.get(connection) ?? []
    this.#offered.delete(connection)
    for (const { carrier } of offers) carrier.terminate()
  }

  /** Handles an attempt that the peer dialled. This side may have closed the connection already. */
  onOffer(attempt: Connection, hello: Hello): void {
    const connection = this.#byKey.get(hello.connection ?? '')
    if (connection === undefined || !isSamePeer(attempt.authentication, connection.authentication))
      return attempt.sendHelloAndClose()
    // The peer has responded to the first hello of this connection, but the response is delayed.
    if (connection.hello === undefined) connection.adoptHello({ address: hello.address, run: hello.run })
    if (!connection.isOpen || hello.run !== connection.hello?.run) return attempt.sendHelloAndClose()
    const own = this.#dialled.get(connection)
    const address = this.#callbacks.address()
    if (
      own?.carrier.hasSentHello === true &&
      address !== undefined &&
      hello.address !== undefined &&
      address < hello.address
    ) {
      attempt.terminate()
      return
    }
    const offers = [...(this.#offered.get(connection) ?? []), { carrier: attempt, ticks: MOVE_TICKS }]
    attempt.switches = connection
    this.#offered.set(connection, offers.slice(-OFFERS_MAX))
    this.#dialled.delete(connection)
    own?.carrier.terminate()
    if (offers.length > OFFERS_MAX) offers[0]!.carrier.terminate()
    attempt.sendHello()
  }

  /**
   * Handles the peer's move to the WebSocket of an attempt.
   * @throws {TypeError} if its counts do not fit the connection
   */
  onMove(attempt: Connection, move: MoveFrame): void {
    const connection = attempt.switches!
    const offers = this.#offered.get(connection) ?? []
    const position = offers.findIndex(({ carrier }) => carrier === attempt)
    if (position < 0 || !connection.isOpen) return attempt.terminate()
    connection.receiveMove(attempt, move)
    this.#callbacks.forget(attempt)
    // The peer has one attempt at a time, so it is done with the earlier ones. It may already have moved to a later one.
    this.#setOffers(connection, offers.slice(position + 1))
    for (const { carrier } of offers.slice(0, position)) carrier.terminate()
    this.#responseTicks.delete(connection)
    this.#dialled.get(connection)?.carrier.terminate()
    this.#dialled.delete(connection)
  }

  /** Cleans up after a connection or an attempt has closed. */
  onEnd(connection: Connection): void {
    const { switches, key } = connection
    if (switches !== undefined) {
      const offers = this.#offered.get(switches) ?? []
      const others = offers.filter(({ carrier }) => carrier !== connection)
      if (this.#dialled.get(switches)?.carrier === connection) this.#dialled.delete(switches)
      else if (others.length < offers.length) this.#setOffers(switches, others)
      else return
      if (!this.mayMove(switches)) switches.closeIfDetached()
      return
    }
    if (key !== undefined && this.#byKey.get(key) === connection) this.#byKey.delete(key)
    this.#responseTicks.delete(connection)
    this.#dialled.get(connection)?.carrier.terminate()
    this.#endOffers(connection)
  }
}
