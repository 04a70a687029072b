/**
 * Validates and reloads the TLS options of a transport, which apply both to accepting and to dialling.
 *
 * The processes of a cluster are each other's servers and clients, so they usually use one certificate and one
 * authority for both roles. With `requestCert`, a process without a certificate from that authority is rejected.
 */
import { createPrivateKey, X509Certificate } from 'node:crypto'
import {
  type ConnectionOptions,
  createSecureContext,
  type SecureContextOptions,
  type Server,
  type TlsOptions
} from 'node:tls'
import { isDeepStrictEqual } from 'node:util'
import { bindContext } from '../../environment/async-context.ts'
import type { Log } from '../../environment/environment.ts'
import { abandonIfPromise, messageOf } from '../../base/callbacks.ts'
import { type Checks, describeValue } from '../../base/validation.ts'
import { optionChecks } from '../../base/option-validation.ts'
import { misspelledNameProblem } from '../../base/option-names.ts'

/**
 * The TLS options of a transport, which are passed to `node:tls` unchanged. A client needs only `ca`, unless the nodes
 * set `requestCert`.
 */
export type TransportTls = Pick<
  SecureContextOptions,
  'ca' | 'cert' | 'key' | 'pfx' | 'passphrase' | 'crl' | 'ciphers' | 'minVersion' | 'maxVersion'
> &
  Pick<TlsOptions, 'requestCert' | 'rejectUnauthorized'> &
  Pick<ConnectionOptions, 'servername'>

/**
 * TLS options, or a function that returns the current options. The function is called for each new connection, and
 * by a node up to once a second to check the expiry. It must return a different object once its certificates have
 * changed. `requestCert` and `rejectUnauthorized` keep their initial values.
 * `tlsFromFiles` creates such a function.
 */
export type TlsSource = TransportTls | (() => TransportTls)

/** The names used to detect misspellings. `node:tls` has more options, which are passed through too. */
const NAMES: readonly string[] = Object.freeze([
  'ca',
  'cert',
  'key',
  'pfx',
  'passphrase',
  'crl',
  'ciphers',
  'minVersion',
  'maxVersion',
  'requestCert',
  'rejectUnauthorized',
  'servername'
])

/** Rejects misspelled names, which `node:tls` would silently ignore. */
export function checkTlsNames(given: object, prefix = '', { fail }: Checks = optionChecks): void {
  const problem = misspelledNameProblem(given, NAMES, prefix)
  if (problem !== undefined) fail(problem)
}

/**
 * Checks that the options yield a secure context, and that each certificate has its key. OpenSSL keeps one pair for
 * each type of key, so it accepts an EC key with an RSA certificate, and then fails every handshake.
 * @throws {Error} with the reason
 */
export function verifyTls(options: TransportTls): void {
  createSecureContext(options)
  const { cert, key, passphrase } = options
  if (!cert || !key) return
  const keys = [key].flat().map(item => {
    const given = typeof item === 'object' && 'pem' in item ? item : { pem: item, passphrase }
    return createPrivateKey({ key: given.pem, passphrase: given.passphrase ?? passphrase })
  })
  for (const certificate of [cert].flat().map(chain => new X509Certificate(chain))) {
    if (keys.some(item => certificate.checkPrivateKey(item))) continue
    const types = keys.map(item => item.asymmetricKeyType).join(', ')
    throw new Error(
      `the key (${types}) does not belong to the certificate (${certificate.publicKey.asymmetricKeyType})`
    )
  }
}

/** Rejects options with which no connection could succeed. */
function checkTls(options: TransportTls, checks: Checks): void {
  const value: unknown = options
  if (typeof value !== 'object' || value === null || Array.isArray(value)) {
    checks.fail(
      `tls must be an object with cert, key, ca and so on, or a function that returns one, not ${describeValue(value)}`
    )
  }
  if (abandonIfPromise(value)) checks.fail('tls must be the options themselves, not a promise')
  checkTlsNames(options, 'tls.', checks)
  try {
    verifyTls(options)
  } catch (cause) {
    checks.fail(`tls cannot be used: ${(cause as Error).message}`, cause)
  }
}

/**
 * The functions that `reloadingTls` created. A node's transport and HTTP server share a function, so that each change
 * is logged once.
 */
const checked = new WeakSet<() => TransportTls>()

/**
 * Returns a function that returns the latest usable options. If the user's function later throws, or returns a
 * certificate without its key, the problem is logged once and the previous options stay in use.
 * @param checks determine the error for unusable options; MEMBERSHIP_INVALID_OPTIONS by default. The returned function
 * throws it too if there are no previous options.
 */
export function reloadingTls(source: TlsSource, log: Log, checks = optionChecks): () => TransportTls {
  if (typeof source !== 'function') {
    checkTls(source, checks)
    return () => source
  }
  if (checked.has(source)) return source
  const read = bindContext(source)
  let latest: TransportTls | undefined
  let rejected: TransportTls | undefined
  let loggedReason = ''
  const current = (): TransportTls => {
    try {
      const next = read()
      if (next === latest || next === rejected) return latest!
      rejected = next
      checkTls(next, checks)
      if (latest?.cert && latest.key && !next.cert !== !next.key)
        checks.fail(`tls cannot be used: its ${next.key ? 'cert' : 'key'} is missing`)
      rejected = undefined
      if (latest !== undefined && !isDeepStrictEqual(next, latest))
        log.info({}, 'new connections use the new certificates')
      latest = next
      loggedReason = ''
    } catch (error) {
      if (latest === undefined) {
        rejected = undefined
        throw error
      }
      const reason = messageOf(error)
      if (reason !== loggedReason)
        log.error(
          { reason },
          'the new certificates cannot be used, so the previous certificates stay in use: install a matching certificate and key'
        )
      loggedReason = reason
    }
    return latest
  }
  checked.add(current)
  return current
}

/** Makes a server use the latest options for each new connection. Open connections are unaffected. */
export function reloadTlsOnConnection(server: Server, latest: () => TransportTls): void {
  let used = latest()
  // Runs before the server's own listener, which starts the handshake.
  server.prependListener('connection', () => {
    const next = latest()
    if (next === used) return
    server.setSecureContext(next)
    used = next
  })
}
