/** The options that secure a transport, and their validation. */
import type { Checks } from '../../base/validation.ts'
import { bindContext } from '../../environment/async-context.ts'
import { isLoopback } from '../../environment/address.ts'
import type { Log } from '../../environment/environment.ts'
import type { AnonymousAccess } from '../../environment/principal.ts'
import type { TransportTls } from '../tls/options.ts'
import { Keyring, type SecretSource } from './secrets.ts'
import { OwnToken, readFixedToken, type TokenSource } from './tokens.ts'

/** The options that decide who may connect to a node or a transport. */
export interface AccessOptions {
  /**
   * The cluster secret, from `coterie secret`: its text, `file:path`, or a function that returns the text. Nodes prove
   * it to each other, and accept the tokens that it signed. It does not encrypt the traffic; TLS does.
   * @default none, so every peer is trusted. Listening beyond loopback then needs mutual TLS or `anonymous: 'all'`.
   */
  readonly secret?: SecretSource | undefined
  /**
   * With mutual TLS, the DNS name or common name that only the certificates of nodes have. A peer with any other
   * certificate is a client. If there is also a secret, a node needs both.
   * @default any trusted certificate may belong to a node
   */
  readonly nodeCertificateName?: string | undefined
  /**
   * What a peer without a token may do: `'none'`, `'monitor'`, `'read'`, `'write'` or `'all'`. Only `'all'` lets it
   * join the cluster; use that while you turn access control on in a running cluster.
   * @default 'none' with a secret, 'write' with only `nodeCertificateName`, and otherwise 'all' on loopback
   * or with mutual TLS. Any other listener has no default, and is refused.
   */
  readonly anonymous?: AnonymousAccess | undefined
}

const ANONYMOUS_LEVELS: readonly AnonymousAccess[] = Object.freeze(['none', 'monitor', 'read', 'write', 'all'])

export interface AccessSettings {
  readonly keyring: Keyring | undefined
  readonly nodeCertificateName: string | undefined
  readonly anonymous: AnonymousAccess
  readonly token: OwnToken | undefined
}

/**
 * Fills in the defaults, validates the options, and reads the secret and the token once.
 * @param options `secret` may also be a keyring, so that the transports of one node log each rotation once
 * @param checks determine the error
 */
export function resolveAccessOptions(
  options: Omit<AccessOptions, 'secret'> & {
    readonly secret?: SecretSource | Keyring | undefined
    readonly token?: TokenSource | undefined
  },
  { log, tls }: { readonly log: Log; readonly tls: (() => TransportTls) | undefined },
  checks: Checks
): AccessSettings {
  const { secret, nodeCertificateName, token } = options
  const fallback = secret !== undefined ? 'none' : nodeCertificateName !== undefined ? 'write' : 'all'
  const { anonymous = fallback } = options
  if (!ANONYMOUS_LEVELS.includes(anonymous)) checks.fail(`anonymous must be one of ${ANONYMOUS_LEVELS.join(', ')}`)
  if (anonymous !== 'all' && fallback === 'all')
    checks.fail(`anonymous '${anonymous}' needs a secret or nodeCertificateName, or other nodes could not connect`)
  if (nodeCertificateName !== undefined) {
    if (typeof nodeCertificateName !== 'string' || !/^\w[\w .-]{0,252}$/.test(nodeCertificateName))
      checks.fail('nodeCertificateName must be a DNS name or a common name, without wildcards')
    const { requestCert = false, rejectUnauthorized = true } = tls?.() ?? {}
    if (!requestCert || !rejectUnauthorized)
      checks.fail('nodeCertificateName needs mutual TLS: set tls.requestCert, and leave rejectUnauthorized on')
  }
  if (token !== undefined) checkToken(token, checks)
  if (token !== undefined && secret !== undefined) checks.fail('pass either a secret or a token, not both')
  const keyring = secret === undefined || secret instanceof Keyring ? secret : new Keyring(secret, log, checks)
  return {
    keyring,
    nodeCertificateName,
    anonymous,
    token: token === undefined ? undefined : new OwnToken(bindContext(token))
  }
}

/** True if a listener on this host would grant everything to other machines, without even a certificate. */
export function isExposedAt(host: string, access: AccessSettings, tls: (() => TransportTls) | undefined): boolean {
  if (isLoopback(host) || access.anonymous !== 'all') return false
  const { requestCert = false, rejectUnauthorized = true, ca, pfx } = tls?.() ?? {}
  // Without an authority of its own, a listener trusts the public ones, from which anyone can get a certificate.
  return !requestCert || !rejectUnauthorized || !(ca ?? pfx)
}

/** Rejects a token that is malformed, or whose file is unreadable. A function is not called. */
export function checkToken(token: TokenSource, checks: Checks): void {
  if (typeof token === 'function') return
  if (typeof token !== 'string') checks.fail("token must be a token, 'file:path', or a function that returns a token")
  try {
    readFixedToken(token)
  } catch (error) {
    checks.fail(`the token cannot be used: ${(error as Error).message}`)
  }
}
