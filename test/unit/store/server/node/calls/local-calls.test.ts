/** A two-phase call at a replica of this node lasts for as long as the replica shows that it leads. */
import { expect, test } from 'vitest'
import { LocalCalls } from '../../../../../../store/server/node/calls/local-calls.ts'
import { PrepareProgress } from '../../../../../../store/server/partitions/prepare-progress.ts'
import { ManualClock } from '../../../client/fixture.ts'

test.each(['verification', 'moving data'])('a call ends one timeout after the last %s', async sign => {
  const clock = new ManualClock()
  let isLeading = true
  const calls: LocalCalls = new LocalCalls(
    {
      clock,
      verifier: {
        verify: (partitions, listener) => listener(isLeading && sign === 'verification' ? partitions : [], [])
      },
      isReplicating: () => isLeading && sign === 'moving data',
      commitOf: () => 0,
      replicatedAt: () => -Infinity,
      prepares: new PrepareProgress(() => clock.now()),
      onStalled: ticket => void calls.take(ticket)
    },
    2500
  )
  calls.add(1, () => {}, 7)
  calls.add(2, () => {})
  await clock.advance(10_000)
  expect(calls.tickets).toEqual([1, 2])
  isLeading = false
  await clock.advance(2500)
  expect(calls.tickets).toEqual([2])
  await clock.advance(500)
  expect(clock.timers).toBe(0)
})
