/** Transactions at the size limits pass through every layer: the wire, the records, the logs and a change of leader. */
import { expect, onTestFinished, test } from 'vitest'
import { partitionOf } from '../../../ring/index.ts'
import { WIRE_LIMITS } from '../../../store/protocol/records/wire-limits.ts'
import { startTestCluster } from '../../../store/testing/index.ts'
import { WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'

const PARTITIONS = 16
const { transactionStepsMax, transactionBytesMax } = WIRE_LIMITS

test('commits the most keys and the most bytes, in two equal parts or in every partition', async () => {
  const cluster = await startTestCluster({ nodes: 3, partitions: PARTITIONS, client: { deadlineMs: WAIT_TIMEOUT_MS } })
  onTestFinished(() => cluster.close())
  const { db } = cluster
  expect(partitionOf('a', PARTITIONS)).not.toBe(partitionOf('b', PARTITIONS))
  const numbers = Array.from({ length: transactionStepsMax }, (_, number) => String(number).padStart(5, '0'))
  // The participant's record is as large as a record can be.
  const halves = numbers.map((number, index) => `{${index % 2 === 0 ? 'a' : 'b'}}${number}`)
  const value = 'v'.repeat(Math.floor(transactionBytesMax / transactionStepsMax) - halves[0]!.length)
  await db.batch(
    halves.map(key => ({ type: 'put', key, value, ttlMs: WIRE_LIMITS.ttlMsMax })),
    { atomic: true }
  )
  await db.batch(numbers.map(key => ({ type: 'put', key, value: 'small', ifAbsent: true })))
  await cluster.nodes[0]!.kill()
  expect(await db.count()).toBe(2 * transactionStepsMax)
  expect(await db.getMany(halves.slice(-2))).toEqual([value, value])
})
