/** Applies `authorize` to the requests that reach a node, logs each refusal, and creates the error for the caller. */
import type { Clock, Log, Principal } from '../../../membership/environment/index.ts'
import { RefusalLog, tokenNameOf, type TransportAccess } from '../../../membership/transport/index.ts'
import { authorize, type GuardedRequest } from './authorize.ts'
import { grantsOf, type MissingPermission } from './grants.ts'

/** The sender of a request. */
export interface Caller {
  readonly principal?: Principal | undefined
  /** The IP address and port that the request came from. */
  readonly origin?: string | undefined
}

export interface AccessRefusal {
  readonly code: 'STORE_UNAUTHENTICATED' | 'STORE_FORBIDDEN'
  readonly message: string
}

/** Returns the access control of a WebSocket transport. Other transports have none. */
export const accessOf = (transport: object): TransportAccess | undefined =>
  (transport as { readonly access?: TransportAccess }).access

export class AccessGate {
  readonly #refusals: RefusalLog

  constructor(environment: {
    readonly transport: object
    readonly clock: Clock
    readonly log: Log
  }) {
    this.#refusals = accessOf(environment.transport)?.authenticator.refusals ?? new RefusalLog(environment)
  }

  /** Returns undefined if the caller may send the request. */
  check(caller: Caller, request: GuardedRequest): AccessRefusal | undefined {
    const grants = grantsOf(caller.principal)
    const missing = grants.isNode ? undefined : authorize(grants, request)
    if (missing === undefined) return undefined
    return this.#refuse(caller, request.kind === 'httpRoute' ? request.route : request.kind, missing)
  }

  /** True if the caller may send the messages of services. */
  admitsService(caller: Caller): boolean {
    const missing = grantsOf(caller.principal).role('node')
    if (missing !== undefined) this.#refuse(caller, 'service', missing)
    return missing === undefined
  }

  #refuse({ principal, origin }: Caller, request: string, { permission, action }: MissingPermission): AccessRefusal {
    const token = tokenNameOf(principal)
    const who = token === undefined ? 'a client without a token' : `the token '${token}'`
    this.#refusals.add(
      token,
      { caller: origin, request, permission },
      `refused a request: ${who} lacks the permission ${permission}`
    )
    return {
      code: token === undefined ? 'STORE_UNAUTHENTICATED' : 'STORE_FORBIDDEN',
      message: `${who} may not ${action}${permission === 'node' ? '' : `: that needs the permission ${permission}`}`
    }
  }
}
