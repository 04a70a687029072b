/** Rule S17: a run in a block is exactly one append. */
import { describe, expect, test } from 'vitest'
import { BLOCK_BYTES } from '../../../../../store/server/log/entry-block.ts'
import type { Durability } from '../../../../../store/server/replication/protocol/effects.ts'
import type { GroupMessage } from '../../../../../store/server/replication/protocol/messages.ts'
import type { ReplicaOptions } from '../../../../../store/server/replication/state/replica-state.ts'
import { blockOf, type Run, runOf, writeOf } from '../log/blocks.ts'
import { BlockNet } from './block-harness.ts'
import { ballot, type Envelope, id, of } from './replica-harness.ts'

/** A group whose leader is A, and whose logs hold its no-op. */
function started(options: Partial<ReplicaOptions> = {}, durability: Durability = 'sync'): BlockNet {
  const net = new BlockNet('ABC', options, undefined, durability)
  net.view(1, 'ABC', 'ABC')
  net.pass(500)
  return net
}

/** Ends A's turn, and describes what it has sent. */
function flushed(net: BlockNet): string[] {
  const before = net.sent.length
  net.input('A', { kind: 'flush' })
  const formOf = ({ to, message }: Envelope): string => `${to} ${net.isBlock(message) ? 'run' : message.kind}`
  return net.sent.slice(before).map(formOf).sort()
}

const LATER = ballot(1, 1, 'C')
const LEASES = { leaseMs: 1000, leaseDriftPercent: 5, leaseReadsMin: 1 }

/** Renews A's leases, and returns true if it then serves a read without any message. */
function readsLocally(net: BlockNet, granters = 'BC'): boolean {
  net.read('A', 'x')
  net.renewLeases('A', granters)
  const read = net.read('A', 'x')
  net.turn()
  return net.answer(read) !== 'waits'
}

/** Like `started`, and A holds leases from both followers. */
function leased(): BlockNet {
  const net = new BlockNet('ABC', {}, LEASES)
  net.view(1, 'ABC', 'ABC')
  net.pass(1200)
  expect(readsLocally(net)).toBe(true)
  net.settle()
  return net
}

