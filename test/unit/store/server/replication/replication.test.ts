/**
 * Replication within a generation: when entries commit and are applied, what reads return, and that retries are
 * idempotent (rules S2, S3 and S9; for reads, section 6.4 of Ongaro's thesis).
 *
 * Mutations caught: a write completes on a minority; an append or a repeated append is acknowledged before it is
 * durable, or after a later promise; a read is not confirmed, or ignores unapplied changes; a retry is logged again; an
 * operation's base is not checked against the log's start or end; every mismatch triggers a window of appends;
 * compaction counts unapplied entries; the window has no byte limit, or counts the next entry; truncated or compacted
 * entries still count as bytes.
 */
import { describe, expect } from 'vitest'
import { ReplicaData } from '../../../../../store/server/log/replica-data.ts'
import { type Entry, entryBytes } from '../../../../../store/server/log/entries.ts'
import { ballot, id, of } from './replica-harness.ts'
import { formNet, route, test } from './routes.ts'

describe('writes (S2)', () => {
  test('a write completes once it is durable on a majority, in which the leader counts like any member', () => {
    const net = formNet()
    net.store('B').slow = net.store('C').slow = true
    const ticket = net.write('A', 'x', '1')
    net.settle()
    expect(net.answer(ticket), 'durable at one of three').toBe('waits')
    net.sync('B')
    net.settle()
    expect(net.answer(ticket)).toBe('written 2')
  })

  test("the leader's own disk may be the slow one", () => {
    const net = formNet()
    net.store('A').slow = true
    const ticket = net.write('A', 'x', '1')
    net.settle()
    expect(net.answer(ticket)).toBe('written 2')
  })

  test('a later promise reports an entry that became durable with it, and an append is no longer acknowledged', () => {
    const net = formNet()
    net.store('B').slow = true
    net.write('A', 'x', '1')
    net.settle()
    // C outranks A and overwrites A's entry, which is still waiting for B's disk. Both become durable in one batch.
    net.lost = of('*', 'A')
    net.input('B', {
      kind: 'message',
      from: id('C'),
      message: { kind: 'prepare', generation: 0, ballot: ballot(1, 7, 'C') }
    })
    const before = net.sent.length
    net.sync('B')
    net.settle()
    const sent = net.sent.slice(before)
    expect(sent.filter(of('promise', 'B', 'C'))).toMatchObject([{ message: { last: { seq: 2 } } }])
    // A block's ack describes the moment of the append (S17). That is safe, because the promise reports the entry.
    expect(sent.filter(of('appended', 'B', 'A'))).toHaveLength(route() === 'blocks' ? 1 : 0)
  })

  test('only committed entries are applied', () => {
    const net = formNet()
    net.lost = of('append', 'A')
    net.write('A', 'x', 'never')
    net.pass(100)
    expect(net.data('A')).toEqual({})
    net.lost = () => false
    net.crash('A')
    net.view(2, 'BC', 'ABC')
    net.settle()
    const ticket = net.write('B', 'x', 'yes')
    net.settle()
    expect(net.answer(ticket)).toBe('written 3')
    net.restart('A')
    net.view(3, 'ABC', 'ABC')
    net.pass(1000)
    for (const name of 'ABC') expect(net.data(name)).toEqual({ x: 'yes' })
    expect(
      net.log('A').filter(line => line.includes('never')),
      'undo is truncation'
    ).toEqual([])
  })

  test('an append writes only its entries, and a later tick applies each key once, with the new applied index', () => {
    const net = formNet()
    net.pass(500)
    net.store('B').slow = true
    for (const value of ['1', '2', '3']) {
      net.write('A', 'x', value)
      net.settle()
    }
    const written = (): string[] => net.store('B').persists.flatMap(({ writes }) => writes.map(({ kind }) => kind))
    expect(written()).toEqual(['entry', 'entry', 'entry'])
    net.pass(600)
    // Once for the commit index in the appends, and once for the final commit index.
    expect(written().slice(3)).toEqual(['state', 'apply', 'state', 'apply'])
    net.sync('B')
    expect([net.data('B'), net.store('B').disk.state!.applied]).toEqual([{ x: '3' }, 4])
  })

  test('the backlog of unapplied entries is bounded under writes', () => {
    const net = formNet('ABC', { batchEntriesMax: 4 })
    net.pass(500)
    let waits = 0
    for (let i = 0; i < 30; i++) {
      net.write('A', `k${i}`, 'v')
      net.settle()
      for (const name of 'ABC')
        waits = Math.max(waits, net.replica(name).data!.commit - net.replica(name).data!.applied)
    }
    expect(waits).toBeLessThanOrEqual(5)
  })

  test('a restart finds the applied items, and the later entries in the log', () => {
    const net = formNet()
    for (const value of ['1', '2', '3']) {
      net.write('A', 'x', value)
      net.settle()
    }
    net.crash('B')
    net.restart('B')
    const { data } = net.replica('B')
    expect(data!.log.last).toBe(4)
    expect(data!.commit).toBe(data!.applied)
    net.view(2, 'ABC', 'ABC')
    net.pass(100)
    expect(net.data('B')).toEqual({ x: '3' })
  })

  test('a repeated append is acknowledged only once its entries are durable', () => {
    const net = formNet()
    net.store('B').slow = true
    net.write('A', 'x', '1')
    net.turn()
    const appends = net.take(of('append', 'A', 'B'))
    net.deliver(appends)
    net.deliver(appends)
    net.turn()
    expect(net.take(of('appended', 'B'))).toEqual([])
    net.sync('B')
    expect(net.take(of('appended', 'B'))).toHaveLength(2)
  })

  test('logs converge without a retry storm when appends are lost, duplicated and reordered', () => {
    const net = formNet('ABC', { batchEntriesMax: 2 })
    for (let i = 0; i < 8; i++) {
      net.write('A', `k${i}`, 'v')
      net.turn()
    }
    const appends = net.take(of('append', 'A', 'B'))
    const before = net.sent.length
    // The first append is lost, the others arrive in the wrong order, twice.
    net.deliver([...appends.slice(1).reverse(), ...appends.slice(1)])
    net.settle()
    net.pass(300)
    expect(net.log('B')).toEqual(net.log('A'))
    expect(
      net.sent.slice(before).filter(of('append', 'A', 'B')).length,
      'one probe, and then each entry about once'
    ).toBeLessThan(16)
  })

  test('a stale ack or mismatch does not undo progress', () => {
    const net = formNet()
    for (let i = 0; i < 3; i++) net.write('A', `k${i}`, 'v')
    net.settle()
    const held = net.replica('A').leader!.members.matchIndex('B' as never)
    net.receive('B', 'A', {
      kind: 'appended',
      generation: 0,
      ballot: ballot(1, 0, 'A'),
      incarnation: 1,
      seq: 1,
      commit: 0,
      settled: 0
    })
    net.receive('B', 'A', {
      kind: 'mismatch',
      generation: 0,
      ballot: ballot(1, 0, 'A'),
      incarnation: 1,
      prev: 1,
      commit: 0
    })
    expect(net.replica('A').leader!.members.matchIndex('B' as never)).toBe(held)
    expect(net.take(of('append'))).toEqual([])
  })

  test('at most four batches, or one large entry, are in flight to a follower', () => {
    const underWay = (count: number, valueBytes: number): number => {
      const net = formNet('ABC', { batchEntriesMax: 4, batchBytesMax: 1000, logEntriesMax: 100, logBytesMax: 100_000 })
      for (let i = 0; i < count; i++) {
        net.write('A', `k${i}`, 'v'.repeat(valueBytes))
        net.turn()
      }
      const appends = net
        .take(of('append', 'A', 'B'))
        .map(({ message }) => message as { readonly entries: readonly Entry[] })
      const entries = appends.reduce((sum, message) => sum + message.entries.length, 0)
      // Acks open the window for the rest.
      net.pass(2000)
      expect(net.log('B')).toEqual(net.log('A'))
      return entries
    }
    expect(underWay(40, 10), 'small ones by their number').toBe(16)
    // Including overhead, ten of these values take four thousand bytes.
    expect(underWay(40, 300)).toBe(10)
    expect(underWay(3, 5000)).toBe(1)
  })

  test('bytesBetween is correct after truncation and compaction', () => {
    const data = new ReplicaData(1, 10, 10, [], { logEntriesMax: 4, logBytesMax: 1_000_000 })
    const entry = (seq: number, valueBytes: number): Entry => {
      const operations = [{ kind: 'put' as const, key: Buffer.from('k'), value: new Uint8Array(valueBytes) }]
      return {
        seq,
        ballot: ballot(1, 0, 'A'),
        body: { kind: 'write', id: { client: 'c', number: seq, base: 0 }, operations }
      }
    }
    for (let seq = 11; seq <= 20; seq++) data.log.append(entry(seq, seq))
    data.truncate(19)
    data.log.append(entry(19, 1000))
    const sum = (from: number, to: number): number => {
      let bytes = 0
      for (let seq = from + 1; seq <= to; seq++)
        bytes += data.log.entry(seq) === undefined ? 0 : entryBytes(data.log.entry(seq)!)
      return bytes
    }
    const check = (): void => {
      for (let from = -1; from <= 19; from++)
        for (let to = from; to <= 19; to++) expect(data.log.bytesBetween(from, to)).toBe(sum(from, to))
    }
    check()
    data.advanceCommit(18)
    data.takeUnappliedWrites()
    data.markApplied(18)
    expect(data.compact()).toEqual([{ kind: 'dropEntries', dataId: data.id, to: 14 }])
    check()
    data.invariants()
  })

  test("a new leader's first entry goes out at once, however long the history is", () => {
    const net = formNet('ABC', { batchEntriesMax: 2, logEntriesMax: 100 })
    for (let i = 0; i < 40; i++) {
      net.write('A', `k${i}`, 'v')
      net.settle()
    }
    net.crash('A')
    net.view(2, 'BC', 'ABC')
    net.settle()
    expect(net.leader, 'without a tick').toBe('B')
  })
})

