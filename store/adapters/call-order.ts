/**
 * Makes an adapter's calls for a key take effect in the order in which they were made, as on a connection to Redis.
 *
 * Applications rely on that when they do not await a call, as in `request.session.destroy(); response.redirect('/')`.
 * The client orders only writes: a read may overtake a write, and so may the read that begins an update.
 */
import { hasTrait } from '../base/error-traits.ts'

/** For each key, a promise that settles when all of its tracked calls have. */
type Pending = Map<string, Promise<unknown>>

const ignore = (): void => {}

/** Runs `call` at once if there is nothing to wait for, before the caller can change its arguments. */
const after = <T>(earlier: Promise<unknown> | undefined, call: () => Promise<T>): Promise<T> =>
  earlier === undefined ? call() : earlier.then(call)

const pendingOf = (pending: Pending, keys: readonly string[]): Promise<unknown>[] =>
  keys.flatMap(key => pending.get(key) ?? [])

function track(pending: Pending, keys: readonly string[], promise: Promise<unknown>): void {
  const forget = (): void => {
    for (const key of keys) if (pending.get(key) === promise) pending.delete(key)
  }
  for (const key of keys) pending.set(key, promise)
  promise.then(forget, forget)
}

function throwIfOutage(error: unknown): void {
  if (hasTrait(error, 'timeout')) throw error
}

export class CallOrder {
  /** Writes and updates. These promises never reject. */
  readonly #changes: Pending = new Map()
  /** The latest update, or the start of a write of several keys that waits for one. */
  readonly #updates: Pending = new Map()

  /** Runs a read after the earlier changes of its keys. */
  read<T>(keys: readonly string[], call: () => Promise<T>): Promise<T> {
    const earlier = pendingOf(this.#changes, keys)
    return after(earlier.length === 0 ? undefined : Promise.all(earlier), call)
  }

  /** Runs a write that reads nothing. It waits only for updates, so the writes of a key stay pipelined. */
  write<T>(keys: readonly string[], call: () => Promise<T>): Promise<T> {
    const updates = pendingOf(this.#updates, keys)
    const start = updates.length === 0 ? undefined : Promise.allSettled(updates)
    const result = after(start, call)
    // While it waits for one of its keys, later writes of the others must not overtake it.
    if (start !== undefined && keys.length > 1) track(this.#updates, keys, start)
    return this.#change(keys, result)
  }

  /**
   * Runs an update, which reads keys and then writes them, with no other change of them in between. In an outage it
   * fails with the update before it, because otherwise each update in the queue would wait for a deadline of its own.
   */
  update<T>(keys: readonly string[], call: () => Promise<T>): Promise<T> {
    const changes = pendingOf(this.#changes, keys)
    const updates = pendingOf(this.#updates, keys)
    const start =
      changes.length === 0
        ? undefined
        : Promise.all([...changes, ...updates.map(update => update.catch(throwIfOutage))])
    const result = after(start, call)
    track(this.#updates, keys, result)
    return this.#change(keys, result)
  }

  /** Resolves when the changes that have been called so far have settled. */
  async settled(): Promise<void> {
    await Promise.all(this.#changes.values())
  }

  #change<T>(keys: readonly string[], result: Promise<T>): Promise<T> {
    track(this.#changes, keys, Promise.allSettled([...pendingOf(this.#changes, keys), result]).then(ignore))
    return result
  }
}
