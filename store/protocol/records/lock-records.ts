/**
 * The records of a lock or an election, and the inputs and results of the command that changes them. The protocol is
 * described in ../../server/commands/built-in/lock.ts.
 *
 * Pure.
 */
export const LOCK_TTL_MS_MAX = 3_600_000

/** `holder` identifies one call of `lock` or `elect`. `waiterId` creates it. */
interface LockCall {
  readonly key: string
  readonly holder: string
}

export interface TakeInput extends LockCall {
  readonly act: 'take'
  readonly ttlMs: number
  /** A value that other clients can read while the lock is held. */
  readonly value: string
  /** True to join the queue if the lock is not free. */
  readonly wait: boolean
  /** The ticket from an earlier response. A waiter that was dropped from the queue regains its place with it. */
  readonly ticket: number | null
}

export type LockInput = TakeInput | (LockCall & { readonly act: 'renew' | 'release' })

/** The result of a `take` that did not get the lock. */
export interface LockRefusal {
  /** Null if the caller is not in the queue: it did not ask to wait, or the queue is full. */
  readonly ticket: number | null
  /** The `value` of the holder; empty if there is none. */
  readonly value: string
}

/** The value of the lock's key. It always has a TTL. Older stored records have only `holder` and `value`. */
export interface LockRecord {
  /** Absent while the lock is held. */
  readonly phase?: 'offer' | 'roll-call'
  /** The waiter that holds the lock or is being offered it. Empty during a roll call. */
  readonly holder: string
  readonly value: string
  readonly ttlMs?: number
  /** The highest ticket when the record was written. It keeps tickets rising while the queue is empty. */
  readonly lastTicket?: number
}

export interface QueuedWaiter {
  readonly id: string
  /** Invariant: tickets never decrease along the queue. */
  readonly ticket: number
  /** True once the waiter has answered a roll call. */
  hasAnswered: boolean
  /** True if the waiter must answer the current roll call, and has not yet. */
  isSuspect: boolean
}

/** The waiters of one client for one lock share a group ID and one watch, because they all fail if the client does. */
export const waiterId = (group: string, number: number): string => `${group}.${number}`
export const groupOf = (id: string): string => id.slice(0, id.indexOf('.'))

const LOCK_KEY = /^coterie\.(?:lock|elect)\/\{[^{}]+\}$/
const CLOSE_BRACE = 0x7d

/** True for the key of a `LockRecord`. */
export const isLockKey = (key: Uint8Array): boolean =>
  key[key.length - 1] === CLOSE_BRACE && LOCK_KEY.test(Buffer.from(key).toString('latin1'))

export const queueKey = (key: string): string => `${key}.queue`
/** Deleting this key, which never has a value, wakes the waiter with that id. */
export const wakeKey = (key: string, id: string): string => `${key}.wake/${id}`
/**
 * The common prefix of the wake keys of a group. Deleting the prefix itself makes the group read the records again. A
 * watch of it also reports the expiry of the lock's key.
 */
export const groupWakeKey = (key: string, group: string): string => wakeKey(key, `${group}.`)

const GROUP_WAKE_KEY = /^(coterie\.(?:lock|elect)\/\{[^{}]+\})\.wake\/[^{}.]+\.$/

/** The key of the lock, if these bytes are a `groupWakeKey`. */
export function lockOfGroup(prefix: Uint8Array): Uint8Array | undefined {
  const key = GROUP_WAKE_KEY.exec(Buffer.from(prefix).toString('latin1'))?.[1]
  return key === undefined ? undefined : prefix.subarray(0, key.length)
}

const [ANSWERED, SUSPECT] = [1, 2]

export const encodeQueue = (queue: readonly QueuedWaiter[]): string =>
  JSON.stringify(
    queue.map(({ id, ticket, hasAnswered, isSuspect }) => [
      id,
      ticket,
      (hasAnswered ? ANSWERED : 0) | (isSuspect ? SUSPECT : 0)
    ])
  )

/** Reads stored data: returns undefined for a user's value that Coterie 0.1.0 stored under the key of a queue. */
function parseQueue(text: string): [string, number, number][] | undefined {
  const isWaiter = (item: unknown): boolean =>
    Array.isArray(item) && item.map(field => typeof field).join() === 'string,number,number'
  try {
    const items: unknown = JSON.parse(text)
    return Array.isArray(items) && items.every(isWaiter) ? (items as [string, number, number][]) : undefined
  } catch {
    return undefined
  }
}

/** An empty queue is deleted instead of stored. */
export const isQueue = (text: string): boolean => (parseQueue(text)?.length ?? 0) > 0

export const decodeQueue = (text = '[]'): QueuedWaiter[] =>
  (parseQueue(text) ?? []).map(([id, ticket, flags]) => ({
    id,
    ticket,
    hasAnswered: (flags & ANSWERED) !== 0,
    isSuspect: (flags & SUSPECT) !== 0
  }))

export const decodeLock = (text: string | undefined): LockRecord | undefined =>
  text === undefined ? undefined : (JSON.parse(text) as LockRecord)

export const isHeld = (record: LockRecord | undefined): record is LockRecord & { readonly phase?: never } =>
  record !== undefined && record.phase === undefined
