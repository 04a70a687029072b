/**
 * Protects a node from cross-site requests: web pages of other sites that use a visitor's browser to reach the node.
 *
 * Browsers let any page open WebSockets and send simple requests to any address. Only the headers `Origin` and
 * `Sec-Fetch-Site` identify the page. A site can also make its own name resolve to 127.0.0.1 (DNS rebinding). The
 * browser then treats the page and the node as the same origin, and only the `Host` header shows the difference. So a
 * request with an origin must come from an allowed origin, or from a page of this node that was requested by IP address
 * or by one of the node's own names.
 *
 * Browsers send no origin when a page reads from its own site, which may be such a rebound name. So a browser's request
 * for a name that the node does not know is rejected. Other programs may use any name, because a node cannot know every
 * name that a network or proxy has for it.
 *
 * A reverse proxy may replace `Host`, so that the origin of the node's own page no longer matches it. The browser then
 * vouches for the page with `Sec-Fetch-Site: same-origin`. Browsers send that header only to HTTPS sites and to
 * localhost, and DNS rebinding works with neither.
 *
 * Pure.
 */
import type { IncomingMessage } from 'node:http'
import { hostname } from 'node:os'
import { isIP } from 'node:net'
import { isLoopback } from '../../environment/address.ts'

export interface RequestGuardOptions {
  /** Origins whose pages may use this node, such as 'https://status.example.com', or '*' for all. */
  readonly allowedOrigins: readonly string[]
  /** The host name or IP address at which other processes reach this node, if it is known. */
  readonly ownHost?: string | undefined
}

/** The response to a rejected request. */
export interface HttpRefusal {
  readonly status: number
  readonly reason: string
  readonly headers?: Readonly<Record<string, string>>
}

/** The parts of a request that are checked. */
export type GuardedHttpRequest = Pick<IncomingMessage, 'headers'> & {
  readonly socket: Pick<IncomingMessage['socket'], 'remoteAddress'>
}

/** The response headers that scripts of allowed origins may read, in addition to the CORS defaults. */
const EXPOSED_HEADERS = 'etag, retry-after, accept-ranges, content-range, allow, www-authenticate'

/** Returns an error message for an invalid list of origins, else undefined. */
export function originsProblem(origins: unknown): string | undefined {
  if (!Array.isArray(origins)) return 'allowedOrigins must be a list of origins, such as https://status.example.com'
  const invalid = (origins as unknown[]).findIndex(
    origin => origin !== '*' && (typeof origin !== 'string' || originOf(origin) !== origin)
  )
  if (invalid === -1) return undefined
  return `allowedOrigins contains '${String(origins[invalid])}', which is not an origin: expected only a scheme, host and port, as in https://status.example.com or http://localhost:8080`
}

/** Rejects cross-site requests. Every HTTP request and WebSocket upgrade must pass through it. */
export class RequestGuard {
  readonly #allowed: ReadonlySet<string>
  readonly #names: ReadonlySet<string>

  constructor({ allowedOrigins, ownHost }: RequestGuardOptions) {
    this.#allowed = new Set(allowedOrigins)
    const allowedHosts = allowedOrigins.filter(origin => origin !== '*').map(origin => new URL(origin).hostname)
    this.#names = new Set(
      ['localhost', hostname(), ...(ownHost === undefined ? [] : [ownHost]), ...allowedHosts].map(name =>
        name.toLowerCase()
      )
    )
  }

  /** @returns the refusal, or undefined if the request may be served */
  refusal({ headers, socket }: GuardedHttpRequest, isUpgrade: boolean): HttpRefusal | undefined {
    if (this.#allowed.has('*')) return undefined
    const { origin, host } = headers
    if (origin !== undefined) {
      const isSameOrigin =
        headers['sec-fetch-site'] === 'same-origin' ||
        ['http', 'https'].some(scheme => originOf(origin) === originOf(`${scheme}://${host}`))
      if (this.#allowed.has(origin) || (host !== undefined && this.#isOwnName(host) && isSameOrigin)) return undefined
      return {
        status: 403,
        reason: `Requests from ${printable(origin)} are not allowed. To allow them, add that origin to the option allowedOrigins.`
      }
    }
    if (isUpgrade) return undefined
    const site = headers['sec-fetch-site']
    if ((site === 'cross-site' || site === 'same-site') && headers['sec-fetch-mode'] !== 'navigate') {
      return {
        status: 403,
        reason: 'Cross-site requests are not allowed. To allow a site, add its origin to the option allowedOrigins.'
      }
    }
    if (host === undefined || this.#isOwnName(host) || !isBrowser(headers, socket.remoteAddress)) return undefined
    return {
      status: 403,
      reason: `${printable(host)} is not a name of this node. To allow it, add http://${printable(host)} to the option allowedOrigins.`
    }
  }

  /** The CORS headers for the response to a request (Fetch Standard, §3.3). */
  corsHeaders({ headers: { origin } }: GuardedHttpRequest): Readonly<Record<string, string>> {
    if (this.#allowed.size === 0) return {}
    const exposed = { vary: 'origin', 'access-control-expose-headers': EXPOSED_HEADERS }
    // Credentials are client certificates or a proxy's authentication. Only explicitly listed origins may use them.
    if (origin !== undefined && this.#allowed.has(origin)) {
      return { ...exposed, 'access-control-allow-origin': origin, 'access-control-allow-credentials': 'true' }
    }
    return this.#allowed.has('*') ? { ...exposed, 'access-control-allow-origin': '*' } : { vary: 'origin' }
  }

  #isOwnName(host: string): boolean {
    const name = originOf(`http://${host}`) === undefined ? undefined : new URL(`http://${host}`).hostname.toLowerCase()
    return (
      name !== undefined &&
      (isIP(name.replace(/^\[|\]$/g, '')) !== 0 || name.endsWith('.localhost') || this.#names.has(name))
    )
  }
}

/** The origin of a URL, as browsers write it; undefined if it has none. */
function originOf(text: string): string | undefined {
  try {
    const { origin } = new URL(text)
    return origin === 'null' ? undefined : origin
  } catch {
    return undefined
  }
}

/**
 * Whether a browser sent the request. Every browser sends `Accept-Language`, and a page cannot prevent that. The
 * `fetch` of Node.js and Deno sends it too, but with `Sec-Fetch-Mode` alone; browsers send that header only together
 * with `Sec-Fetch-Site`, and pages cannot set it. On the loopback interface, where a browser is most likely, the user
 * agent counts too.
 */
const isBrowser = (headers: GuardedHttpRequest['headers'], address: string | undefined): boolean =>
  (headers['accept-language'] !== undefined &&
    (headers['sec-fetch-mode'] === undefined || headers['sec-fetch-site'] !== undefined)) ||
  (isLoopback(address ?? '') && headers['user-agent']?.startsWith('Mozilla/') === true)

/** Truncates a string from a request and replaces special characters, so that it is safe to print. */
const printable = (text: string): string => text.slice(0, 200).replace(/[^\x21-\x7e]/g, '?')
