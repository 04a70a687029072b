/**
 * The rights of one principal, and the checks of keys, ranges, commands and roles against them. authorize.ts decides
 * which checks a request needs.
 *
 * The record of a lock, an election, a job, a service or a queue is judged by its name, not by its internal key. So the prefix
 * `billing/` covers the lock `billing/close`, and the prefix `coterie.` covers no lock at all. Anyone who may write some
 * key may use the records of a session, which are protected by its secret number.
 *
 * Pure.
 */
import type { AnonymousAccess, Principal } from '../../../membership/environment/index.ts'
import { hasNodeRights } from '../../../membership/transport/index.ts'
import { isCatalogKey } from '../../protocol/indexes/catalog-record.ts'
import { IndexPrefix } from '../../protocol/indexes/prefix.ts'
import { isInternalKey } from '../../protocol/records/internal-keys.ts'
import { isSessionKey } from '../../protocol/records/ephemeral-records.ts'
import { commonPrefix, compareKeys, type KeyRange, prefixEnd } from '../../protocol/records/key-range.ts'
import { NAMES_PREFIX, queueOfKey } from '../../protocol/queue/queue-records.ts'
import type { EncodedPermissions } from './permissions.ts'

export type KeyAccess = 'read' | 'write'
/** The permissions that take no argument. Only nodes have `node`. */
export type AccessRole = 'monitor' | 'backup' | 'admin' | 'node'

/** The permission that a caller lacks. */
export interface MissingPermission {
  readonly permission: KeyAccess | 'run' | 'index' | AccessRole
  /** Completes "may not". It quotes only what the caller sent. Never log it, because it may contain a key. */
  readonly action: string
}

const ANONYMOUS: Readonly<Record<AnonymousAccess, EncodedPermissions>> = Object.freeze({
  none: {},
  monitor: { monitor: true },
  read: { monitor: true, read: [''] },
  write: { monitor: true, write: [''], run: ['*'] },
  all: { admin: true }
})

const ROLE_ACTIONS: Readonly<Record<AccessRole, string>> = Object.freeze({
  monitor: 'monitor the cluster',
  backup: 'take backups',
  admin: 'administer the cluster',
  node: 'send the requests that nodes exchange'
})

/**
 * Finds the name in an internal key (../../protocol/records/internal-keys.ts). The records of transactions have none.
 */
const RECORD_NAME = /^coterie\.\w+\/\{([^{}]+)\}|^\{coterie\.service\.([^{}]+)\}/
const QUEUE_NAMES = Buffer.from(NAMES_PREFIX)
const NO_BYTES = new Uint8Array(0)

const textsOf = (list: unknown): string[] =>
  Array.isArray(list) ? list.filter((item): item is string => typeof item === 'string') : []

const quote = (bytes: Uint8Array): string => JSON.stringify(Buffer.from(bytes.subarray(0, 100)).toString())

function hasPrefix(key: Uint8Array, prefixes: readonly Uint8Array[]): boolean {
  for (const prefix of prefixes) {
    let index = 0
    while (index < prefix.length && key[index] === prefix[index]) index++
    if (index === prefix.length) return true
  }
  return false
}

function nameOfRecord(key: Uint8Array): Uint8Array {
  const [, lock, service] = RECORD_NAME.exec(Buffer.from(key).toString('latin1')) ?? []
  return Buffer.from(lock ?? service ?? '', 'latin1')
}

/** Each check returns undefined if the principal has the permission. */
export class Grants {
  /** True if no request needs to be checked. */
  readonly isNode: boolean
  readonly #prefixes: Readonly<Record<KeyAccess, readonly Uint8Array[]>>
  readonly #commands: ReadonlySet<string>
  readonly #indexes: ReadonlySet<string>
  readonly #roles: Readonly<Record<AccessRole, boolean>>

  constructor(principal: Principal | undefined) {
    this.isNode = hasNodeRights(principal)
    const stated: unknown =
      principal?.kind === 'token'
        ? principal.permissions
        : ANONYMOUS[principal?.kind === 'anonymous' ? principal.access : 'all']
    const given = (stated ?? {}) as Readonly<Record<keyof EncodedPermissions, unknown>>
    const admin = given.admin === true
    const backup = admin || given.backup === true
    const decode = (list: unknown): Uint8Array[] => textsOf(list).map(text => Buffer.from(text, 'latin1'))
    const write = admin ? [NO_BYTES] : decode(given.write)
    // A condition reveals versions, and a counter its value, so a writer can read anyway.
    this.#prefixes = { write, read: backup ? [NO_BYTES] : [...write, ...decode(given.read)] }
    this.#commands = new Set(admin ? ['*'] : textsOf(given.run))
    this.#indexes = new Set(admin ? ['*'] : textsOf(given.index))
    this.#roles = { monitor: backup || given.monitor === true, backup, admin, node: this.isNode }
  }

  role(role: AccessRole): MissingPermission | undefined {
    return this.#roles[role] ? undefined : { permission: role, action: ROLE_ACTIONS[role] }
  }

