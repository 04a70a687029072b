/**
 * Explains why a connection attempt failed although the peer may be running, for example because a certificate was
 * rejected.
 *
 * Node.js and OpenSSL use different codes for the same failure, and report some failures only in the error message.
 *
 * Pure.
 */

/** The error code for a peer that sent an HTTP response instead of upgrading. The message has the details. */
export const HTTP_REFUSAL = 'HTTP_REFUSAL'

/** The error code for an attempt that this process could not make. The message has the details. */
export const CANNOT_DIAL = 'CANNOT_DIAL'

const UNTRUSTED = 'has a certificate from an untrusted authority'

const CERTIFICATE_REASONS: Readonly<Record<string, string>> = Object.freeze({
  CERT_HAS_EXPIRED: 'has an expired certificate',
  CERT_NOT_YET_VALID: 'has a certificate that is not valid yet',
  CERT_REVOKED: 'has a revoked certificate',
  ERR_TLS_CERT_ALTNAME_INVALID: 'has a certificate for another name',
  DEPTH_ZERO_SELF_SIGNED_CERT: UNTRUSTED,
  SELF_SIGNED_CERT_IN_CHAIN: UNTRUSTED,
  UNABLE_TO_GET_ISSUER_CERT: UNTRUSTED,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: UNTRUSTED,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: UNTRUSTED
})

const NO_CERTIFICATE = 'requires a client certificate, but this process has none'
const REJECTED_HANDSHAKE = 'rejected the TLS handshake'

/** True if a text quotes a reason that only other TLS options can cure. */
export const mentionsTlsRejection = (text: string): boolean =>
  [...Object.values(CERTIFICATE_REASONS), NO_CERTIFICATE, REJECTED_HANDSHAKE].some(reason => text.includes(reason))

/** The reason in an OpenSSL error message, between the function name and the file name. */
const OPENSSL = /SSL routines:[^:]*:([^:]+)/

/**
 * @param usesTls whether this side uses TLS
 * @param code the code of the error that ended the attempt
 * @param message the message of that error
 * @returns the rest of a sentence that starts with the address; undefined if the peer simply did not respond
 */
export function dialFailure(usesTls: boolean, code = '', message = ''): string | undefined {
  if (code === HTTP_REFUSAL || code === CANNOT_DIAL) return message
  if (code === 'ENOTFOUND') return 'has a host name that does not resolve'
  if (Object.hasOwn(CERTIFICATE_REASONS, code)) return CERTIFICATE_REASONS[code]
  const detail = OPENSSL.exec(message)?.[1]
  if (detail !== undefined) {
    if (detail === 'wrong version number' || detail === 'packet length too long') return 'does not speak TLS'
    return detail.endsWith('certificate required') ? NO_CERTIFICATE : `${REJECTED_HANDSHAKE} (${detail})`
  }
  // A TLS node gives no reason when it is dialled without TLS, or when it rejects a certificate.
  if (code !== 'ECONNRESET') return undefined
  return `closed the connection without a response: ${usesTls ? 'it may have rejected the certificate of this process' : 'it may require TLS, which this process does not use'}`
}
