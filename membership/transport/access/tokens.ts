/**
 * The format of tokens: `coterie-token-<claims>.<signature>`, both in base64url.
 *
 * The claims are JSON, and are not secret. The signature is the HMAC-SHA-256 of their encoded text. It is the secret
 * part: a client proves that it has the signature without sending it (handshake.ts), and a node recomputes it from the
 * claims. So the cluster needs no table of users.
 *
 * Pure, except for reading a token file.
 */
import { FILE_PREFIX, mac, readCredentialFile, type Secret, SECRET_PREFIX, TOKEN_PREFIX } from './secrets.ts'

/**
 * A token, `file:path` for a file that contains one, or a function that returns one. A file is read, and a function is
 * called, for each new connection.
 */
export type TokenSource = string | (() => string | Promise<string>)

/** A token must fit into the 16 KiB that Node.js allows for the headers of an HTTP request. */
export const TOKEN_LENGTH_MAX = 8000

const TOKEN = new RegExp(`^${TOKEN_PREFIX}([\\w-]+)\\.([\\w-]{43})$`)
/** Names appear in logs, so they have no spaces or control characters. */
const NAME = /^\w[\w.@:/+-]{0,63}$/

export interface Claims {
  readonly name: string
  /** The ID of the secret that signed the token. */
  readonly secretId: string
  /** The wall-clock time in milliseconds from which the token is refused. */
  readonly expiresAt?: number | undefined
  /** When a token that expires was created. It only decides when its holder is warned. */
  readonly issuedAt?: number | undefined
  readonly permissions: unknown
}

export interface SplitToken {
  /** The encoded claims. */
  readonly claims: string
  /** The ASCII bytes of the encoded signature. They are not decoded, so that each token has only one spelling. */
  readonly signature: Uint8Array
}

export const isTokenName = (name: unknown): name is string => typeof name === 'string' && NAME.test(name)

export const signatureOf = (secret: Secret, claims: string): Buffer =>
  Buffer.from(mac(secret.tokenKey, claims).toString('base64url'))

export function signToken(secret: Secret, claims: Omit<Claims, 'secretId'>): string {
  const encoded = Buffer.from(JSON.stringify({ ...claims, secretId: secret.id })).toString('base64url')
  return `${TOKEN_PREFIX}${encoded}.${signatureOf(secret, encoded).toString()}`
}

/** Returns undefined if the text does not have the form of a token. */
export function splitToken(text: string): SplitToken | undefined {
  const match = text.length > TOKEN_LENGTH_MAX ? null : TOKEN.exec(text)
  return match === null ? undefined : { claims: match[1]!, signature: Buffer.from(match[2]!) }
}

/** Decodes claims without verifying them. Returns undefined if they are malformed. */
export function decodeClaims(encoded: string): Claims | undefined {
  let claims: unknown
  try {
    claims = JSON.parse(Buffer.from(encoded, 'base64url').toString())
  } catch {
    return undefined
  }
  const { name, secretId, expiresAt, issuedAt, permissions } = (claims ?? {}) as Record<string, unknown>
  if (!isTokenName(name) || typeof secretId !== 'string' || !/^[0-9a-f]{8}$/.test(secretId)) return undefined
  if (expiresAt !== undefined && (typeof expiresAt !== 'number' || Number.isNaN(new Date(expiresAt).getTime())))
    return undefined
  return { name, secretId, expiresAt, ...(typeof issuedAt === 'number' && { issuedAt }), permissions }
}

/** @throws {Error} with a message that continues "the token cannot be used:", and does not quote the text */
function checkedToken(text: unknown): SplitToken {
  if (typeof text !== 'string') throw new Error('it is not a string')
  const token = splitToken(text.trim())
  if (token !== undefined) return token
  if (text.includes(SECRET_PREFIX)) throw new Error('it is the cluster secret, not a token from coterie token')
  throw new Error(text.trim() === '' ? 'it is empty' : 'it is incomplete, or is not the output of coterie token')
}

/** Returns the token of a string, which may name a file. @throws {Error} as `checkedToken` */
export const readFixedToken = (source: string): SplitToken =>
  checkedToken(source.startsWith(FILE_PREFIX) ? readCredentialFile(source.slice(FILE_PREFIX.length)) : source)

/** Returns the current token of a source as the text for an HTTP header. @throws {Error} as `readToken` */
export async function readTokenText(source: TokenSource): Promise<string> {
  const { claims, signature } = await readToken(source)
  return `${TOKEN_PREFIX}${claims}.${Buffer.from(signature).toString()}`
}

/** Returns the current token of a source. @throws {Error} as `checkedToken`, or the error of the user's function */
const readToken = async (source: TokenSource): Promise<SplitToken> =>
  typeof source === 'string' ? readFixedToken(source) : checkedToken(await source())

/** The token that a client proves to the nodes. */
export class OwnToken {
  readonly kind: 'text' | 'file' | 'function'
  readonly #source: TokenSource
  #latest: Claims | undefined

  constructor(source: TokenSource) {
    this.#source = source
    this.kind = typeof source === 'function' ? 'function' : source.startsWith(FILE_PREFIX) ? 'file' : 'text'
  }

  /** The claims of the token that was read last. */
  get latest(): Claims | undefined {
    return this.#latest
  }

  /** @throws {Error} as `readToken` */
  async read(): Promise<SplitToken> {
    const token = await readToken(this.#source)
    this.#latest = decodeClaims(token.claims)
    return token
  }
}
