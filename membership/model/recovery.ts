/**
 * The configuration with which an operator restarts a cluster that has lost its quorum for good.
 *
 * Rule M17. This is the only configuration that no quorum has decided. It keeps the cluster ID, has only the survivors
 * as members, and skips so many epochs that the lost members cannot reach its epoch, even if they return with their old
 * majority. Every process follows the latest epoch (rule M12), so the configuration spreads like any other, and votes
 * that were cast before it no longer matter. It lists the lost stores, as do all configurations after it. A process
 * that finds its own store in that list stops.
 *
 * Pure.
 */
import { createHash } from 'node:crypto'
import { REFUSAL_PHRASES } from '../base/refusal-phrases.ts'
import { MembershipError } from '../base/errors.ts'
import {
  compareMembers,
  type Configuration,
  type ConfigurationId,
  type FencedStore,
  isVoter,
  type Member,
  type StoreId,
  withoutAbsent
} from './configuration.ts'

/** Maximum number of abandoned stores that a configuration lists. The stores of the latest recoveries are kept. */
export const ABANDONED_MAX = 1024

/** If no voter survives, up to this many agents become voters. */
const PROMOTED_MAX = 3

/** An operator's order to continue without a quorum. */
export interface RecoveryOrder {
  /** The epoch of the recovered configuration. */
  readonly epoch: number
  /** The surviving processes. */
  readonly members: readonly Member[]
  /** The stores that the operator has given up on. Only the absent voters among them make a difference (rule M19). */
  readonly abandoned?: readonly StoreId[]
  /** Everything else that the fold's state depends on. It becomes part of the configuration ID. */
  readonly context: string
}

/** Returns the survivors as the recovered configuration has them: sorted, and with at least one voter. */
export function withVoters(survivors: readonly Member[]): Member[] {
  const members = survivors.toSorted(compareMembers)
  if (members.some(isVoter)) return members
  // An even number of voters tolerates no more failures than one fewer does.
  const promoted = members.length < PROMOTED_MAX ? 1 : PROMOTED_MAX
  return members.map(({ role, ...member }, index) => (index < promoted ? member : { ...member, role: role! }))
}

/**
 * Builds the recovered configuration. Every member of `base` whose store has no survivor is abandoned, and so is every
 * abandoned absent voter. Any other absent voter without a survivor is listed as silent. The store refuses such
 * an order, but configurations that 0.7.0 has stored may have that list.
 */
export function recoveredConfiguration(base: Configuration, order: RecoveryOrder): Configuration {
  const { epoch, members, context, abandoned = [] } = order
  const surviving = new Set(members.map(({ storeId }) => storeId))
  const missing = (stores: readonly FencedStore[]): FencedStore[] =>
    stores.filter(({ storeId }) => !surviving.has(storeId)).map(({ storeId, address }) => ({ storeId, address }))
  const absent = missing(base.absent ?? [])
  const lost = [...missing(base.members), ...absent.filter(({ storeId }) => abandoned.includes(storeId))]
  const silent = absent.filter(({ storeId }) => !abandoned.includes(storeId))
  const excluded = [...(base.recovery?.fenced ?? []), ...lost].slice(-ABANDONED_MAX)
  const sorted = withVoters(members)
  const hash = createHash('sha256').update(JSON.stringify([base.id, epoch, sorted, context]))
  const id = hash.digest('hex').slice(0, 32) as ConfigurationId
  const recovery = { epoch, fenced: excluded, ...(silent.length > 0 && { silent }) }
  return { ...withoutAbsent(base), epoch, id, members: sorted, recovery }
}

export const isAbandoned = ({ recovery }: Configuration, store: StoreId): boolean =>
  recovery?.fenced.some(({ storeId }) => storeId === store) === true

/**
 * True if `other` has a member that `own` has abandoned. It then continues the history that the recovery ended,
 * whatever its epoch. Its epoch can be the higher one if an operator has forced both sides of a network partition.
 */
export const isRival = (own: Configuration, other: Configuration): boolean =>
  own.recovery !== undefined && other.members.some(({ storeId }) => isAbandoned(own, storeId))

/** The error with which a process stops when it learns that its store is abandoned. */
export function abandonedError({ members }: Configuration, store: StoreId): MembershipError {
  return new MembershipError(
    'MEMBERSHIP_JOIN_REFUSED',
    `Store ${store} was ${REFUSAL_PHRASES.abandonedStore}, and the cluster has continued without it at ` +
      `${members[0]!.address}. Its data directory can no longer be used: start the node with an empty directory.`
  )
}