describe.each(['run', 'append'])('a follower that gets entries as one %s', form => {
  /** Delivers a run to B, or a copy of its append, which is not recognized as a block. */
  function send(net: BlockNet, fields: Partial<Run> = {}, incarnation = 1): void {
    const run = runOf(fields)
    const message = net.messageOf(blockOf(run), incarnation)
    net.receive(run.ballot.store, 'B', form === 'run' ? message : { ...message })
  }

  /** Completes B's writes, and returns what it has sent. */
  function responses(net: BlockNet): GroupMessage[] {
    net.sync('B')
    return net.take(of('*', 'B')).map(({ message }) => message)
  }

  const promise = (net: BlockNet): void => net.receive('C', 'B', { kind: 'prepare', generation: 0, ballot: LATER })

  test('logs them, learns the commit index, and acks only once they are durable', () => {
    const net = started()
    send(net)
    send(net, { first: 3, settled: 1, bodies: [writeOf('y'), writeOf('z')] })
    expect([net.log('B'), net.replica('B').data!.commit, net.wire]).toEqual([['1 noop', '2 x=', '3 y=', '4 z='], 2, []])
    const ack = { kind: 'appended', generation: 0, ballot: ballot(1, 0, 'A'), incarnation: 1, lease: 0 }
    expect(responses(net)).toEqual([
      { ...ack, seq: 2, commit: 1, settled: 0 },
      { ...ack, seq: 4, commit: 2, settled: 1 }
    ])
    expect(net.logged).toEqual(form === 'run' ? ['B 2..2', 'B 3..4'] : [])
    expect(net.replica('B').out.hasPendingWrites).toBe(false)
  })

  test('does not log a duplicate, and acks it only once the original is durable', () => {
    const net = started()
    send(net)
    send(net)
    expect([net.log('B'), net.wire]).toEqual([['1 noop', '2 x='], []])
    expect(responses(net)).toMatchObject([{ seq: 2 }, { seq: 2 }])
  })

  test('reports a gap before them', () => {
    const net = started()
    send(net, { first: 3, commit: 1 })
    expect([responses(net), net.log('B')]).toMatchObject([[{ kind: 'mismatch', prev: 2 }], ['1 noop']])
  })

  test('reports a mismatch if its log ends at the right index, but with an entry of another ballot', () => {
    const net = started()
    send(net)
    promise(net)
    responses(net)
    send(net, { ballot: LATER, first: 3, commit: 1, bodies: [writeOf('y')] })
    expect([responses(net), net.log('B')]).toMatchObject([[{ kind: 'mismatch', prev: 2 }], ['1 noop', '2 x=']])
  })

  test('refuses them after promising a higher ballot', () => {
    const net = started()
    promise(net)
    responses(net)
    send(net)
    expect([responses(net), net.log('B')]).toMatchObject([[{ kind: 'refused', promised: LATER }], ['1 noop']])
  })

  describe('checks them again, although it has just taken others,', () => {
    const next = { first: 3, commit: 1, bodies: [writeOf('y')] }
    const group = {
      generation: 1,
      members: [...'ABC'].map(id),
      base: 3,
      previous: { ballot: ballot(1, 0, 'A'), seq: 2 },
      epoch: 1
    }
    test.each<[string, (net: BlockNet) => void, Partial<Run>, string]>([
      ['after a promise', promise, {}, 'refused'],
      [
        'after damage',
        net => net.input('B', { kind: 'markDamaged', dataId: net.replica('B').data!.id }),
        {},
        'damaged'
      ],
      [
        'after a new slot',
        net => {
          net.view(2, 'ABC', 'AC', 'B')
          net.view(3, 'ABC', 'ABC', 'B')
        },
        { settled: 3 },
        'appended'
      ],
      [
        'after a new generation',
        net => net.receive('A', 'B', { kind: 'groupUpdate', group }),
        { first: 4 },
        'groupUpdate'
      ],
      ['if they have another generation', () => {}, { generation: 1 }, 'groupRequest'],
      ['if they have another ballot', () => {}, { ballot: LATER }, 'mismatch'],
      ['if their ballot has another epoch', () => {}, { ballot: ballot(2, 0, 'A') }, 'mismatch'],
      ['if their ballot has another attempt', () => {}, { ballot: ballot(1, 1, 'A') }, 'mismatch'],
      ['if their ballot has another store', () => {}, { ballot: ballot(1, 0, 'C') }, 'mismatch'],
      ['if they leave a gap', () => {}, { first: 4 }, 'mismatch']
    ])('%s', (_, change, fields, response) => {
      const net = started()
      send(net)
      change(net)
      const logged = [...net.logged]
      send(net, { ...next, ...fields })
      expect(net.logged).toEqual(logged)
      expect(responses(net).map(({ kind }) => kind)).toContain(response)
    })
  })

  /** The ack of a block describes the moment of the append, so nothing that happens later withholds it. */
  const lateAck = form === 'run' ? [{ kind: 'appended', generation: 0, ballot: ballot(1, 0, 'A'), seq: 2 }] : []

  test('reports the entries to a higher ballot that it promises before they are durable', () => {
    const net = started()
    send(net)
    promise(net)
    expect(responses(net)).toMatchObject([...lateAck, { kind: 'promise', last: { seq: 2 } }])
  })

  test('replaces the entries if the generation ends before they are durable', () => {
    const net = started()
    send(net)
    const previous = { ballot: ballot(1, 0, 'A'), seq: 1 }
    const group = { generation: 1, members: [...'ABC'].map(id), base: 2, previous, epoch: 1 }
    net.receive('A', 'B', { kind: 'groupUpdate', group })
    expect(responses(net)).toMatchObject(lateAck)
    expect(net.storedLog('B').map(({ body }) => body.kind)).toEqual(['noop', 'stop'])
  })

  test('asks for the group if the generation is unknown', () => {
    const net = started()
    send(net, { generation: 1 })
    expect([responses(net), net.log('B')]).toMatchObject([[{ kind: 'groupRequest' }], ['1 noop']])
  })

  test('reports that it is damaged', () => {
    const net = started()
    net.input('B', { kind: 'markDamaged', dataId: net.replica('B').data!.id })
    send(net)
    expect(responses(net).map(({ kind }) => kind)).toEqual(['damaged', 'appended'])
  })

  test('clears the mark of a power loss only if the leader knows of its restart', () => {
    const net = started({}, 'os')
    net.losePower('B')
    net.restart('B')
    send(net, {}, 1)
    net.sync('B')
    expect(net.store('B').disk.state!.mayLackEntries).toBe(true)
    send(net, { first: 3, bodies: [writeOf('y')] }, 2)
    net.sync('B')
    expect(net.store('B').disk.state!.mayLackEntries).toBeUndefined()
  })

  test('completes its slot before it acks the settled epoch', () => {
    const net = started()
    net.view(2, 'ABC', 'AC', 'B')
    net.view(3, 'ABC', 'ABC', 'B')
    responses(net)
    expect(net.store('B').disk.state!.slot).toEqual({ epoch: 3, completed: false })
    send(net, { settled: 3 })
    expect(responses(net)).toMatchObject([{ kind: 'appended', settled: 3 }])
    expect(net.store('B').disk.state!.slot).toEqual({ epoch: 3, completed: true })
  })

  test('has heard from its leader after a restart, and is no longer behind', () => {
    const net = started()
    net.crash('B')
    net.restart('B')
    const follower = net.replica('B')
    expect([follower.mayBeBehind, follower.canDeferTick]).toEqual([true, false])
    send(net)
    expect([follower.mayBeBehind, follower.canDeferTick]).toEqual([false, true])
  })

  test("with durability 'os', reports the entries as unsynced until a later sync covers them", () => {
    const net = started({}, 'os')
    send(net)
    expect(responses(net)).toMatchObject([{ seq: 2, unsynced: true }])
    net.receive('A', 'B', { kind: 'prepare', generation: 0, ballot: ballot(1, 0, 'A') })
    responses(net)
    send(net)
    expect(responses(net)).toMatchObject([{ seq: 2, unsynced: undefined }])
  })

  test('applies committed entries without a tick once a batch of them is waiting', () => {
    const net = started({ batchEntriesMax: 2 })
    for (const first of [2, 3, 4, 5]) {
      send(net, { first, bodies: [writeOf(`key ${first}`)] })
      net.sync('B')
    }
    net.sync('B')
    expect(Object.keys(net.data('B'))).toEqual(['key 2', 'key 3'])
  })
})

