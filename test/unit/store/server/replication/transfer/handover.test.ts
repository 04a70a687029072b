/**
 * Changes of generation: stop signs, receivers and the release of old replicas (rules S5, S6 and S11).
 *
 * Mutations caught: a stop sign does not wait for the next group; entries follow an adopted stop sign; any log counts
 * as a generation's base; a full transfer goes live early, or replaces newer data; a stale report or release counts; a
 * replica is released while a member is incomplete, or without a confirmation; a pending release request is forgotten;
 * requests are repeated too often after a response or a rejection; catch-up entries are never compacted, or have no
 * window; the log drops entries that a receiver needs; a leader keeps leading while it receives a transfer.
 */
import { describe, expect } from 'vitest'
import { unpackItems } from '../../../../../../store/server/log/item-block.ts'
import type { GroupMessage } from '../../../../../../store/server/replication/protocol/messages.ts'
import { expectMarks } from '../../../../../expect-marks.ts'
import { ballot, id, type Matching, of, OPTIONS, put, type ReplicaNet } from '../replica-harness.ts'
import { createNet, formNet, test } from '../routes.ts'

function fill(net: ReplicaNet, count: number, name = 'A'): void {
  for (let i = 0; i < count; i++) {
    net.write(name, `k${i}`, `v${i}`)
    net.settle()
  }
  net.pass(100)
}

const generations = (net: ReplicaNet): (number | undefined)[] =>
  [...net.stores.values()].map(({ replica }) => replica.group?.generation)

describe('a transfer to a store that has completed its slot (S11)', () => {
  /** Starts the transfer for the slot of C again, from a later group that does not have C. */
  function startAgain(net: ReplicaNet, transfer: number, epoch: number): { duplicates: number; faults: number } {
    const before = net.replica('C').group!
    const base = net.replica('C').data!.commit + 1
    const group = { ...before, generation: before.generation + 1, members: ['A', 'B', 'E'].map(id), base, epoch }
    net.receive('A', 'C', {
      kind: 'transferStart',
      generation: group.generation,
      ballot: ballot(epoch, 1, 'A'),
      round: 1,
      group,
      transfer,
      placementEpoch: epoch,
      digest: 'placement ABC'
    })
    return { duplicates: net.stats.filter(line => line.startsWith('C duplicates')).length, faults: net.faults.length }
  }

  test.each([
    { name: 'is a duplicate', splitEpoch: undefined, groupEpoch: 2, count: 1 },
    { name: 'is no duplicate if the other side of a split has replaced it', splitEpoch: 100, groupEpoch: 2, count: 0 },
    { name: 'is no duplicate if that group has changed again since', splitEpoch: 100, groupEpoch: 100, count: 0 }
  ])('$name', ({ splitEpoch, groupEpoch, count }) => {
    const net = formNet()
    fill(net, 3)
    net.splitEpoch = splitEpoch
    net.view(100, 'ABC', 'ABC')
    expect(startAgain(net, 1, groupEpoch)).toEqual({ duplicates: count, faults: count })
  })

  test.each([false, true])('is a duplicate again once it was in a group after the split, restarted: %s', restarts => {
    const net = formNet()
    fill(net, 3)
    net.splitEpoch = 100
    net.view(100, 'ABCD', 'ADC')
    net.pass(1000)
    if (restarts) {
      net.crash('C')
      net.restart('C')
    }
    expect(startAgain(net, 1, 101)).toEqual({ duplicates: 1, faults: 1 })
  })
})

