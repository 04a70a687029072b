/**
 * `coterie/express-session`: a session store for express-session.
 *
 * A TTL may expire late, so it only reclaims space. Each record also holds its expiry time, which every read checks.
 */
import { optionChecks } from '../checks.ts'
import { WIRE_LIMITS } from '../protocol/wire-limits.ts'
import { type AnyClient, prefixOf, type PrefixOptions, succeeds, toTtlMs } from './keyspace.ts'

/** The options of `createSessionStore`. */
export interface SessionStoreOptions extends PrefixOptions {
  /**
   * How long an unused session lasts if its cookie has no `maxAge` or `expires`, in milliseconds.
   * @default 86400000
   */
  readonly ttlMs?: number | undefined
}

interface Session {
  readonly cookie: { readonly expires?: Date | string | null | undefined }
}

interface SessionRecord {
  /** Milliseconds since the Unix epoch. */
  readonly expiresAt: number
  readonly session: Session
}

type Callback<Result> = (error: unknown, result?: Result) => void

const RECORD = Object.freeze({ keyEncoding: 'utf8', valueEncoding: 'json' } as const)
const DAY_MS = 86_400_000

const isLive = (record: SessionRecord): boolean => record.expiresAt > Date.now()

/** Without a callback, an error becomes a process warning, because it must neither vanish nor crash the server. */
function respond<Result>(operation: Promise<Result>, callback: Callback<Result> | undefined): void {
  const done: Callback<Result> = callback ?? (error => error !== null && process.emitWarning(error as Error))
  operation.then(
    result => process.nextTick(done, null, result),
    (error: unknown) => process.nextTick(done, error)
  )
}

class Sessions {
  readonly #db: AnyClient
  readonly #prefix: string
  readonly #ttlMs: number

  constructor(db: AnyClient, options: SessionStoreOptions) {
    this.#prefix = prefixOf(db, options, 'session/', ['ttlMs'])
    this.#ttlMs = optionChecks.integer(options.ttlMs ?? DAY_MS, 'ttlMs', 1, WIRE_LIMITS.ttlMsMax)
    this.#db = db
  }

  async get(id: string): Promise<Session | null> {
    const record = await this.#db.get<string, SessionRecord>(this.#prefix + id, RECORD)
    return record !== undefined && isLive(record) ? record.session : null
  }

  async set(id: string, session: Session, ifVersion?: number): Promise<void> {
    const { expires } = session.cookie
    const expiresAt = expires ? new Date(expires).getTime() : Date.now() + this.#ttlMs
    const ttlMs = toTtlMs(expiresAt - Date.now())
    await this.#db.put(this.#prefix + id, { expiresAt, session }, { ...RECORD, ttlMs, ifVersion })
  }

  /** Changes only the cookie, and gives way to a concurrent request that saves or destroys the session. */
  async touch(id: string, { cookie }: Session): Promise<void> {
    const entry = await this.#db.getEntry<string, SessionRecord>(this.#prefix + id, RECORD)
    if (entry === undefined || !isLive(entry.value)) return
    await succeeds(this.set(id, { ...entry.value.session, cookie }, entry.version))
  }

  async destroy(id: string): Promise<void> {
    await this.#db.del(this.#prefix + id, RECORD)
  }

  async all(): Promise<Record<string, Session>> {
    const entries = await this.#db.iterator<string, SessionRecord>({ ...RECORD, prefix: this.#prefix }).all()
    const live = entries.filter(([, record]) => isLive(record))
    return Object.fromEntries(live.map(([key, { session }]) => [key.slice(this.#prefix.length), session]))
  }

  async length(): Promise<number> {
    let length = 0
    for await (const record of this.#db.values<string, SessionRecord>({ ...RECORD, prefix: this.#prefix })) {
      if (isLive(record)) length++
    }
    return length
  }

  async clear(): Promise<void> {
    await this.#db.clear({ keyEncoding: 'utf8', prefix: this.#prefix })
  }
}

/**
 * Creates a store for express-session: `session({ store: createSessionStore(session, db), secret })`.
 * @param expressSession the express-session module, whose `Store` class the result is an instance of
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function createSessionStore<Store extends object>(
  expressSession: { readonly Store: abstract new () => Store },
  db: AnyClient,
  options: SessionStoreOptions = {}
): Store & Required<Store> {
  const Base = (expressSession as { Store?: new () => Store } | undefined)?.Store
  if (typeof Base !== 'function') return optionChecks.fail('the first argument must be the express-session module')
  const sessions = new Sessions(db, options)
  return Object.assign(new Base() as Store & Required<Store>, {
    get: (id: string, done: Callback<Session | null>) => respond(sessions.get(id), done),
    set: (id: string, session: Session, done?: Callback<void>) => respond(sessions.set(id, session), done),
    touch: (id: string, session: Session, done?: Callback<void>) => respond(sessions.touch(id, session), done),
    destroy: (id: string, done?: Callback<void>) => respond(sessions.destroy(id), done),
    all: (done: Callback<Record<string, Session>>) => respond(sessions.all(), done),
    length: (done: Callback<number>) => respond(sessions.length(), done),
    clear: (done?: Callback<void>) => respond(sessions.clear(), done)
  })
}