describe('a leader', () => {
  test('replicates the writes of a turn as one run, whatever their kind', () => {
    const net = started()
    const tickets = [net.write('A', 'x', '1'), net.writeFor('A', 'y', '2', 5000), net.batch('A', { x: null, z: '3' })]
    expect(flushed(net)).toEqual(['B run', 'C run'])
    net.settle()
    expect(tickets.map(ticket => net.answer(ticket))).toEqual(['written 2', 'written 3', 'written 4'])
    expect(net.logged).toEqual(['A 2..4', 'B 2..4', 'C 2..4'])
    expect([net.storedLog('B'), net.storedLog('C')]).toEqual([net.storedLog('A'), net.storedLog('A')])
  })

  test('counts its own run only once it is durable', () => {
    const net = started()
    net.lost = of('*', 'A', 'C')
    net.store('A').slow = true
    const ticket = net.write('A', 'x', '1')
    net.settle()
    expect([net.logged, net.answer(ticket)]).toEqual([['A 2..2', 'B 2..2'], 'waits'])
    net.sync('A')
    expect(net.answer(ticket)).toBe('written 2')
  })

  test('does not count a run of an earlier term, whose entries have been replaced', () => {
    const net = started()
    net.lost = of('append', 'A')
    net.store('A').slow = true
    for (const key of 'xyz') net.write('A', key, 'replaced')
    net.settle()
    // C replaces the run with its no-op, and A takes over again, all before the run is durable.
    net.receive('B', 'C', { kind: 'transferLeader', generation: 0, seen: ballot(1, 0, 'A'), releaseId: 0 })
    net.settle(of('transferLeader'))
    net.take(of('*'))
    expect(net.log('A')).toEqual(['1 noop', '2 noop'])
    net.receive('C', 'A', { kind: 'transferLeader', generation: 0, seen: LATER, releaseId: 0 })
    net.lost = of('append', 'A', 'C')
    net.sync('A')
    net.settle()
    // Only B's disk has the new term's no-op.
    expect([net.storedLog('A').length, net.storedLog('B').length, net.replica('A').data!.commit]).toEqual([2, 3, 1])
  })

  test('keeps its log whole if it steps down with one run in flight and another write unlogged', () => {
    const net = started()
    net.write('A', 'x', '1')
    flushed(net)
    net.write('A', 'y', '2')
    net.receive('C', 'A', { kind: 'prepare', generation: 0, ballot: LATER })
    net.sync('A')
    expect(net.storedLog('A').map(({ seq }) => seq)).toEqual([1, 2, 3])
    expect(net.take(of('promise'))).toMatchObject([{ message: { last: { seq: 3 } } }])
  })

  test('uses appends for a no-op', () => {
    const net = started()
    net.write('A', 'x', '1')
    net.replica('A').leader!.append({ kind: 'noop' })
    expect([flushed(net), net.logged]).toEqual([['B append', 'C append'], []])
  })

  test('uses appends for more entries or bytes than a run may have', () => {
    const net = started({ batchEntriesMax: 2, batchBytesMax: 1_000_000 })
    net.write('A', 'x', 'v'.repeat(BLOCK_BYTES))
    net.settle()
    const tickets = [...'xyz'].map(key => net.write('A', key, '1'))
    net.settle()
    expect([tickets.map(ticket => net.answer(ticket)), net.logged]).toEqual([
      ['written 3', 'written 4', 'written 5'],
      []
    ])
  })

  test('leaves new entries to the block of their turn, also if acks reach the replica before that', () => {
    const net = started()
    net.write('A', 'x', '1')
    flushed(net)
    net.deliver(net.take(of('append')))
    const ticket = net.write('A', 'y', '2')
    for (const name of 'BC') net.sync(name)
    for (const { from, message } of net.take(of('appended'))) net.receive(from, 'A', { ...message })
    expect(net.take(of('append'))).toEqual([])
    net.settle()
    expect(net.answer(ticket)).toBe('written 3')
    expect(net.logged.toSorted()).toEqual(['A 2..2', 'A 3..3', 'B 2..2', 'B 3..3', 'C 2..2', 'C 3..3'])
  })

  test('repairs a lost block with appends, and sends runs again afterwards', () => {
    const net = started()
    net.write('A', 'x', '1')
    flushed(net)
    net.take(of('append', 'A', 'C'))
    net.write('A', 'y', '2')
    net.settle(of('appended', 'C'))
    net.write('A', 'z', '3')
    expect(flushed(net)).toEqual(['B run'])
    net.settle()
    net.write('A', 'x', '4')
    expect(flushed(net)).toEqual(['B run', 'C run'])
    net.settle()
    expect(net.storedLog('C')).toEqual(net.storedLog('A'))
  })

  test('sends no run to a follower that it is probing', () => {
    const net = started()
    net.crash('C')
    net.restart('C')
    net.view(2, 'ABC', 'ABC')
    net.write('A', 'x', '1')
    expect(flushed(net)).toEqual(['B run'])
  })

  test('sends a silent follower no more runs than its window allows', () => {
    const net = started({ batchEntriesMax: 1 })
    net.store('C').slow = true
    for (let count = 0; count < 10; count++) {
      const ticket = net.write('A', 'x', '1')
      net.settle()
      expect(net.answer(ticket)).toBe(`written ${count + 2}`)
    }
    expect(net.logged.filter(run => run.startsWith('C'))).toEqual(['C 2..2', 'C 3..3', 'C 4..4', 'C 5..5'])
  })
})

