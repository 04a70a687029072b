/**
 * Runs a node on a storage plugin, so that the suite makes the calls that a node makes.
 *
 * Owns: the node and its client. They use an in-memory transport.
 */
import { silentLog, type StorageFactory } from '../../../membership/environment/index.ts'
import { createMemoryHub } from '../../../membership/transport/index.ts'
import type { Client } from '../../client/client.ts'
import { connect } from '../../client/connect.ts'
import { createNode } from '../../launch/start.ts'
import { expect } from './expect.ts'
import type { Supervisor } from './supervisor.ts'

const KEYS = 200
const PARTITIONS = 4
/** Longer than the supervisor waits, which then reports the call. */
const DEADLINE_MS = 60_000

async function withNode(
  storage: StorageFactory,
  directory: string,
  supervisor: Supervisor,
  work: (db: Client) => Promise<void>
): Promise<void> {
  const hub = createMemoryHub()
  const node = createNode(
    { directory, found: true, partitions: PARTITIONS, replicas: 1 },
    { storage, transport: hub.transport('node:7000'), log: silentLog }
  )
  supervisor.defer(() => node.close())
  const failed = new Promise<never>((_resolve, reject) => node.once('failed', reject))
  const run = async (): Promise<void> => {
    await node.start()
    supervisor.progressed()
    const db = await connect([node.address], { transport: () => hub.transport(), deadlineMs: DEADLINE_MS })
    supervisor.defer(() => db.close())
    await work(db)
    await db.close()
    await node.close()
    supervisor.progressed()
  }
  await Promise.race([run(), failed])
}

/** Writes, reads and restarts. After a restart, the node reads from the database and not from its memory. */
export async function runNodeOn(storage: StorageFactory, directory: string, supervisor: Supervisor): Promise<void> {
  const model = new Map<string, string>()
  const check = async (db: Client): Promise<void> => {
    const entries = [...model].sort(([a], [b]) => (a < b ? -1 : 1))
    const keys = entries.map(([key]) => key)
    expect(await db.iterator().all(), 'the entries of the node').toEqual(entries)
    expect(await db.keys({ reverse: true }).all(), 'its keys in reverse').toEqual([...keys].reverse())
    expect(await db.getMany(keys), 'its values').toEqual(entries.map(([, value]) => value))
    expect(await db.get('absent'), 'the value of an absent key').toBe(undefined)
    supervisor.progressed()
  }
  for (let run = 0; run < 2; run++) {
    await withNode(storage, directory, supervisor, async db => {
      await check(db)
      const puts = Array.from({ length: KEYS }, (_, index) => ({
        type: 'put' as const,
        key: `key ${index}`,
        value: `${run} `.repeat(index)
      }))
      await db.batch(puts)
      for (const { key, value } of puts) model.set(key, value)
      await db.clear({ gte: 'key 3', lt: 'key 4' })
      for (const key of model.keys()) if (key.startsWith('key 3')) model.delete(key)
    })
  }
  await withNode(storage, directory, supervisor, check)
}
