/** Tests each module of a replica in isolation, with only its state, its disk and a host. */
import { describe, expect, test } from 'vitest'
import { type Entry, inheritedBallot, NO_BALLOT } from '../../../../../store/server/log/entries.ts'
import { packItems } from '../../../../../store/server/log/item-block.ts'
import type { GroupMessage } from '../../../../../store/server/replication/protocol/messages.ts'
import { Election } from '../../../../../store/server/replication/election.ts'
import { Follower } from '../../../../../store/server/replication/follower.ts'
import { Conditions } from '../../../../../store/server/replication/leader/guards/conditions.ts'
import { PartitionClock } from '../../../../../store/server/replication/leader/guards/partition-clock.ts'
import { Expiry } from '../../../../../store/server/replication/leader/guards/expiry.ts'
import { CommandReads } from '../../../../../store/server/replication/leader/command-reads.ts'
import { Followers } from '../../../../../store/server/replication/leader/followers.ts'
import { Writes } from '../../../../../store/server/replication/leader/writes.ts'
import { SurplusReplica } from '../../../../../store/server/replication/transfer/replica-release.ts'
import { TransferReceiver } from '../../../../../store/server/replication/transfer/receiver.ts'
import { ReplicaSlot } from '../../../../../store/server/replication/transfer/replica-slot.ts'
import { GROUP, FakeHost, FakeTerm, viewOf } from './module-harness.ts'
import { ballot, bytes, id, OPTIONS, put, retryRecordsOf } from './replica-harness.ts'
import { LockTable } from '../../../../../store/server/replication/leader/guards/locks.ts'

const A = id('A')
const LEADER = inheritedBallot(GROUP)
const noop = (seq: number): Entry => ({ seq, ballot: LEADER, body: { kind: 'noop' } })
const write = (seq: number, key: string, value: string): Entry => ({
  seq,
  ballot: LEADER,
  body: {
    kind: 'write',
    id: { client: 'c', number: seq, base: 0 },
    operations: [{ kind: 'put', key: bytes(key), value: bytes(value) }]
  }
})

describe('a follower', () => {
  const create = (): { host: FakeHost; follower: Follower } => {
    const host = new FakeHost('B')
    const { state, disk, out } = host
    return { host, follower: new Follower(state, disk, out, host, new ReplicaSlot(state, disk, out)) }
  }
  const append = (prev: number, entries: readonly Entry[], commit: number): GroupMessage & { kind: 'append' } => ({
    kind: 'append',
    generation: 0,
    ballot: LEADER,
    incarnation: 1,
    prev: { ballot: prev === 0 ? NO_BALLOT : LEADER, seq: prev },
    entries,
    commit,
    settled: 0
  })

  test('logs entries that match its log, and acknowledges them once they are durable', () => {
    const { host, follower } = create()
    follower.append(0, A, append(0, [noop(1), noop(2)], 1))
    const effects = host.effects()
    expect(effects.map(({ kind }) => kind)).toEqual(['persist', 'send'])
    expect(effects[1]).toMatchObject({ to: A, message: { kind: 'appended', seq: 2, commit: 1 } })
    expect([host.state.data!.log.last, host.state.data!.commit]).toEqual([2, 1])
    follower.append(0, A, append(5, [noop(6)], 1))
    expect(host.sent()).toMatchObject([{ message: { kind: 'mismatch', prev: 5, commit: 1 } }])
    expect(host.asked).toEqual(['heard from the leader', 'heard from the leader'])
  })

  test('promises a higher ballot, and refuses the lower one from then on', () => {
    const { host, follower } = create()
    follower.promise(0, id('C'), ballot(2, 1, 'C'))
    expect(host.sent()).toMatchObject([{ to: 'C', message: { kind: 'promise', hasBase: true } }])
    follower.append(0, A, append(0, [noop(1)], 0))
    expect(host.sent()).toMatchObject([{ to: 'A', message: { kind: 'refused', promised: { store: 'C' } } }])
    expect(host.state.data!.log.last).toBe(0)
  })
})

