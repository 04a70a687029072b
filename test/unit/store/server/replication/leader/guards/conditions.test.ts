/**
 * Conditional writes are evaluated in log order, get their response when they commit, and are idempotent (rules S9 and
 * S10).
 */
import { describe, expect } from 'vitest'
import type { Operation, OperationId } from '../../../../../../../store/protocol/client-messages.ts'
import { Conditions } from '../../../../../../../store/server/replication/leader/guards/conditions.ts'
import { FakeHost, FakeTerm } from '../../module-harness.ts'
import { bytes, of, put, type ReplicaNet } from '../../replica-harness.ts'
import { formNet, test } from '../../routes.ts'

const onlyIf = (ifVersion: number, key: string, value: string): Operation => ({ ...put(key, value), ifVersion })

let tickets = 1000

/** Writes operations at a store, and returns the ticket. */
function write(net: ReplicaNet, name: string, operations: readonly Operation[], id?: OperationId): number {
  const ticket = ++tickets
  net.input(name, { kind: 'write', ticket, id: id ?? net.operation(net.replica(name).data!.commit), operations })
  return ticket
}

/** A write's result: `written n`, an error code, or the failed condition and the version that it found. */
function told(net: ReplicaNet, ticket: number): string {
  const answer = net.answers.get(ticket)
  return answer?.kind === 'error' && answer.failed !== undefined
    ? `operation ${answer.failed.operation} met ${answer.failed.version}`
    : net.answer(ticket)
}

describe('what a condition is compared with', () => {
  test("a key's version is the index of the entry that wrote it, or 0 without a value", () => {
    const net = formNet()
    const first = write(net, 'A', [onlyIf(0, 'x', '1')])
    net.pass(500)
    const [again, wrong, right] = [
      write(net, 'A', [onlyIf(0, 'x', '2')]),
      write(net, 'A', [onlyIf(7, 'x', '3')]),
      write(net, 'A', [onlyIf(2, 'x', '4')])
    ]
    net.settle()
    expect([first, again, wrong, right].map(ticket => told(net, ticket))).toEqual([
      'written 2',
      'operation 0 met 2',
      'operation 0 met 2',
      'written 5'
    ])
    const removed = write(net, 'A', [{ kind: 'del', key: bytes('x'), ifVersion: 5 }])
    const absent = write(net, 'A', [onlyIf(0, 'x', '5')])
    net.pass(500)
    expect([removed, absent].map(ticket => told(net, ticket))).toEqual(['written 6', 'written 7'])
    expect(net.data('A')).toEqual({ x: '5' })
  })

  test('a batch is atomic, and its conditions see the state before it', () => {
    const net = formNet()
    const failing = write(net, 'A', [put('x', '1'), onlyIf(0, 'x', '2'), onlyIf(4, 'y', '3')])
    net.pass(500)
    expect(told(net, failing)).toBe('operation 2 met 0')
    expect(net.data('A')).toEqual({})
    const holding = write(net, 'A', [onlyIf(0, 'x', '1'), onlyIf(0, 'x', '2'), put('y', '3')])
    net.pass(500)
    expect(told(net, holding)).toBe('written 3')
    expect(net.data('A')).toEqual({ x: '2', y: '3' })
  })

  test('S10: a condition sees uncommitted writes, and its response waits for them to commit', () => {
    const net = formNet()
    net.store('B').slow = net.store('C').slow = true
    const first = write(net, 'A', [onlyIf(0, 'x', '1')])
    net.settle()
    const [lost, next] = [write(net, 'A', [onlyIf(0, 'x', '2')]), write(net, 'A', [onlyIf(2, 'x', '3')])]
    net.settle()
    expect([first, lost, next].map(ticket => told(net, ticket))).toEqual(['waits', 'waits', 'waits'])
    net.sync('B')
    net.settle()
    net.sync('B')
    net.settle()
    expect([first, lost, next].map(ticket => told(net, ticket))).toEqual([
      'written 2',
      'operation 0 met 2',
      'written 4'
    ])
  })

  test('S10: a condition that depends on a write that never commits does not succeed', () => {
    const net = formNet()
    net.lost = of('append', 'A')
    const first = write(net, 'A', [put('x', '1')])
    net.settle()
    const second = write(net, 'A', [onlyIf(0, 'x', '2')])
    net.pass(100)
    net.lost = of('*', 'A')
    net.view(2, 'BC', 'ABC', 'BC')
    net.settle()
    net.view(2, 'BC', 'ABC', 'A')
    net.lost = () => false
    net.receive('B', 'A', { kind: 'prepare', generation: 0, ballot: net.replica('B').leader!.ballot })
    net.settle()
    expect([first, second].map(ticket => told(net, ticket))).toEqual(['NOT_LEADER', 'NOT_LEADER'])
    const third = write(net, 'B', [onlyIf(0, 'x', '3')])
    net.settle()
    expect(told(net, third)).toBe('written 3')
  })

  test.each([0, 200])('a condition sees writes made while the disk is read: after %i ms', laterMs => {
    const net = formNet()
    write(net, 'A', [put('x', '1')])
    net.pass(500)
    // The disk is read in this turn, and returns the state of that moment.
    const conditional = write(net, 'A', [onlyIf(2, 'x', '2')])
    const [fetch] = net.store('A').reads.splice(0)
    expect(fetch).toMatchObject({ kind: 'readKeys', keys: [bytes('x')] })
    if (laterMs > 0) net.pass(laterMs)
    const other = write(net, 'A', [put('x', '3')])
    // By the time the read returns, the write is applied and no longer in memory.
    net.pass(500)
    expect(net.data('A')).toEqual({ x: '3' })
    net.input('A', { kind: 'keysRead', token: fetch!.token, values: [{ value: bytes('1'), seq: 2 }] })
    net.settle()
    expect([conditional, other].map(ticket => told(net, ticket))).toEqual(['operation 0 met 3', 'written 3'])
  })

  test('a leader that is deposed during the disk read writes nothing and reports that', () => {
    const net = formNet()
    write(net, 'A', [put('x', '1')])
    net.pass(500)
    const conditional = write(net, 'A', [onlyIf(2, 'x', '2')])
    const [fetch] = net.store('A').reads.splice(0)
    net.receive('B', 'A', {
      kind: 'prepare',
      generation: 0,
      ballot: { ...net.replica('A').leader!.ballot, attempt: 9 }
    })
    net.input('A', { kind: 'keysRead', token: fetch!.token, values: [{ value: bytes('1'), seq: 2 }] })
    expect(net.answers.get(conditional)).toMatchObject({ kind: 'error', definite: true })
    expect(net.log('A').at(-1)).toBe('2 x=1')
  })
})

