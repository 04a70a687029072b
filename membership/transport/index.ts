/** The transports and the message codec, as the other layers import them. */
export { decodeMessage, encodeMessage, isMessage, valuesIn, VALUES_MAX } from './framing/message-codec.ts'
export { UNFRAGMENTED_BYTES_MAX } from './framing/fragments.ts'
export { LARGE_FRAME_BYTES, RECEIPT_INTERVAL_MS, SendWindow } from './framing/send-window.ts'
export { SendQueue } from './framing/send-queue.ts'
export { createMemoryHub, type MemoryHub } from './memory.ts'
export { filesOfTls, tlsFromFiles } from './tls/files.ts'
export { reloadingTls, type TlsSource, type TransportTls, verifyTls } from './tls/options.ts'
export { socketsMax } from './websocket/descriptor-limit.ts'
export { Listener } from './websocket/listener.ts'
export { TRANSPORT_PATH } from './websocket/upgrade-request.ts'
export { originsProblem } from './websocket/request-guard.ts'
export { remoteAddressOf, type TransportAccess } from './websocket/endpoint.ts'
export { NODE_GUARDS } from './websocket/options.ts'
export { createWebSocketTransport } from './websocket/transport.ts'
export {
  type Authentication,
  Authenticator,
  type Denial,
  hasNodeRights,
  isDenial,
  tokenNameOf
} from './access/authenticator.ts'
export { type AccessOptions, type AccessSettings, isExposedAt, resolveAccessOptions } from './access/options.ts'
export { bearerChallenge } from './access/challenge.ts'
export { RefusalLog } from './access/refusal-log.ts'
export { containsCredential, createSecret, hideCredentials, Keyring, type SecretSource } from './access/secrets.ts'
export { isTokenName, signToken, TOKEN_LENGTH_MAX, type TokenSource } from './access/tokens.ts'
