/**
 * Explains why a connection attempt failed although the peer may be running, for example because a certificate was
 * rejected.
 *
 * Node.js and OpenSSL use different codes for the same failure, and report some failures only in the error message.
 *
 * Pure.
 */
import type { LinkEvent } from '../../environment/index.ts'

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

type DialFailure = Pick<LinkEvent, 'reason' | 'isTlsRejected'>

const tlsRejection = (reason: string): DialFailure => ({ reason, isTlsRejected: true })

/** The reason in an OpenSSL error message, between the function name and the file name. */
const OPENSSL = /SSL routines:[^:]*:([^:]+)/

/**
 * @param usesTls whether this side uses TLS
 * @param code the code of the error that ended the attempt
 * @param message the message of that error
 * @returns no reason if the peer simply did not respond
 */
export function dialFailure(usesTls: boolean, code = '', message = ''): DialFailure {
  if (code === HTTP_REFUSAL || code === CANNOT_DIAL) return { reason: message }
  if (Object.hasOwn(CERTIFICATE_REASONS, code)) return tlsRejection(CERTIFICATE_REASONS[code]!)
  const detail = OPENSSL.exec(message)?.[1]
  if (detail !== undefined) {
    if (detail === 'wrong version number' || detail === 'packet length too long')
      return { reason: 'does not speak TLS' }
    if (!detail.endsWith('certificate required')) return tlsRejection(`rejected the TLS handshake (${detail})`)
    return tlsRejection('requires a client certificate, but this process has none')
  }
  // A TLS node gives no reason when it is dialled without TLS, or when it rejects a certificate.
  if (code !== 'ECONNRESET') return {}
  const guess = usesTls
    ? 'have rejected the certificate of this process'
    : 'require TLS, which this process does not use'
  return { reason: `closed the connection without a response: it may ${guess}` }
}
