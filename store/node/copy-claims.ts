/**
 * Lets the nodes on one machine tell the copy of a stopped cluster from its original (rule S23). The two have the same
 * IDs and often the same addresses, and their nodes start in any order.
 *
 * - A node whose directory is a copy claims to be one, before it locks its store ID or listens. The claim names the
 *   incarnation that was copied, so it means nothing to a directory that has since been a member together with that
 *   node. Any other running node of the cluster counts as an original.
 * - The copy of a development node also claims the cluster until it has joined, and no original starts meanwhile.
 *
 * Each side takes its lock before it looks for the other's, so if both start at once, at least one is refused.
 *
 * The caller owns the locks.
 */
import { connect } from 'node:net'
import { parseAddress } from '../../membership/environment/index.ts'
import type { Member } from '../../membership/model/index.ts'
import { isNameLocked, lockName, tryLockName, type Unlock } from '../storage/directory/socket-lock.ts'
import { isStoreLocked } from '../storage/directory/store-lock.ts'

/** A loopback address that has neither accepted nor refused a connection by then has a process with a full backlog. */
const CONNECT_MS_MAX = 5000

interface Run {
  readonly storeId: string
  readonly incarnation: number
}

const copyName = ({ storeId, incarnation }: Run): string => lockName(`copy of ${storeId} ${incarnation}`)
const clusterName = (clusterId: string): string => lockName(`copy of cluster ${clusterId}`)

/** Returns undefined if another copy has the claim. The lock of the store ID then decides between the two. */
export const claimCopy = (self: Run): Promise<Unlock | undefined> => tryLockName(copyName(self))

/** Returns undefined if another node of the copy has the claim. */
export const claimCluster = (clusterId: string): Promise<Unlock | undefined> => tryLockName(clusterName(clusterId))

export const isClusterClaimed = (clusterId: string): Promise<boolean> => isNameLocked(clusterName(clusterId))

/** True if the member's store runs at any address, or another process has its address, and it is not a copy. */
export async function runsAsOriginal(member: Member): Promise<boolean> {
  const isRunning = (await isStoreLocked(member.storeId)) || (await isInUse(member.address))
  return isRunning && !(await isNameLocked(copyName(member)))
}

function isInUse(address: string): Promise<boolean> {
  return new Promise(resolve => {
    const socket = connect({ ...parseAddress(address), timeout: CONNECT_MS_MAX })
    const end = (isInUse: boolean) => () => {
      socket.destroy()
      resolve(isInUse)
    }
    socket.once('connect', end(true)).once('timeout', end(true)).once('error', end(false))
  })
}
