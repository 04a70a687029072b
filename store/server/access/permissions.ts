/**
 * Permissions: the form in which users state them, the form inside a token, and `createToken`.
 *
 * In a token, each prefix is a string with one character per byte, so that it can hold any key.
 *
 * Pure, except for reading the secret and the time in `createToken`.
 */
import { createRealClock, silentLog } from '../../../membership/environment/index.ts'
import {
  containsCredential,
  isTokenName,
  Keyring,
  type SecretSource,
  signToken,
  TOKEN_LENGTH_MAX
} from '../../../membership/transport/index.ts'
import { optionChecks, refuseUnknownNames } from '../../base/validation.ts'
import { INDEX_NAME_RULE, isIndexName } from '../../protocol/indexes/names.ts'
import { BUILT_IN } from '../../protocol/records/built-in-inputs.ts'
import { WIRE_LIMITS } from '../../protocol/records/wire-limits.ts'

/** The options of {@link createToken}: who the token is for, and what it allows. */
export interface TokenOptions {
  /** The cluster secret: its text, `file:path`, or a function that returns the text. The first secret signs. */
  readonly secret: SecretSource
  /**
   * The prefixes of the keys that the holder may read, scan and watch. `''` means all keys. The keys of a sublevel
   * start with its `prefix`, such as `!users!`.
   * @default []
   */
  readonly read?: readonly (string | Uint8Array)[] | undefined
  /**
   * The prefixes of the keys that the holder may write and read, and of the names of its locks, elections, jobs and
   * queues.
   * @default []
   */
  readonly write?: readonly (string | Uint8Array)[] | undefined
  /**
   * The names of the commands that the holder may run and of the index modules that it may query, or `'*'` for all. A
   * command may use any key of its partition, and a module may return anything that it has.
   * @default []
   */
  readonly run?: readonly string[] | undefined
  /**
   * The names of the declared indexes whose versions the holder may create and drop, or `'*'` for all. Creating one also
   * needs `read` for all its keys. Queries need only `read`.
   * @default []
   */
  readonly index?: readonly string[] | undefined
  /**
   * Allows status reports, metrics and the dashboard.
   * @default false
   */
  readonly monitor?: boolean | undefined
  /**
   * Allows backups. That includes reading all keys, and `monitor`.
   * @default false
   */
  readonly backup?: boolean | undefined
  /**
   * Allows everything that a client can do, including `drain`, `force`, restoring a backup and revoking tokens.
   * @default false
   */
  readonly admin?: boolean | undefined
  /**
   * How long the token is valid, in milliseconds.
   * @default until it is revoked, or its secret is removed
   */
  readonly ttlMs?: number | undefined
}

/** The permissions inside a token. A node ignores fields that it does not know, so they grant nothing. */
export interface EncodedPermissions {
  readonly read?: readonly string[]
  readonly write?: readonly string[]
  readonly run?: readonly string[]
  readonly index?: readonly string[]
  readonly monitor?: true
  readonly backup?: true
  readonly admin?: true
}

const NAMES = Object.freeze(['secret', 'read', 'write', 'run', 'index', 'monitor', 'backup', 'admin', 'ttlMs'])
/** A hundred years. */
const TTL_MS_MAX = 36_525 * 24 * 3_600_000

/** @throws {StoreError} STORE_INVALID_OPTIONS */
export function checkTokenName(name: unknown): void {
  if (typeof name === 'string' && containsCredential(name))
    optionChecks.fail('expected the name of a token, not a token or a secret')
  if (!isTokenName(name))
    optionChecks.fail('the name of a token has 1 to 64 letters, digits and _.@:/+-, and starts with a letter or digit')
}

function encodePrefix(prefix: unknown): string {
  if (typeof prefix !== 'string' && !(prefix instanceof Uint8Array))
    return optionChecks.fail('a prefix must be a string or bytes')
  return Buffer.from(prefix).toString('latin1')
}

function checkCommandName(name: unknown): string {
  if (typeof name !== 'string' || name === '' || name.length > WIRE_LIMITS.commandNameMax)
    return optionChecks.fail(`the name of a command is a string of 1 to ${WIRE_LIMITS.commandNameMax} characters`)
  if (name.startsWith(BUILT_IN))
    optionChecks.fail(`${name} is a built-in command: it needs the permission to write its key, not run`)
  return name
}

function checkIndexName(name: unknown): string {
  if (name === '*' || isIndexName(name)) return name
  return optionChecks.fail(`the name of an index is ${INDEX_NAME_RULE}, or '*' for all`)
}

const ITEM_CHECKS = Object.freeze({
  read: encodePrefix,
  write: encodePrefix,
  run: checkCommandName,
  index: checkIndexName
})

function encodePermissions(options: TokenOptions): EncodedPermissions {
  const permissions: Record<string, unknown> = {}
  for (const name of ['read', 'write', 'run', 'index'] as const) {
    const items = optionChecks.list(options[name] ?? [], name, Infinity, ITEM_CHECKS[name])
    if (items.length > 0) permissions[name] = [...new Set(items)]
  }
  for (const name of ['monitor', 'backup', 'admin'] as const)
    if (optionChecks.boolean(options[name] ?? false, name)) permissions[name] = true
  if (Object.keys(permissions).length === 0)
    optionChecks.fail('a token needs at least one permission: read, write, run, index, monitor, backup or admin')
  return permissions
}

/**
 * Signs a token, like `coterie token`. The cluster is not contacted, and keeps no list of tokens.
 * @param name identifies the holder in logs, and is what `coterie revoke` refers to. It has up to 64 letters, digits
 * and `_.@:/+-`.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function createToken(name: string, options: TokenOptions): string {
  checkTokenName(name)
  refuseUnknownNames(options ?? null, NAMES)
  const { secret, ttlMs } = options
  const [signer] = new Keyring(secret, silentLog, optionChecks).secrets
  const issuedAt = createRealClock().wallNow()
  const expiresAt = ttlMs === undefined ? undefined : issuedAt + optionChecks.integer(ttlMs, 'ttlMs', 1, TTL_MS_MAX)
  const claims = { name, expiresAt, permissions: encodePermissions(options) }
  const dated = signToken(signer!, expiresAt === undefined ? claims : { ...claims, issuedAt })
  // The time of issue only times a warning, so it gives way to prefixes.
  const token = dated.length <= TOKEN_LENGTH_MAX ? dated : signToken(signer!, claims)
  if (token.length > TOKEN_LENGTH_MAX)
    optionChecks.fail(`the token would have more than ${TOKEN_LENGTH_MAX} characters: use fewer or shorter prefixes`)
  return token
}
