/**
 * The public options and events of watches.
 *
 * Pure: types.
 */
import type { CallOptions } from '../base/options.ts'

/** Options of `watch`. */
export interface WatchOptions extends CallOptions {
  /**
   * The time within which the watch must start, in milliseconds, from 1 to 2^31-1. Otherwise `ready()` and the first
   * `next()` fail. A watch that has started has no deadline: it waits out any outage and continues where it was.
   * @default the client's `deadlineMs`
   */
  readonly deadlineMs?: number | undefined
  /**
   * A cursor from an earlier watch of the same prefix. The watch resumes right after it.
   * @default the watch delivers the changes from now on
   */
  readonly since?: string | undefined
  /**
   * The interval between heartbeats to each node, in milliseconds, from 1 to 60000. Changes are pushed at once whatever
   * the value. A lower value detects a node that hangs or is cut off sooner, and costs more messages when idle.
   * @default 5000
   */
  readonly waitMs?: number | undefined
}

/** Options of a `watch` that keeps the application in sync with the contents of a prefix. */
export interface SyncWatchOptions extends WatchOptions {
  /**
   * Deliver the current contents before the changes: a `reset` event, a `put` for each key, and a `synced` event. If
   * the watch falls too far behind, it repeats this sequence and does not fail with `WATCH_TOO_OLD`. With `since`, the
   * contents are only delivered if the cursor is too old.
   */
  readonly initial: boolean
}

/** The fields that every change has. Use `ChangeEvent` for a type that narrows on `type`. */
export interface WatchEvent<K, V> {
  /** Whether the key was written or deleted. */
  readonly type: 'put' | 'del'
  /** The key, decoded with the key encoding. */
  readonly key: K
  /** The new value, or undefined for a deletion. */
  readonly value: V | undefined
  /** Why the key was deleted: explicitly, or because its TTL ran out. Undefined for a put. */
  readonly reason: 'deleted' | 'expired' | undefined
  /**
   * The version that the change gave the key. It rises with every change, and a batch's keys in one partition share it.
   */
  readonly version: number
  /** Pass this as `since` to resume right after this event. It is computed when it is read. */
  readonly cursor: string
}

/** A key was written. */
export interface PutEvent<K, V> extends WatchEvent<K, V> {
  /** Identifies the event. */
  readonly type: 'put'
  /** The new value, decoded with the value encoding. */
  readonly value: V
  /** Only deletions have a reason. */
  readonly reason: undefined
}

/** A key was deleted, or has expired. */
export interface DelEvent<K> extends WatchEvent<K, never> {
  /** Identifies the event. */
  readonly type: 'del'
  /** A deletion has no value. */
  readonly value: undefined
  /** `'expired'` if the key's TTL ran out, and `'deleted'` otherwise. */
  readonly reason: 'deleted' | 'expired'
}

/** An event of a watch. Checking `type` narrows `value` and `reason`. */
export type ChangeEvent<K, V> = PutEvent<K, V> | DelEvent<K>

/**
 * The current contents follow. Start with an empty copy: a key that is not delivered before the next `synced` event no
 * longer exists.
 */
export interface ResetEvent {
  /** Identifies the event. */
  readonly type: 'reset'
}

/** The events so far add up to the current contents. From here on the watch delivers every change. */
export interface SyncedEvent {
  /** Identifies the event. */
  readonly type: 'synced'
  /** Pass this as `since` to resume right after this event. */
  readonly cursor: string
}

/** A put or deletion between `reset` and `synced`, or after it. */
export type SyncChangeEvent<Event> = Omit<Event, 'version' | 'cursor'> & {
  /** The version of the key. It may be undefined between `reset` and `synced`, since range reads have no versions. */
  readonly version: number | undefined
  /** Pass this as `since` to resume right after this event. Undefined between `reset` and `synced`. */
  readonly cursor: string | undefined
}

/** An event of a watch with the `initial` option. */
export type SyncEvent<K, V> = ResetEvent | SyncChangeEvent<PutEvent<K, V>> | SyncChangeEvent<DelEvent<K>> | SyncedEvent
