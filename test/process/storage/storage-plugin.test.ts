/**
 * A node keeps its write-ahead log in files with the default storage, and inside the database with a storage plugin. A
 * directory keeps its original choice, whichever storage opens it later.
 */
import { readdir } from 'node:fs/promises'
import { dirname } from 'node:path'
import { Level } from 'level'
import { MemoryLevel } from 'memory-level'
import { afterEach, beforeEach, expect, test } from 'vitest'
import type { Database, StorageFactory } from '../../../membership/environment/environment.ts'
import { silentLog } from '../../../membership/environment/system.ts'
import { connect } from '../../../store/client/connect.ts'
import { startNode } from '../../../store/launch/start.ts'
import { Nodes } from '../../bad-input/nodes.ts'

const BYTES = { keyEncoding: 'view', valueEncoding: 'view' } as const
const level: StorageFactory = directory => new Level(directory, BYTES) as unknown as Database

let nodes: Nodes

beforeEach(async () => {
  nodes = await Nodes.create()
})
afterEach(() => nodes.close())

/** Small values, and large ones that fill several segments. */
const recordsOf = (run: number): [string, string][] =>
  Array.from({ length: 40 }, (_, index) => [
    `${run}/${String(index).padStart(2, '0')}`,
    `${run} ${index} `.repeat(index % 2 === 0 ? 1 : 1000)
  ])

/** Starts a node, checks the records of all earlier runs, and writes this run's records. */
async function serve(
  directory: string,
  run: number,
  storage?: StorageFactory,
  then?: () => Promise<void>
): Promise<void> {
  const node = await startNode(
    {
      directory,
      ...(run === 0 ? { found: true, partitions: 4, replicas: 1 } : {}),
      membership: { preset: 'test' },
      replication: { logDiskBytes: 32 * 1024 }
    },
    { log: silentLog, ...(storage === undefined ? {} : { storage }) }
  )
  const client = await connect([node.address])
  try {
    expect(await client.iterator().all()).toEqual(
      Array.from({ length: run }, (_, earlier) => recordsOf(earlier)).flat()
    )
    for (const [key, value] of recordsOf(run)) await client.put(key, value)
    await then?.()
  } finally {
    await client.close()
    await node.close()
  }
}

test('a node with a storage plugin creates no files, and reloads everything from that storage', async () => {
  const database = new MemoryLevel({ storeEncoding: 'view', ...BYTES }) as unknown as Database
  const directory = nodes.directory()
  const expectNoFiles = async (): Promise<void> => {
    expect(await readdir(dirname(directory))).toEqual([])
  }
  for (const run of [0, 1]) await serve(directory, run, () => database, expectNoFiles)
  await expectNoFiles()
})

test.each([
  ['the default storage', 'LevelDB as a plugin', undefined, level, true],
  ['LevelDB as a plugin', 'the default storage', level, undefined, false]
])(
  'a directory that was written with %s opens with %s, and with the first again',
  async (_first, _second, first, second, hasFiles) => {
    const directory = nodes.directory()
    for (const [run, storage] of [first, second, first].entries()) {
      await serve(directory, run, storage)
      expect((await readdir(directory)).some(name => /\.(wal|values)$/.test(name))).toBe(hasFiles)
    }
  }
)
