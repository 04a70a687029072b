/**
 * Authenticates both sides of a WebSocket before their hellos (rule A1). Every WebSocket does this, including one that
 * a stalled connection moves to.
 *
 *     dialler                                   acceptor
 *     offer      nonce, address, claims?  ->
 *                                         <-    challenge  nonce, address        (or `open`, if it has no secret)
 *     proof      MACs                     ->
 *                                         <-    accept     MACs                  (or `refuse`, with the reason)
 *
 * This is the mutual challenge-response of ISO/IEC 9798-4, with HMAC-SHA-256. Each MAC covers its sender's role, both
 * nonces, both addresses and the claims, so it cannot be replayed or reflected. A node sends one MAC per secret, and
 * one secret in common is enough. A client's key is the signature of its token. Neither crosses the network.
 *
 * Only the start of a connection is authenticated. A process at a stale address could therefore pass the handshake on
 * to a real node, and then take over the connection. So the secret is proved only to a peer that states the dialled
 * address. If it states another, as the node behind a DNS alias does, the dialler starts again at that address. Tokens
 * are exempt, because a client may reach a node only through a tunnel.
 *
 * A dialler without credentials starts with its hello, which the acceptor may answer with `refuse`.
 *
 * Pure, except for the nonces and for rereading the secrets.
 */
import type { Duplex } from 'node:stream'
import * as wire from '../../base/schema.ts'
import { WIRE_VERSIONS } from '../../base/versions.ts'
import { isAddress } from '../../environment/address.ts'
import type { Address } from '../../environment/environment.ts'
import { createSystemRandom } from '../../environment/system.ts'
import { decodeHandshakeFrame, encodeMessage } from '../framing/message-codec.ts'
import { type Authentication, type Authenticator, type Denial, hasNodeRights, isDenial, NODE } from './authenticator.ts'
import { isSameMac, mac, MAC_BYTES, type Secret, SECRETS_MAX } from './secrets.ts'
import { type SplitToken, TOKEN_LENGTH_MAX } from './tokens.ts'

/** Maximum number of bytes that a peer may send before it is authenticated. The largest token takes half of it. */
export const HANDSHAKE_BYTES_MAX = 16 * 1024

const nonce = wire.text(32, 32)
/** The address that the sender listens on. Its hello must state the same. */
const address = wire.optional(wire.text(300))
const macs = wire.list(wire.bytes(MAC_BYTES), SECRETS_MAX)

export const AccessFrame = wire.union({
  offer: wire.object({ nonce, address, claims: wire.optional(wire.text(TOKEN_LENGTH_MAX)) }),
  challenge: wire.object({ nonce, address }),
  open: wire.object({}),
  proof: wire.object({ macs }),
  accept: wire.object({ macs }),
  refuse: wire.object({ reason: wire.text(500) })
})
export type AccessFrame = wire.Infer<typeof AccessFrame>

type Offer = wire.OfKind<AccessFrame, 'offer'>
type Challenge = wire.OfKind<AccessFrame, 'challenge'>

const frames = wire.codec(AccessFrame, problem => new TypeError(`invalid authentication frame: ${problem}`))

/** The frame states the version like a hello, so that another release reports the mismatch. */
export const encodeAccessFrame = (frame: AccessFrame): Uint8Array =>
  encodeMessage({ coterie: WIRE_VERSIONS.connection, access: frames.encode(frame) })

/**
 * @returns undefined for any other frame, such as a hello or a frame of another version
 * @throws {TypeError} if the frame is malformed
 */
export function decodeAccessFrame(bytes: Uint8Array): AccessFrame | undefined {
  const { coterie, access } = (decodeHandshakeFrame(bytes) ?? {}) as Record<string, unknown>
  return coterie === WIRE_VERSIONS.connection && access !== undefined ? frames.decode(access) : undefined
}

/** The reaction to a frame: a frame to send, and the result if the handshake is over. */
export interface HandshakeStep {
  readonly send?: AccessFrame
  /** The dialler must close this WebSocket, and dial the address that the peer has stated. */
  readonly redial?: Address
  /** On the dialling side, the reason of a denial completes a sentence that starts with the peer's address. */
  readonly result?: Authentication | Denial
}

