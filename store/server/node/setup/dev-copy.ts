/**
 * Keeps a development node from joining a real cluster through a copy of a member's directory (rule S23).
 *
 * A directory remembers the other members' addresses, so the node would dial them although it has no seeds, and take the
 * place of the original. The first node of a development cluster that has grown restarts in just that way, however. The
 * two differ in whether the directory is still where it was when it last was a member.
 *
 * The copy of a development cluster on this machine does start, unless the original runs (copy-claims.ts).
 *
 * Changes no file. Owns the claims, until `close`.
 */
import { statSync } from 'node:fs'
import {
  areStaticSeeds,
  type Database,
  isAddress,
  isLoopback,
  parseAddress,
  readRecord
} from '../../../../membership/environment/index.ts'
import { MemberStorage } from '../../../../membership/internal.ts'
import type { Configuration, Member } from '../../../../membership/model/index.ts'
import { StoreError } from '../../../base/errors.ts'
import { parseListenAddress } from '../../../protocol/cluster/address.ts'
import { type CopiedStore, decodeIdentity, type Origin, type Identity, identityKey } from '../../storage/base/layout.ts'
import { membershipRecords } from '../../storage/database/membership-records.ts'
import { checkLevel, membershipStorageError } from '../../storage/directory/open.ts'
import type { LevelRange } from '../../../protocol/cluster/levels.ts'
import { tryLockName, type Unlock } from '../../storage/locks/socket-lock.ts'
import { claimOf, isReservedForAnother, reservationOf, runsAsOriginal } from './copy-claims.ts'
import type { ResolvedNodeOptions } from './options.ts'

/** True for a development node whose seeds, if any, are known in advance. A `restored` node joins nothing by itself. */
const needsCopyCheck = ({ dev, restored, seeds }: ResolvedNodeOptions): boolean =>
  dev && !restored && areStaticSeeds(seeds)

/** Reads stored data: the default partition counts of the releases whose directories have no recorded origin. */
const OLD_PARTITIONS = Object.freeze({ dev: 64, other: 1024 })

const isLocal = (address: string): boolean => isAddress(address) && isLoopback(parseAddress(address).host)

const storesOf = (configuration: Configuration | undefined): Member[] => [
  ...(configuration?.members ?? []),
  ...(configuration?.absent ?? [])
]

export interface CopyCheckComponents {
  /** Returns undefined if the storage has no directory. */
  readonly here: () => Origin | undefined
  readonly levels: LevelRange
}

/** Call `claim`, then `refuseCopy`, then lock the store ID, and then call `refuseOriginal`. */
export class CopyCheck {
  readonly #components: CopyCheckComponents
  readonly #options: ResolvedNodeOptions
  readonly #locks: Unlock[] = []
  /** See `Origin.copied`. */
  #copied: readonly CopiedStore[] | undefined
  /** Set for a store whose cluster is on this machine. */
  #localStoreId: string | undefined

  constructor(components: CopyCheckComponents, options: ResolvedNodeOptions) {
    this.#components = components
    this.#options = options
  }

