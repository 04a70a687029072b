/**
 * Authenticates and authorizes HTTP requests.
 *
 * The routes use the node's own client, which may do anything. So each route must pass what it is about to do to
 * `require` first. A request whose token lapses while it is being served, such as a change stream, is disconnected.
 *
 * That client also keeps working while the node learns of no revocation, because it has failed, was removed or is
 * isolated. Such a node therefore serves no keys to tokens. It still serves reports, which operators then need most.
 *
 * Owns the list of requests in progress that have a token.
 */
import type { IncomingMessage, ServerResponse } from 'node:http'
import { TLSSocket } from 'node:tls'
import { type Clock, isLoopback, type Log } from '../../../membership/environment/index.ts'
import {
  type Authentication,
  type Authenticator,
  bearerChallenge,
  type Denial,
  isDenial,
  remoteAddressOf,
  type TransportAccess
} from '../../../membership/transport/index.ts'
import { HTTP_ROUTES, type HttpAccess, type HttpRoute } from '../../server/access/authorize.ts'
import { AccessGate } from '../../server/access/gate.ts'
import { type Grants, grantsOf } from '../../server/access/grants.ts'
import { HttpError, type HttpErrorResponse } from './responses.ts'

/** @throws {HttpError} 401 or 403 unless the sender of a request may do this */
export type RequireAccess = (access: HttpAccess) => void

/** What the sender of a request may do. */
export interface Admission {
  readonly requireAccess: RequireAccess
  /** For leaving out what the sender may not see, which is no refusal. */
  readonly grants: Grants
  /** The name of the sender's token, if it has one. */
  readonly tokenName?: string | undefined
}

export interface HttpGateComponents {
  readonly node: { readonly followsCluster: boolean }
  readonly transport: { readonly access: TransportAccess }
  readonly clock: Clock
  readonly log: Log
}

interface TokenRequest {
  readonly authentication: Authentication
  readonly usesKeys: boolean
}

const NOT_FOLLOWING =
  'This node is not an active member of the cluster, so it cannot tell whether the token is revoked. Use another node.'

const NO_TOKEN = 'this cluster requires a token: send it in the header "Authorization: Bearer <token>"'

// The statuses and challenges are those of RFC 6750, §3. The connection of a stranger is closed.

const withoutToken = (message: string): HttpError =>
  new HttpError(401, 'STORE_UNAUTHENTICATED', message, { ...bearerChallenge(), connection: 'close' })

const denied = ({ reason, isMalformed = false }: Denial): HttpError =>
  new HttpError(isMalformed ? 400 : 401, 'STORE_UNAUTHENTICATED', reason, {
    ...bearerChallenge({ error: isMalformed ? 'invalid_request' : 'invalid_token', description: reason }),
    connection: 'close'
  })

/** Unlike the body, the header names no key, because proxies may log it. */
const INSUFFICIENT_SCOPE = bearerChallenge({
  error: 'insufficient_scope',
  description: 'the token lacks a permission that this request needs'
})

export class HttpGate {
  readonly #node: HttpGateComponents['node']
  readonly #authenticator: Authenticator
  readonly #gate: AccessGate
  readonly #log: Log
  readonly #inProgress = new Map<ServerResponse, TokenRequest>()
  #hasWarned = false

  constructor(components: HttpGateComponents) {
    this.#authenticator = components.transport.access.authenticator
    this.#node = components.node
    this.#gate = new AccessGate(components)
    this.#log = components.log
    this.#authenticator.onAudit(() => {
      for (const [response, { authentication, usesKeys }] of this.#inProgress) {
        const isUnverifiable = usesKeys && !this.#node.followsCluster
        if (isUnverifiable || this.#authenticator.lapseOf(authentication) !== undefined) response.destroy()
      }
    })
  }

  /**
   * Identifies the sender of a request, and returns the check of its permissions.
   * @throws {HttpError} 400 if its header is malformed; 401 if its token is invalid, or it needs a token and has
   * none; 503 if the route uses keys, and this node might not know that the token is revoked
   */
  admit(route: HttpRoute, request: IncomingMessage, response: ServerResponse): Admission {
    const authenticator = this.#authenticator
    if (!authenticator.isEnabled) return { requireAccess: () => {}, grants: grantsOf(undefined) }
    const origin = remoteAddressOf(request.socket)
    const result = authenticator.authenticateRequest(request)
    if (isDenial(result) || !authenticator.admitsRequest(request)) {
      const { token, reason }: Denial = isDenial(result) ? result : { reason: NO_TOKEN }
      authenticator.refusals.add(token, { caller: origin }, `refused an HTTP request: ${reason}`)
      throw isDenial(result) ? denied(result) : withoutToken(reason)
    }
    if (result.principal.kind === 'token') {
      this.#warnIfUnencrypted(request, result.principal.name)
      const usesKeys = HTTP_ROUTES[route] === 'keys'
      if (usesKeys && !this.#node.followsCluster)
        throw new HttpError(503, 'NOT_READY', NOT_FOLLOWING, { 'retry-after': '1' })
      this.#inProgress.set(response, { authentication: result, usesKeys })
      response.once('close', () => this.#inProgress.delete(response))
    }
    const caller = { principal: result.principal, origin }
    const requireAccess: RequireAccess = access => {
      const refusal = this.#gate.check(caller, access)
      if (refusal === undefined) return
      const { code, message } = refusal
      throw code === 'STORE_FORBIDDEN' ? new HttpError(403, code, message, INSUFFICIENT_SCOPE) : withoutToken(message)
    }
    const tokenName = result.principal.kind === 'token' ? result.principal.name : undefined
    return { requireAccess, grants: grantsOf(result.principal), tokenName }
  }

  /** Adds a challenge without an error code to a 403 that has a cause other than the token. */
  withChallenge(refusal: HttpErrorResponse): HttpErrorResponse {
    if (refusal.status !== 403) return refusal
    return { ...refusal, headers: { ...this.#authenticator.challenge, ...refusal.headers } }
  }

  /** The request is served anyway: the token has already crossed the network, and a proxy may have terminated TLS. */
  #warnIfUnencrypted({ socket }: IncomingMessage, token: string): void {
    if (this.#hasWarned || socket instanceof TLSSocket || isLoopback(socket.remoteAddress ?? '')) return
    this.#hasWarned = true
    this.#log.warn(
      { token, caller: remoteAddressOf(socket), next: 'enable TLS with --tls-cert and --tls-key' },
      'a token arrived over unencrypted HTTP, where an eavesdropper can copy it'
    )
  }
}
