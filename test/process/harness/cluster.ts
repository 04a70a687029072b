/** Starts clusters of processes, clients and traffic. When the running test ends, they stop in reverse order. */
import { onTestFinished } from 'vitest'
import type { Client } from '../../../store/client/client.ts'
import { connect } from '../../../store/client/connect.ts'
import { type ClusterOptions, ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { type Load, Traffic } from './traffic.ts'

/** With five nodes and three replicas, any two nodes still share a partition. */
const PARTITIONS = 16

export async function formCluster(options: ClusterOptions): Promise<ProcessCluster> {
  const cluster = await ProcessCluster.form({ partitions: PARTITIONS, ...options })
  onTestFinished(() => cluster.close())
  return cluster
}

export async function connected(seeds: readonly string[]): Promise<Client> {
  const client = await connect(seeds)
  onTestFinished(() => client.close())
  return client
}

export function startTraffic(clients: readonly Client[], seed: number, load?: Load): Traffic {
  const traffic = new Traffic(clients, seed, load)
  onTestFinished(async () => {
    await traffic.stop()
  })
  return traffic
}