  /** `refuseCopy`, for a look at the database before it opens. Undefined if it would refuse nothing. */
  get preview(): ((database: Database) => Promise<void>) | undefined {
    return needsCopyCheck(this.#options) ? database => this.refuseCopy(database) : undefined
  }

  /** What the node records once it is a member. */
  get origin(): Origin | undefined {
    const here = this.#components.here()
    return here && this.#copied ? { ...here, copied: this.#copied } : here
  }

  /** @throws {StoreError} STORE_DIRECTORY_INVALID, STORE_DIRECTORY_DAMAGED */
  async claim(database: Database): Promise<void> {
    const here = this.#components.here()
    const identity = here && (await readIdentity(database))
    if (here === undefined || identity?.clusterId === undefined) return
    const { storeId, addresses, home: origin } = identity
    if (addresses.length > 0 && addresses.every(isLocal)) this.#localStoreId = storeId
    let copied = origin?.copied
    if (origin !== undefined && !isSameDirectory(origin, here)) {
      if (this.#localStoreId === undefined) return
      // Unlike the identity's incarnation, that of the configuration stays the same through starts that fail.
      const stores = storesOf(await this.#configuration(database, identity))
      copied = stores.map(({ storeId, incarnation }) => ({ storeId, incarnation }))
    }
    const needsCopies = origin?.dev === true && this.#hasNoSeed(identity)
    this.#copied = copied?.filter(store => needsCopies || store.storeId === storeId)
    const names = this.#copied?.flatMap(store => (store.storeId === storeId ? claimOf(store) : reservationOf(store)))
    for (const name of names ?? []) {
      // If another copy has the lock, it serves this one too. The lock of the store ID decides between twins.
      const unlock = await tryLockName(name)
      if (unlock !== undefined) this.#locks.push(unlock)
    }
  }

  /** @throws {StoreError} STORE_INVALID_OPTIONS for a copy; STORE_DIRECTORY_INVALID, STORE_DIRECTORY_DAMAGED */
  async refuseCopy(database: Database): Promise<void> {
    const options = this.#options
    const identity = needsCopyCheck(options) ? await readIdentity(database) : undefined
    if (identity === undefined || !this.#hasNoSeed(identity)) return
    const [{ home: origin }, here] = [identity, this.#components.here()]
    const isAtOrigin = origin !== undefined && here !== undefined && isOriginal(origin, here)
    if (isAtOrigin && origin.copied === undefined) return
    const configuration = await this.#configuration(database, identity)
    const members = storesOf(configuration)
    const peers = members.filter(({ storeId }) => storeId !== identity.storeId)
    if (isAtOrigin) {
      return await this.#refuseOriginals(peers, async ({ storeId }) => {
        const copied = origin.copied?.find(one => one.storeId === storeId)
        return copied !== undefined && (await runsAsOriginal(copied))
      })
    }
    // The identity gets its addresses only after the configuration is stored.
    const peer = identity.addresses[0] ?? peers[0]?.address
    if (peer === undefined) return
    if (configuration === undefined) throw copyError(options.directory, peer)
    const createdAt = here === undefined ? 0 : statSync(here.path).birthtimeMs
    const hasNoOrigin = origin === undefined || here === undefined
    if (hasNoOrigin && mayHaveGrown(configuration, identity, options, createdAt)) return
    const wasDev = origin?.dev ?? mayHaveGrown(configuration, identity, options, 0)
    if (here === undefined || !wasDev || !members.every(({ address }) => isLocal(address)))
      throw copyError(options.directory, peer)
    await this.#refuseOriginals(peers, member => runsAsOriginal(member, member.address))
  }

  /** @throws {StoreError} STORE_DIRECTORY_LOCKED if a copy would take this node for one of its peers */
  async refuseOriginal(): Promise<void> {
    const storeId = this.#localStoreId
    const self = this.#copied?.find(one => one.storeId === storeId)
    if (storeId === undefined || !(await isReservedForAnother(storeId, self))) return
    throw new StoreError(
      'STORE_DIRECTORY_LOCKED',
      `a development node on this machine runs on a copy of a directory of the cluster of ${this.#options.directory}, ` +
        "and would join this node: stop it first, or start copies of all the cluster's directories"
    )
  }

  async close(): Promise<void> {
    for (const unlock of this.#locks.splice(0).reverse()) await unlock()
  }

  async #refuseOriginals(peers: readonly Member[], runs: (peer: Member) => Promise<boolean>): Promise<void> {
    const original = peers[(await Promise.all(peers.map(runs))).indexOf(true)]
    const advice = 'To run a copy of the whole cluster, stop the original. '
    if (original !== undefined) throw copyError(this.#options.directory, original.address, advice)
  }

  /** True if the node would dial the addresses in its directory, although its options name none of them. */
  #hasNoSeed(identity: Identity): boolean {
    const options = this.#options
    if (!needsCopyCheck(options)) return false
    const seeds = (options.seeds as readonly string[]).filter(
      seed => seed !== options.listen && seed !== options.advertise
    )
    // Seeds may name the members in other ways, so they are doubted only if the directory has not had `dev` before.
    return !seeds.some(seed => identity.home?.dev !== false || identity.addresses.includes(seed))
  }

  async #configuration(database: Database, identity: Identity): Promise<Configuration | undefined> {
    const { directory } = this.#options
    checkLevel(directory, identity, this.#components.levels)
    const records = membershipRecords(database, identity.clusterId !== undefined, call => call)
    try {
      return (await new MemberStorage(records as unknown as Database, undefined).load())?.configuration
    } catch (error) {
      throw membershipStorageError(directory, error as Error)
    }
  }
}

const copyError = (directory: string, peer: string, advice = ''): StoreError =>
  new StoreError(
    'STORE_INVALID_OPTIONS',
    `${directory} appears to be a copy of a cluster member's directory: with the option dev, this node would still join ` +
      `that cluster at ${peer}, replace the member and change the real data. ${advice}For a private copy of the data, ` +
      'run coterie backup on the cluster, and coterie restore on a dev node with an empty directory. If this is the ' +
      'member itself, give it that address as a seed'
  )

async function readIdentity(database: Database): Promise<Identity | undefined> {
  const record = await readRecord(database, identityKey)
  return record && decodeIdentity(record)
}

const isSameDirectory = (origin: Origin, here: Origin): boolean =>
  origin.path === here.path || origin.inode === here.inode

/**
 * A development node may have been moved, or mounted in a new container. For any other node everything must match,
 * because a disk snapshot keeps its inodes and is often mounted at the same path.
 */
function isOriginal(origin: Origin, here: Origin): boolean {
  if (origin.dev) return isSameDirectory(origin, here)
  return origin.path === here.path && origin.inode === here.inode && origin.host === here.host
}

/**
 * For a directory that has no recorded origin: true if a development node with these options could have founded it.
 * @param createdAt the directory's birth time, or 0
 */
export function mayHaveGrown(
  { settings, members }: Configuration,
  { storeId, viewChangedAt = 0 }: Identity,
  options: ResolvedNodeOptions,
  createdAt: number
): boolean {
  const former = members.find(member => member.storeId === storeId)?.address
  const listensLocally = isLoopback(parseListenAddress(options.advertise ?? options.listen).host)
  if (listensLocally && former !== undefined && !isLocal(former)) return false
  if (settings.expect !== 1 && settings.expect !== options.expect) return false
  if (options.partitions !== undefined || options.expect !== undefined || settings.partitions === OLD_PARTITIONS.dev)
    return true
  // Only the first start needs the option `partitions`, but a directory that is newer than its contents is a copy.
  return settings.partitions !== OLD_PARTITIONS.other && createdAt <= viewChangedAt
}
