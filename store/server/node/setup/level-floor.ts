/**
 * Raises a cluster that was stopped below the lowest level that this release runs (rule U8).
 *
 * Until then the node is a member, but its store gets no view, as if it were still starting. The level rises by the
 * ordinary steps (../../../protocol/cluster/levels.ts), so every release that sees these configurations computes the
 * same states.
 */
import { list, RELEASE_VERSION } from '../../../../membership/base/index.ts'
import { unlessAborted } from '../../../../membership/environment/index.ts'
import type { Membership } from '../../../../membership/index.ts'
import { StoreError } from '../../../base/errors.ts'
import type { AgreedState } from '../../../protocol/agreed-state.ts'
import { CHANGE_TAG, encodeProposal } from '../../../protocol/cluster/cluster-change.ts'
import { levelsOf, requiredLevel } from '../../../protocol/cluster/levels.ts'
import { MemberTags } from './member-tags.ts'

/** How long an older member may stay. A restart keeps a missing one only until the failure detector removes it. */
const OLDER_MEMBER_MS = 20_000

/**
 * Resolves when the cluster has at least `level`, or the membership has closed.
 * @throws {StoreError} STORE_UPGRADE_REQUIRED if a member that does not support the level stays
 */
export async function raiseLevel(
  membership: Membership<AgreedState>,
  level: number,
  signal: AbortSignal | undefined
): Promise<void> {
  const from = membership.state.controls.level
  if (from >= level) return
  const { clock, log } = membership.environment
  const changes = membership.changes()
  try {
    while (membership.state.controls.level < level) {
      const { controls } = membership.state
      const older = membership.configuration.members.filter(member => levelsOf(member).max < level)
      if (older.length === 0 && requiredLevel(controls) < level) {
        log.info({ from, to: level }, `raising the cluster from level ${from} to ${level}`)
        const proposal = encodeProposal({ revision: controls.revision, change: { kind: 'upgrade', level } })
        MemberTags.of(membership).setLater(CHANGE_TAG, proposal)
      }
      const onTimeout = (): never => {
        throw new StoreError(
          'STORE_UPGRADE_REQUIRED',
          `the cluster is at level ${from}, which Coterie ${RELEASE_VERSION} does not run, and an older release is on ` +
            `${list(older.map(({ address }) => address))}: stop all nodes, install this release on each, and start them`
        )
      }
      const deadline = older.length === 0 ? undefined : { clock, ms: OLDER_MEMBER_MS, onTimeout }
      if ((await unlessAborted(changes.next(), { signal, deadline })).done === true) return
    }
  } finally {
    await changes.return?.()
  }
  log.warn({ from, to: level }, `raised the cluster from level ${from} to ${level}`)
}
