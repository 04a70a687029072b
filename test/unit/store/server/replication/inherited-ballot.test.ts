/**
 * The first leader of a generation uses the lowest ballot, which all members promise by entering the generation, so it
 * needs no election (rules S4 and S5).
 *
 * Mutations caught: a store uses the inherited ballot without the base, again after a restart, or before the generation
 * is durable; a confirmation does not wait for the disk; dropped appends are not resent to members that learn of the
 * generation late; entering a generation promises nothing.
 */
import { describe, expect } from 'vitest'
import { inheritedBallot } from '../../../../../store/server/log/entries.ts'
import { id, type Matching, of, type ReplicaNet } from './replica-harness.ts'
import { formNet, test } from './routes.ts'

/** The placement of group ABC changes. A has committed the stop sign, but no other store knows that. */
function stopped(slots: string, live = 'ABCD'): ReplicaNet {
  const net = formNet()
  for (let i = 0; i < 5; i++) {
    net.write('A', `k${i}`, `v${i}`)
    net.settle()
  }
  net.pass(100)
  net.view(2, live, slots)
  // A store may also learn of a stop sign through an append.
  net.lost = ({ message, from }) =>
    message.kind === 'groupUpdate' || (from === 'A' && message.kind === 'append' && message.commit > 6)
  net.pass(500)
  expect(net.replica('A').group).toMatchObject({ generation: 1, base: 7 })
  for (const name of live) if (name !== 'A') expect(net.replica(name).group?.generation ?? 0, name).toBe(0)
  net.lost = () => false
  return net
}

const tell = (net: ReplicaNet, name: string): void => {
  net.receive('A', name, { kind: 'groupUpdate', group: net.replica('A').group! })
}
const seals = (net: ReplicaNet): number =>
  net.sent.filter(({ message }) => message.kind === 'prepare' && message.generation === 1).length

describe('the first leader of a generation', () => {
  test('serves as soon as the generation is durable, without requesting promises', () => {
    const net = stopped('DAB')
    net.wire = []
    tell(net, 'D')
    const ticket = net.write('D', 'x', '1', net.operation(6))
    expect(net.wire.filter(of('append')), 'a ballot is not sent before it is durable').toEqual([])
    net.turn()
    expect(net.replica('D').leader).toMatchObject({
      phase: 'serving',
      ballot: inheritedBallot(net.replica('D').group!)
    })
    net.turn()
    const first = net.wire.find(of('append', 'D', 'A'))!.message
    expect(first).toMatchObject({
      prev: { seq: 7 },
      entries: [{ body: { kind: 'noop' } }, { body: { kind: 'write' } }]
    })
    net.settle()
    expect(net.answer(ticket)).toBe('written 9')
    expect(seals(net)).toBe(0)
  })

  test('immediately resends the group and its entries to a member that did not know the generation', () => {
    const net = stopped('DBC')
    const held: Matching = of('groupUpdate', 'A')
    tell(net, 'D')
    const ticket = net.write('D', 'x', '1', net.operation(6))
    net.settle(held)
    expect(net.answer(ticket), 'no time has passed').toBe('written 9')
    expect(net.replica('B').group!.generation).toBe(1)
  })

  test('is replaced without a tick if the others know that it has crashed', () => {
    const net = stopped('DBA')
    net.crash('D')
    net.foundCrashed.get('B')!.add(id('D'))
    tell(net, 'B')
    net.settle()
    expect(net.leader).toBe('B')
  })

  test('does not start the ballot again after a restart', () => {
    const net = stopped('DAB')
    tell(net, 'D')
    net.turn()
    net.crash('D')
    net.restart('D')
    net.view(3, 'ABCD', 'DAB')
    net.settle()
    net.pass(1000)
    expect(net.leader).toBe('D')
    expect(net.replica('D').leader!.ballot.attempt).toBeGreaterThan(0)
    expect(seals(net)).toBeGreaterThan(0)
  })

  test('does not lead without the base, so a complete store leads with a higher ballot', () => {
    const net = stopped('DAB')
    // D loses the data that it received, and learns of the generation as if for the first time.
    net.store('D').disk = { logs: new Map(), data: new Map() } as never
    net.crash('D')
    net.restart('D')
    net.view(3, 'ABCD', 'DAB')
    net.settle()
    net.pass(2000)
    expect(net.replica('D').group!.generation).toBe(1)
    expect(net.leader).toBeDefined()
    expect(net.replica(net.leader!).leader!.ballot.attempt).toBeGreaterThan(0)
  })

  test('learns of its generation from other stores if it missed the update, whatever the current placement', () => {
    const net = stopped('BAC', 'ABC')
    tell(net, 'C')
    net.settle(of('transferLeader'))
    net.take(of('*'))
    // The placement goes back to the group that B knows, so that B itself has no reason to ask.
    net.view(3, 'ABC', 'ABC')
    net.settle()
    net.pass(1500)
    expect(net.leader).toBeDefined()
    expect(net.replica('B').group!.generation).toBeGreaterThan(0)
  })

  test('is replaced through an election if it is not in the cluster', () => {
    const net = stopped('DAB')
    net.crash('D')
    net.view(3, 'ABC', 'DAB')
    net.settle()
    net.pass(1000)
    expect(net.leader).toBe('A')
    expect(net.replica('A').leader!.ballot).toMatchObject({ epoch: 3, attempt: 1 })
    expect(seals(net)).toBeGreaterThan(0)
  })

  test('is confirmed only once the member has the generation on disk, so that a restart cannot hide a lease', () => {
    const net = stopped('DAB')
    tell(net, 'D')
    net.store('B').slow = true
    net.take(of('*'))
    const generation = 1
    tell(net, 'B')
    const confirm = { kind: 'confirm', generation, ballot: inheritedBallot(net.replica('B').group!), round: 1 } as const
    net.receive('D', 'B', confirm)
    expect(net.take(of('confirmed', 'B'))).toEqual([])
    net.sync('B')
    expect(net.take(of('confirmed', 'B'))).toHaveLength(1)
    net.receive('D', 'B', { ...confirm, round: 2 })
    expect(net.take(of('confirmed', 'B')), 'from then on at once').toHaveLength(1)
  })
})