describe('versions that a client has read', () => {
  /** `x` has the version 2, and is only on disk. One condition has been tested. */
  function afterCondition(): ReplicaNet {
    const net = formNet()
    write(net, 'A', [onlyIf(0, 'x', '1')])
    net.pass(500)
    return net
  }

  /** Reads a key, and returns whether a condition on it then needs the disk. */
  function needsDiskAfterRead(net: ReplicaNet, key: string): boolean {
    net.read('A', key)
    net.settle()
    write(net, 'A', [onlyIf(2, key, '2')])
    return net.store('A').reads.length > 0
  }

  test('a condition that follows the read does not read the disk again', () => {
    const net = afterCondition()
    expect(needsDiskAfterRead(net, 'x')).toBe(false)
    net.pass(500)
    expect(net.data('A')).toEqual({ x: '2' })
  })

  test('reads that no conditions follow stop filling the cache', () => {
    const net = afterCondition()
    net.read('A', 'y')
    net.settle()
    expect(needsDiskAfterRead(net, 'x')).toBe(true)
  })

  test('a version that was overwritten during the read is not remembered', () => {
    const net = afterCondition()
    net.read('A', 'x')
    net.input('A', { kind: 'flush' })
    net.deliver(net.take(of('confirm')))
    net.deliver(net.take(of('confirmed')))
    const [fetch] = net.store('A').reads.splice(0)
    write(net, 'A', [put('x', '3')])
    net.pass(500)
    net.input('A', { kind: 'keysRead', token: fetch!.token, values: [{ value: bytes('1'), seq: 2 }] })
    const conditional = write(net, 'A', [onlyIf(2, 'x', '2')])
    net.settle()
    expect(told(net, conditional)).toBe('operation 0 met 3')
  })
})

test('a version is current although the commit index was learned from a transfer', () => {
  const { state, out } = new FakeHost('A')
  const term = new FakeTerm(state)
  const conditions = new Conditions(term, out)
  const append = (number: number): number =>
    term.append({ kind: 'write', id: { client: 'c', number, base: 0 }, operations: [put('x', 'any')] })
  expect(append(1)).toBe(conditions.stateOf(bytes('x'))?.version)
  term.data.advanceCommit(append(2))
  expect(conditions.stateOf(bytes('x'))?.version).toBe(2)
})

describe('retries (S9)', () => {
  test('a retry of a successful write succeeds, although its condition no longer holds', () => {
    const net = formNet()
    const id = net.operation(1)
    const first = write(net, 'A', [onlyIf(0, 'x', '1')], id)
    net.settle()
    const retry = write(net, 'A', [onlyIf(0, 'x', '1')], id)
    net.settle()
    expect([first, retry].map(ticket => told(net, ticket))).toEqual(['written 2', 'written 2'])
  })

  test('a retry of a failed write fails and does nothing, although its condition now holds', () => {
    const net = formNet()
    write(net, 'A', [put('x', '1')])
    const id = net.operation(1)
    const first = write(net, 'A', [onlyIf(0, 'x', '2')], id)
    write(net, 'A', [{ kind: 'del', key: bytes('x') }])
    net.settle()
    const retry = write(net, 'A', [onlyIf(0, 'x', '2')], id)
    net.pass(500)
    expect([first, retry].map(ticket => told(net, ticket))).toEqual(['operation 0 met 2', 'operation 0 met 2'])
    expect(net.data('A')).toEqual({})
  })

  test.each([
    ['another leader, which has it in its log', 'BC', 'ABC', 'B'],
    ['a handover, by a full transfer', 'ABCD', 'DBC', 'D']
  ])('the same after %s', (_, live, slots, leader) => {
    const net = formNet('ABC', { logBytesMax: 1 })
    write(net, 'A', [put('x', '1')])
    net.settle()
    const id = net.operation(2)
    const first = write(net, 'A', [onlyIf(0, 'x', '2')], id)
    write(net, 'A', [{ kind: 'del', key: bytes('x') }])
    net.pass(500)
    if (!live.includes('A')) net.crash('A')
    net.view(2, live, slots)
    net.pass(2000)
    expect(net.leader).toBe(leader)
    const retry = write(net, leader, [onlyIf(0, 'x', '2')], id)
    net.settle()
    expect([first, retry].map(ticket => told(net, ticket))).toEqual(['operation 0 met 2', 'operation 0 met 2'])
  })
})