describe('an election', () => {
  const create = (self: string, live?: string): { host: FakeHost; election: Election } => {
    const host = new FakeHost(self, live)
    const { state, disk, out } = host
    return { host, election: new Election(state, out, host, new SurplusReplica(state, disk, 1)) }
  }

  test("chooses the first live store in the group's order", () => {
    expect(create('B').election.expected()).toBe('A')
    const { host, election } = create('B', 'BC')
    expect(election.expected()).toBe('B')
    election.lead(0)
    expect(host.asked).toEqual(['lead with 1/1'])
  })

  test('skips a store that does not respond when asked to lead', () => {
    const { host, election } = create('B')
    election.askForLeader(0)
    expect(host.sent()).toMatchObject([{ to: 'A', message: { kind: 'transferLeader' } }])
    election.tick(OPTIONS.takeoverMs - 1)
    expect(host.asked).toEqual([])
    election.tick(OPTIONS.takeoverMs)
    expect(host.asked).toEqual(['lead with 1/1'])
  })

  test('breaks an invariant if a request outlives its generation', () => {
    const { host, election } = create('B')
    host.state.observeBallot(ballot(2, 1, 'C'))
    election.askForLeader(0)
    election.invariants()
    host.state.enterGeneration({ ...host.state.group!, generation: 1 })
    expect(() => election.invariants()).toThrow('a known ballot of the current generation')
    election.leaderChanged()
    election.invariants()
  })

  test('stretches its wait only while the process is overloaded', () => {
    const { host, election } = create('C', 'BC')
    const slowdown = { factor: 8 }
    Object.assign(host.state, { slowdown })
    election.viewChanged(0)
    election.tick(3 * OPTIONS.retryMs)
    expect(host.sent()).toEqual([])
    slowdown.factor = 1
    election.tick(3 * OPTIONS.retryMs)
    expect(host.sent()).toMatchObject([{ to: 'B', message: { kind: 'transferLeader' } }])
  })

  test('does not start without a majority', () => {
    const { host, election } = create('A', 'A')
    election.lead(0, true)
    expect(host.asked).toEqual([])
  })
})

describe('the followers of a leader', () => {
  const appended = (seq: number): GroupMessage & { kind: 'appended' } => ({
    kind: 'appended',
    generation: 0,
    ballot: LEADER,
    incarnation: 1,
    seq,
    commit: 0,
    settled: 0
  })

  test('determine the commit index by majority', () => {
    const host = new FakeHost('A')
    const { state, disk, out } = host
    const term = new FakeTerm(state)
    const followers = new Followers(state, term, out, disk, term.lane)
    followers.inherit(0)
    for (let count = 0; count < 3; count++) term.append({ kind: 'noop' })
    followers.replicate(0)
    expect(host.sent().map(({ to, message }) => [to, message.kind === 'append' && message.entries.length])).toEqual([
      ['B', 3],
      ['C', 3]
    ])
    term.lane.logged(3)
    expect(term.lane.commit()).toBe(false)
    followers.appended(1, id('B'), appended(2))
    expect([term.lane.commit(), term.data.commit]).toEqual([true, 2])
    expect([followers.matchIndex(id('B')), followers.matchIndex(id('C'))]).toEqual([2, -1])
  })

  test('are probed after a timeout, and get entries again once they report them missing', () => {
    const host = new FakeHost('A', 'AB')
    const { state, disk, out } = host
    const term = new FakeTerm(state)
    const followers = new Followers(state, term, out, disk, term.lane)
    followers.inherit(0)
    term.append({ kind: 'noop' })
    followers.replicate(0)
    followers.appended(0, id('B'), appended(1))
    term.append({ kind: 'noop' })
    followers.replicate(0)
    expect(host.sent()).toHaveLength(2)
    followers.tick(OPTIONS.retryMs - 1)
    expect(host.sent()).toHaveLength(0)
    followers.tick(OPTIONS.retryMs)
    expect(host.sent()).toMatchObject([{ to: 'B', message: { kind: 'append', prev: { seq: 2 }, entries: [] } }])
    followers.mismatch(OPTIONS.retryMs, id('B'), { ...appended(1), kind: 'mismatch', prev: 2 })
    expect(host.sent()).toMatchObject([
      { to: 'B', message: { kind: 'append', prev: { seq: 1 }, entries: [{ seq: 2 }] } }
    ])
  })
})

