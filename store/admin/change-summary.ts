/**
 * Reduces a view change to the addresses of the members that it concerns.
 *
 * Pure.
 */
import type { ViewChange } from '../../membership/index.ts'
import type { Member } from '../../membership/model/index.ts'
import { describeProposal } from './admin-log.ts'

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
  /** Present if the only updated member proposed a change of the cluster, such as `asked to pause rebalancing`. */
  readonly proposal?: string
}

const addressesOf = (members: readonly Member[]): string[] => members.slice(0, NAMED_MAX).map(({ address }) => address)

export function summarizeChange(change: ViewChange<unknown>): ChangeSummary {
  const { configuration, previous, removed, updated } = change
  const joined = previous === undefined ? [] : change.joined
  const proposal = updated.length === 1 ? describeProposal(updated[0]!, previous) : undefined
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
