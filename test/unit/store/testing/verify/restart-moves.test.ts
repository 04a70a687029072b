/** The check of `coterie verify --upgrade-from` excuses one copy of a restarted node's extra replica, and nothing else. */
import { expect, test } from 'vitest'
import type { NodeStatus } from '../../../../../store/admin/status.ts'
import { restartMoves } from '../../../../../store/testing/verify/restart-moves.ts'

const statuses = (slots: readonly number[], snapshots: readonly number[]): NodeStatus[] =>
  slots.map(
    (seats, index) => ({ partitions: { seats }, rebalanceTotals: { snapshots: snapshots[index] } }) as NodeStatus
  )

const BEFORE = statuses([10, 9, 9], [0, 5, 0])

test.each([
  { name: 'no change', restarted: 0, slots: [10, 9, 9], snapshots: [0, 5, 0], problems: [] },
  { name: 'the extra replica', restarted: 0, slots: [9, 10, 9], snapshots: [0, 6, 0], problems: [] },
  {
    name: 'a copy without a new slot',
    restarted: 0,
    slots: [10, 9, 9],
    snapshots: [1, 5, 0],
    problems: ['node 0 received 1 replica instead of 0']
  },
  {
    name: 'copies beside the extra replica',
    restarted: 0,
    slots: [9, 10, 9],
    snapshots: [0, 7, 1],
    problems: ['node 1 received 2 replicas instead of 1', 'node 2 received 1 replica instead of 0']
  },
  {
    name: 'the extra replica of a node that was not restarted',
    restarted: 2,
    slots: [9, 10, 9],
    snapshots: [0, 6, 0],
    problems: [
      'node 0 went from 10 to 9 replicas',
      'node 1 received 1 replica instead of 0',
      'node 1 went from 9 to 10 replicas'
    ]
  },
  {
    name: 'a replica that was not extra',
    restarted: 2,
    slots: [10, 10, 8],
    snapshots: [0, 6, 0],
    problems: [
      'node 1 received 1 replica instead of 0',
      'node 1 went from 9 to 10 replicas',
      'node 2 went from 9 to 8 replicas'
    ]
  }
])('$name', ({ restarted, slots, snapshots, problems }) => {
  expect(restartMoves(BEFORE, statuses(slots, snapshots), restarted).problems).toEqual(problems)
})
