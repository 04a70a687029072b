/** The production transport: one WebSocket per pair of processes, and one port for members, clients and plain HTTP. */
import { WebSocketEndpoint, type WebSocketTransport } from './endpoint.ts'
import { Listener } from './listener.ts'
import { resolveWebSocketOptions, type WebSocketTransportOptions } from './options.ts'

export type { WebSocketTransport }

/**
 * Creates a WebSocket transport. It does nothing until `start()` is called.
 * @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS naming the first option that is unknown, of the wrong type or
 * out of range
 * @throws {TransportError} TRANSPORT_ADDRESS_INVALID if `advertise` is invalid, or is required and missing
 * @throws {TransportError} TRANSPORT_ORIGIN_INVALID if an entry of `allowedOrigins` is not an origin
 */
export function createWebSocketTransport(options: WebSocketTransportOptions = {}): WebSocketTransport {
  return new WebSocketEndpoint(resolveWebSocketOptions(options), (...parameters) => new Listener(...parameters))
}