describe('stop signs (S5)', () => {
  test('a pause that the handover has not started, and so would never end, breaks an invariant', () => {
    const replica = formNet().replica('A')
    replica.leader!.pause()
    expect(() => replica.invariants()).toThrow('a handover cannot be preparing while its leader is pausing')
  })

  test('a new store gets a full transfer, then a stop sign ends the group and the next group serves', () => {
    const net = formNet()
    fill(net, 30)
    net.view(2, 'ABCD', 'ABD')
    net.pass(1000)
    expect(generations(net)).toEqual([1, 1, 1, 1])
    expect(net.replica('A').group!.members.join('')).toBe('ABD')
    expect(net.data('D')).toEqual(net.data('A'))
    expect(net.stores.get('C')!.replica.data, 'the old copy is released').toBeUndefined()
    expect(net.stats.filter(line => / done | superseded | duplicates /.test(line))).toEqual(['D done 1'])
    expect(net.faults).toEqual([])
  })

  test.each([
    [1, 200],
    [4, 800],
    [100, 3200]
  ])('with a slowdown of %i, the write pause times out after %i ms', (factor, pauseMs) => {
    const net = formNet()
    fill(net, 3)
    net.slowdown.factor = factor
    // A write that is not acknowledged keeps the leader from proposing the stop sign.
    const unacknowledged = of('appended')
    net.write('A', 'k', 'v')
    net.view(2, 'ABCD', 'ABD')
    net.settle(unacknowledged)
    const { leader } = net.replica('A')
    net.pass(pauseMs - 100, unacknowledged)
    expect(leader!.phase).toBe('pausing')
    net.pass(200, unacknowledged)
    expect(leader!.phase).toBe('serving')
  })

  test('a stop sign is proposed only once a majority of the next group durably has all earlier entries', () => {
    const net = formNet()
    fill(net, 10)
    net.view(2, 'ABCDEF', 'DEF')
    net.store('E').slow = net.store('F').slow = true
    net.pass(5000)
    expect(net.replica('A').group!.generation, 'D alone holds it').toBe(0)
    net.store('E').slow = false
    net.pass(5000)
    expect(net.replica('A').group!.generation, 'D and E are a majority; patience for F has an end').toBe(1)
  })

  test('a handover waits as long as necessary for a store that is receiving its full transfer', () => {
    const net = formNet()
    fill(net, 10)
    net.view(2, 'ABCD', 'DAB')
    net.lost = of('chunk')
    net.pass(20_000)
    expect(generations(net)).toEqual([0, 0, 0, 0])
    net.lost = () => false
    net.pass(3000)
    expect(generations(net)).toEqual([1, 1, 1, 1])
    expect(net.replica('D').leader?.ballot.attempt, 'the first store has everything, and needs no promises').toBe(0)
  })

  test('a handover waits until a majority of the next group has acknowledged everything', () => {
    expectMarks('handover: a pause expires')
    const net = formNet()
    fill(net, 5)
    net.view(2, 'ABCDEF', 'DEF')
    net.store('F').slow = true
    net.pass(500)
    expect(net.replica('D').data!.commit).toBe(6)
    // D and E get two more entries, but their acks are lost. F has everything.
    net.lost = ({ from, message }) => message.kind === 'transferAck' && from !== 'F'
    for (const value of ['1', '2']) {
      net.write('A', 'x', value)
      net.settle()
    }
    net.store('F').slow = false
    net.pass(600)
    expect(net.replica('A').group!.generation).toBe(0)
    net.lost = () => false
    net.pass(3000)
    expect(net.replica('D').group!.generation).toBe(1)
  })

  test('a store with a different entry before the stop sign is incomplete, and keeps only committed entries', () => {
    expectMarks('log: a new generation truncates the old tail')
    const net = formNet()
    net.lost = of('appended')
    net.write('A', 'x', '1')
    net.settle()
    expect([net.log('C').at(-1), net.replica('C').data!.commit]).toEqual(['2 x=1', 1])
    // Another leader had another entry at 2, and the stop sign after it.
    const group = {
      ...net.replica('C').group!,
      generation: 1,
      base: 3,
      previous: { ballot: ballot(2, 1, 'B'), seq: 2 },
      epoch: 2
    }
    net.receive('B', 'C', { kind: 'groupUpdate', group })
    expect(net.replica('C').hasBase).toBe(false)
    expect(net.log('C')).toEqual(['1 noop'])
  })

  test('writes continue during transfers, wait for the stop sign, and are never lost', () => {
    const net = formNet()
    fill(net, 30)
    net.view(2, 'ABCD', 'BCD')
    const tickets: number[] = []
    for (let i = 0; i < 40; i++) {
      const leader = net.leader
      if (leader !== undefined) tickets.push(net.write(leader, `n${i}`, 'v'))
      net.pass(50)
    }
    net.pass(1000)
    const written = tickets.filter(ticket => net.answer(ticket).startsWith('written'))
    expect(written.length).toBeGreaterThan(30)
    const applied = net.data(net.leader!)
    expect(Object.keys(applied).filter(key => key.startsWith('n')).length).toBeGreaterThanOrEqual(written.length)
    for (const name of 'BCD') expect(net.data(name)).toEqual(applied)
  })

  test('the next leader of the old group proposes an adopted stop sign again at the same index, and nothing after it', () => {
    expectMarks('election: adopts a stop sign')
    const net = formNet()
    fill(net, 3)
    // The stop sign reaches B's log, and the leader crashes before any store learns that it is committed.
    net.view(2, 'ABCD', 'ABD')
    net.pass(1000, ({ message }) => message.kind === 'appended' && message.seq >= 5)
    expect(net.log('B').at(-1)).toBe('5 stop 1 ABD')
    net.crash('A')
    net.take(of('*'))
    net.view(3, 'BCD', 'ABD')
    net.settle()
    net.pass(500)
    expect(net.log('B').slice(4, 6)).toEqual(['5 stop 1 ABD', '6 noop'])
    const next = net.sent.flatMap(({ message }) =>
      message.kind === 'groupUpdate' && message.group.generation === 1 ? [message.group.base] : []
    )
    expect(new Set(next), 'the noop at 6 is of the next generation').toEqual(new Set([5]))
    expect(net.replica('B').group!.generation).toBeGreaterThanOrEqual(1)
    expect(net.replica('D').group!.members.join('')).toBe('ABD')
  })

  test('a member that has the entry before the stop sign is complete even if the stop sign never reached it', () => {
    const net = formNet()
    fill(net, 3)
    net.lost = of('append', undefined, 'C')
    net.write('A', 'x', '1')
    net.settle()
    expect(net.log('C').at(-1)).toBe('4 k2=v2')
    net.lost = () => false
    net.pass(300)
    net.lost = ({ to, message }) =>
      to === 'C' && message.kind === 'append' && message.entries.some(({ body }) => body.kind === 'stop')
    net.view(2, 'ABCD', 'ACD')
    net.pass(1000)
    expect(net.replica('C').group!.generation).toBe(1)
    expect(net.log('C').slice(4, 6)).toEqual(['5 x=1', '6 stop 1 ACD'])
    expect(net.sent.filter(of('transferStart', undefined, 'C'))).toEqual([])
  })

  test('a store responds to messages of an older generation with the new group', () => {
    const net = formNet()
    fill(net, 3)
    net.view(2, 'ABCD', 'ABD')
    net.pass(1000)
    for (const message of [
      { kind: 'prepare', generation: 0, ballot: ballot(9, 9, 'C') },
      {
        kind: 'append',
        generation: 0,
        ballot: ballot(9, 9, 'C'),
        incarnation: 1,
        prev: { ballot: ballot(1, 0, 'A'), seq: 1 },
        entries: [],
        commit: 0,
        settled: 0
      }
    ] satisfies GroupMessage[]) {
      net.receive('C', 'A', message)
      expect(net.take(of('*', 'A', 'C')).map(envelope => envelope.message)).toMatchObject([
        { kind: 'groupUpdate', group: { generation: 1 } }
      ])
    }
  })

  test('a newer placement replaces the target before the stop sign, and a receiver that is still wanted keeps its data', () => {
    const net = formNet()
    fill(net, 20)
    net.view(2, 'ABCDE', 'ADE')
    net.store('E').slow = true
    net.pass(500)
    expect(net.replica('D').data?.commit).toBe(21)
    net.view(3, 'ABCDE', 'ABD')
    net.store('E').slow = false
    net.pass(1000)
    expect(net.replica('A').group!.members.join('')).toBe('ABD')
    expect(
      net.sent.filter(({ to, message }) => to === 'D' && message.kind === 'chunk' && message.after === null)
    ).toHaveLength(1)
    expect(net.replica('E').data, 'what E has of it goes').toBeUndefined()
  })

  test('a group that lost a majority right after its stop sign recovers with one complete member and one receiver', () => {
    const net = formNet()
    fill(net, 10)
    net.view(2, 'ABCDEF', 'DEF')
    net.store('F').slow = true
    net.pass(3000)
    expect(net.replica('D').group!.generation).toBe(1)
    net.crash('E')
    net.crash('D')
    net.restart('D')
    net.store('F').slow = false
    net.view(3, 'ABCDF', 'DEF')
    net.pass(2000)
    expect(net.leader).toBe('D')
    expect(net.data('F')).toEqual(net.data('D'))
  })
})