describe('reads', () => {
  test('a read waits for a majority to confirm the ballot after the read came', () => {
    const net = formNet()
    const ticket = net.read('A', 'x')
    net.settle(of('confirmed'))
    expect(net.answer(ticket)).toBe('waits')
    net.settle()
    expect(net.answer(ticket)).toBe('none')
  })

  test('a leader that was deposed without knowing it serves no reads', () => {
    const net = formNet()
    net.write('A', 'x', 'old')
    net.settle()
    net.lost = of('*', undefined, 'A')
    net.view(2, 'BC', 'ABC', 'BC')
    net.settle()
    net.write('B', 'x', 'new')
    net.settle()
    const ticket = net.read('A', 'x')
    net.pass(300)
    expect(net.answer(ticket)).toBe('waits')
    net.lost = () => false
    net.pass(300)
    expect(net.answer(ticket)).toBe('NOT_LEADER')
  })

  test('a read sees what is committed, whether or not the disk has it', () => {
    const net = formNet()
    net.write('A', 'x', '1')
    net.settle()
    net.store('A').slow = true
    net.write('A', 'x', '2')
    net.settle()
    const ticket = net.read('A', 'x')
    net.settle()
    expect(net.data('A').x).not.toBe('2')
    expect(net.answer(ticket)).toBe('value 2')
  })

  test('reads are bounded like writes', () => {
    const net = formNet('ABC', { waitingMax: 3 })
    const tickets = [1, 2, 3, 4].map(() => net.read('A', 'x'))
    expect(tickets.map(ticket => net.answer(ticket))).toEqual(['waits', 'waits', 'waits', 'STORE_OVERLOADED'])
    net.settle()
    const later = net.read('A', 'x')
    net.settle()
    expect(net.answer(later), 'and give their place back').toBe('none')
  })
})

