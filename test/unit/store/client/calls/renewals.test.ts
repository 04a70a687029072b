/** Rule E5: whichever limit the application's calls have reached, a live client keeps its leases. */
import { expect, test } from 'vitest'
import type { Client, ConnectOptions, NodeOptions } from '../../../../../store/index.ts'
import { createTestWorld } from '../../../../../store/testing/index.ts'
import { range } from '../queue/world.ts'

const FLOOD_MS = 25_000
const PATIENT = { deadlineMs: 500_000 }

interface Flood {
  readonly client?: ConnectOptions
  readonly node?: Partial<NodeOptions>
  readonly calls: number
  readonly call: (db: Client, key: string) => Promise<unknown>
}

const hang: Flood['call'] = (db, tag) => db.run('hang', 'x'.repeat(2000), { tag, ...PATIENT })
const transact: Flood['call'] = (db, key) => db.transaction(tx => tx.put(key, ''), PATIENT)

const FLOODS: Record<string, Flood> = {
  "the client's slots and queue": {
    client: { operationsInFlightMax: 2, operationsWaitingMax: 2 },
    calls: 4,
    call: hang
  },
  "the client's bytes": { client: { bytesInFlightMax: 1024 }, calls: 2, call: hang },
  "the client's lane of transactions": { client: { operationsInFlightMax: 1 }, calls: 150, call: transact },
  "the node's operations": { node: { operationsInFlightMax: 4 }, calls: 4, call: hang },
  "the node's bytes": { node: { bytesInFlightMax: 1024 }, calls: 1, call: hang },
  "the partition's requests": {
    client: { operationsInFlightMax: 1 },
    node: { replication: { waitingMax: 1 } },
    calls: 150,
    call: transact
  }
}

test.each(Object.keys(FLOODS).flatMap(name => [1, 2].map(seed => [name, seed] as const)))(
  'leases are renewed while calls fill %s, seed %i',
  async (name, seed) => {
    const { client, node, calls, call } = FLOODS[name]!
    const world = createTestWorld(seed, { disk: { syncMs: 100 } })
    await world.run(async () => {
      const commands = { hang: () => world.sleep(FLOOD_MS) }
      await world.startCluster(['a'], { partitions: 1, commandTimeoutMs: 2 * FLOOD_MS, ...node }, { commands })
      const db = await world.connect(client)
      await db.put('online', '', { ephemeral: true })
      const lock = await db.lock('lock', { ttlMs: 3000 })
      await world.sleep(2000 * world.random())
      const startedAt = world.now
      await Promise.all(range(calls).map(index => call(db, `${index}`)))
      expect(world.now - startedAt).toBeGreaterThanOrEqual(FLOOD_MS)
      await world.sleep(5000)
      expect({ hasKey: await db.has('online'), hasLock: !lock.signal.aborted }).toEqual({ hasKey: true, hasLock: true })
    })
  }
)
