/**
 * Decides which partitions are moving, from the handovers that their leaders report.
 *
 * The health findings and the dashboard both use this result, so their numbers agree. A partition whose group merely
 * differs from the placement is not moving: its leader may be waiting for an absent node, or for a quorum.
 *
 * Pure.
 */
import type { NodeStatus } from './status.ts'

export interface Movement {
  /** The partitions that are being handed over, in ascending order. */
  readonly moving: readonly number[]
  /** The partitions that should be handed over, but whose leader has made no progress for several seconds. */
  readonly stalled: readonly number[]
  /** The number of replica transfers in flight or queued. A transfer can outlast its handover. */
  readonly transfers: number
  /** The estimated time until the moving partitions have been handed over; 0 if unknown. */
  readonly leftMs: number
}

/** True if a node's handovers have stalled for a reason other than a lost quorum, which has its own finding. */
export const hasStalled = ({ transfers: { standsStill } }: Pick<NodeStatus, 'transfers'>): boolean =>
  standsStill !== undefined && standsStill.state !== 'majority'

/** True if a node is at work and cannot tell for how long. It may well be the last to finish. */
const lacksEstimate = ({ transfers: { leftMs, pending } }: Pick<NodeStatus, 'transfers'>): boolean =>
  leftMs === undefined && pending.copying + pending.rate + pending.comparing > 0

/** The old and the new leader may both report a partition, since nodes respond at different times. It counts once. */
export function movementOf(statuses: readonly Pick<NodeStatus, 'transfers'>[]): Movement {
  const partitionsOf = (leaders: typeof statuses): number[] =>
    [...new Set(leaders.flatMap(({ transfers }) => transfers.handovers))].sort((a, b) => a - b)
  const progressing = statuses.filter(({ transfers }) => transfers.standsStill === undefined)
  const moving = partitionsOf(progressing)
  const isMoving = new Set(moving)
  const isUnknown = moving.length === 0 || progressing.some(lacksEstimate)
  return {
    moving,
    stalled: partitionsOf(statuses.filter(hasStalled)).filter(partition => !isMoving.has(partition)),
    transfers: progressing.reduce((sum, { transfers: { running, waiting } }) => sum + running + waiting, 0),
    leftMs: isUnknown ? 0 : Math.max(...progressing.map(({ transfers }) => transfers.leftMs ?? 0))
  }
}
