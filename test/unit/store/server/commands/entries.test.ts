/**
 * How a leader serves commands: reads at the end of the log, and one entry with the writes and the result (rules S9 and
 * S10).
 *
 * Mutations caught: a command is logged although its reads are stale or from an earlier term; a command reads only
 * committed values; its result is lost in a leader change, a full transfer, a delta, a compaction or an eviction
 * from memory.
 */
import { describe, expect, onTestFinished, vi } from 'vitest'
import { Conditions } from '../../../../../store/server/replication/leader/guards/conditions.ts'
import type { CommandReadResult } from '../../../../../store/server/replication/protocol/effects.ts'
import {
  compacted,
  type Entry,
  inheritedBallot,
  OUTCOME_KEPT_BYTES_MAX
} from '../../../../../store/server/log/entries.ts'
import { encodeBody } from '../../../../../store/server/log/entry-codec.ts'
import { entryOf, readSummaries } from '../../../../../store/server/log/entry-summary.ts'
import type { OperationId } from '../../../../../store/protocol/client-messages.ts'
import { bytes, of, put, type ReplicaNet } from '../replication/replica-harness.ts'
import { createNet, formNet, test } from '../replication/routes.ts'
import { GROUP } from '../replication/module-harness.ts'
import { commit, memoryDatabase, opened } from '../storage/store-harness.ts'

let tickets = 5000

/** The result of a command's read; undefined while the read is pending, or if the command already has a result. */
function look(
  net: ReplicaNet,
  name: string,
  keys: readonly string[],
  id = net.operation(net.replica(name).data!.commit)
): CommandReadResult | undefined {
  const ticket = ++tickets
  net.input(name, { kind: 'commandRead', ticket, id, keys: keys.map(bytes) })
  if (!net.commandReadResult.has(ticket) && !net.answers.has(ticket)) net.turn()
  return net.commandReadResult.get(ticket)
}

/** Proposes the entry of a command that has read `x` and writes it. Returns the ticket. */
function write(
  net: ReplicaNet,
  name: string,
  { ballot, versions }: CommandReadResult,
  value: string,
  id?: OperationId,
  outcome = `wrote ${value}`
): number {
  const ticket = ++tickets
  const command = { ballot, reads: [{ key: bytes('x'), ifVersion: versions[0]! }], outcome: bytes(outcome) }
  net.input(name, {
    kind: 'write',
    ticket,
    id: id ?? net.operation(net.replica(name).data!.commit),
    operations: [put('x', value)],
    command
  })
  return ticket
}

function told(net: ReplicaNet, ticket: number): string {
  const answer = net.answers.get(ticket)
  return answer?.kind === 'ran' ? `${Buffer.from(answer.outcome).toString()} at ${answer.seq}` : net.answer(ticket)
}

const valuesOf = (looked: CommandReadResult | undefined): unknown =>
  looked?.values.map(value => (value === null ? null : Buffer.from(value).toString()))

describe('what a command reads', () => {
  test('includes uncommitted entries, and falls back to the stored data', () => {
    const net = formNet()
    net.input('A', { kind: 'write', ticket: 1, id: net.operation(1), operations: [put('x', '1'), put('z', '1')] })
    net.pass(500)
    net.store('B').slow = net.store('C').slow = true
    net.input('A', {
      kind: 'write',
      ticket: 2,
      id: net.operation(1),
      operations: [put('x', '2'), { kind: 'del', key: bytes('z') }, put('y', '2')]
    })
    const looked = look(net, 'A', ['x', 'y', 'z', 'none'])
    expect([valuesOf(looked), looked!.versions]).toEqual([
      ['2', '2', null, null],
      [3, 3, 0, 0]
    ])
  })

  test('includes a value that is applied while another key is read from disk', () => {
    const net = formNet()
    net.input('A', { kind: 'write', ticket: 1, id: net.operation(1), operations: [put('x', '1')] })
    net.settle()
    net.pass(500)
    // The value is in memory when the read begins, and only on disk when it ends.
    const latest = vi.spyOn(Conditions.prototype, 'latest').mockReturnValueOnce({ value: bytes('1'), seq: 2 })
    onTestFinished(() => latest.mockRestore())
    const ticket = ++tickets
    net.input('A', { kind: 'commandRead', ticket, id: net.operation(2), keys: ['x', 'none'].map(bytes) })
    net.settle()
    const looked = net.commandReadResult.get(ticket)
    expect([valuesOf(looked), looked!.versions]).toEqual([
      ['1', null],
      [2, 0]
    ])
  })

  test('must be unchanged when the entry is logged, or the command has to run again', () => {
    const net = formNet()
    const [first, second] = [look(net, 'A', ['x'])!, look(net, 'A', ['x'])!]
    const tickets = [write(net, 'A', first, '1'), write(net, 'A', second, '2')]
    net.settle()
    expect(tickets.map(ticket => told(net, ticket))).toEqual(['wrote 1 at 2', 'CONDITION_FAILED'])
    expect(net.log('A')).toHaveLength(2)
    const again = write(net, 'A', look(net, 'A', ['x'])!, '2')
    net.pass(500)
    expect([told(net, again), net.data('B')]).toEqual(['wrote 2 at 3', { x: '2' }])
  })

  test('S3: is invalid in another term, where the same indexes may refer to other entries', () => {
    const net = formNet()
    const { ballot, ...rest } = look(net, 'A', ['x'])!
    const ticket = write(net, 'A', { ballot: { ...ballot, attempt: ballot.attempt + 1 }, ...rest }, '1')
    net.settle()
    expect(told(net, ticket)).toBe('CONDITION_FAILED')
  })
})

