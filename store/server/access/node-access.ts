/** Turns the access options of a node into the options of its transports. */
import type { Log } from '../../../membership/environment/index.ts'
import {
  type AccessOptions,
  type AccessSettings,
  isExposedAt,
  resolveAccessOptions,
  type SecretSource,
  type TransportTls
} from '../../../membership/transport/index.ts'
import { optionChecks } from '../../base/validation.ts'
import { parseListenAddress } from '../../protocol/cluster/address.ts'

/** Validates the options, and reads the secret. @throws {StoreError} STORE_INVALID_OPTIONS */
export function resolveNodeAccess(
  options: AccessOptions & { readonly secretFile?: string | undefined },
  components: { readonly log: Log; readonly tls: (() => TransportTls) | undefined }
): AccessSettings {
  const { secret, secretFile, nodeCertificateName, anonymous } = options
  if (secretFile !== undefined) {
    if (typeof secretFile !== 'string' || secretFile === '') optionChecks.fail('secretFile must be the path of a file')
    if (secret !== undefined) optionChecks.fail('pass either secret or secretFile, not both')
  }
  const source = secretFile === undefined ? secret : `file:${secretFile}`
  return resolveAccessOptions({ secret: source, nodeCertificateName, anonymous }, components, optionChecks)
}

/**
 * Refuses a node that would grant everything to other machines. Call it unless the user has set `anonymous`.
 * @param addresses each `host:port` on which the node would listen
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function refuseExposure(
  addresses: readonly string[],
  access: AccessSettings,
  tls: (() => TransportTls) | undefined
): void {
  const exposed = addresses.find(address => isExposedAt(parseListenAddress(address).host, access, tls))
  if (exposed === undefined) return
  optionChecks.fail(
    `a node that listens on ${exposed} would let any process that can reach it read, write and administer the cluster: ` +
      'run coterie secret --out secret, and start every node with --secret-file secret (the option secretFile), or use mutual TLS. ' +
      "To let everyone in, pass --anonymous all (the option anonymous: 'all')"
  )
}

/** A node's transport, its own clients and its stand-in share one keyring, which they accept in place of a source. */
export const transportOptionsOf = ({ keyring, nodeCertificateName, anonymous }: AccessSettings): AccessOptions => ({
  secret: keyring as unknown as SecretSource | undefined,
  nodeCertificateName,
  anonymous
})