export interface HandshakeSide {
  readonly authenticator: Authenticator
  /** The address that this side listens on. */
  readonly address: Address | undefined
  /** The socket, which has the peer's certificate under TLS. */
  readonly socket: Duplex | undefined
}

const NO_NODE_CERTIFICATE = 'does not have the certificate of a node'

/** Does not use the transport's `random`, which a user may have seeded. */
const createNonce = (): string => createSystemRandom().id()

export const transcript = (role: 'dialler' | 'acceptor', offer: Offer, challenge: Challenge): string =>
  JSON.stringify([role, offer.nonce, challenge.nonce, offer.address, challenge.address, offer.claims])

const proves = (given: readonly Uint8Array[], key: Uint8Array, text: string): boolean => {
  const expected = mac(key, text)
  return given.some(other => isSameMac(other, expected))
}

const asNode = (proved: readonly Secret[], secrets: readonly Secret[]): Authentication => ({
  principal: NODE,
  secretIds: proved.map(({ id }) => id),
  secrets
})

const unexpected = ({ kind }: AccessFrame): TypeError => new TypeError(`sent an unexpected '${kind}' frame`)

/** The dialling side of one handshake. */
export class DiallerHandshake {
  readonly #side: HandshakeSide
  readonly #to: Address
  readonly #token: SplitToken | undefined
  readonly #secrets: readonly Secret[]
  #offer: Offer | undefined
  #challenge: Challenge | undefined
  #result: Authentication | Denial | undefined

  constructor(side: HandshakeSide, to: Address, token: SplitToken | undefined) {
    this.#to = to
    this.#side = side
    this.#token = token
    this.#secrets = side.authenticator.settings.keyring?.reload() ?? []
  }

