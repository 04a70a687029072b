/** Real node processes join a cluster whose clients run at full speed throughout the rebalance. */
import { expect, test } from 'vitest'
import { checkHistory } from '../../../store/testing/verify/checker.ts'
import { connected, formCluster, startTraffic } from '../harness/cluster.ts'
import { settledUnder, slowTransfers } from '../harness/rebalance.ts'
import { load, missing } from '../harness/traffic.ts'

test('stays linearizable, loses no write and repeats no transfer when two nodes join under full load', async () => {
  const cluster = await formCluster({ nodes: 4, partitions: 32 })
  const clients = [await connected([cluster.address(0)]), await connected([cluster.address(3)])]
  const observer = clients[0]!
  await load(observer)
  await slowTransfers(cluster, observer)
  const traffic = startTraffic(clients, 1, 'full')
  await traffic.progress(200)
  await cluster.grow(2)
  const statuses = await settledUnder(traffic, cluster, observer)
  await traffic.progress(200)
  const result = await traffic.stop()
  expect(checkHistory(result.history)).toEqual({ ok: true })
  expect(statuses.flatMap(({ rebalances }) => rebalances).filter(({ duplicates }) => duplicates > 0)).toEqual([])
  expect(await missing(observer)).toEqual([])
})