describe('the result of a command (S9)', () => {
  test('is returned for every retry, and the command is applied once', () => {
    const net = formNet()
    const id = net.operation(1)
    const looked = look(net, 'A', ['x'], id)!
    const [first, other] = [write(net, 'A', looked, '1', id), write(net, 'A', looked, '2', id)]
    net.settle()
    expect(look(net, 'A', ['x'], id)).toBeUndefined()
    expect([first, other, tickets].map(ticket => told(net, ticket))).toEqual([
      'wrote 1 at 2',
      'wrote 1 at 2',
      'wrote 1 at 2'
    ])
  })

  test.each([
    ['another leader, which has it in its log', 'BC', 'ABC', 'B', {}],
    ['a handover, by a full transfer', 'ABCD', 'DBC', 'D', {}],
    ['a handover, after the values were dropped', 'ABCD', 'DBC', 'D', { logBytesMax: 1 }]
  ])('is the same after %s', (_, live, slots, leader, options) => {
    const net = formNet('ABC', options)
    const id = net.operation(1)
    const first = write(net, 'A', look(net, 'A', ['x'], id)!, '1', id)
    net.settle()
    net.input('A', { kind: 'write', ticket: 1, id: net.operation(2), operations: [put('x', 'other')] })
    net.pass(500)
    if (!live.includes('A')) net.crash('A')
    net.view(2, live, slots)
    net.pass(2000)
    expect(net.leader).toBe(leader)
    expect(look(net, leader, ['x'], id)).toBeUndefined()
    expect([first, tickets].map(ticket => told(net, ticket))).toEqual(['wrote 1 at 2', 'wrote 1 at 2'])
  })

  test('is read back when its entry has left memory', () => {
    const net = createNet('ABC')
    net.logMemoryBytesMax = 0
    net.view(1, 'ABC', 'ABC')
    net.settle()
    const id = net.operation(1)
    write(net, 'A', look(net, 'A', ['x'], id)!, '1', id)
    net.pass(1000)
    expect(net.replica('A').data!.log.archivedIndex).toBeGreaterThanOrEqual(2)
    expect(look(net, 'A', ['x'], id)).toBeUndefined()
    net.settle()
    expect(told(net, tickets)).toBe('wrote 1 at 2')
  })

  test('is not returned before the entry is committed', () => {
    const net = formNet()
    net.lost = of('append', 'A')
    const first = write(net, 'A', look(net, 'A', ['x'])!, '1')
    const second = write(net, 'A', look(net, 'A', ['x'])!, '2')
    net.settle()
    expect([first, second].map(ticket => told(net, ticket))).toEqual(['waits', 'waits'])
    net.lost = () => false
    net.pass(2000)
    expect([first, second].map(ticket => told(net, ticket))).toEqual(['wrote 1 at 2', 'wrote 2 at 3'])
  })

  test('has the layout of an ordinary write, and survives a restart of every store', () => {
    const net = formNet()
    const id = net.operation(1)
    write(net, 'A', look(net, 'A', ['x'], id)!, '1', id)
    net.pass(500)
    expect(encodeBody(net.replica('A').data!.log.entry(2)!.body)[0]).toBe(3)
    for (const name of 'ABC') net.crash(name)
    for (const name of 'ABC') net.restart(name)
    net.view(2, 'ABC', 'ABC')
    net.pass(2000)
    look(net, net.leader!, ['x'], id)
    expect(told(net, tickets)).toBe('wrote 1 at 2')
  })

  test('is dropped with the values if it is large, and from a full transfer if there are too many', async () => {
    const ballot = inheritedBallot(GROUP)
    const entry = (seq: number, length: number): Entry => ({
      seq,
      ballot,
      body: {
        kind: 'write',
        id: { client: 'c', number: seq, base: 0 },
        operations: [],
        outcome: new Uint8Array(length)
      }
    })
    const lengthOf = ({ body }: Entry): number | undefined => (body.kind === 'write' ? body.outcome?.length : undefined)
    const longest = OUTCOME_KEPT_BYTES_MAX
    expect([longest, longest + 1].map(length => lengthOf(compacted(entry(1, length))))).toEqual([longest, undefined])
    // Sixteen of these fit into a mebibyte.
    const log = Array.from({ length: 40 }, (_, index) => entry(index + 1, 65_000))
    const { engine } = await opened(memoryDatabase())
    await commit(
      engine,
      0,
      log.map(entry => ({ kind: 'entry', dataId: 1, entry }))
    )
    const { retries } = await engine.reader.chunk(0, 1, { after: null, bytesMax: 1, retries: { from: 1, to: 40 } })
    expect(retries.count).toBe(40)
    expect(readSummaries(retries.block, 1).map(entryOf).map(lengthOf)).toEqual(
      log.map(({ seq }) => (seq > 24 ? 65_000 : undefined))
    )
  })
})
