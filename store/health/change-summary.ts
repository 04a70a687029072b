/**
 * Reduces a view change to the addresses of the members that it concerns.
 *
 * Pure.
 */
import type { ViewChange } from '../../membership/index.ts'
import type { Configuration, Member } from '../../membership/model/index.ts'
import { CHANGE_TAG, type ClusterChange, decodeProposal } from '../protocol/cluster/cluster-change.ts'
import { instancesOf, NODE_SERVICE_TAGS } from '../protocol/service/service-tags.ts'

/** Maximum length of each list. `joinedCount` and `removedCount` have the full numbers. */
export const NAMED_MAX = 50

export interface ChangeSummary {
  readonly members: number
  /** Addresses. Empty for the first configuration that this process saw, since the previous members are unknown. */
  readonly joined: readonly string[]
  readonly joinedCount: number
  readonly removed: readonly string[]
  readonly removedCount: number
  readonly updated: readonly string[]
  /** The updated members whose weight has become 0. */
  readonly draining: readonly string[]
  /**
   * Present if all updated members have proposed the same change of the cluster, or have opened or closed the same
   * service, such as `asked to pause rebalancing`.
   */
  readonly proposal?: string
}

const addressesOf = (members: readonly Member[]): string[] => members.slice(0, NAMED_MAX).map(({ address }) => address)

export function summarizeChange(change: ViewChange<unknown>): ChangeSummary {
  const { configuration, previous, removed, updated } = change
  const joined = previous === undefined ? [] : change.joined
  const actions = new Set(updated.map(member => describeUpdate(member, previous)))
  const [proposal] = actions.size === 1 ? actions : []
  const beganToDrain = ({ id, metadata }: Member): boolean =>
    metadata.weight === 0 && previous?.members.find(member => member.id === id)?.metadata.weight !== 0
  return {
    members: configuration.members.length,
    joined: addressesOf(joined),
    joinedCount: joined.length,
    removed: addressesOf(removed),
    removedCount: removed.length,
    updated: addressesOf(updated),
    draining: addressesOf(updated.filter(beganToDrain)),
    ...(proposal === undefined ? {} : { proposal })
  }
}

/** Undefined if the member has neither proposed a change, nor opened or closed a service. */
export function describeUpdate(member: Member, previous: Configuration | undefined): string | undefined {
  if (previous === undefined) return undefined
  const before = previous.members.find(({ id }) => id === member.id)?.metadata.tags ?? {}
  const { tags } = member.metadata
  const change = tags[CHANGE_TAG] === before[CHANGE_TAG] ? undefined : decodeProposal(tags[CHANGE_TAG])?.change
  // The catalog has changed by now, and the member only passes that on.
  if (change?.kind === 'catalog') return 'reported that the declared indexes changed'
  if (change !== undefined) {
    const address = 'store' in change && previous.members.find(({ storeId }) => storeId === change.store)?.address
    const words = CHANGES[change.kind]
    return `asked to ${'store' in change ? words.replace('a store', () => address || change.store) : words}`
  }
  const tag = Object.keys({ ...before, ...tags }).find(
    name => name.startsWith(NODE_SERVICE_TAGS) && before[name] !== tags[name]
  )
  if (tag === undefined) return undefined
  const [instance] = instancesOf({ members: [member] }, tag)
  const action = instance === undefined ? 'closed' : instance.isClosing ? 'began to close' : 'opened'
  return `${action} the service ${tag.slice(NODE_SERVICE_TAGS.length)}`
}

/** Each completes "asked to". */
export const CHANGES: Readonly<Record<ClusterChange['kind'], string>> = Object.freeze({
  upgrade: 'raise the level of the cluster',
  replicas: 'change the number of replicas',
  restoreCheck: 'close the cluster for a restore',
  restoreStart: 'start a restore',
  restoreProgress: 'record the progress of a restore',
  restoreFinish: 'finish a restore',
  restoreAbort: 'abort a restore',
  revoke: 'revoke a token',
  unrevoke: 'accept a revoked token again',
  announce: 'wait for an announced change of nodes',
  endAnnouncement: 'stop waiting for the announced change',
  pauseRebalance: 'pause rebalancing',
  resumeRebalance: 'resume rebalancing',
  transferRate: 'change the transfer rate',
  holdRepairs: 'hold repairs',
  resumeRepairs: 'resume repairs',
  forget: 'forget a store',
  setAside: 'set a store aside',
  takeBack: 'take a store back',
  catalog: 'reload the declared indexes'
})
