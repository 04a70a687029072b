/**
 * The grace period before re-replication: which transfers wait, and what a store that returns in time costs.
 * test/sim/store/rebalance/grace.test.ts covers whole clusters.
 *
 * Mutations caught: there is no grace period; a handover ignores it; the latest absence counts instead of the first; it
 * applies although one more failure would stop the partition; it stops transfers in progress.
 */
import { describe, expect } from 'vitest'
import type { ReplicaNet } from '../replica-harness.ts'
import { formNet, test } from '../routes.ts'

const GRACE_MS = 10_000

function formed(genesis: string, options = {}): ReplicaNet {
  const net = formNet(genesis, { rereplicateAfterMs: GRACE_MS, ...options })
  for (let i = 0; i < 8; i++) {
    net.write('A', `k${i}`, String(i))
    net.settle()
  }
  net.pass(500)
  return net
}

const generation = (net: ReplicaNet, store: string): number => net.replica(store).group!.generation
const receivers = (net: ReplicaNet): string[] => [
  ...new Set(net.sent.filter(({ message }) => message.kind === 'transferStart').map(({ to }) => to))
]

describe('an absent member', () => {
  test('is replaced only after the grace period, but loses leadership immediately', () => {
    const net = formed('ABC')
    net.crash('A')
    net.view(2, 'BCD', 'BCD')
    net.settle()
    const ticket = net.write('B', 'x', '1')
    net.settle()
    expect(net.answer(ticket)).toMatch(/^written/)
    net.pass(GRACE_MS - 100)
    expect(receivers(net)).toEqual([])
    expect(generation(net, 'B')).toBe(0)
    net.pass(2000)
    expect(generation(net, 'B')).toBe(1)
    expect(net.data('D')).toEqual(net.data('B'))
  })

  test('needs only its missed entries if it returns in time', () => {
    const net = formed('ABC')
    net.crash('C')
    net.view(2, 'ABD', 'ABD')
    net.settle()
    net.write('A', 'x', 'meanwhile')
    net.settle()
    net.pass(GRACE_MS / 2)
    net.restart('C')
    net.view(3, 'ABCD', 'ABC')
    net.pass(3000)
    expect(net.data('C')).toMatchObject({ x: 'meanwhile' })
    expect(net.leader).toBe('A')
    expect(net.stats.filter(line => /snapshots|bytes/.test(line))).toEqual([])
    expect(net.stats.filter(line => line.startsWith('C done'))).toEqual(['C done 1'])
    expect(net.stats.filter(line => line.startsWith('C delta'))).toHaveLength(1)
    expect(net.stats.filter(line => line.startsWith('D '))).toEqual(['D planned 1', 'D superseded 1'])
  })

  test('does not get a longer grace period from later configurations', () => {
    const net = formed('ABC')
    net.crash('C')
    for (let epoch = 2; epoch < 12; epoch++) {
      net.view(epoch, epoch % 2 === 0 ? 'ABDE' : 'ABD', 'ABD', 'ABDE')
      net.pass(GRACE_MS / 5)
    }
    expect(generation(net, 'A')).toBe(1)
    expect(net.data('D')).toEqual(net.data('A'))
  })

  test('does not get a longer grace period from a second absence or a new leader', () => {
    const net = formed('ABCDEFG')
    net.crash('G')
    net.view(2, 'ABCDEFH', 'ABCDEFH')
    net.pass(GRACE_MS / 2)
    net.crash('A')
    // The second store keeps its slot, because no other store is available.
    net.view(3, 'BCDEFH', 'BCDEFHA')
    net.settle()
    expect(net.leader).toBe('B')
    expect(receivers(net)).toEqual([])
    net.pass(GRACE_MS / 2 + 1000)
    expect(receivers(net)).toEqual(['H'])
    expect(net.data('H')).toEqual(net.data('B'))
  })

  test('is not waited for when another loss would stop the partition', () => {
    const net = formed('ABCDE')
    net.crash('D')
    net.crash('E')
    net.view(2, 'ABCFG', 'ABCFG')
    net.pass(2000)
    expect(generation(net, 'A')).toBe(1)
    expect(net.data('G')).toEqual(net.data('A'))
  })

  test('does not stop a transfer in progress', () => {
    const net = formed('ABC')
    net.view(2, 'ABCD', 'ABD')
    net.settle(({ message }) => message.kind === 'chunk')
    net.crash('C')
    net.view(3, 'ABD', 'ABD')
    net.pass(2000)
    expect(generation(net, 'A')).toBe(1)
    expect(net.data('D')).toEqual(net.data('A'))
  })

  test('does not stop a transfer in progress, even if it was the leader', () => {
    const net = formed('ABC')
    net.view(2, 'ABCD', 'ABD')
    net.settle(({ message }) => message.kind === 'chunk')
    net.crash('A')
    net.view(3, 'BCD', 'BDC')
    net.pass(3000)
    expect(net.leader).toBe('B')
    expect(net.data('D')).toEqual(net.data('B'))
  })

  test('is not waited for if it left long ago', () => {
    const net = formed('ABC')
    net.crash('C')
    net.view(2, 'AB', 'ABC')
    net.pass(GRACE_MS)
    net.view(3, 'ABD', 'ABD')
    net.pass(2000)
    expect(net.data('D')).toEqual(net.data('A'))
  })
})

test('a store that is drained is not waited for', () => {
  const net = formed('ABC')
  net.view(2, 'ABCD', 'ABD')
  net.pass(2000)
  expect(generation(net, 'A')).toBe(1)
  expect(net.data('D')).toEqual(net.data('A'))
})
