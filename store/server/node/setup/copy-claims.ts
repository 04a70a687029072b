/**
 * Lets the nodes on one machine tell the copy of a stopped cluster from its original (rule S23). The two have the same
 * IDs and often the same addresses, and their nodes start in any order.
 *
 * - A node whose directory began as a copy claims that, before it locks its store ID or listens. The claim names the
 *   incarnation that was copied, so it means nothing to a copy that was made later.
 * - The copy of a development node also reserves its peers' stores for the copies of the same incarnations.
 *
 * Both last as long as the node runs. Each side takes its lock before it looks for the other's, so if both start at
 * once, at least one is refused.
 *
 * The caller owns the locks.
 */
import { connect } from 'node:net'
import { parseAddress } from '../../../../membership/environment/index.ts'
import type { CopiedStore } from '../../storage/base/layout.ts'
import { isNameLocked, lockName } from '../../storage/locks/socket-lock.ts'
import { isStoreLocked } from '../../storage/directory/store-lock.ts'

/** A loopback address that has neither accepted nor refused a connection by then has a process with a full backlog. */
const CONNECT_MS_MAX = 5000

/** The lock by which a node claims to be a copy. */
export const claimOf = ({ storeId, incarnation }: CopiedStore): string => lockName(`copy of ${storeId} ${incarnation}`)

const reserved = (storeId: string): string => lockName(`reserved ${storeId}`)
const reservedFor = ({ storeId, incarnation }: CopiedStore): string => lockName(`reserved ${storeId} ${incarnation}`)

/** The locks that reserve a peer's store. In this order, the right copy is never taken for another directory. */
export const reservationOf = (peer: CopiedStore): string[] => [reservedFor(peer), reserved(peer.storeId)]

/** @param self undefined for an original */
export async function isReservedForAnother(storeId: string, self: CopiedStore | undefined): Promise<boolean> {
  const isExpected = async (): Promise<boolean> => self !== undefined && (await isNameLocked(reservedFor(self)))
  // The holder of the reservation may be starting or stopping.
  return !(await isExpected()) && (await isNameLocked(reserved(storeId))) && !(await isExpected())
}

/**
 * True if the store runs at any address, and is not that copy.
 * @param address where any process counts as the store
 */
export async function runsAsOriginal(store: CopiedStore, address?: string): Promise<boolean> {
  const isRunning = async (): Promise<boolean> =>
    (await isStoreLocked(store.storeId)) || (address !== undefined && (await isInUse(address)))
  // A copy that is just stopping gives up its claim last.
  return (await isRunning()) && !(await isNameLocked(claimOf(store))) && (await isRunning())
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