describe('a new order of the same members (S24)', () => {
  /** C returns with a new order. It gets the first append of its backlog, and the second stays in flight. */
  function reorderDuringCatchUp(): { net: ReplicaNet; inFlight: Matching } {
    const net = formNet()
    fill(net, 1)
    net.pass(500)
    net.crash('C')
    net.view(2, 'AB', 'ABC')
    fill(net, OPTIONS.batchEntriesMax + 2)
    net.restart('C')
    const missing = (): number => net.replica('A').data!.commit - net.replica('C').data!.log.last
    const inFlight: Matching = envelope => of('append', 'A', 'C')(envelope) && missing() <= 2
    net.view(3, 'ABC', 'ACB')
    net.pass(500, inFlight)
    return { net, inFlight }
  }

  test('waits for a member that is catching up', () => {
    const { net } = reorderDuringCatchUp()
    expect(generations(net), 'the generation outlasts the entries in flight').toEqual([0, 0, 0])
    expect(net.log('C').length).toBe(net.log('A').length - 2)
    net.pass(500)
    expect(generations(net)).toEqual([1, 1, 1])
    expect(net.data('C')).toEqual(net.data('A'))
  })

  test('stops waiting once that member has stalled', () => {
    const { net, inFlight } = reorderDuringCatchUp()
    net.pass(5000, inFlight)
    expect(net.replica('A').group!.members.join('')).toBe('ACB')
  })
})

