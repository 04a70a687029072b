/**
 * Decides which permission each request needs (rule A3). This is the only place that does, and it must name every kind
 * of request and every HTTP route, or the program does not compile.
 *
 * A request that needs a role is authorized before it is validated. Requests for keys are authorized afterwards, so
 * bundles need nothing special. A node authorizes a request before it relays it, and the leader
 * then trusts that node. The messages of services pass only between nodes (../node/services/service-router.ts).
 *
 * Pure.
 */
import { isMessage } from '../../../membership/transport/index.ts'
import { StoreError } from '../../base/errors.ts'
import { BUILT_IN } from '../../protocol/records/built-in-inputs.ts'
import type { ClientRequest, TransactionStep } from '../../protocol/client-messages.ts'
import { CATALOG_COMMAND, decodeChange } from '../../protocol/indexes/catalog-record.ts'
import { lockOfGroup } from '../../protocol/records/lock-records.ts'
import { isNewsPrefix, QUEUE_COMMAND, queueOfKey } from '../../protocol/queue/queue-records.ts'
import { decodeBuiltInInput } from '../../protocol/records/user-values.ts'
import type { WatchRequest } from '../../protocol/watch-messages.ts'
import { isCatalogRead } from './catalog-view.ts'
import type { AccessRole, Grants, MissingPermission } from './grants.ts'

/**
 * The permission of each HTTP route. An `open` route needs no credentials. The handler of a `keys` route passes the
 * keys of each request to `authorize`, as an `HttpAccess`.
 */
export const HTTP_ROUTES = Object.freeze({
  '/healthz': 'open',
  '/readyz': 'open',
  '/status': 'monitor',
  '/overview': 'monitor',
  '/forecast': 'monitor',
  '/metrics': 'monitor',
  '/slow': 'monitor',
  '/hot-keys': 'keys',
  '/keys': 'keys',
  '/entry': 'keys',
  '/changes': 'keys',
  '/kv/': 'keys',
  '/batch': 'keys',
  '/scan': 'keys',
  '/values': 'keys',
  '/increment/': 'keys',
  '/run/': 'keys',
  '/query/': 'keys',
  '/index/': 'keys',
  '/enqueue/': 'keys'
} as const satisfies Readonly<Record<string, 'open' | 'keys' | AccessRole>>)
export type HttpRoute = keyof typeof HTTP_ROUTES

/** What an HTTP request is about to do. The node's own client then does it, with the rights of a node. */
export type HttpAccess =
  | { readonly kind: 'httpRoute'; readonly route: HttpRoute }
  | { readonly kind: 'httpAnyKey' }
  | { readonly kind: 'httpRead' | 'httpWrite'; readonly key: Uint8Array }
  | { readonly kind: 'httpPrefix'; readonly prefix: Uint8Array }
  | { readonly kind: 'httpRun'; readonly command: string }
  | { readonly kind: 'httpQuery' | 'httpDrop'; readonly index: string }
  /** A query of a declared index. Without a tag, it is one of all tags. */
  | { readonly kind: 'httpFind'; readonly prefix: string; readonly tag?: string | undefined }
  | { readonly kind: 'httpDeclare'; readonly index: string; readonly prefix: string }

/** The requests whose kind alone decides their permission. */
const ROLES = Object.freeze({
  status: 'monitor',
  explain: 'monitor',
  backupRead: 'backup',
  survey: 'admin',
  drain: 'admin',
  update: 'admin',
  force: 'admin',
  leave: 'admin',
  scrub: 'admin',
  configure: 'admin',
  reindex: 'admin',
  twoPhase: 'node'
} as const satisfies Partial<Record<ClientRequest['kind'], AccessRole>>)

export interface RoleRequest {
  readonly kind: keyof typeof ROLES
}

/** The message does not have to be valid. */
export function isRoleRequest(message: unknown): message is RoleRequest {
  const kind = (message as { readonly kind?: unknown } | null | undefined)?.kind
  return typeof kind === 'string' && Object.hasOwn(ROLES, kind)
}

export type GuardedRequest = ClientRequest | RoleRequest | WatchRequest | HttpAccess

