/**
 * quadstore writes each quad to six indexes in one batch. They must agree however its process dies.
 *
 * `SEEDS_SCALE=10` kills 50 clients instead of 5.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { expect, onTestFinished, test } from 'vitest'
import { connect } from '../../../store/index.ts'
import { WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { scaled } from '../../effort.ts'
import { formCluster } from '../harness/cluster.ts'

const WRITER = 'dist/test/process/programs/quadstore-writer.js'
const INDEXES = 6

/** Kills a writer once some of its batches have been acknowledged, while others are in flight. */
async function killWriter(address: string, round: number): Promise<void> {
  const writer = fork(WRITER, [address, String(1000 * round)], { execArgv: [] })
  let remaining = 1 + (round % 5)
  writer.on('message', () => {
    if (--remaining === 0) writer.kill('SIGKILL')
  })
  onTestFinished(() => void writer.kill('SIGKILL'))
  expect(await once(writer, 'exit')).toEqual([null, 'SIGKILL'])
}

test("quadstore's indexes agree after its clients are killed in mid-batch", async () => {
  const cluster = await formCluster({ nodes: 3, partitions: 16 })
  const kills = scaled(5)
  for (let round = 0; round < kills; round++) await killWriter(cluster.address(round % 3), round)
  const db = await connect([...cluster.addresses], { deadlineMs: WAIT_TIMEOUT_MS })
  onTestFinished(() => db.close())

  // A key is the name of an index and the quad's terms in that index's order. Sorted characters identify the quad.
  const readIndexes = async (): Promise<string[]> => {
    const indexes = new Map<string, string[]>()
    for (const key of await db.keys().all()) {
      const name = key.slice(0, 4)
      indexes.set(name, [...(indexes.get(name) ?? []), [...key.slice(4)].sort().join('')])
    }
    return [...indexes.values()].map(quads => quads.sort().join('\n'))
  }
  // A scan is not a snapshot across partitions, and the last writer's batches may still be committing.
  await expect.poll(async () => new Set(await readIndexes()).size).toBe(1)
  expect(await readIndexes()).toHaveLength(INDEXES)
  expect(await db.count()).toBeGreaterThanOrEqual(2 * INDEXES * kills)
})
