// Typical TypeScript usage. This file is compiled but not run.
import {
  type Client,
  connect,
  createService,
  type NodeOptions,
  type Service,
  startNode,
  StoreError,
  type StoreNode
} from 'coterie'
import { type Configuration, Membership } from 'coterie/membership'
import { foldPlacement, partitionOf, type Placement } from 'coterie/ring'
import { checkStorage, createTestWorld, startTestCluster } from 'coterie/testing'

const options: NodeOptions = { directory: 'data', found: true, zone: process.env.ZONE }
const node: StoreNode = await startNode(options)
const db: Client = await connect([node.address])
const value: string | undefined = await db.get('key')
const partition: number = partitionOf('key', 1024)

export const isUnavailable = (error: unknown): boolean =>
  error instanceof StoreError && error.code === 'PARTITION_UNAVAILABLE'
export const names = (configuration: Configuration): string[] => configuration.members.map(member => member.address)
export const countAt = async (on: StoreNode | Membership): Promise<Service<number>> =>
  await createService(on, { name: 'counts', acquire: (_partition, { state }) => (state as number | undefined) ?? 0 })
export { checkStorage, createTestWorld, startTestCluster }
export { foldPlacement, Membership, partition, type Placement, value }
export const move = async (): Promise<void> => {
  await node.update({ zone: process.env.ZONE })
}
