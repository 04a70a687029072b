/**
 * Estimates how many bytes a placement change would move, and whether the nodes have room for them.
 *
 * Keys are hashed to partitions, so every replica is assumed to have the average size. A node deletes its outgoing
 * replicas only after their handover, so the space that they will free does not count as room.
 *
 * Pure.
 */
import type { Move } from '../../ring/index.ts'
import type { SpaceStatus } from './status.ts'

/** The disk usage of a node that responded. */
export interface NodeSpace {
  readonly storeId: string
  /** The number of replicas on the node. */
  readonly replicas: number
  readonly space: SpaceStatus
}

export interface SpaceForecast {
  /** The bytes of keys and values that would be copied; absent if no node with replicas responded. */
  readonly bytes?: number
  /** The bytes that each store would receive, by store ID. */
  readonly incomingBytes: ReadonlyMap<string, number>
  /** The stores whose incoming data would not fit above their reserve and margin. Their handovers would stall. */
  readonly shortages: readonly { readonly storeId: string; readonly neededBytes: number; readonly roomBytes: number }[]
}

/** The average size of a replica, or undefined if no node has one. */
export function replicaBytesOf(nodes: readonly NodeSpace[]): number | undefined {
  const replicas = nodes.reduce((sum, node) => sum + node.replicas, 0)
  return replicas === 0 ? undefined : nodes.reduce((sum, { space }) => sum + space.liveBytes, 0) / replicas
}

/** The bytes of new replicas that a node would accept, or Infinity if its disk is not measured. */
export function roomOf({ freeBytes, reserveBytes, marginBytes = 0, full }: SpaceStatus): number {
  if (freeBytes === undefined || reserveBytes === undefined) return Infinity
  return full ? 0 : Math.max(0, freeBytes - reserveBytes - marginBytes)
}

export function forecastSpace(moves: readonly Pick<Move, 'to'>[], nodes: readonly NodeSpace[]): SpaceForecast {
  const incomingBytes = new Map<string, number>()
  const replicaBytes = replicaBytesOf(nodes)
  if (replicaBytes === undefined) return { incomingBytes, shortages: [] }
  const incoming = new Map<string, number>()
  for (const { to } of moves) incoming.set(to, (incoming.get(to) ?? 0) + 1)
  for (const [store, count] of incoming) incomingBytes.set(store, Math.round(count * replicaBytes))
  const shortages = nodes.flatMap(({ storeId, space }) => {
    const neededBytes = incomingBytes.get(storeId)
    const roomBytes = roomOf(space)
    return neededBytes !== undefined && neededBytes >= roomBytes ? [{ storeId, neededBytes, roomBytes }] : []
  })
  return { bytes: Math.round(moves.length * replicaBytes), incomingBytes, shortages }
}