describe('the reports of a run', () => {
  /** Writes once, and returns the inputs that the reports have caused. */
  function reported(net: BlockNet): string[] {
    net.reported.length = 0
    const ticket = net.write('A', 'x', '1')
    net.settle()
    expect(net.answer(ticket)).toMatch('written')
    return net.reported
  }

  test('cause one input at a steady leader, which still records them all', () => {
    const net = started()
    expect(reported(net)).toEqual(['A advance'])
    expect([net.replica('A').awaitsOnlyAcks, net.replica('A').canDeferTick]).toEqual([true, true])
  })

  test('cause no more inputs if the next write has arrived in the same turn', () => {
    const net = started()
    net.write('A', 'x', '1')
    flushed(net)
    net.deliver(net.take(of('append')))
    for (const name of 'ABC') net.sync(name)
    net.reported.length = 0
    net.write('A', 'y', '2')
    for (const { from, message } of net.take(of('appended'))) net.receive(from, 'A', message)
    expect(net.reported).toEqual(['A advance'])
  })

  test("with durability 'os', do not count as synced", () => {
    const net = started({}, 'os')
    expect(reported(net)).toEqual(['A advance'])
    const { members } = net.replica('A').leader!
    expect([members.matchIndex(id('B')), members.syncedIndex(id('B')) >= 2]).toEqual([2, false])
  })

  test('reach the replica if they name a new lease', () => {
    const net = leased()
    net.leases.get('B')!.revoke(id('A'))
    expect([[...reported(net)], reported(net)]).toEqual([['A appended'], ['A advance']])
    net.leases.get('C')!.revoke(id('A'))
    expect([[...reported(net)], reported(net)]).toEqual([['A advance', 'A appended'], ['A advance']])
    net.now += 400
    expect(readsLocally(net), 'it counts the new leases').toBe(true)
  })

  test('reach the replica if they come from a new process', () => {
    const net = started()
    net.crash('B')
    net.restart('B')
    expect(reported(net)).toContain('A appended')
  })

  test('of an earlier process do not count for its successor', () => {
    const net = started()
    net.lost = of('*', 'A', 'C')
    const ticket = net.write('A', 'x', '1')
    net.settle(of('appended'))
    const late = net.take(of('appended', 'B'))
    net.crash('B')
    net.restart('B')
    net.view(2, 'ABC', 'ABC', 'A')
    net.deliver(late)
    expect([late.length, net.answer(ticket)]).toEqual([1, 'waits'])
  })

  test('reach the replica after a view change', () => {
    const net = started()
    net.write('A', 'x', '1')
    net.turn()
    net.view(2, 'ABC', 'ABC')
    net.settle()
    expect(net.reported).toEqual(['A appended', 'A appended'])
  })

  test('reopen the window of a follower, which gets the held entries without a tick', () => {
    const net = started({ batchEntriesMax: 1 })
    net.store('C').slow = true
    for (let count = 0; count < 6; count++) reported(net)
    expect([net.replica('A').awaitsOnlyAcks, net.log('C').length]).toEqual([false, 5])
    net.store('C').slow = false
    net.settle()
    expect([net.log('C'), reported(net)]).toEqual([net.log('A').slice(0, 7), ['A advance']])
  })

  test('reach the replica during a handover', () => {
    const net = started()
    net.lost = of('*', undefined, 'D')
    net.view(2, 'ABCD', 'ABD')
    net.pass(100)
    expect([reported(net), net.replica('A').awaitsOnlyAcks]).toEqual([['A advance', 'A appended', 'A appended'], false])
  })

  /** A's transfer to D waits for a permit. */
  function queued(): BlockNet {
    const net = started()
    net.hasPermits = false
    net.view(2, 'ABCD', 'ABD')
    net.pass(100)
    return net
  }

  test('cause one input while a handover waits for its turn', () => {
    const net = queued()
    expect([reported(net), net.replica('A').awaitsOnlyAcks]).toEqual([['A advance'], true])
    net.hasPermits = true
    net.pass(1000)
    expect([net.replica('D').isMember, net.data('D')]).toEqual([true, net.data('A')])
  })

  test('reach the replica again once that transfer has started', () => {
    const net = queued()
    reported(net)
    net.hasPermits = true
    net.lost = of('*', undefined, 'D')
    net.input('A', { kind: 'tick' })
    expect(net.replica('A').awaitsOnlyAcks).toBe(false)
    expect(reported(net)).toEqual(['A advance', 'A appended', 'A appended'])
  })

  test('reach the replica once a tick has found that the leader is closing', () => {
    const net = started()
    net.write('A', 'x', '1')
    net.settle(of('appended', 'B'))
    net.closing.stores = new Set([id('A')])
    net.input('A', { kind: 'tick' })
    expect(net.replica('A').leader!.phase, 'its successor is behind').toBe('serving')
    net.deliver(net.take(of('appended', 'B')))
    expect(net.take(of('transferLeader', 'A', 'B'))).toHaveLength(1)
  })

  test('apply a batch of committed entries at the commit, so that no flush has to split its block', () => {
    const net = started({ batchEntriesMax: 2 })
    for (const key of 'wxyz') {
      net.write('A', key, '1')
      net.input('A', { kind: 'flush' })
      expect(net.store('A').persists).toHaveLength(1)
      net.settle()
    }
    expect(Object.keys(net.data('A'))).toEqual([...'wxyz'])
  })

  test('leave a leader in need of ticks if a value will expire', () => {
    const net = started()
    net.writeFor('A', 'x', '1', 5000)
    net.settle()
    expect(net.replica('A').awaitsOnlyAcks).toBe(false)
  })
})

test('a promise between a run and its ack ends the lease of the leader, although the ack commits the run', () => {
  const net = leased()
  net.lost = of('*', 'A', 'C')
  net.store('B').slow = true
  const ticket = net.write('A', 'x', '2')
  net.settle()
  net.receive('C', 'B', { kind: 'prepare', generation: 0, ballot: LATER })
  net.sync('B')
  net.deliver(net.take(of('appended', 'B')))
  expect(net.answer(ticket)).toBe('written 2')
  expect(net.take(of('promise'))).toMatchObject([{ message: { last: { seq: 2 } } }])
  // C may commit once the leases granted so far have expired, so no renewal by B may count.
  net.now += LEASES.leaseMs
  expect(readsLocally(net, 'B')).toBe(false)
  expect(net.leases.get('A')!.holds(net.now, id('B'))).toBeDefined()
})
