/**
 * A stateful service: counters cached in the memory of the process that owns them. Copy this file to start your own.
 *
 * Each counter has one owner at a time, so the owner can serve reads from memory. Every increment is written to the
 * store before it is acknowledged, so it survives a crash and the next owner continues from there.
 */
import { type Client, createService, type CoterieNode, type Service, StoreError } from 'coterie'

export interface AddMessage {
  readonly add: number
}

/** A counter and the version of its key in the store, which is 0 if the key does not exist yet. */
interface Counter {
  readonly count: number
  readonly version: number
}
/** The cached counters of one partition. */
type Counters = Map<string, Counter>

export async function startCounters(node: CoterieNode, db: Client): Promise<Service<Counters, AddMessage, number>> {
  const load = async (key: string): Promise<Counter> => {
    const entry = await db.getEntry(`counter ${key}`)
    return entry === undefined ? { count: 0, version: 0 } : { count: Number(entry.value), version: entry.version }
  }

  return await createService<Counters, AddMessage, number>(node, {
    name: 'counters',

    // Run one call at a time per key. Otherwise a slow read could overwrite the cache with a stale count.
    serial: true,

    // This process now owns the partition. `state` is what the previous owner's `release` returned, unless it crashed.
    acquire: (_partition, { state }) => (state as Counters | undefined) ?? new Map<string, Counter>(),

    // The partition is moving to another process, which receives the returned state.
    release: (_partition, { held }) => held,

    // Runs on the key's owner, whichever process called `service.call`.
    call: async ({ add }, { key, held, signal }) => {
      for (;;) {
        signal.throwIfAborted()
        const { count, version } = held.get(key) ?? (await load(key))
        if (add === 0) {
          held.set(key, { count, version })
          return count
        }
        // If the write fails its outcome is unknown, so the count must be reloaded.
        held.delete(key)
        try {
          // The condition guards against a late write from a previous owner.
          const written = await db.putEntry(
            `counter ${key}`,
            String(count + add),
            version === 0 ? { ifAbsent: true } : { ifVersion: version }
          )
          held.set(key, { count: count + add, version: written })
          return count + add
        } catch (error) {
          if (!(error instanceof StoreError && error.code === 'CONDITION_FAILED')) throw error
        }
      }
    }
  })
}
