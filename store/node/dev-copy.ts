/**
 * Keeps a development node from joining a real cluster through a copy of a member's directory (rule S23).
 *
 * A directory remembers the other members' addresses, so the node would dial them although it has no seeds, and take the
 * place of the original. The first node of a development cluster that has grown restarts in just that way, however. The
 * two differ in whether the directory is still where it was when it last was a member.
 *
 * Changes nothing.
 */
import { statSync } from 'node:fs'
import {
  areStaticSeeds,
  type Database,
  isLoopback,
  parseAddress,
  readRecord
} from '../../membership/environment/index.ts'
import { MemberStorage } from '../../membership/internal.ts'
import type { Configuration } from '../../membership/model/index.ts'
import { StoreError } from '../base/errors.ts'
import { parseListenAddress } from '../protocol/address.ts'
import { decodeIdentity, type Home, type Identity, identityKey } from '../storage/database/layout.ts'
import { membershipRecords } from '../storage/database/membership-records.ts'
import { checkLevel, membershipStorageError } from '../storage/directory/open.ts'
import type { LevelRange } from '../protocol/levels.ts'
import { DEFAULT_PARTITIONS, DEV_PARTITIONS, type ResolvedNodeOptions } from './options.ts'

/** True for a development node whose seeds, if any, are known in advance. A `restored` node joins nothing by itself. */
export const needsCopyCheck = ({ dev, restored, seeds }: ResolvedNodeOptions): boolean =>
  dev && !restored && areStaticSeeds(seeds)

/**
 * Call it for a node that `needsCopyCheck`.
 * @param here undefined if the storage has no directory
 * @throws {StoreError} STORE_INVALID_OPTIONS for a copy; STORE_DIRECTORY_INVALID, STORE_DIRECTORY_DAMAGED
 */
export async function refuseCopy(
  database: Database,
  options: ResolvedNodeOptions,
  here: Home | undefined,
  levels: LevelRange
): Promise<void> {
  const { directory } = options
  const record = await readRecord(database, identityKey)
  if (record === undefined) return
  const identity = decodeIdentity(record)
  if (identity.home !== undefined && here !== undefined && isOriginal(identity.home, here)) return
  const seeds = (options.seeds as readonly string[]).filter(
    seed => seed !== options.listen && seed !== options.advertise
  )
  // Seeds may name the members in other ways, so they are doubted only if the directory has not had `dev` before.
  if (seeds.some(seed => identity.home?.dev !== false || identity.addresses.includes(seed))) return
  checkLevel(directory, identity, levels)
  const configuration = await readConfiguration(database, identity, directory)
  // The identity gets its addresses only after the configuration is stored.
  const peer =
    identity.addresses[0] ?? configuration?.members.find(({ storeId }) => storeId !== identity.storeId)?.address
  if (peer === undefined) return
  const createdAt = here === undefined ? 0 : statSync(here.path).birthtimeMs
  const hasNoHome = identity.home === undefined || here === undefined
  if (hasNoHome && configuration !== undefined && mayHaveGrown(configuration, identity, options, createdAt)) return
  throw new StoreError(
    'STORE_INVALID_OPTIONS',
    `${directory} appears to be a copy of a cluster member's directory: with the option dev, this node would still join ` +
      `that cluster at ${peer}, replace the member and change the real data. For a private copy of the data, run ` +
      'coterie backup on the cluster, and coterie restore on a dev node with an empty directory. If this is the member ' +
      'itself, give it that address as a seed'
  )
}

/**
 * A development node may have been moved, or mounted in a new container. For any other node everything must match,
 * because a disk snapshot keeps its inodes and is often mounted at the same path.
 */
function isOriginal(home: Home, here: Home): boolean {
  if (home.dev) return home.path === here.path || home.inode === here.inode
  return home.path === here.path && home.inode === here.inode && home.host === here.host
}

/**
 * For a directory that has no recorded home: true if a development node with these options could have founded it.
 * @param createdAt the directory's birth time, or 0
 */
export function mayHaveGrown(
  { settings, members }: Configuration,
  { storeId, viewChangedAt = 0 }: Identity,
  options: ResolvedNodeOptions,
  createdAt: number
): boolean {
  const former = members.find(member => member.storeId === storeId)?.address
  const isLocal = isLoopback(parseListenAddress(options.advertise ?? options.listen).host)
  if (isLocal && former !== undefined && !isLoopback(parseAddress(former).host)) return false
  if (settings.expect !== 1 && settings.expect !== options.expect) return false
  if (options.partitions !== undefined || options.expect !== undefined || settings.partitions === DEV_PARTITIONS)
    return true
  // Only the first start needs the option `partitions`, but a directory that is newer than its contents is a copy.
  return settings.partitions !== DEFAULT_PARTITIONS && createdAt <= viewChangedAt
}

async function readConfiguration(
  database: Database,
  { clusterId }: Identity,
  directory: string
): Promise<Configuration | undefined> {
  const records = membershipRecords(database, clusterId !== undefined, call => call)
  try {
    return (await new MemberStorage(records as unknown as Database, undefined).load())?.configuration
  } catch (error) {
    throw membershipStorageError(directory, error as Error)
  }
}
