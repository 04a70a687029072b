/**
 * Stale and session reads (rule S10) return only committed values, and never from before the requested index.
 *
 * Mutations caught: a replica that is behind serves the read; the response names the wrong index; catch-up entries are
 * read before they are on disk.
 */
import { describe, expect } from 'vitest'
import type { Entry, Group } from '../../../../../store/server/log/entries.ts'
import { ballot, bytes, id, type ReplicaNet } from './replica-harness.ts'
import { formNet, test } from './routes.ts'

/** A leads ABC. All stores know that x = 1 is committed, but only the leader knows that of x = 2. */
function behind(): ReplicaNet {
  const net = formNet()
  net.write('A', 'x', '1')
  net.pass(2000)
  net.write('A', 'x', '2')
  net.settle()
  expect([net.replica('A').data!.commit, net.replica('B').data!.commit]).toEqual([3, 2])
  return net
}

const seqOf = (net: ReplicaNet, ticket: number): number => {
  const answer = net.answers.get(ticket)
  return answer?.kind === 'values' ? answer.seq : -1
}

describe('follower reads', () => {
  test("a stale read returns the replica's committed value and its commit index", () => {
    const net = behind()
    const read = net.read('B', 'x', 0)
    net.turn()
    expect(net.answer(read), 'what is logged and not known to be committed is not shown').toBe('value 1')
    expect(seqOf(net, read)).toBe(2)
  })

  test('a replica that is behind the client redirects it, to the leader first', () => {
    const net = behind()
    const early = net.read('B', 'x', 3)
    expect(net.answers.get(early)).toMatchObject({
      code: 'NOT_LEADER',
      definite: true,
      hints: [{ storeId: 'A' }, { storeId: 'C' }]
    })
    net.pass(2000)
    const late = net.read('B', 'x', 3)
    net.turn()
    expect(net.answer(late)).toBe('value 2')
  })

  test('a response names the commit index at the time of the response, which covers whatever the disk returned', () => {
    const net = behind()
    net.pass(2000)
    const read = net.read('B', 'y', 0)
    const held = net.store('B').reads.splice(0)
    net.write('A', 'y', '1')
    net.pass(2000)
    net.store('B').reads.push(...held)
    net.turn()
    expect(net.answer(read)).toBe('value 1')
    expect(seqOf(net, read)).toBe(4)
  })

  test('without a majority, a complete member serves stale reads but not linearizable reads', () => {
    const net = behind()
    for (const name of 'AC') net.crash(name)
    net.view(2, 'B', 'ABC', 'B')
    const stale = net.read('B', 'x', 0)
    const strict = net.read('B', 'x')
    net.turn()
    expect(net.answer(stale)).toBe('value 1')
    expect(net.answer(strict)).toBe('PARTITION_UNAVAILABLE')
  })

  test('a store that is not a complete member serves no reads', () => {
    const net = behind()
    net.view(2, 'ABCD', 'ABC')
    expect(net.answer(net.read('D', 'x', 0))).toBe('NOT_OWNER')
  })

  test('a store that has just caught up serves reads once the new entries are on disk', () => {
    const net = behind()
    net.pass(2000)
    const { ballot: before } = net.replica('A').state.lastPosition
    // C missed the end of a generation, whose stop sign is entry 5, and receives the missing entries.
    const group: Group = {
      generation: 1,
      members: ['A', 'B', 'C'].map(id),
      base: 5,
      previous: { ballot: before, seq: 4 },
      epoch: 2
    }
    const entries: Entry[] = [
      {
        seq: 4,
        ballot: before,
        body: { kind: 'write', id: net.operation(3), operations: [{ kind: 'put', key: bytes('x'), value: bytes('3') }] }
      },
      { seq: 5, ballot: before, body: { kind: 'stop', next: group } }
    ]
    const sender = { generation: 1, ballot: ballot(2, 1, 'B') }
    net.receive('B', 'C', {
      kind: 'transferStart',
      ...sender,
      round: 1,
      group,
      transfer: 2,
      placementEpoch: 2,
      digest: ''
    })
    net.turn()
    net.store('C').slow = true
    net.receive('B', 'C', { kind: 'catchUp', ...sender, from: 3, entries })
    expect([net.replica('C').hasBase, net.replica('C').data!.commit]).toEqual([true, 5])
    const early = net.read('C', 'x', 5)
    net.turn()
    expect(net.answer(early)).toBe('NOT_LEADER')
    net.sync('C')
    const late = net.read('C', 'x', 5)
    net.turn()
    expect(net.answer(late)).toBe('value 3')
  })
})
