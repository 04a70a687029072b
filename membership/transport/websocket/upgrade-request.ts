/** The path and header of the HTTP request that opens a WebSocket, which the dialler and the listener share. */

/** The only path at which WebSockets are accepted. */
export const TRANSPORT_PATH = '/transport'
/**
 * The header that identifies the dialler as a member, a client, or a client that switches its connection. Near the
 * connection limit, it decides which sockets are accepted. A dialler without the header counts as a client.
 */
export const ROLE_HEADER = 'coterie-role'
export type DialRole = 'member' | 'client' | 'migration' // The wire name of a socket switch.
