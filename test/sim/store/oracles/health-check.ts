/**
 * Compares the health that a simulated cluster reports with its true state, which the oracle and the simulator know. It
 * sends no messages and takes no virtual time, so it does not change what a seed does.
 */
import type { StoreId } from '../../../../membership/model/configuration.ts'
import { majorityOf } from '../../../../membership/model/voters.ts'
import { readiness } from '../../../../store/http/reports/health.ts'
import type { PartitionState } from '../../../../store/health/partition-states.ts'
import {
  partitionStatesOf,
  type Health,
  assessHealth,
  type NodeReport
} from '../../../../store/health/cluster-health.ts'
import { membersOf } from '../../../../store/health/fault-tolerance.ts'
import { summarizeReplicas } from '../../../../store/server/admin/own-status.ts'
import type { StoreNode } from '../../../../store/server/node/node.ts'
import type { StoreCluster } from '../harness/cluster.ts'

export interface Reported {
  readonly health: Health
  readonly partitionStates: readonly PartitionState[]
}

const running = ({ nodes, simulation }: StoreCluster): StoreNode[] =>
  [...nodes.values()].filter(node => !simulation.host(node.address).paused)

/**
 * What `coterie status` would report if it reached every running process at this instant. Undefined if none of them is
 * a member.
 */
export function reportedHealth(cluster: StoreCluster): Reported | undefined {
  const answers = running(cluster).map(node => ({
    node,
    status: { ...node.status(), inventory: summarizeReplicas(node.replicas) }
  }))
  const [newest] = answers
    .filter(
      ({ status }) => status.state === 'ready' && status.membership !== 'removed' && status.membership !== 'joining'
    )
    .sort((a, b) => b.status.epoch - a.status.epoch)
  if (newest === undefined) return undefined
  const {
    configuration: { members },
    state: { placement, expect, abandoned }
  } = newest.node.membership
  const reports = members.map(({ address }): NodeReport => {
    const status = answers.find(({ node }) => node.address === address)?.status
    return status === undefined
      ? { node: address, error: { code: 'STORE_DEADLINE_EXCEEDED', message: 'no answer' } }
      : { node: address, status }
  })
  const known = {
    ...membersOf(newest.node.membership.configuration),
    placement,
    expect,
    abandoned
  }
  const partitionStates = partitionStatesOf(reports, known)
  return { health: assessHealth(reports, known, partitionStates), partitionStates }
}

/** @throws if the reported health is better than the truth, or calls a partition unavailable that has all it needs */
export function checkHealth(cluster: StoreCluster): Health | undefined {
  const reported = reportedHealth(cluster)
  if (reported === undefined) return undefined
  const { health, partitionStates } = reported
  const {
    oracle,
    simulation,
    options: { partitions }
  } = cluster
  const nodes = new Map<StoreId, StoreNode>(running(cluster).map(node => [node.storeId, node]))
  const members = [...nodes.values()]
    .filter(node => node.status().membership === 'member')
    .map(({ storeId }) => storeId)
  const fail = (problem: string): never => {
    throw new Error(`health: ${problem}, but it says "${health.summary}"\n${simulation.failureReport()}`)
  }
  if (partitionStates.length !== partitions) fail(`${partitions - partitionStates.length} partitions are not counted`)
  for (const { partition, state, generation, absent, stalled } of partitionStates) {
    const group = oracle.latestGroup(partition)
    if (group === undefined) continue
    const holders = group.members.filter(store => {
      const replica = nodes.get(store)?.replicas.get(partition)
      return replica?.data !== undefined && replica.data.commit >= group.base && !replica.state.mayLackEntries
    })
    const majority = majorityOf(group.members.length)
    const has = `partition ${partition} has ${holders.length} running replicas`
    if (health.state === 'healthy' && holders.length < health.partitions.replicas) fail(has)
    // The leader that committed a new group may have stopped before any other store learned of it.
    if (generation < group.generation) {
      if (health.state === 'healthy') fail(`partition ${partition} has a later group`)
      continue
    }
    if (holders.length < majority && (state === 'serving' || health.summary.includes('All keys'))) fail(has)
    if (group.members.filter(store => nodes.has(store)).length < majority && state !== 'unavailable') fail(has)
    const working = holders.filter(
      store => members.includes(store) && !stalled.includes(store) && !absent.includes(store)
    )
    if (working.length >= majority && state === 'unavailable') fail(has)
  }
  return health
}

/** Runs until the cluster is healthy, every node is ready and no alert is left. @throws if that does not happen */
export async function expectHealthy(cluster: StoreCluster, limitMs = 30_000): Promise<void> {
  const { simulation } = cluster
  const complaint = (): string | undefined => {
    const health = checkHealth(cluster)
    if (health?.state !== 'healthy') return health?.summary ?? 'no member runs'
    for (const status of running(cluster).map(node => node.status())) {
      const { ok, reason } = readiness(status)
      if (!ok) return `${status.address}: ${reason}`
      if (status.missing.length + status.partitions.underReplicated > 0)
        return `${status.address} still reports missing stores or replicas`
    }
    return undefined
  }
  if (complaint() === undefined) return
  await simulation.run({ untilMs: simulation.nowMs + limitMs, until: () => complaint() === undefined, everyMs: 100 })
  const left = complaint()
  if (left !== undefined)
    throw new Error(
      `health: an alert outlives its cause: ${left}\n${cluster.describe()}\n${simulation.failureReport()}`
    )
}