describe('the writes of a leader', () => {
  test('are logged once however often they are sent, and complete when committed', () => {
    const { state, out } = new FakeHost('A')
    const term = new FakeTerm(state)
    const conditions = new Conditions(term, out)
    const locks = new LockTable(state)
    locks.markLoaded()
    const expiry = new Expiry(state, term, out, conditions, locks, new PartitionClock(state, term, conditions))
    const writes = new Writes({
      state,
      term,
      out,
      locks,
      conditions,
      expiry,
      commandReads: new CommandReads(term, out, conditions, expiry),
      transactions: {
        begin: expect.unreachable as never,
        respond: expect.unreachable as never,
        lockRenewed: expect.unreachable as never
      }
    })
    const request = { kind: 'write', id: { client: 'c', number: 1, base: 0 }, operations: [put('x', '1')] } as const
    writes.request({ ...request, ticket: 1 })
    writes.request({ ...request, ticket: 2 })
    expect([term.data.log.last, writes.pending, out.take()]).toEqual([1, 2, []])
    term.data.advanceCommit(1)
    term.lane.notify()
    expect(out.take()).toEqual(
      [1, 2].map(ticket => ({ kind: 'respond', ticket, response: { kind: 'written', seq: 1 } }))
    )
    expect(writes.pending).toBe(0)
    term.pause()
    writes.request({ ...request, ticket: 3 })
    expect([term.waiting.length, out.take()], 'a pause keeps them with the leader').toEqual([1, []])
  })
})

describe('a receiver', () => {
  test('makes a full transfer live once catch-up entries cover everything that it may reflect', () => {
    const host = new FakeHost('D', 'ABCD')
    const { state, disk, out } = host
    state.replaceData(undefined)
    const receiver = new TransferReceiver(
      state,
      disk,
      out,
      host,
      new ReplicaSlot(state, disk, out),
      new SurplusReplica(state, disk, 1)
    )
    const common = { generation: 0, ballot: LEADER }
    receiver.receive(0, A, {
      ...common,
      kind: 'transferStart',
      round: 1,
      group: GROUP,
      transfer: 2,
      placementEpoch: 2,
      digest: ''
    })
    expect(host.sent()).toMatchObject([{ to: 'A', message: { kind: 'transferAck', position: -1, complete: false } }])
    const items = packItems([{ key: bytes('x'), value: bytes('1'), seq: 1 }])
    const retries = retryRecordsOf([write(1, 'x', '1')]).block
    receiver.receive(0, A, {
      ...common,
      kind: 'chunk',
      round: 2,
      after: null,
      items,
      done: true,
      coversUpTo: 2,
      start: 1,
      compactedIndex: 0,
      time: 0,
      retries
    })
    expect(host.sent()).toMatchObject([
      { message: { kind: 'transferAck', position: 1, complete: false, scanned: true } }
    ])
    expect([receiver.active, state.data]).toEqual([true, undefined])
    receiver.receive(0, A, { ...common, kind: 'catchUp', from: 1, entries: [write(2, 'x', '2')] })
    expect(host.sent()).toMatchObject([{ message: { kind: 'transferAck', position: 2, complete: true } }])
    expect([receiver.active, state.data?.commit]).toEqual([false, 2])
  })

  test('does not report data that was deleted while the disk was slow', () => {
    const host = new FakeHost('D', 'ABCD')
    const { state, disk, out } = host
    const receiver = new TransferReceiver(
      state,
      disk,
      out,
      host,
      new ReplicaSlot(state, disk, out),
      new SurplusReplica(state, disk, 1)
    )
    const learn = {
      kind: 'transferStart',
      generation: 0,
      ballot: LEADER,
      round: 1,
      group: GROUP,
      transfer: 2,
      placementEpoch: 2,
      digest: ''
    } as const
    receiver.receive(0, A, learn)
    expect(host.sent()).toMatchObject([{ message: { kind: 'transferAck', complete: true } }])
    receiver.receive(0, A, learn)
    disk.deleteData(state.data!)
    state.replaceData(undefined)
    expect(host.sent()).toEqual([])
  })

  test('drops a full transfer whose slot is gone', () => {
    const host = new FakeHost('D', 'ABCD')
    const { state, disk, out } = host
    state.replaceData(undefined)
    const receiver = new TransferReceiver(
      state,
      disk,
      out,
      host,
      new ReplicaSlot(state, disk, out),
      new SurplusReplica(state, disk, 1)
    )
    const common = { generation: 0, ballot: LEADER }
    receiver.receive(0, A, {
      ...common,
      kind: 'transferStart',
      round: 1,
      group: GROUP,
      transfer: 2,
      placementEpoch: 2,
      digest: ''
    })
    const empty = { items: packItems([]), retries: retryRecordsOf([]).block }
    receiver.receive(0, A, {
      ...common,
      kind: 'chunk',
      round: 2,
      after: null,
      done: false,
      coversUpTo: 0,
      start: 0,
      compactedIndex: 0,
      time: 0,
      ...empty
    })
    receiver.viewChanged(viewOf('ABCD', 1))
    expect(receiver.active, 'the placement that wants it is to come').toBe(true)
    receiver.viewChanged(viewOf('ABCD', 2))
    expect(receiver.active).toBe(false)
  })
})