describe('retries (S9)', () => {
  test('a retried operation is logged once, at its leader, at the next leader, and after the next generation', () => {
    const net = formNet()
    const operation = net.operation(1)
    net.write('A', 'x', '1', operation)
    const retried = net.write('A', 'x', '1', operation)
    net.settle()
    expect(net.answer(retried)).toBe('written 2')
    net.crash('A')
    net.view(2, 'BCD', 'BCD')
    net.pass(1000)
    expect(net.replica('D').group!.generation).toBe(1)
    const leader = net.leader!
    const again = net.write(leader, 'x', '1', operation)
    net.settle()
    expect(net.answer(again)).toBe('written 2')
    expect(net.log(leader).filter(line => line.includes('x=1') || line.includes('forgotten'))).toHaveLength(1)
  })

  test('an operation is still deduplicated after its values are dropped, and after all stores restart', () => {
    const net = formNet('ABC', { logBytesMax: 200, logEntriesMax: 100 })
    const operation = net.operation(1)
    net.write('A', 'x', '1', operation)
    for (let i = 0; i < 10; i++) {
      net.write('A', 'y', `${i}`)
      net.settle()
      net.pass(50)
    }
    for (const name of 'ABC') net.crash(name)
    for (const name of 'ABC') net.restart(name)
    expect(net.log('A')[1]).toBe('2 forgotten')
    net.pass(500)
    const retried = net.write('A', 'x', '1', operation)
    net.settle()
    expect(net.answer(retried)).toBe('written 2')
  })

  test('an operation whose entry was truncated is logged again, and completes with the new entry', () => {
    const net = formNet()
    const operation = net.operation(1)
    net.lost = of('append', 'A')
    const first = net.write('A', 'x', '1', operation)
    net.settle()
    net.view(2, 'BC', 'ABC', 'BC')
    net.settle()
    net.lost = () => false
    const other = net.write('B', 'y', '1')
    net.settle()
    net.view(3, 'ABC', 'ABC')
    net.pass(500)
    expect(net.answer(first), 'what became of it is not known').toBe('NOT_LEADER')
    const leader = net.leader!
    const retried = net.write(leader, 'x', '1', operation)
    net.settle()
    const line = net.log(leader).filter(text => text.includes('x=1'))
    expect(line).toHaveLength(1)
    expect([net.answer(other), `${net.answer(retried)} x=1`]).toEqual(['written 3', `written ${line[0]}`])
    for (const name of 'ABC') expect(net.log(name)).toEqual(net.log(leader))
  })

  test('a write older than the log is rejected as expired, and a new write needs a base', () => {
    const net = formNet('ABC', { logEntriesMax: 4 })
    const old = net.operation(1)
    net.write('A', 'x', '1', old)
    for (let i = 0; i < 20; i++) {
      net.write('A', 'y', `${i}`)
      net.settle()
      net.pass(50)
    }
    expect(net.replica('A').data!.log.compactedIndex).toBeGreaterThan(2)
    expect(net.answer(net.write('A', 'x', '1', old))).toBe('OPERATION_EXPIRED')
    const ticket = net.write('A', 'x', '1', net.operation(-1))
    expect(net.answers.get(ticket)).toMatchObject({
      code: 'BASE_REQUIRED',
      definite: true,
      seq: net.replica('A').data!.commit
    })
  })

  test('a write whose base is beyond the log is rejected, because it could be applied twice', () => {
    const net = formNet('ABC', { logEntriesMax: 4 })
    const misled = net.operation(14)
    const first = net.write('A', 'x', '1', misled)
    net.settle()
    while (net.replica('A').data!.log.compactedIndex < 8) {
      net.write('A', 'y', '')
      net.settle()
      net.pass(50)
    }
    const second = net.write('A', 'x', '1', misled)
    net.settle()
    expect(
      [net.answer(first), net.answer(second)].filter(answer => answer.startsWith('written')).length
    ).toBeLessThanOrEqual(1)
    expect(net.answers.get(first)).toMatchObject({ code: 'OPERATION_EXPIRED', definite: false, seq: 1 })
  })

  test('the dedup window does not shrink under a burst', () => {
    const net = formNet('ABC', { logEntriesMax: 8, batchEntriesMax: 50, waitingMax: 1000 })
    const operation = net.operation(net.replica('A').data!.commit)
    net.write('A', 'x', '1', operation)
    net.settle()
    net.pass(100)
    for (let i = 0; i < 40; i++) net.write('A', `k${i}`, 'v')
    net.settle(of('appended'))
    net.pass(100, of('appended'))
    expect(net.answer(net.write('A', 'x', '1', operation))).toBe('written 2')
  })
})
