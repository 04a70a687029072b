/** Writes to an indexed prefix, and queries. Each row has a cluster of its own, whose index runs in child processes. */
import { equal } from 'node:assert/strict'
import type { Client, QueryOptions } from '../../../../store/index.ts'
import { prefix } from '../counting-index.ts'
import { load, putsOf } from '../load.ts'
import { GET, type Job, LOOSE_BATCH, PUT, type Rows, SHORT_SCAN, type Use } from '../row.ts'
import type { Scene } from '../scene.ts'
import { startCluster } from '../systems.ts'

const INDEX = 'keys'

/** A query waits until the index has every earlier write. */
async function countIndexed(db: Client, options: QueryOptions = {}): Promise<number> {
  const { parts } = await db.query<number>(INDEX, null, options)
  return parts.reduce((sum, { value }) => sum + value, 0)
}

/** The index has a key for each record of the store. */
const withIndex =
  (use: (scene: Scene, db: Client) => Job['run'] | Promise<Job['run']>): Use =>
  async s => {
    const { coterie, keys } = s.systems
    if (!('query' in coterie.Client.prototype)) return undefined
    const indexes = { [INDEX]: new URL('../counting-index.js', import.meta.url) }
    const { db, addresses } = s.own(await startCluster(coterie, { indexes }))
    await load(
      db,
      keys.map(key => prefix + key),
      s.value
    )
    const expectAllKeys = async (): Promise<void> => equal(await countIndexed(db), keys.length)
    await expectAllKeys()
    s.defer(expectAllKeys)
    await s.rest(0.5)
    const statuses = await Promise.all(addresses.map(address => db.nodeStatus(address)))
    return { run: await use(s, db), pids: statuses.map(status => status.indexes![0]!.pid!) }
  }

export const INDEX_ROWS: Rows = {
  'index-put': { baseline: PUT, use: withIndex((s, db) => () => db.put(prefix + s.anyKey(), s.value)) },
  'index-batch': {
    size: 100,
    baseline: LOOSE_BATCH,
    use: withIndex((s, db) => async () => {
      await db.batch(
        putsOf(
          s.someKeys().map(key => prefix + key),
          s.value
        ),
        { atomic: false }
      )
      await countIndexed(db)
    })
  },
  'index-query-tag': {
    baseline: GET,
    use: withIndex(async (s, db) => {
      const options = { tag: prefix + s.anyKey() }
      const count = await countIndexed(db, options)
      return async () => equal(await countIndexed(db, options), count)
    })
  },
  'index-query': {
    baseline: SHORT_SCAN,
    use: withIndex((s, db) => async () => equal(await countIndexed(db), s.systems.records))
  }
}
