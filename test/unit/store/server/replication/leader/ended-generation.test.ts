/** A leader or candidate whose generation has ended without it, and which no member of its group will tell. */
import { expect } from 'vitest'
import type { GroupMessage } from '../../../../../../store/server/replication/protocol/messages.ts'
import { of, type ReplicaNet } from '../replica-harness.ts'
import { createNet, test } from '../routes.ts'

function formed(): ReplicaNet {
  const net = createNet('ABC')
  net.view(1, 'ABC', 'ABC')
  net.pass(500)
  net.write('A', 'x', '1')
  net.pass(500)
  expect(net.leader).toBe('A')
  return net
}

/** Moves the partition to D, E and F without A, and then stops B and C. */
function moveOn(net: ReplicaNet): void {
  net.view(2, 'BCDEF', 'DEF')
  net.pass(5000)
  expect(net.replica('D').group).toMatchObject({ members: ['D', 'E', 'F'] })
  for (const name of 'BC') net.crash(name)
}

function expectReleased(net: ReplicaNet): void {
  net.pass(10_000)
  expect(net.replica('A').group).toEqual(net.replica('D').group)
  expect(net.replica('A').data).toBeUndefined()
}

test('a leader that was cut off learns of the new group after the other members have left', () => {
  const net = formed()
  net.lost = ({ from, to }) => from === 'A' || to === 'A'
  moveOn(net)
  net.lost = () => false
  net.view(3, 'ADEF', 'DEF')
  expectReleased(net)
})

test('a candidate learns of the new group if the other members leave before they respond', () => {
  const net = formed()
  net.crash('A')
  moveOn(net)
  net.restart('A')
  net.view(3, 'ABCDEF', 'DEF', 'ADEF')
  expect(net.replica('A').isLeading).toBe(true)
  net.view(4, 'ADEF', 'DEF')
  expectReleased(net)
})

test('a candidate learns of the new group if its only promise came from a member that had lost power', () => {
  const net = formed()
  net.crash('A')
  moveOn(net)
  net.restart('A')
  net.view(3, 'ABDEF', 'DEF', 'ADEF')
  net.settle(of('prepare'))
  const [prepare] = net.take(of('prepare', 'A', 'B'))
  const { generation, ballot } = prepare!.message as GroupMessage & { kind: 'prepare' }
  const { lastPosition: last } = net.replica('A').state
  net.receive('B', 'A', { kind: 'promise', generation, ballot, last, hasBase: true, commit: 0, doubted: true })
  expect(net.replica('A').leader!.missing()).toEqual(['C'])
  expectReleased(net)
})
