/** Made-up statuses of services. */
import type { CoterieNode } from '../../../../store/index.ts'
import type { ServiceStatus } from '../../../../store/protocol/service/service-status.ts'

export const serviceStatus = (change: Partial<ServiceStatus> = {}): ServiceStatus => ({
  name: 'users',
  partitions: 16,
  owned: 0,
  loading: 0,
  failing: 0,
  releasing: 0,
  ...change
})

/** Makes a node report a service that it does not run, until the returned function is called. */
export function reportService(node: CoterieNode, status: () => ServiceStatus): () => void {
  const port = node.openService(status().name, { status, receive: () => {}, closed: () => {} })
  return () => port.close()
}