describe('a store that missed the end of a generation', () => {
  test('learns of it from the stores in the placement if the rest of its group is gone', () => {
    expectMarks('log: infers the stop sign from the next group')
    const net = formNet()
    fill(net, 5)
    net.lost = of('*', undefined, 'C')
    net.view(2, 'ABCDEF', 'DEF')
    net.pass(1000)
    expect([net.replica('C').group!.generation, net.replica('D').group!.generation]).toEqual([0, 1])
    net.crash('A')
    net.crash('B')
    net.lost = () => false
    net.view(3, 'CDEF', 'DEF')
    expect(net.answers.get(net.read('C', 'k0'))).toMatchObject({ code: 'PARTITION_UNAVAILABLE' })
    net.pass(1000)
    expect(net.answers.get(net.read('C', 'k0'))).toMatchObject({
      code: 'NOT_OWNER',
      hints: [{ storeId: 'D' }, { storeId: 'E' }, { storeId: 'F' }]
    })
    net.pass(1000)
    expect(net.replica('C').data, 'and its copy goes').toBeUndefined()
  })

  test('keeps asking them, with backoff, if they know no more than it does', () => {
    const net = formNet()
    net.crash('B')
    net.crash('C')
    net.view(2, 'ADE', 'ADE')
    net.pass(1000)
    const from = net.sent.length
    net.pass(10_000)
    expect(net.sent.length - from).toBeLessThan(250)
  })
})