  start(): HandshakeStep {
    if (this.#token === undefined && this.#secrets.length === 0) return this.#withoutProof(NO_NODE_CERTIFICATE)
    const { address } = this.#side
    this.#offer = {
      kind: 'offer',
      nonce: createNonce(),
      ...(address === undefined ? {} : { address }),
      ...(this.#token === undefined ? {} : { claims: this.#token.claims })
    }
    return { send: this.#offer }
  }

  /** @throws {TypeError} if the frame is not the next step */
  receive(frame: AccessFrame): HandshakeStep {
    // The peer is not authenticated, and its text will be printed.
    if (frame.kind === 'refuse')
      return this.#finish({ reason: `refused the connection: ${frame.reason.replace(/[^ -~]/g, '?')}` })
    if (this.#offer === undefined || this.#result !== undefined) throw unexpected(frame)
    if (this.#challenge !== undefined) {
      if (frame.kind !== 'accept') throw unexpected(frame)
      return this.#onAccept(frame.macs, transcript('acceptor', this.#offer, this.#challenge))
    }
    if (frame.kind === 'open') {
      return this.#token === undefined
        ? this.#withoutProof('has no cluster secret, so it cannot prove that it belongs to the cluster')
        : this.#finish({ reason: 'has no cluster secret, so it cannot verify a token: connect without one' })
    }
    if (frame.kind !== 'challenge') throw unexpected(frame)
    if (!isAddress(frame.address)) throw new TypeError('the challenge has no valid address')
    // A process refuses a connection that has its own address, so a proof for that address gives nothing away.
    const isDirect = frame.address === this.#to || frame.address === this.#side.address
    if (this.#token === undefined && !isDirect) return { redial: frame.address }
    this.#challenge = frame
    const text = transcript('dialler', this.#offer, frame)
    const keys = this.#token === undefined ? this.#secrets.map(({ nodeKey }) => nodeKey) : [this.#token.signature]
    return { send: { kind: 'proof', macs: keys.map(key => mac(key, text)) } }
  }

  /** Checks the peer's hello. @throws {TypeError} if it skips the proof, or contradicts it */
  onHello(address: Address | undefined): Authentication | Denial {
    if (this.#result === undefined) throw new TypeError('sent its hello before it was authenticated')
    if (this.#challenge !== undefined && this.#challenge.address !== address)
      throw new TypeError('its hello has another address than its proof')
    return this.#result
  }

  #onAccept(given: readonly Uint8Array[], text: string): HandshakeStep {
    const { authenticator, socket } = this.#side
    const failed = { reason: 'could not prove that it has the cluster secret' }
    if (this.#token !== undefined)
      return this.#finish(proves(given, this.#token.signature, text) ? { principal: NODE } : failed)
    const proved = this.#secrets.filter(({ nodeKey }) => proves(given, nodeKey, text))
    if (proved.length === 0) return this.#finish(failed)
    if (!authenticator.mayBeNode(socket)) return this.#withoutProof(NO_NODE_CERTIFICATE)
    return this.#finish(asNode(proved, this.#secrets))
  }

  #withoutProof(reason: string): HandshakeStep {
    const result = this.#side.authenticator.withoutProof(this.#side.socket)
    return this.#finish(hasNodeRights(result.principal) ? result : { reason })
  }

  #finish(result: Authentication | Denial): HandshakeStep {
    this.#result = result
    return { result }
  }
}

/** The accepting side of one handshake. */
export class AcceptorHandshake {
  readonly #side: HandshakeSide
  #offer: Offer | undefined
  #challenge: Challenge | undefined
  #result: Authentication | Denial | undefined

  constructor(side: HandshakeSide) {
    this.#side = side
  }

  /** @throws {TypeError} if the frame is not the next step */
  receive(frame: AccessFrame): HandshakeStep {
    const { authenticator, address } = this.#side
    if (frame.kind === 'offer' && this.#offer === undefined) {
      this.#offer = frame
      if (authenticator.settings.keyring === undefined) return { send: { kind: 'open' } }
      this.#challenge = { kind: 'challenge', nonce: createNonce(), ...(address === undefined ? {} : { address }) }
      return { send: this.#challenge }
    }
    if (frame.kind !== 'proof' || this.#challenge === undefined || this.#result !== undefined) throw unexpected(frame)
    const offer = this.#offer!
    const text = transcript('dialler', offer, this.#challenge)
    const keys: Uint8Array[] = []
    const isProved = (key: Uint8Array): boolean => proves(frame.macs, key, text) && keys.push(key) > 0
    const result = (this.#result = this.#verify(offer, isProved))
    if (isDenial(result)) return { result }
    const response = transcript('acceptor', offer, this.#challenge)
    return { send: { kind: 'accept', macs: keys.map(key => mac(key, response)) }, result }
  }

  #verify({ claims, address }: Offer, isProved: (key: Uint8Array) => boolean): Authentication | Denial {
    const { authenticator, socket } = this.#side
    if (claims !== undefined) {
      if (address !== undefined) return { reason: 'a node must prove the cluster secret, not a token' }
      return authenticator.verifyToken(claims, isProved)
    }
    const secrets = authenticator.settings.keyring!.reload()
    const proved = secrets.filter(({ nodeKey }) => isProved(nodeKey))
    if (proved.length === 0) return { reason: 'the two processes have different cluster secrets' }
    if (authenticator.mayBeNode(socket)) return asNode(proved, secrets)
    return hasNodeRights(authenticator.anonymous.principal)
      ? authenticator.anonymous
      : { reason: `the dialling process ${NO_NODE_CERTIFICATE}` }
  }

  /**
   * Checks the peer's hello, and decides about a peer that has offered no proof.
   * @throws {TypeError} if the hello skips the proof, or contradicts it
   */
  onHello(address: Address | undefined): Authentication | Denial {
    if (this.#challenge !== undefined) {
      if (this.#result === undefined) throw new TypeError('sent its hello before it was authenticated')
      if (this.#offer!.address !== address) throw new TypeError('its hello has another address than its proof')
      return this.#result
    }
    const { authenticator, socket } = this.#side
    const { keyring, anonymous } = authenticator.settings
    const result = authenticator.withoutProof(socket)
    if (hasNodeRights(result.principal) || (address === undefined && anonymous !== 'none')) return result
    if (keyring === undefined) return { reason: `the dialling process ${NO_NODE_CERTIFICATE}` }
    return {
      reason:
        address === undefined
          ? 'this cluster requires a token: create one with coterie token'
          : 'a node needs the cluster secret: start it with --secret-file'
    }
  }
}
