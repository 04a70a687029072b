/**
 * Compares replicas soon after a node has checked a directory of an earlier release (rule D7), because only the other
 * replicas can show that LevelDB has dropped a deletion.
 *
 * A node cannot tell which release another one runs, but an upgrade restarts it. So for a day after the check, a leader
 * compares each partition, and does so again whenever one of its members has restarted. The time of the check is the
 * only state, so a restart of the leader repeats its comparisons.
 */
import type { Clock } from '../../../membership/environment/index.ts'
import type { PartitionHost } from '../partitions/host.ts'
import type { ScrubResult } from '../../protocol/scrub-messages.ts'

/** By the end of this period, background scrubbing has had its turn. */
const PERIOD_MS = 24 * 60 * 60 * 1000
const POLL_MS = 2000

export interface UpgradeComparisonComponents {
  readonly clock: Pick<Clock, 'wallNow'>
  readonly host: Pick<PartitionHost, 'replicas'>
  /** Returns undefined if this node does not lead the partition. */
  readonly compare: (partition: number) => Promise<ScrubResult | undefined>
  /** Rejects when the node stops. */
  readonly sleep: (ms: number) => Promise<void>
}

export async function compareAfterUpgrade(
  { clock, host, compare, sleep }: UpgradeComparisonComponents,
  checkedAt: number
): Promise<void> {
  /** By partition, the members and their processes at the start of the last complete comparison. */
  const compared = new Map<number, string>()
  while (clock.wallNow() < checkedAt + PERIOD_MS) {
    await sleep(POLL_MS)
    for (const [partition, { leader }] of host.replicas) {
      if (leader === undefined) continue
      const { members } = leader.group
      if (members.length < 2 || !members.every(member => leader.view.live.has(member))) continue
      const processes = members.map(member => `${member}/${leader.view.live.get(member)}`).join()
      if (compared.get(partition) === processes) continue
      const outcome = (await compare(partition))?.outcome
      if (outcome === 'checked' || outcome === 'partial') compared.set(partition, processes)
    }
  }
}