/** Returns the first permission that a request needs and the caller lacks, or undefined if the request is allowed. */
export function authorize(grants: Grants, request: GuardedRequest): MissingPermission | undefined {
  switch (request.kind) {
    // Every client needs the view to route its requests. The other kinds refer only to the caller's own connection.
    case 'view':
    case 'check':
    case 'cancel':
    case 'watchUpdate':
    case 'watchClose':
      return undefined

    // The node splits a load into writes, and authorizes each of them.
    case 'load':
      return undefined

    case 'snapshot':
    case 'httpAnyKey':
      return grants.anyKey()
    case 'snapshotRead':
      return authorizeReads(grants, request.keys)
    case 'read':
      return isCatalogRead(request) ? undefined : authorizeReads(grants, request.keys)
    case 'readCatalog':
      return grants.anyIndex()
    case 'write':
      return request.restore === undefined ? authorizeSteps(grants, request.operations) : grants.role('admin')
    case 'transaction':
    case 'validate':
    case 'reserve':
      return authorizeSteps(grants, request.steps)
    case 'snapshotScan':
    case 'scan':
      if (request.scan.only === 'records') return grants.records(request.scan)
      return grants.range(request.scan.clears === undefined ? 'read' : 'write', request.scan)
    case 'query': {
      // The node refuses a prefix that is not the version's.
      const { index, declared, tag } = request.query
      return declared === undefined ? grants.query(index) : grants.queryDeclared(declared.prefix, tag)
    }
    case 'watchOpen':
      return authorizeWatch(grants, request.prefix)
    case 'httpPrefix':
      return grants.prefix(request.prefix)
    case 'hotKeys':
      return grants.prefix(new Uint8Array(0))
    case 'run':
      if (isQueueCommand(request)) return grants.key('write', request.tag)
      if (request.command === CATALOG_COMMAND) return authorizeCatalogChange(grants, request.input)
      return request.command.startsWith(BUILT_IN) ? authorizeBuiltIn(grants, request) : grants.command(request.command)

    case 'httpRoute': {
      const permission = HTTP_ROUTES[request.route]
      return permission === 'open' || permission === 'keys' ? undefined : grants.role(permission)
    }
    case 'httpRead':
      return grants.key('read', request.key)
    case 'httpWrite':
      return grants.key('write', request.key)
    case 'httpQuery':
      return grants.query(request.index)
    case 'httpFind':
      return grants.queryDeclared(request.prefix, request.tag)
    case 'httpDeclare':
      return grants.declare(request.index, request.prefix)
    case 'httpDrop':
      return grants.index(request.index)
    case 'httpRun':
      return request.command.startsWith(BUILT_IN) ? grants.role('node') : grants.command(request.command)
    default:
      request satisfies RoleRequest
      return grants.role(isRoleRequest(request) ? ROLES[request.kind] : 'node')
  }
}

/** A waiter watches the records of its lock, and a worker those of its queue. Neither sees any other key. */
function authorizeWatch(grants: Grants, prefix: Uint8Array): MissingPermission | undefined {
  const record = isNewsPrefix(prefix) ? prefix : lockOfGroup(prefix)
  return record === undefined ? grants.prefix(prefix) : grants.key('read', record)
}

function authorizeReads(grants: Grants, keys: readonly Uint8Array[]): MissingPermission | undefined {
  for (const key of keys) {
    const missing = grants.key('read', key)
    if (missing !== undefined) return missing
  }
  return undefined
}

function authorizeSteps(grants: Grants, steps: readonly TransactionStep[]): MissingPermission | undefined {
  for (const step of steps) {
    const missing =
      step.kind === 'checkRange'
        ? grants.range('read', { from: step.key, to: step.to })
        : grants.key(step.kind === 'check' ? 'read' : 'write', step.key)
    if (missing !== undefined) return missing
  }
  return undefined
}

/** The keys that each built-in command accepts. `lock` derives further keys from its key, all with the same name. */
const BUILT_IN_KEYS: ReadonlyMap<string, RegExp> = new Map([
  [`${BUILT_IN}increment`, /^/],
  [`${BUILT_IN}touch`, /^/],
  [`${BUILT_IN}lock`, /^coterie\.(?:lock|elect)\/\{[^{}]+\}$/],
  [`${BUILT_IN}claim`, /^coterie\.once\/\{[^{}]+\}$/]
])

/** The memory that a decoded input may take besides its strings. It is an object with a few fields. */
const BUILT_IN_HEAP_BYTES = 64 * 1024

/** A built-in command acts for its caller, on the key in its input. Anything that no client sends needs `admin`. */
function authorizeBuiltIn(
  grants: Grants,
  { command, input }: Extract<ClientRequest, { readonly kind: 'run' }>
): MissingPermission | undefined {
  const key = keyOfInput(input)
  const isExpected = key !== undefined && BUILT_IN_KEYS.get(command)?.test(key.toString('latin1')) === true
  return isExpected ? grants.key('write', key) : grants.role('admin')
}

/** The input of a client's change has at most one declaration. */
const CATALOG_INPUT_BYTES_MAX = 256 * 1024

function authorizeCatalogChange(grants: Grants, input: Uint8Array): MissingPermission | undefined {
  const change = input.length > CATALOG_INPUT_BYTES_MAX ? undefined : decodeChange(builtInInput(input))
  switch (change?.kind) {
    case 'declare':
    case 'revive':
      return grants.declare(change.version.name, change.version.declaration.prefix)
    case 'finish':
    case 'reject':
    case 'drop':
      return grants.index(change.name)
    case 'use':
    case 'merge':
    case undefined:
      return grants.role('node')
  }
}

/** The input of a queue's command lists a few hundred jobs at most. */
const isQueueCommand = ({ command, tag, input }: Extract<ClientRequest, { readonly kind: 'run' }>): boolean =>
  command === QUEUE_COMMAND &&
  queueOfKey(tag) !== undefined &&
  isMessage(input, 2 * input.length + 16 * BUILT_IN_HEAP_BYTES)

function keyOfInput(input: Uint8Array): Buffer | undefined {
  const { key } = (builtInInput(input) ?? {}) as { readonly key?: unknown }
  return typeof key === 'string' || key instanceof Uint8Array ? Buffer.from(key) : undefined
}

/** Returns undefined for an input that is invalid, or too costly to decode. */
function builtInInput(input: Uint8Array): unknown {
  if (!isMessage(input, 2 * input.length + BUILT_IN_HEAP_BYTES)) return undefined
  try {
    return decodeBuiltInInput(input)
  } catch (error) {
    if (error instanceof StoreError) return undefined
    throw error
  }
}
