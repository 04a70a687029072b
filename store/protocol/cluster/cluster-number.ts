/**
 * The cluster number, which every client request and every response carries.
 *
 * A node of another cluster may take over an address, so each message states which cluster it is for. Clusters are
 * identified by the ID that they get at bootstrap, because their names need not be unique. The ID has 32 characters.
 * The number is 52 bits of its hash, so it takes 9 bytes in a message and is fast to compare. Two clusters have the
 * same number with a probability of 1 in 2^52.
 *
 * Pure.
 */
import { hash64 } from '../../../membership/model/index.ts'

/** The number in messages of a sender that does not know its cluster yet. */
export const NO_CLUSTER = 0

const SEED = 0x636c7573746572n
/** Bits of the 64-bit hash that are dropped: a JavaScript number holds integers of 53 bits exactly. */
const BITS_DROPPED = 12n

export function clusterNumber(clusterId: string): number {
  const number = Number(hash64(clusterId, SEED) >> BITS_DROPPED)
  return number === NO_CLUSTER ? 1 : number
}

/** Describes a cluster in an error message, by name and ID, because another cluster may have the same name. */
export function describeCluster({
  clusterName,
  clusterId
}: {
  readonly clusterName: string
  readonly clusterId: string
}): string {
  return `'${clusterName}' (id ${clusterId})`
}
