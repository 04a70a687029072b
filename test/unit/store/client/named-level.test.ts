/** Runs abstract-level's own test suite on a `CoterieLevel` with a name. Each database has its own name on one node. */
import { createRequire } from 'node:module'
import { afterAll } from 'vitest'
import { silentLog } from '../../../../membership/environment/system.ts'
import { CoterieLevel, startNode } from '../../../../store/index.ts'
import { memoryDatabase as storage } from '../server/storage/store-harness.ts'
import { type Tape, tape } from '../../tape.ts'

const abstractLevelSuite = createRequire(import.meta.url)('abstract-level/test') as (options: {
  test: Tape
  factory: (options?: object) => unknown
}) => void

const node = await startNode({ directory: 'memory', found: true, partitions: 4 }, { storage, log: silentLog })
const databases: CoterieLevel[] = []

afterAll(async () => {
  // The suite leaves some databases open, and some with sublevels that cannot be closed, so this ends the connections.
  await Promise.all(databases.map(db => (db as unknown as { parent: CoterieLevel }).parent._close()))
  await node.close()
})

abstractLevelSuite({
  test: tape,
  factory: (options = {}) => {
    const db = new CoterieLevel(`${node.address}/db${databases.length}`, { ...options, deadlineMs: 50_000 })
    databases.push(db)
    return db
  }
})
