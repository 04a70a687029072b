/**
 * The cluster secret: its text form, the keys that are derived from it, and the keyring that follows a rotation.
 *
 * A secret is never used directly. HKDF-SHA-256 (RFC 5869) derives one key per purpose, so that a MAC from one protocol
 * is worthless in another. No message in this file may quote a secret, or text that could be one.
 *
 * Owns the secrets in memory, and reads the secret file.
 */
import { createHmac, hkdfSync, timingSafeEqual } from 'node:crypto'
import { readFileSync } from 'node:fs'
import type { Checks } from '../../base/validation.ts'
import { optionChecks } from '../../base/option-validation.ts'
import { decodeText, splitLines } from '../../environment/text-file.ts'
import { bindContext } from '../../environment/async-context.ts'
import type { Log } from '../../environment/environment.ts'
import { createSystemRandom } from '../../environment/system.ts'
import { abandonIfPromise, messageOf } from '../../base/callbacks.ts'

/**
 * The cluster secret: its text, `file:path` for a file that contains it, or a function that returns the text. Files and
 * functions are read again every second.
 *
 * During a rotation the text has several secrets, one per line. All are accepted, and the first signs new tokens. Empty
 * lines and lines that start with `#` are ignored.
 */
export type SecretSource = string | (() => string)

/** Generated secrets and tokens start with these prefixes, so that scanners and error checks can recognize them. */
export const SECRET_PREFIX = 'coterie-secret-'
export const TOKEN_PREFIX = 'coterie-token-'
export const FILE_PREFIX = 'file:'

/** Maximum number of secrets in a keyring. A handshake sends one MAC for each. */
export const SECRETS_MAX = 4
/** A token holder can test guesses offline, so a secret must be too long to guess. */
const SECRET_LENGTH_MIN = 32
export const MAC_BYTES = 32

/** The keys that are derived from one secret. */
export interface Secret {
  /** A public fingerprint of 8 hexadecimal digits. */
  readonly id: string
  readonly nodeKey: Uint8Array
  readonly tokenKey: Uint8Array
  readonly standInKey: Uint8Array
}

/** Returns a new cluster secret of 256 random bits, like `coterie secret`. */
export function createSecret(): string {
  const random = createSystemRandom()
  return SECRET_PREFIX + Buffer.from(random.id() + random.id(), 'hex').toString('base64url')
}

/** HMAC-SHA-256. */
export const mac = (key: Uint8Array, data: string | Uint8Array): Buffer =>
  createHmac('sha256', key).update(data).digest()

/** Compares in a time that depends only on the lengths. */
export const isSameMac = (a: Uint8Array, b: Uint8Array): boolean => a.length === b.length && timingSafeEqual(a, b)

/** True if text that should be a path or a name contains a generated secret or a token, and so must not be printed. */
export const containsCredential = (text: string): boolean =>
  new RegExp(`(${SECRET_PREFIX}|${TOKEN_PREFIX})[\\w-]{43}`).test(text)

/** Replaces the generated secrets and the tokens in a text that will be printed. */
export const hideCredentials = (text: string): string =>
  text.replace(new RegExp(`(${SECRET_PREFIX}|${TOKEN_PREFIX})[\\w-]{43}[\\w-]*(\\.[\\w-]+)?`, 'g'), '$1<hidden>')

function deriveKeys(text: string): Secret {
  const derive = (purpose: string, bytes = MAC_BYTES): Buffer =>
    Buffer.from(hkdfSync('sha256', text, 'coterie', purpose, bytes))
  return {
    id: derive('id', 4).toString('hex'),
    nodeKey: derive('node'),
    tokenKey: derive('token'),
    standInKey: derive('stand-in')
  }
}

/** @throws {Error} with a message that continues "the secret cannot be used:" */
export function parseSecrets(text: string): Secret[] {
  const secrets = new Set<string>()
  for (const [index, line] of splitLines(text).entries()) {
    const secret = line.trim()
    if (secret === '' || secret.startsWith('#')) continue
    if (secret.startsWith(TOKEN_PREFIX)) throw new Error(`line ${index + 1} is a token, not a secret`)
    if (secret.length < SECRET_LENGTH_MIN)
      throw new Error(`line ${index + 1} has fewer than ${SECRET_LENGTH_MIN} characters`)
    secrets.add(secret)
  }
  if (secrets.size === 0) throw new Error('it is empty')
  if (secrets.size > SECRETS_MAX) throw new Error(`it has ${secrets.size} secrets, but the limit is ${SECRETS_MAX}`)
  return [...secrets].map(deriveKeys)
}

/** Reads a file with secrets or a token. @throws {Error} */
export function readCredentialFile(path: string): string {
  if (containsCredential(path)) throw new Error('expected the path of a file, not its contents')
  return decodeText(readFileSync(path), 'its file')
}

function readSource(source: SecretSource): string {
  if (typeof source === 'string')
    return source.startsWith(FILE_PREFIX) ? readCredentialFile(source.slice(FILE_PREFIX.length)) : source
  const text: unknown = source()
  if (abandonIfPromise(text)) throw new Error('its function must return a string, not a promise')
  if (typeof text !== 'string') throw new Error('its function must return a string')
  return text
}

/** The current secrets of a process. If the source becomes unusable, the previous secrets stay in use. */
export class Keyring {
  readonly #source: SecretSource
  readonly #log: Log
  #text: string
  #secrets: readonly Secret[]
  #loggedReason = ''

  /** @param checks determine the error for an unusable source; MEMBERSHIP_INVALID_OPTIONS by default */
  constructor(source: SecretSource, log: Log, checks: Checks = optionChecks) {
    if (typeof source !== 'string' && typeof source !== 'function')
      checks.fail("secret must be the text of a secret, 'file:path', or a function that returns the text")
    this.#source = bindContext(source)
    this.#log = log
    try {
      this.#text = readSource(this.#source)
      this.#secrets = parseSecrets(this.#text)
    } catch (error) {
      throw checks.fail(`the secret cannot be used: ${messageOf(error)}. Create one with: coterie secret`)
    }
  }

  /** The secrets as of the last `reload`. The array is replaced only when they change. Invariant: length >= 1. */
  get secrets(): readonly Secret[] {
    return this.#secrets
  }

  /** Reads the source again, and returns the secrets. */
  reload(): readonly Secret[] {
    try {
      const text = readSource(this.#source)
      if (text !== this.#text) {
        this.#secrets = parseSecrets(text)
        this.#text = text
        this.#log.info({ action: 'rotate', secretIds: this.#secrets.map(({ id }) => id) }, 'reloaded the secrets')
      }
      this.#loggedReason = ''
    } catch (error) {
      const reason = messageOf(error)
      if (reason !== this.#loggedReason)
        this.#log.error(
          { reason, next: 'repair the secret file' },
          'the new secret cannot be used, so the previous secrets stay in use'
        )
      this.#loggedReason = reason
    }
    return this.#secrets
  }
}
