/**
 * A closing store transfers its leaderships, and gets no new ones.
 *
 * Mutations caught: the closing store takes leadership back, or is given it back; the transfer counts as done before
 * the promise is sent, so the next leader waits for the lease; only one store is asked to lead although it is closing
 * too; a store waits although all others are closing.
 */
import { describe, expect } from 'vitest'
import { id, of, type ReplicaNet } from '../replica-harness.ts'
import { createNet, test } from '../routes.ts'

/** A leads ABC, and each store knows which stores are closing. */
function formed(): { net: ReplicaNet; closes: (...stores: string[]) => void } {
  const net = createNet('ABC', {}, { leaseMs: 1000, leaseDriftPercent: 5, leaseReadsMin: 1 })
  net.view(1, 'ABC', 'ABC')
  net.settle()
  return {
    net,
    closes: (...stores) => {
      net.closing.stores = new Set([...net.closing.stores, ...stores.map(id)])
    }
  }
}

describe('a leader that is about to close', () => {
  test('transfers leadership to the next store for good, and completes all writes', () => {
    const { net, closes } = formed()
    const before = net.write('A', 'x', '1')
    closes('A')
    expect(net.replica('A').isTransferringLeadership).toBe(true)
    net.tick(0)
    const meanwhile = net.write('A', 'x', '2')
    net.settle()
    expect([net.leader, net.replica('A').isTransferringLeadership, net.replica('B').isTransferringLeadership]).toEqual([
      'B',
      false,
      false
    ])
    expect(net.answer(before)).toMatch('written')
    expect(['NOT_LEADER', 'written 3', 'written 4']).toContain(net.answer(meanwhile))
    net.pass(3000)
    expect(net.leader, 'B does not hand it back').toBe('B')
    net.receive('C', 'A', {
      kind: 'transferLeader',
      generation: 0,
      seen: net.replica('A').state.highestBallot,
      releaseId: 0
    })
    net.settle()
    expect([net.leader, net.sent.filter(of('prepare', 'A')).length], 'A does not take over').toEqual(['B', 0])
  })

  test('is not done before its promise to the next leader has gone out', () => {
    const { net, closes } = formed()
    closes('A')
    net.tick(0)
    net.settle(of('*', 'B', 'A'))
    net.store('A').slow = true
    net.deliver(net.take(of('prepare', 'B', 'A')))
    expect([net.replica('A').isLeading, net.replica('A').isTransferringLeadership]).toEqual([false, true])
    net.store('A').slow = false
    net.turn()
    expect([net.replica('A').isTransferringLeadership, net.take(of('promise', 'A', 'B')).length]).toEqual([false, 1])
  })

  test('immediately asks another store if its successor is closing too', () => {
    const { net, closes } = formed()
    closes('A')
    net.tick(0)
    net.turn()
    const asked = net.take(of('transferLeader', 'A', 'B'))
    closes('B')
    net.deliver(asked)
    net.tick(0)
    net.settle()
    expect([asked.length, net.leader, net.replica('A').isTransferringLeadership]).toEqual([1, 'C', false])
  })

  test('transfers leadership during a full transfer, which the next leader continues', () => {
    const { net, closes } = formed()
    net.lost = of('transferStart chunk delta catchUp', undefined, 'D')
    net.view(2, 'ABCD', 'DBC')
    net.settle()
    closes('A')
    expect(net.replica('A').isTransferringLeadership).toBe(true)
    net.tick(0)
    net.settle()
    expect([net.leader, net.replica('A').isTransferringLeadership]).toEqual(['B', false])
    net.lost = () => false
    net.pass(3000)
    expect([net.leader, net.replica('B').group!.members.join('')]).toEqual(['D', 'DBC'])
  })

  test('does not wait if all other members are closing too', () => {
    const { net, closes } = formed()
    closes('A', 'B', 'C')
    expect(net.replica('A').isTransferringLeadership).toBe(false)
    net.pass(500)
    expect(net.leader).toBe('A')
  })

  test('leads again after a restart', () => {
    const { net, closes } = formed()
    closes('A')
    net.tick(0)
    net.settle()
    net.crash('A')
    net.restart('A')
    net.closing.stores = new Set()
    net.view(2, 'ABC', 'ABC')
    net.pass(2000)
    expect(net.leader).toBe('A')
  })
})
