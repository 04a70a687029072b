/**
 * An abandoned full transfer is dropped. A store that kept one forever could never be drained or come to rest.
 *
 * Mutations caught: the store never checks again; it checks only its slot, or only its live data.
 */
import { describe, expect } from 'vitest'
import { type Envelope, of, type ReplicaNet } from '../replica-harness.ts'
import { formNet, test } from '../routes.ts'

const write = (net: ReplicaNet, count: number, prefix: string): void => {
  for (let i = 0; i < count; i++) {
    net.write('A', `${prefix}${i}`, 'value')
    net.settle()
    if (i % 5 === 4) net.pass(50)
  }
  net.pass(200)
}

/** C restarts after so many writes that it needs a full transfer. */
function returningC(): ReplicaNet {
  const net = formNet()
  write(net, 10, 'k')
  net.crash('C')
  net.view(2, 'AB', 'ABC')
  write(net, 60, 'm')
  net.restart('C')
  return net
}

/** Delivers only the first chunk to C. */
const oneChunk = (): ((envelope: Parameters<ReturnType<typeof of>>[0]) => boolean) => {
  let pieces = 0
  const toC = of('chunk', undefined, 'C')
  return envelope => toC(envelope) && pieces++ > 0
}

const copiesAt = (net: ReplicaNet, name: string): number[] => [...net.store(name).disk.data.keys()]

test('the slot was lost while the first chunk was in flight', () => {
  const net = formNet()
  write(net, 30, 'k')
  net.view(2, 'ABCD', 'ABD')
  net.pass(100, of('chunk', undefined, 'D'))
  expect(net.wire.filter(of('chunk')).length).toBeGreaterThan(0)
  net.view(3, 'ABCD', 'ABC')
  net.pass(60_000)
  expect(net.replica('D').receiver.active).toBe(false)
  expect(net.replica('D').quiescent).toBe(true)
  expect(copiesAt(net, 'D')).toEqual([])
})

test('the generation ended without the member that was receiving the full transfer', () => {
  const net = returningC()
  net.view(3, 'ABCD', 'ABC')
  net.pass(1000, oneChunk())
  expect(net.replica('C').receiver.active).toBe(true)
  net.view(4, 'ABCD', 'ABD')
  net.pass(60_000, of('chunk', undefined, 'C'))
  expect(net.replica('C').receiver.active).toBe(false)
  expect(net.replica('C').quiescent).toBe(true)
  expect(copiesAt(net, 'C')).toEqual([])
})

test('appends from a leader with a longer log have overtaken the full transfer', () => {
  const net = formNet('ABC', { batchEntriesMax: 64 })
  write(net, 5, 'k')
  net.crash('C')
  net.view(2, 'AB', 'ABC')
  // In practice, the slack of compaction or another transfer keeps the log longer.
  net.replica('B').data!.compact = () => []
  write(net, 40, 'm')
  net.restart('C')
  net.view(3, 'ABC', 'ABC')
  net.pass(300, oneChunk())
  expect(net.replica('C').receiver.active).toBe(true)
  net.crash('A')
  net.take(of('*', 'A'))
  net.view(4, 'BC', 'BCA')
  net.pass(60_000)
  expect(net.replica('C').data!.log.last).toBe(net.replica('B').data!.log.last)
  expect(net.replica('C').receiver.active).toBe(false)
  expect(copiesAt(net, 'C')).toHaveLength(1)
})

describe('the sender is gone, and its successor does not know yet that the last entry is committed', () => {
  /** C is receiving a full transfer from A. B also has the last entry, but does not know that it is committed. */
  function half(held: Parameters<ReplicaNet['settle']>[0]): ReplicaNet {
    const net = returningC()
    net.view(3, 'ABC', 'ABC')
    // The first chunk precedes the last entry, so that the entry travels apart from the chunks.
    net.pass(300, oneChunk())
    const { last } = net.replica('A').data!.log
    const isNews = ({ to, message }: Envelope): boolean =>
      to === 'B' && message.kind === 'append' && message.commit > last
    net.write('A', 'last', 'value')
    net.settle(envelope => of('chunk catchUp')(envelope) || isNews(envelope))
    expect(net.wire.filter(of('catchUp', 'A', 'C'))).toHaveLength(1)
    net.settle(envelope => held!(envelope) || isNews(envelope))
    expect(net.replica('A').data!.commit).toBe(last + 1)
    expect(net.replica('B').data!.commit).toBe(last)
    expect(net.replica('C').receiver.active).toBe(true)
    return net
  }

  /** B needs C to commit anything, and C counts only once its full transfer is complete. */
  function succeeds(net: ReplicaNet): void {
    net.crash('A')
    net.take(of('*', 'A'))
    net.view(4, 'BC', 'BCA')
    net.pass(60_000)
    expect(net.replica('B').leader?.phase).toBe('serving')
    expect(net.replica('C').data!.log.last).toBe(net.replica('B').data!.log.last)
  }

  test('which the receiver has already', () => {
    succeeds(half(oneChunk()))
  })

  test('which the receiver still lacks, although a received chunk may reflect it', () => {
    succeeds(half(of('catchUp', 'A', 'C')))
  })
})
