/** The check of `coterie verify --upgrade-from` reports every replica that a restart has moved. */
import { expect, test } from 'vitest'
import type { NodeStatus } from '../../../../../store/health/status.ts'
import { restartMoves } from '../../../../../store/testing/verify/restart-moves.ts'

const statuses = (slots: readonly number[], snapshots: readonly number[]): NodeStatus[] =>
  slots.map(
    (seats, index) => ({ partitions: { seats }, rebalanceTotals: { snapshots: snapshots[index] } }) as NodeStatus
  )

const BEFORE = statuses([10, 9, 9], [0, 5, 0])

test.each([
  { name: 'no change', slots: [10, 9, 9], snapshots: [0, 5, 0], moves: 0, problems: [] },
  {
    name: 'copies without a new slot',
    slots: [10, 9, 9],
    snapshots: [1, 7, 0],
    moves: 3,
    problems: ['node 0 received 1 replica instead of 0', 'node 1 received 2 replicas instead of 0']
  },
  {
    name: 'a slot that has moved',
    slots: [9, 10, 9],
    snapshots: [0, 6, 0],
    moves: 1,
    problems: [
      'node 0 went from 10 to 9 replicas',
      'node 1 received 1 replica instead of 0',
      'node 1 went from 9 to 10 replicas'
    ]
  }
])('$name', ({ slots, snapshots, moves, problems }) => {
  expect(restartMoves(BEFORE, statuses(slots, snapshots))).toEqual({ moves, problems })
})
