/**
 * A new store behind a slow link: small messages overtake large chunks, and no chunk is resent.
 *
 * Mutation caught: a chunk that a progress request has overtaken counts as lost.
 */
import { expect, test } from 'vitest'
import { StoreCluster } from '../harness/cluster.ts'

const VALUE = 'x'.repeat(1_000_000)
const KEYS = 8
/** A value takes a second on this link, and all nodes send at once. */
const BYTES_PER_MS = 1000

test('large values are sent once over a slow link', async () => {
  const cluster = await StoreCluster.formed({ seed: 5, size: 3, partitions: 4 })
  const { simulation } = cluster
  const client = await cluster.connect()
  for (let key = 0; key < KEYS; key++) await simulation.settle(client.put(`key ${key}`, VALUE))
  await cluster.rest()
  // A value that is not applied yet would travel as a log entry, whose header only the sender counts.
  await simulation.runFor(2000)
  const late = cluster.start(3)
  simulation.network.faults.setIngress(late.address, { bandwidthBytesPerMs: BYTES_PER_MS })
  await cluster.rest()
  const [{ bytes } = { bytes: 0 }] = late.status().rebalances
  const sent = [0, 1, 2].reduce((sum, index) => sum + cluster.nodes.get(index)!.status().transfers.bytesSent, 0)
  expect(bytes).toBeGreaterThan((KEYS / 2) * VALUE.length)
  expect(sent).toBe(bytes)
}, 60_000)
