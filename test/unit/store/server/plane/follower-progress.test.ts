/** The invariants of a leader's record of a follower, and the way back from lagging. */
import { expect, test } from 'vitest'
import { FollowerProgress } from '../../../../../store/server/plane/follower-progress.ts'
import { RetryTimer } from '../../../../../store/server/plane/retry-timer.ts'
import { id } from '../replication/replica-harness.ts'
import { ReplicaNet } from '../replication/replica-harness.ts'

const LAST = 5

/** A follower that has acknowledged the entries 1 and 2, and has 3 and 4 in flight. */
function replicating(): FollowerProgress {
  const follower = new FollowerProgress(id('B'), 1, 1, 0, new RetryTimer(100, 8))
  follower.recordSent(0, 2)
  follower.acknowledged(1, 2, 0, 0, true, LAST)
  follower.recordSent(2, 2)
  return follower
}

test.each<[string, Partial<FollowerProgress>, string]>([
  ['more is synced than matches', { synced: 3 }, 'synced 3 <= match 2'],
  ['the next entry is already acknowledged', { next: 2 }, 'match 2 < next 2'],
  ['the next entry is beyond the log', { next: 7 }, 'next 7 <= last 5 + 1'],
  ['an entry beyond the log was sent', { sentTo: 6 }, 'only entries of the log'],
  ['a lost append would never time out', { timer: 'unset' }, 'sets the timer'],
  ['the pipeline has skipped an entry', { next: 6 }, 'skip no entry']
])('the invariants fail if %s', (_, fault, message) => {
  const follower = replicating()
  follower.invariants(0, LAST)
  Object.assign(follower, fault)
  expect(() => follower.invariants(0, LAST)).toThrow(message)
})

test("a replica checks the invariants of its leader's records", () => {
  const net = new ReplicaNet('ABC')
  net.view(1, 'ABC', 'ABC')
  net.settle()
  const replica = net.replica('A')
  replica.invariants()
  // This is legal only at the start of a generation, when no follower has acknowledged anything.
  replica.leader!.members.inherit(0)
  expect(() => replica.invariants()).toThrow('match 1 < next 1')
})

test('a lagging follower resumes in the mode that its latest response called for', () => {
  const follower = replicating()
  follower.isLagging = true
  follower.isLagging = false
  expect(follower.flow).toBe('replicating')
  follower.isLagging = true
  follower.rewind(3)
  expect(follower.flow).toBe('lagging')
  follower.isLagging = false
  expect(follower.flow).toBe('probing')
})