describe('receivers (S6)', () => {
  test("a receiver's reported progress survives a restart and a missed generation", () => {
    const net = formNet()
    fill(net, 3)
    // C follows in generation 0, and has committed but not applied the last entries.
    net.write('A', 'x', '1')
    net.settle()
    net.write('A', 'y', '1')
    net.settle()
    const { data } = net.replica('C')
    expect([data!.applied < data!.commit, data!.commit, data!.log.last]).toEqual([true, 5, 6])
    // C is not in generations 1 and 2 and learns nothing of them. The leader of generation 2 starts a transfer to C for
    // generation 3.
    net.lost = of('*', undefined, 'C')
    net.view(2, 'ABCDE', 'ABD', 'ABDE')
    net.pass(1000)
    net.view(3, 'ABCDE', 'ABE', 'ABDE')
    net.pass(1000)
    expect(net.replica('A').group!.generation).toBe(2)
    net.lost = of('groupUpdate', undefined, 'C')
    net.view(4, 'ABCDE', 'ABC')
    net.pass(60)
    const reports = net.sent
      .filter(of('transferAck', 'C'))
      .map(({ message }) => (message.kind === 'transferAck' && message.complete ? message.position : -1))
    const told = Math.max(-1, ...reports)
    net.crash('C')
    net.restart('C')
    expect(net.replica('C').data!.commit).toBeGreaterThanOrEqual(told)
    net.lost = () => false
    net.pass(2000)
    expect(told).toBeGreaterThanOrEqual(5)
    expect(net.data('C')).toEqual(net.data('A'))
  })

  test('an ack of an earlier round is ignored, because the replica may have been released since', () => {
    const net = formNet()
    fill(net, 3)
    net.view(2, 'ABCD', 'ABD')
    net.settle(of('chunk catchUp'))
    net.pass(50, of('chunk catchUp append'))
    const first = net.sent.find(of('transferStart', 'A', 'D'))!
    expect(first.message).toMatchObject({ kind: 'transferStart', transfer: 2 })
    const round = first.message.kind === 'transferStart' ? first.message.round : 0
    net.view(3, 'ABCD', 'ABC')
    net.take(of('*'))
    net.lost = of('transferStart', 'A', 'D')
    net.view(4, 'ABCD', 'ABD')
    net.pass(100)
    net.receive('D', 'A', {
      kind: 'transferAck',
      generation: 0,
      ballot: ballot(1, 0, 'A'),
      round,
      position: net.replica('A').data!.commit,
      complete: true,
      scanned: false,
      cursor: null
    })
    net.pass(1000)
    expect(net.replica('A').group!.generation, 'D was never asked again, so it counts for nothing').toBe(0)
  })

  /** C gets the first chunk of a full transfer, and then appends that take its log two entries past that chunk. */
  function overtaken(isCommitted: boolean) {
    const net = formNet('ABC', { logEntriesMax: 4, logBytesMax: 150 })
    fill(net, 6)
    net.crash('C')
    net.view(2, 'AB', 'ABC')
    fill(net, 24)
    net.restart('C')
    net.view(3, 'ABC', 'ABC')
    net.pass(400, of('chunk catchUp'))
    const [first] = net.take(of('chunk', 'A', 'C'))
    net.deliver([first!])
    const chunk = first!.message as GroupMessage & { kind: 'chunk' }
    const { data } = net.replica('C')
    expect([chunk.after, chunk.done, data!.log.last < chunk.start]).toEqual([null, false, true])
    for (const value of ['1', '2', '3']) {
      net.write('A', 'x', value)
      net.settle(of('chunk catchUp'))
    }
    // Meanwhile a new leader with a longer log takes the live data past the full transfer with appends, which C
    // acknowledges.
    const entries = new Map(
      net.sent
        .flatMap(({ message }) => (message.kind === 'append' ? message.entries : []))
        .map(entry => [entry.seq, entry])
    )
    const missing = Array.from(
      { length: chunk.start + 2 - data!.log.last },
      (_, index) => entries.get(data!.log.last + 1 + index)!
    )
    const leader = ballot(9, 1, 'B')
    const prev = { ballot: ballot(1, 0, 'A'), seq: data!.log.last }
    net.receive('B', 'C', {
      kind: 'append',
      generation: 0,
      ballot: leader,
      incarnation: 1,
      prev,
      entries: missing,
      commit: isCommitted ? chunk.start + 2 : data!.commit,
      settled: 0
    })
    net.turn()
    expect(net.take(of('appended', 'C')).at(-1)?.message).toMatchObject({ seq: chunk.start + 2 })
    return { net, chunk, leader }
  }

  test('a full transfer is dropped once the live data has committed more', () => {
    expectMarks('transfer: the live data overtakes the copy')
    const { net, chunk, leader } = overtaken(true)
    net.receive('B', 'C', { ...chunk, ballot: leader })
    net.turn()
    expect(net.replica('C').receiver.data).toBeUndefined()
    expect(net.take(of('transferAck', 'C', 'B')).at(-1)?.message).toMatchObject({
      complete: true,
      position: chunk.start + 2
    })
  })

  test('a full transfer never replaces a log that has its last entry and more', () => {
    expectMarks('transfer: the log already has the copy')
    const { net, chunk, leader } = overtaken(false)
    // And now the rest of the full transfer.
    const after = unpackItems(chunk.items).at(-1)!.key
    net.receive('B', 'C', {
      kind: 'chunk',
      generation: 0,
      ballot: leader,
      round: 7,
      after,
      items: new Uint8Array(0),
      done: true,
      coversUpTo: chunk.start,
      start: 0,
      compactedIndex: 0,
      time: 0,
      retries: new Uint8Array(0)
    })
    expect(net.replica('C').data!.log.last, 'what was acknowledged stays').toBe(chunk.start + 2)
    expect(net.replica('C').data!.commit).toBe(chunk.start)
  })

  test('a full transfer goes live only with all entries that its chunks may reflect (S2)', () => {
    const net = formNet()
    fill(net, 5)
    net.view(2, 'ABCD', 'ABD')
    net.settle(of('chunk'))
    const [first] = net.take(of('chunk'))
    net.deliver([first!])
    net.write('A', 'k4', 'later')
    net.settle(of('chunk catchUp'))
    net.pass(100, of('catchUp'))
    expect(net.sent.filter(({ message }) => message.kind === 'chunk' && message.done)).toHaveLength(1)
    expect(net.replica('D').data, 'it has k4 of the later entry, and not the entry').toBeUndefined()
    net.pass(300)
    expect(net.replica('D').data!.log.entry(7)).toBeDefined()
    expect(net.data('D')).toEqual(net.data('A'))
  })

  test('a late chunk does not undo the catch-up entries that have overtaken it', () => {
    const net = formNet()
    fill(net, 5)
    net.view(2, 'ABCD', 'ABD')
    net.settle(of('chunk'))
    net.deliver(net.take(of('chunk')))
    net.settle(of('chunk'))
    const late = net.take(of('chunk'))
    expect(late).not.toEqual([])
    net.batch('A', { k0: null, k1: 'new', k2: 'new', k3: null, k4: 'new' })
    net.settle(of('chunk'))
    net.pass(50, of('chunk'))
    expect(net.sent.filter(of('catchUp', 'A', 'D'))).not.toEqual([])
    net.deliver(late)
    net.pass(1000)
    expect(net.data('D')).toEqual({ k1: 'new', k2: 'new', k4: 'new' })
  })

  test('a full transfer preserves the version of each key', () => {
    const net = formNet()
    fill(net, 5)
    net.view(2, 'ABCD', 'DAB')
    net.pass(3000)
    expect(net.leader).toBe('D')
    const ticket = 1000
    const operations = [{ ...put('k0', 'new'), ifVersion: 2 }]
    net.input('D', { kind: 'write', ticket, id: net.operation(net.replica('D').data!.commit), operations })
    net.pass(500)
    expect(net.answer(ticket)).toMatch(/^written/)
  })

  test('a leader that receives a transfer steps down', () => {
    const net = formNet()
    fill(net, 3)
    const group = net.replica('A').group!
    net.receive('B', 'A', {
      kind: 'transferStart',
      generation: 0,
      ballot: ballot(2, 1, 'B'),
      round: 1,
      group,
      transfer: 1,
      placementEpoch: 1,
      digest: 'placement ABC'
    })
    expect(net.replica('A').leader).toBeUndefined()
  })

  test('a lost catch-up message is detected even while later messages are acknowledged', () => {
    const net = formNet('ABC', { batchEntriesMax: 1 })
    fill(net, 5)
    net.view(2, 'ABCD', 'ABD')
    net.settle(({ message }) => message.kind === 'groupUpdate')
    let lost = 0
    net.lost = ({ to, message }) => to === 'D' && message.kind === 'catchUp' && lost++ === 0
    for (let i = 0; i < 30; i++) {
      if (net.leader !== undefined) net.write(net.leader, `n${i}`, 'v')
      net.pass(50)
    }
    net.pass(1000)
    expect(net.replica('D').isMember).toBe(true)
    expect(net.data('D')).toEqual(net.data(net.leader!))
  })

  test('a slow full transfer under load does not restart, because the log retains its entries', () => {
    const net = formNet('ABC', { logEntriesMax: 8, logBytesMax: 400, chunkBytes: 1 })
    fill(net, 40)
    net.view(2, 'ABCD', 'ABD')
    for (let i = 0; i < 30; i++) {
      if (net.leader !== undefined) net.write(net.leader, `n${i % 7}`, `${i}`)
      // Deliver one chunk per step and the catch-up entries only afterwards, while writes continue.
      net.pass(50, of('chunk catchUp'))
      net.deliver(net.take(of('chunk')).slice(0, 1))
    }
    net.pass(3000)
    expect(net.stats.filter(line => line.startsWith('D restarted'))).toEqual([])
    expect(net.replica('D').isMember).toBe(true)
    expect(net.data('D')).toEqual(net.data(net.leader!))
  })

  test("a receiver's log does not grow with the duration of the full transfer", () => {
    const net = formNet('ABC', { logEntriesMax: 8, logBytesMax: 400, chunkBytes: 1, patienceMs: 1_000_000 })
    fill(net, 60)
    net.view(2, 'ABCD', 'ABD')
    let log = 0
    for (let i = 0; i < 120; i++) {
      if (net.leader !== undefined) net.write(net.leader, `n${i}`, `${i}`)
      // Deliver a chunk occasionally, and catch-up entries all the time.
      net.pass(50, of('chunk'))
      for (const entries of net.store('D').disk.logs.values()) log = Math.max(log, entries.size)
      if (i % 8 === 0) net.deliver(net.take(of('chunk')).slice(0, 1))
    }
    expect(net.replica('D').isMember, 'its copy is still on its way').toBe(false)
    expect(log, 'entries, with an eighth of slack').toBeLessThanOrEqual(16)
    net.pass(3000)
    expect(net.stats.filter(line => line.startsWith('D restarted'))).toEqual([])
    expect(net.replica('D').isMember).toBe(true)
    expect(net.data('D')).toEqual(net.data(net.leader!))
  })

  test('only a few catch-up messages are in flight, however large their entries are', () => {
    const net = formNet('ABC', { logBytesMax: 1_000_000, batchBytesMax: 10 })
    fill(net, 10)
    net.view(2, 'ABCD', 'ABD')
    // Hold back the second chunk.
    net.pass(100, of('chunk catchUp'))
    net.deliver(net.take(of('chunk')).slice(0, 1))
    for (let i = 0; i < 30; i++) {
      net.write('A', 'n', `${i}`)
      net.settle(of('chunk catchUp'))
    }
    expect(net.wire.filter(of('catchUp'))).toHaveLength(4)
    net.pass(3000)
    expect(net.data('D')).toEqual(net.data(net.leader!))
  })

  test("a receiver refuses a transfer if its placement differs from the sender's", () => {
    const net = formNet()
    const group = net.replica('A').group!
    net.view(2, 'ABCD', 'ABD', 'D')
    net.receive('A', 'D', {
      kind: 'transferStart',
      generation: 0,
      ballot: ballot(1, 0, 'A'),
      round: 1,
      group,
      transfer: 2,
      placementEpoch: 2,
      digest: 'another'
    })
    expect(net.faults).toHaveLength(1)
    expect(net.take(of('transferAck', 'D'))).toEqual([])
  })
})

