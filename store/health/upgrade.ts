/**
 * Plans and carries out the rise of the cluster's level, for `coterie upgrade` and `node.upgrade()`.
 * ../protocol/cluster/levels.ts describes the protocol.
 */
import { unlessAborted } from '../../membership/environment/index.ts'
import type { Membership } from '../../membership/index.ts'
import { StoreError } from '../base/errors.ts'
import type { AgreedState } from '../protocol/agreed-state.ts'
import type { ClusterChange } from '../protocol/cluster/cluster-change.ts'
import { describeOlderNodes, type LevelRange, levelsOf } from '../protocol/cluster/levels.ts'

/** The options of `node.upgrade()`. */
export interface UpgradeOptions {
  /**
   * Only returns the plan, and changes nothing.
   * @default false
   */
  readonly dryRun?: boolean | undefined
  /** Stops waiting. An upgrade that has been ordered still completes. */
  readonly signal?: AbortSignal | undefined
}

/** What an upgrade does, or would do. */
export interface UpgradePlan {
  /** The cluster's level before the upgrade. */
  readonly from: number
  /** The highest level that every member supports. It equals `from` if there is nothing to do. */
  readonly to: number
  /** The addresses of the members that run too old a release for a level that other members support, sorted. */
  readonly olderNodes: readonly string[]
}

export function planUpgrade(
  from: number,
  members: readonly { readonly address: string; readonly levels: LevelRange }[]
): UpgradePlan {
  const highest = members.map(({ levels }) => levels.max)
  const to = Math.min(...highest)
  const older = to === Math.max(...highest) ? [] : members.filter(({ levels }) => levels.max === to)
  return { from, to, olderNodes: older.map(({ address }) => address).sort() }
}

/**
 * Returns the change that carries out a plan, or undefined if there is nothing to do.
 * @throws {StoreError} STORE_CHANGE_REFUSED if older nodes keep the level from rising
 */
export function changeOf({ from, to, olderNodes }: UpgradePlan): ClusterChange | undefined {
  if (to > from) return { kind: 'upgrade', level: to }
  if (olderNodes.length > 0) throw new StoreError('STORE_CHANGE_REFUSED', describeOlderNodes(olderNodes, to + 1))
  return undefined
}

type UpgradedMembership = Pick<Membership<AgreedState>, 'state' | 'configuration' | 'changes'>

/** See `StoreNode.upgrade`. */
export async function upgradeCluster(
  membership: UpgradedMembership,
  configure: (change: ClusterChange) => Promise<void>,
  { dryRun = false, signal }: UpgradeOptions
): Promise<UpgradePlan> {
  const { state, configuration } = membership
  if (state.placement === undefined) {
    throw new StoreError('NOT_READY', 'the cluster has not reached its expected size yet')
  }
  if (signal?.aborted === true)
    throw new StoreError('STORE_ABORTED', 'the upgrade was aborted', { cause: signal.reason })
  const members = configuration.members.map(member => ({ address: member.address, levels: levelsOf(member) }))
  const plan = planUpgrade(state.controls.level, members)
  const change = dryRun ? undefined : changeOf(plan)
  if (change === undefined) return plan
  const upgraded = configure(change).then(() => levelReached(membership, plan.to))
  const onAbort = (): never => {
    const options = { definite: false, cause: signal!.reason as unknown }
    throw new StoreError('STORE_ABORTED', 'stopped waiting for the upgrade, which may still complete', options)
  }
  await unlessAborted(upgraded, { signal, onAbort })
  return plan
}

async function levelReached(membership: UpgradedMembership, level: number): Promise<void> {
  if (membership.state.controls.level >= level) return
  for await (const { state } of membership.changes()) if (state.controls.level >= level) return
  throw new StoreError('STORE_CLOSED', 'the node was closed before the upgrade had completed', { definite: false })
}
