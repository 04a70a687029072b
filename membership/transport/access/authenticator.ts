/**
 * Decides who a peer is, from the credentials that it has proved, and whether that still holds later.
 *
 * handshake.ts obtains the proofs on a WebSocket, and an HTTP request carries its token in a header. Credentials can
 * lapse while a connection is open: a token expires, its name is revoked, or its secret is removed. The owners of
 * connections therefore recheck them in every audit, which runs once a second and after each revocation (rule A5).
 *
 * Owns the audit timer and the revoked names.
 */
import { X509Certificate } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import { TLSSocket } from 'node:tls'
import { REFUSAL_PHRASES } from '../../base/refusal-phrases.ts'
import type { CancelTimer, Clock, Log } from '../../environment/environment.ts'
import type { Principal } from '../../environment/principal.ts'
import { bearerChallenge } from './challenge.ts'
import type { AccessSettings } from './options.ts'
import { RefusalLog } from './refusal-log.ts'
import { isSameMac, type Secret } from './secrets.ts'
import { type Claims, decodeClaims, signatureOf, splitToken } from './tokens.ts'

const AUDIT_MS = 1000
/** An audit may run this much earlier, together with another timer. */
const AUDIT_SLACK_MS = 200

/** A principal, with the evidence for it. */
export interface Authentication {
  readonly principal: Principal
  /** The secrets that the peer proved, or the secret that signed its token. Absent if no secret was involved. */
  readonly secretIds?: readonly string[]
  /** For a node: this side's secrets at the time of the proof. */
  readonly secrets?: readonly Secret[]
  /** For a token: its encoded claims. */
  readonly claims?: string
  readonly expiresAt?: number | undefined
}

/** Why credentials were refused. The reason goes to the peer and to the log. */
export interface Denial {
  readonly reason: string
  /** The name of the token, if its signature was verified. */
  readonly token?: string | undefined
  /** True if an HTTP request names the scheme `Bearer`, but does not have exactly one token. */
  readonly isMalformed?: boolean
}

export const isDenial = (result: Authentication | Denial): result is Denial => 'reason' in result

export const NODE: Principal = Object.freeze({ kind: 'node' })

/**
 * True if a peer may use every channel and send every request. A transport that names no principal trusts its peers.
 */
export const hasNodeRights = (principal: Principal | undefined): boolean =>
  principal === undefined || principal.kind === 'node' || (principal.kind === 'anonymous' && principal.access === 'all')

export const tokenNameOf = (principal: Principal | undefined): string | undefined =>
  principal?.kind === 'token' ? principal.name : undefined

/** True if two WebSockets were authenticated alike, so that a connection may move from one to the other. */
export const isSamePeer = (a: Authentication | undefined, b: Authentication | undefined): boolean =>
  a !== undefined && a.principal.kind === b?.principal.kind && a.claims === b.claims

export class Authenticator {
  readonly settings: AccessSettings
  readonly refusals: RefusalLog
  /** A peer without credentials. */
  readonly anonymous: Authentication
  readonly #clock: Clock
  readonly #auditors = new Set<() => void>()
  /** The listener and the HTTP handler both authenticate each request. */
  readonly #requests = new WeakMap<IncomingMessage, Authentication | Denial>()
  readonly #nodeCertificates = new WeakMap<Duplex, boolean>()
  #revoked: readonly string[] = []
  #cancelAudit: CancelTimer = () => {}

  constructor(components: { readonly clock: Clock; readonly log: Log }, settings: AccessSettings) {
    this.settings = settings
    this.refusals = new RefusalLog(components)
    this.anonymous = { principal: { kind: 'anonymous', access: settings.anonymous } }
    this.#clock = components.clock
  }

  /** True if this process can tell nodes from other peers. */
  get isEnabled(): boolean {
    return this.settings.keyring !== undefined || this.settings.nodeCertificateName !== undefined
  }

  /** The header that tells the sender of a refused HTTP request that this process accepts tokens, if it does. */
  get challenge(): Readonly<Record<string, string>> {
    return this.settings.keyring === undefined ? {} : bearerChallenge()
  }

  // Audits

  start(): void {
    const { keyring } = this.settings
    if (keyring === undefined) return
    const audit = (): void => {
      this.start()
      keyring.reload()
      this.#audit()
    }
    this.#cancelAudit = this.#clock.setTimer(AUDIT_MS - AUDIT_SLACK_MS, audit, AUDIT_SLACK_MS)
  }

  stop(): void {
    this.#cancelAudit()
  }

  /** Calls `auditor` whenever credentials may have lapsed. Returns a function that removes it. */
  onAudit(auditor: () => void): () => void {
    this.#auditors.add(auditor)
    return () => {
      this.#auditors.delete(auditor)
    }
  }

  get revoked(): readonly string[] {
    return this.#revoked
  }

