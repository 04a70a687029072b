/** The options of access control: the secret of a node, and the token of a client command. */
import { createToken } from '../../server/access/permissions.ts'
import { createSystemRandom } from '../../../membership/environment/index.ts'
import { checkToken } from '../../../membership/transport/client.ts'
import type { TokenSource } from '../../../membership/transport/index.ts'
import { optionChecks } from '../../base/validation.ts'
import { type Arguments, type OptionSpecs, UsageError } from '../base/command.ts'

/** The access options of `coterie start`. Client commands declare theirs in `CLIENT_OPTIONS`. */
export const NODE_ACCESS_OPTIONS: OptionSpecs = Object.freeze({
  'secret-file': {
    type: 'string',
    value: 'file',
    help: 'cluster secret from coterie secret, the same on all nodes. Other nodes must prove it, and clients need a token. The file is reloaded when it changes'
  },
  anonymous: {
    type: 'string',
    value: 'level',
    choices: ['none', 'monitor', 'read', 'write', 'all'],
    help: 'what a peer without a token may do: none, monitor, read, write, or all, which includes joining as a node (default none with --secret-file). A node that listens beyond loopback needs --secret-file, --tls-verify or --anonymous all'
  }
})

/** The options that supply a client's credentials, in order of precedence. */
export const CREDENTIAL_OPTIONS = Object.freeze(['token', 'token-file', 'secret-file'] as const)

/**
 * Names the admin token that a client command signs for itself, as it appears in the logs of nodes. Any admin could
 * revoke a name that it can guess, and so lock out the holder of the secret.
 */
const createOwnTokenName = (): string => `secret-file/${createSystemRandom().id().slice(0, 16)}`

/** Leaves room for clocks that differ. */
const MONITOR_TOKEN_TTL_MS = 300_000

/** The option that supplies the credentials. The command line takes precedence over the environment. */
function credentialOption(given: Arguments): (typeof CREDENTIAL_OPTIONS)[number] | undefined {
  const set = CREDENTIAL_OPTIONS.filter(name => given.text(name) !== undefined)
  const typed = set.filter(name => given.settings.some(one => one.name === name && one.source === 'command line'))
  if (typed.length > 1)
    throw new UsageError(`--${typed[0]} and --${typed[1]} cannot be combined`, 'pass only one of them')
  return typed[0] ?? set[0]
}

/** If a client command has the secret, returns a function that signs a short-lived token for reports only. */
export function parseMonitorToken(given: Arguments): TokenSource | undefined {
  if (credentialOption(given) !== 'secret-file') return undefined
  const secret = `file:${given.text('secret-file')!}`
  return () => createToken(createOwnTokenName(), { secret, monitor: true, ttlMs: MONITOR_TOKEN_TTL_MS })
}

/** Returns the token of a client command. @throws {UsageError}; {StoreError} STORE_INVALID_OPTIONS */
export function parseToken(given: Arguments): TokenSource | undefined {
  const name = credentialOption(given)
  if (name === undefined) return undefined
  const text = given.text(name)!
  const ownName = createOwnTokenName()
  // Signed for each connection, so that a command that runs for a long time follows a rotation.
  const sign = (): string => createToken(ownName, { secret: `file:${text}`, admin: true })
  const token = name === 'secret-file' ? sign() : name === 'token-file' ? `file:${text}` : text
  checkToken(token, optionChecks)
  return name === 'secret-file' ? sign : token
}