describe('release (S5, S6)', () => {
  function left(): ReplicaNet {
    const net = formNet()
    fill(net, 5)
    net.lost = of('release')
    net.view(2, 'ABCD', 'ABD')
    net.pass(1000)
    expect(net.replica('C').data).toBeDefined()
    net.lost = () => false
    net.take(of('*'))
    return net
  }

  test('a replica is released only while every member of the new group is complete', () => {
    const net = formNet()
    fill(net, 5)
    net.view(2, 'ABCDE', 'ADE')
    net.store('E').slow = true
    net.pass(5000)
    expect(net.replica('A').group!.generation).toBe(1)
    expect(net.replica('C').data, 'E is not complete').toBeDefined()
    net.store('E').slow = false
    net.pass(2000)
    expect(net.replica('C').data).toBeUndefined()
    expect(net.replica('C').group!.generation, 'the chain outlives the data').toBe(1)
  })

  test('a leader that is not confirmed by a majority releases nothing', () => {
    const net = left()
    net.lost = of('confirmed')
    net.pass(2000)
    expect(net.replica('C').data).toBeDefined()
    expect(net.sent.filter(of('confirm', 'A', 'B')).length, 'one round for all the repeated questions').toBeLessThan(60)
    net.lost = () => false
    net.pass(1000)
    expect(net.replica('C').data).toBeUndefined()
  })

  /** The new group is in place but E is incomplete, so C must keep its replica. C has requested a release. */
  function waiting(): ReplicaNet {
    const net = formNet()
    fill(net, 5)
    net.view(2, 'ABCDE', 'ADE')
    net.store('E').slow = true
    net.pass(5000)
    expect(
      net.sent
        .filter(of('transferLeader', 'C', 'A'))
        .some(({ message }) => message.kind === 'transferLeader' && message.releaseId > 0)
    ).toBe(true)
    net.take(of('*'))
    return net
  }

  test('a pending request is granted as soon as possible, without a retry', () => {
    const net = waiting()
    net.lost = of('transferLeader')
    net.store('E').slow = false
    net.pass(500)
    expect(net.replica('C').data).toBeUndefined()
  })

  test('a store waiting for a deposed leader is redirected, and asks the new leader immediately', () => {
    const net = waiting()
    const asked = net.sent.length
    net.receive('D', 'A', { kind: 'refused', generation: 1, promised: ballot(9, 1, 'D') })
    net.settle()
    const to = net.sent
      .slice(asked)
      .filter(of('transferLeader', 'C'))
      .map(({ to }) => to)
    expect(to[0]).toBe('D')
    expect(to[1], 'which hands the lead back, and sends it on in turn').toBe('A')
  })

  test('a rejection with a known ballot does not trigger an early retry', () => {
    const net = waiting()
    const asked = net.sent.length
    const { highestBallot } = net.replica('C').state
    for (let times = 0; times < 5; times++)
      net.receive('A', 'C', { kind: 'refused', generation: 1, promised: highestBallot })
    net.settle()
    expect(net.sent.slice(asked).filter(of('transferLeader', 'C'))).toEqual([])
  })

  test('a leader that has responded is polled only rarely, however long the handover takes', () => {
    const net = waiting()
    const asked = net.sent.length
    net.pass(10_000)
    const questions = net.sent.slice(asked).filter(of('transferLeader', 'C', 'A')).length
    expect(questions).toBeGreaterThan(3)
    expect(questions, 'ten times the least delay lies between two').toBeLessThanOrEqual(10)
  })

  test('the members of a group do not poll while they wait for its transfer', () => {
    const net = createNet('ABC')
    net.view(1, 'ABCD', 'ABC')
    net.settle()
    net.pass(1000)
    net.lost = of('chunk')
    const asked = net.sent.length
    net.view(2, 'ABCD', 'ABD')
    net.pass(2500)
    expect(net.replica('A').group!.generation).toBe(0)
    expect(net.sent.slice(asked).filter(of('transferLeader'))).toEqual([])
  })

  test('a release from before a new transfer is ignored', () => {
    const net = left()
    net.pass(200, of('release'))
    const [release] = net.take(of('release'))
    net.receive('A', 'C', {
      kind: 'transferStart',
      generation: 1,
      ballot: net.replica('A').leader!.ballot,
      round: 99,
      group: net.replica('A').group!,
      transfer: 7,
      placementEpoch: 2,
      digest: 'placement ABD'
    })
    net.deliver([release!])
    expect(net.replica('C').data).toBeDefined()
  })

  test('a slow release counts, however often the request was retried', () => {
    const net = left()
    net.pass(1000, of('release'))
    net.deliver(net.take(of('release')).slice(0, 1))
    expect(net.replica('C').data).toBeUndefined()
  })
})
