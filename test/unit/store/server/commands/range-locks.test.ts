/** The ranges that a command has read respect the locks of transactions. */
import { expect } from 'vitest'
import { checkRange, Partitions } from '../replication/leader/transactions/harness.ts'
import { bytes, put } from '../replication/replica-harness.ts'
import { test } from '../replication/routes.ts'

test('a command whose range has a locked key runs again after the finish', () => {
  const world = new Partitions()
  const { participant } = world
  world.pass(100)
  world.hold('finish')
  world.commit([put('a', 'new'), put('b2', 'new')])
  world.settle()
  const { ballot, data } = participant.replica('A').leader!
  const ranges = [checkRange('b1', 'b5', data.log.last)].filter(step => step.kind === 'checkRange')
  const command = { ballot, reads: [], ranges, outcome: bytes('saw no b2') }
  const id = participant.operation(data.commit)
  const ticket = world.request(participant, { kind: 'write', id, operations: [], command })
  world.settle()
  world.hold()
  world.pass(0)
  expect(participant.answer(ticket)).toBe('CONDITION_FAILED')
})
