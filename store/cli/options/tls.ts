/** The `--tls-*` options of nodes and client commands. */
import { tlsFromFiles, type TransportTls, verifyTls } from '../../../membership/transport/index.ts'
import { type Arguments, CLIENT_OPTIONS, type OptionSpecs, UsageError } from '../base/command.ts'

const file = (help: string): OptionSpecs[string] => ({ type: 'string', value: 'file', help })

/** The TLS options of `coterie start`. Client commands declare theirs in `CLIENT_OPTIONS`. */
export const NODE_TLS_OPTIONS: OptionSpecs = Object.freeze({
  'tls-cert': file(
    'certificate of this node. Enables TLS for other nodes, clients and browsers; all nodes of a cluster must then use TLS. The files are reloaded when they change'
  ),
  'tls-key': file('private key for --tls-cert'),
  'tls-ca': file('CA that signed the certificates of the other nodes'),
  'tls-name': CLIENT_OPTIONS['tls-name']!,
  'tls-verify': {
    type: 'boolean',
    help: 'require a certificate signed by --tls-ca on every connection, including from browsers (mutual TLS)'
  },
  'tls-node-name': {
    type: 'string',
    value: 'name',
    help: 'with --tls-verify: DNS name or common name that only node certificates have. Any other certificate belongs to a client'
  }
})

/**
 * Validates the TLS options and returns a source of credentials that reloads the files when they change.
 * @returns undefined if TLS is not configured
 * @throws {UsageError}
 */
export function parseTls(given: Arguments): (() => TransportTls) | undefined {
  const [ca, cert, key, servername] = ['tls-ca', 'tls-cert', 'tls-key', 'tls-name'].map(name => given.text(name))
  if ((cert === undefined) !== (key === undefined))
    throw new UsageError('--tls-cert and --tls-key must be used together', 'pass both or neither')
  const requestCert = given.flag('tls-verify')
  if (requestCert && (ca === undefined || cert === undefined)) {
    throw new UsageError(
      '--tls-verify needs --tls-cert, --tls-key and --tls-ca',
      'pass the certificate and key of this node, and the CA that signs client certificates'
    )
  }
  if (given.text('tls-node-name') !== undefined && !requestCert)
    throw new UsageError('--tls-node-name needs --tls-verify', 'turn on mutual TLS, or omit --tls-node-name')
  if (ca === undefined && cert === undefined) {
    if (servername !== undefined)
      throw new UsageError('--tls-name needs --tls-ca or --tls-cert', 'pass the TLS files, or omit --tls-name')
    return undefined
  }
  const files = {
    ca,
    cert,
    key,
    ...(servername === undefined ? {} : { servername }),
    ...(requestCert ? { requestCert } : {})
  }
  const tls = tlsFromFiles(files)
  try {
    verifyTls(tls())
  } catch (cause) {
    const names = Object.entries({ ca, cert, key }).flatMap(([name, path]) =>
      path === undefined ? [] : [`--tls-${name}`]
    )
    throw new UsageError(
      `${names.join(', ')}: ${(cause as Error).message}`,
      'pass readable PEM files, and check that the key matches the certificate'
    )
  }
  return tls
}