  command(name: string): MissingPermission | undefined {
    return this.#run(name, 'run the command')
  }

  query(index: string): MissingPermission | undefined {
    return this.#run(index, 'query the index')
  }

  #run(name: string, action: string): MissingPermission | undefined {
    if (this.#commands.has('*') || this.#commands.has(name)) return undefined
    return { permission: 'run', action: `${action} ${JSON.stringify(name)}` }
  }

  /** Checks a query of a declared index with this prefix. Without a tag, it may return the keys of any tag. */
  queryDeclared(text: string, tag?: string): MissingPermission | undefined {
    const prefix = new IndexPrefix(text)
    return this.prefix(Buffer.from(tag === undefined ? prefix.head : prefix.filled(tag)))
  }

  /** True if some query of a declared index with this prefix is allowed. */
  seesIndex(text: string): boolean {
    const tagAt = Buffer.byteLength(new IndexPrefix(text).head) + 1
    // If a granted prefix allows any tag, it allows the one that it spells out after the opening brace.
    const tagIn = (granted: Uint8Array): string => Buffer.from(granted.subarray(tagAt)).toString().split('}')[0]!
    return this.#prefixes.read.some(granted => this.queryDeclared(text, tagIn(granted)) === undefined)
  }

  /** Checks a change of the versions of a declared index. */
  index(name: string): MissingPermission | undefined {
    if (this.#indexes.has('*') || this.#indexes.has(name)) return undefined
    return { permission: 'index', action: `create or drop the index ${JSON.stringify(name)}` }
  }

  /** Requires that the versions of some declared index may be changed. */
  anyIndex(): MissingPermission | undefined {
    return this.#indexes.size > 0 ? undefined : { permission: 'index', action: 'create or drop any index' }
  }

  /** The build of a new version names an invalid key, and its size shows in the time that it takes. */
  declare(name: string, prefix: string): MissingPermission | undefined {
    return this.index(name) ?? this.queryDeclared(prefix)
  }

  /** Requires that some key may be read. */
  anyKey(): MissingPermission | undefined {
    return this.#prefixes.read.length > 0 ? undefined : { permission: 'read', action: 'read any key' }
  }

  key(access: KeyAccess, key: Uint8Array): MissingPermission | undefined {
    const isRecord = isInternalKey(key)
    if (isRecord && isCatalogKey(key)) return this.role('node')
    if (isRecord && isSessionKey(key))
      return this.#prefixes.write.length > 0 ? undefined : { permission: 'write', action: 'write ephemeral keys' }
    const queue = isRecord ? queueOfKey(key) : undefined
    const name = queue ?? (isRecord ? nameOfRecord(key) : key)
    if (hasPrefix(name, this.#prefixes[access])) return undefined
    const subject = queue !== undefined ? 'the queue' : isRecord ? 'the lock, election, job or service' : 'the key'
    return { permission: access, action: `${access} ${subject} ${quote(name)}` }
  }

  /**
   * Checks a scan of listed records. It must stay within one queue, the names of all queues, or the catalog of
   * indexes, which a restore reads. Only nodes may list sessions.
   */
  records({ from, to }: KeyRange): MissingPermission | undefined {
    const prefix = commonPrefix({ from, to })
    if (queueOfKey(prefix) !== undefined) return this.key('read', prefix)
    if (isCatalogKey(prefix)) return this.role('admin')
    if (hasPrefix(prefix, [QUEUE_NAMES]) && (this.#roles.monitor || hasPrefix(NO_BYTES, this.#prefixes.read)))
      return undefined
    return this.role(hasPrefix(prefix, [QUEUE_NAMES]) ? 'monitor' : 'node')
  }

  /** A range must lie within one granted prefix. It is never trimmed, because a partial result would look complete. */
  range(access: KeyAccess, { from, to }: KeyRange): MissingPermission | undefined {
    const isInside = (prefix: Uint8Array): boolean => {
      const end = prefixEnd(prefix)
      return hasPrefix(from, [prefix]) && (end === null || (to !== null && compareKeys(to, end) <= 0))
    }
    if (this.#prefixes[access].some(isInside)) return undefined
    const range = `the range from ${quote(from)} to ${to === null ? 'the last key' : quote(to)}`
    return { permission: access, action: `${access} ${range}, which must lie within one granted prefix` }
  }

  /** Checks a watch or a listing of users' keys. */
  prefix(prefix: Uint8Array): MissingPermission | undefined {
    if (hasPrefix(prefix, this.#prefixes.read)) return undefined
    return { permission: 'read', action: `read all keys with the prefix ${quote(prefix)}` }
  }
}

const TRUSTED = new Grants(undefined)
const known = new WeakMap<Principal, Grants>()

/** Returns the rights of a principal. They are decoded once per connection. */
export function grantsOf(principal: Principal | undefined): Grants {
  if (principal === undefined) return TRUSTED
  let grants = known.get(principal)
  if (grants === undefined) known.set(principal, (grants = new Grants(principal)))
  return grants
}
