/** Which partitions count as moving, given what their leaders report. */
import { expect, test } from 'vitest'
import { movementOf } from '../../../../store/health/movement.ts'
import { NO_TRANSFERS } from '../../../../store/server/admin/rebalance-progress.ts'
import type { TransfersStatus } from '../../../../store/protocol/cluster/status-parts.ts'

const of = (...nodes: Partial<TransfersStatus>[]): ReturnType<typeof movementOf> =>
  movementOf(nodes.map(transfers => ({ transfers: { ...NO_TRANSFERS, ...transfers } })))

test('counts a partition once if its old and its new leader both report it', () => {
  expect(of({ handovers: [7, 2], leftMs: 10 }, { handovers: [2, 11], leftMs: 30 })).toMatchObject({
    moving: [2, 7, 11],
    leftMs: 30
  })
})

test('does not count the partitions of a stalled leader as moving', () => {
  const stalled = { handovers: [1, 2], waiting: 2, standsStill: { state: 'space', stores: [], forMs: 9000 } } as const
  expect(of(stalled)).toEqual({ moving: [], stalled: [1, 2], transfers: 0, leftMs: 0 })
  expect(of(stalled, { handovers: [2, 3] })).toMatchObject({ moving: [2, 3], stalled: [1] })
})