  /** Replaces the revoked names, and closes their connections before it returns. */
  setRevoked(names: readonly string[]): void {
    this.#revoked = names
    if (names.length > 0) this.#audit()
  }

  #audit(): void {
    for (const auditor of [...this.#auditors]) auditor()
  }

  /** Returns why credentials that were once verified are no longer accepted, or undefined if they still are. */
  lapseOf({ principal, secretIds, expiresAt }: Authentication): Denial | undefined {
    if (secretIds === undefined) return undefined
    const token = tokenNameOf(principal)
    if (!this.settings.keyring!.secrets.some(({ id }) => secretIds.includes(id))) {
      const what = token === undefined ? 'that the peer proved' : `that signed the token '${token}'`
      return { token, reason: `the secret ${what} has been removed` }
    }
    if (token === undefined) return undefined
    if (this.#revoked.includes(token)) return { token, reason: `the token '${token}' ${REFUSAL_PHRASES.revokedToken}` }
    if (expiresAt !== undefined && this.#clock.wallNow() >= expiresAt)
      return { token, reason: `the token '${token}' expired at ${new Date(expiresAt).toISOString()}` }
    return undefined
  }

  // Credentials

  /**
   * Verifies a token. Needs a keyring.
   * @param isProved checks that the peer has this signature
   */
  verifyToken(encoded: string, isProved: (signature: Uint8Array) => boolean): Authentication | Denial {
    const claims = decodeClaims(encoded)
    if (claims === undefined) return { reason: 'the token is damaged' }
    const secret = this.#secretOf(claims)
    if (secret === undefined)
      return { reason: `the token ${REFUSAL_PHRASES.unknownSecret} ${claims.secretId}, which this node does not have` }
    if (!isProved(signatureOf(secret, encoded))) return { reason: 'the signature of the token is invalid' }
    const { name, permissions, expiresAt } = claims
    const authentication: Authentication = {
      principal: { kind: 'token', name, permissions },
      secretIds: [secret.id],
      claims: encoded,
      expiresAt
    }
    return this.lapseOf(authentication) ?? authentication
  }

  /** Reloads the secrets if necessary, so that a token works as soon as its secret is in the file. */
  #secretOf({ secretId }: Claims): Secret | undefined {
    const keyring = this.settings.keyring!
    const isSigner = ({ id }: Secret): boolean => id === secretId
    return keyring.secrets.find(isSigner) ?? keyring.reload().find(isSigner)
  }

  /** True if the peer's certificate allows it to be a node. Without `nodeCertificateName`, any peer may be one. */
  mayBeNode(socket: Duplex | undefined): boolean {
    const name = this.settings.nodeCertificateName
    if (name === undefined) return true
    if (!(socket instanceof TLSSocket) || !socket.authorized) return false
    let isNode = this.#nodeCertificates.get(socket)
    if (isNode === undefined) {
      // A socket that has closed has no certificate.
      const raw = (socket.getPeerCertificate() as { readonly raw?: Buffer } | null)?.raw
      const options = { subject: 'always', wildcards: false } as const
      isNode = raw !== undefined && new X509Certificate(raw).checkHost(name, options) !== undefined
      this.#nodeCertificates.set(socket, isNode)
    }
    return isNode
  }

  /** Identifies a peer that has proved neither a secret nor a token. */
  withoutProof(socket: Duplex | undefined): Authentication {
    const isNode = this.isEnabled && this.settings.keyring === undefined && this.mayBeNode(socket)
    return isNode ? { principal: NODE } : this.anonymous
  }

  /** Identifies the sender of an HTTP request by its bearer token (RFC 6750). Other schemes belong to proxies. */
  authenticateRequest(request: IncomingMessage): Authentication | Denial {
    const header = this.settings.keyring === undefined ? undefined : request.headers.authorization
    if (header === undefined || !/^bearer( |$)/i.test(header)) return this.withoutProof(request.socket)
    let result = this.#requests.get(request)
    if (result === undefined) {
      result = this.#verifyBearer(header.slice('bearer'.length).trim())
      this.#requests.set(request, result)
    }
    return result
  }

  #verifyBearer(text: string): Authentication | Denial {
    const token = splitToken(text)
    if (token !== undefined) return this.verifyToken(token.claims, signature => isSameMac(signature, token.signature))
    return /^\S+$/.test(text)
      ? { reason: 'the bearer token is incomplete, or is not the output of coterie token' }
      : { reason: 'the Authorization header must have exactly one token after Bearer', isMalformed: true }
  }

  /** True if an HTTP request has valid credentials, or needs none. */
  admitsRequest(request: IncomingMessage): boolean {
    const result = this.authenticateRequest(request)
    return !isDenial(result) && (result !== this.anonymous || this.settings.anonymous !== 'none')
  }
}
