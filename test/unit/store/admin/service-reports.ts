/** Made-up statuses of services. */
import type { StoreId } from '../../../../membership/model/index.ts'
import type { CoterieNode } from '../../../../store/index.ts'
import type { ServiceDataStatus, ServiceHome, ServiceStatus } from '../../../../store/protocol/service-status.ts'

export const serviceStatus = (change: Partial<ServiceStatus> = {}): ServiceStatus => ({
  name: 'users',
  partitions: 16,
  owned: 0,
  loading: 0,
  failing: 0,
  releasing: 0,
  ...change
})

export const dataStatus = (change: Partial<ServiceDataStatus> = {}): ServiceDataStatus => ({
  revision: 1,
  homes: 0,
  away: [],
  returned: [],
  isPlanDue: false,
  sending: [],
  bytesSent: 0,
  dropping: 0,
  ...change
})

export const plan = (moves: number, remaining: number, stalled = 0): Partial<ServiceDataStatus> => ({
  rebalance: { epoch: 1, moves, remaining, stalled }
})

export const home = (name: string, partitions: number): ServiceHome => ({
  storeId: name.toUpperCase() as StoreId,
  address: `${name}:7000`,
  partitions
})

/** Makes a node report a service that it does not run, until the returned function is called. */
export function reportService(node: CoterieNode, status: () => ServiceStatus): () => void {
  const port = node.openService(status().name, { status, receive: () => {}, closed: () => {} })
  return () => port.close()
}
