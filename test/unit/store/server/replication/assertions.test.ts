/**
 * The assertions that guard each change of the promise, the generation, the commit index, the applied index and a
 * follower's match. Each fires before the state changes. any-message.test.ts checks that no message can trigger one.
 */
import { describe, expect, test } from 'vitest'
import { ERA_NUMBERS } from '../../../../../store/protocol/cluster/force-order.ts'
import { NO_BALLOT } from '../../../../../store/server/log/entries.ts'
import { ReplicaData } from '../../../../../store/server/log/replica-data.ts'
import { FollowerProgress } from '../../../../../store/server/plane/follower-progress.ts'
import { RetryTimer } from '../../../../../store/server/plane/retry-timer.ts'
import { FakeHost } from './module-harness.ts'
import { ballot, id, of, OPTIONS, ReplicaNet } from './replica-harness.ts'

describe('a promise', () => {
  test('may be repeated, but never falls within a generation', () => {
    const { state } = new FakeHost('B')
    const promised = ballot(2, 1, 'C')
    state.promise(promised)
    state.promise(promised)
    expect(() => state.promise(ballot(2, 1, 'A'))).toThrow('invariant: the promise falls')
    expect(state.promised).toBe(promised)
  })

  test('starts again in the next generation', () => {
    const { state } = new FakeHost('B')
    state.promise(ballot(9, 1, 'C'))
    state.enterGeneration({ ...state.group!, generation: 1, epoch: 2 })
    expect(state.promised).toEqual(ballot(2, 0, 'A'))
  })
})

describe('a generation', () => {
  test.each([4, 5])('%i cannot follow generation 5', generation => {
    const { state } = new FakeHost('B')
    const group = { ...state.group!, generation: 5, forced: 3 }
    state.enterGeneration(group)
    expect(() => state.enterGeneration({ ...group, generation })).toThrow(
      `invariant: generation ${generation} is entered after generation 5`
    )
    expect(state.group).toBe(group)
  })

  test('that a peer has reported does not keep a forced recovery from starting a lower one', () => {
    const net = new ReplicaNet('ABC')
    net.view(1, 'ABC', 'ABC')
    net.settle()
    const group = { ...net.replica('C').group!, generation: 99, base: 9, previous: { ballot: NO_BALLOT, seq: 8 } }
    net.receive('A', 'C', { kind: 'groupUpdate', group })
    expect(net.replica('C').group!.generation).toBe(99)
    net.crash('A')
    net.crash('B')
    net.forced = { epoch: 2, era: 1, store: id('C'), empty: false }
    net.view(2, 'C', 'C')
    net.settle()
    expect(net.replica('C').group).toMatchObject({ generation: 2, base: ERA_NUMBERS })
    expect(net.leader).toBe('C')
  })
})

describe('the indexes of a log that has 3 entries, of which 2 are committed and 1 is being applied', () => {
  function create(): ReplicaData {
    const data = new ReplicaData(1, 0, 0, [], OPTIONS)
    for (let count = 0; count < 3; count++) data.log.propose(NO_BALLOT, { kind: 'noop' })
    data.advanceCommit(1)
    data.takeUnappliedWrites()
    data.advanceCommit(2)
    return data
  }

  test('the commit index never passes the end of the log', () => {
    const data = create()
    expect(() => data.advanceCommit(4)).toThrow('invariant: commit index 4 is beyond the last entry 3')
    data.takeUnappliedWrites()
    expect(() => data.markInstalled(4)).toThrow('invariant: commit index 4 is beyond the last entry 3')
    expect([data.applied, data.commit]).toEqual([0, 2])
  })

  test('the commit index never falls', () => {
    const data = create()
    data.advanceCommit(1)
    data.takeUnappliedWrites()
    expect(() => data.markInstalled(1)).toThrow('invariant: the commit index falls from 2 to 1')
    expect([data.applied, data.commit]).toEqual([0, 2])
  })

  test.each([2, 3])('entry %i cannot count as applied', seq => {
    const data = create()
    expect(() => data.markApplied(seq)).toThrow(`invariant: entry ${seq} is applied, but only those up to 1`)
    expect(data.applied).toBe(0)
  })

  test('a late batch does not lower the applied index', () => {
    const data = create()
    data.takeUnappliedWrites()
    data.markApplied(2)
    data.markApplied(1)
    expect(data.applied).toBe(2)
  })
})

describe("a follower's match", () => {
  test("never falls, and never passes the leader's log", () => {
    const follower = new FollowerProgress(id('B'), 1, 1, 0, new RetryTimer(100, 8))
    follower.acknowledged(0, 5, 0, 0, true, 5)
    follower.caughtUp(4, 5)
    const message = "invariant: a follower matches up to 6, beyond the leader's last entry 5"
    expect(() => follower.acknowledged(0, 6, 0, 0, true, 5)).toThrow(message)
    expect(() => follower.caughtUp(6, 5)).toThrow(message)
    expect(follower.match).toBe(5)
  })

  test('stays as it is if the follower reports entries that the leader does not have', () => {
    const net = new ReplicaNet('ABC')
    net.view(1, 'ABC', 'ABC')
    net.settle()
    const { members, ballot } = net.replica('A').leader!
    const { message } = net.sent.find(of('appended', 'C'))!
    if (message.kind !== 'appended') throw new Error(`${message.kind} is not an ack`)
    net.receive('C', 'A', { ...message, seq: 2 })
    expect(members.matchIndex(id('C'))).toBe(1)

    net.receive('C', 'A', { kind: 'lagging', generation: 0, ballot })
    expect(net.take(of('transferStart'))).toHaveLength(1)
    const progress = { position: 2, complete: true, scanned: false, cursor: null }
    net.receive('C', 'A', { kind: 'transferAck', generation: 0, ballot, round: 9, ...progress })
    members.caughtUp(0, id('C'), 2)
    expect(members.isLagging(id('C'))).toBe(true)
  })
})
