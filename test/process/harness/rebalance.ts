/** Makes a rebalance of real processes last long enough to overlap with traffic, and checks that it did. */
import { expect } from 'vitest'
import type { NodeStatus } from '../../../store/health/status.ts'
import type { Client } from '../../../store/client/client.ts'
import { runCli } from '../../../store/testing/verify/node-process.ts'
import type { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import type { Traffic } from './traffic.ts'

const BALLAST_KEYS = 256
const BALLAST = 'x'.repeat(24 * 1024)
/** Several operations of each worker. */
const OVERLAP_MIN = 50

/** Writes 6 MiB and sets the lowest transfer rate, so that a rebalance takes seconds however fast the machine is. */
export async function slowTransfers(cluster: ProcessCluster, client: Client): Promise<void> {
  for (let index = 0; index < BALLAST_KEYS; index += 16)
    await Promise.all(Array.from({ length: 16 }, (_, offset) => client.put(`ballast-${index + offset}`, BALLAST)))
  await setTransferRate(cluster, '256KiB')
}

export async function setTransferRate(cluster: ProcessCluster, rate: string): Promise<void> {
  expect(await runCli(['rebalance', '--rate', rate, '--node', cluster.address(0)])).toMatchObject({ code: 0 })
}

/**
 * Waits until the cluster has settled, and checks that operations overlapped the rebalance. It counts those that
 * succeeded between the first and the last status in which a node had an unfinished move.
 */
export async function settledUnder(
  traffic: Traffic,
  cluster: ProcessCluster,
  client: Client,
  nodes?: readonly number[]
): Promise<NodeStatus[]> {
  let [first, last] = [Infinity, 0]
  const nodeStatus: Client['nodeStatus'] = async (...args) => {
    const before = traffic.succeeded
    const status = await client.nodeStatus(...args)
    const { planned, done, superseded } = status.rebalanceTotals
    if (planned > done + superseded) [first, last] = [Math.min(first, traffic.succeeded), Math.max(last, before)]
    return status
  }
  const statuses = await cluster.settled({ nodeStatus }, nodes)
  expect(last - first, 'operations during the rebalance').toBeGreaterThanOrEqual(OVERLAP_MIN)
  return statuses
}
