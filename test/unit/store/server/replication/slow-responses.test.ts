/**
 * Transfers and handovers finish even if responses take longer than the initial retry delay. With fixed delays, no
 * transfer ever finished in a process that ran a hundred nodes.
 *
 * Mutations caught: a timeout resends entries, or a lost entry is not resent.
 */
import { describe, expect } from 'vitest'
import { RetryTimer } from '../../../../../store/server/plane/retry-timer.ts'
import { type Envelope, of, OPTIONS, type ReplicaNet } from './replica-harness.ts'
import { formNet, test } from './routes.ts'

describe('RetryTimer', () => {
  test('waits twice the response time, but at least the minimum', () => {
    const trip = new RetryTimer(100, 32)
    expect(trip.delayMs).toBe(100)
    trip.answered(10)
    expect(trip.delayMs).toBe(100)
    trip.answered(400)
    expect(trip.delayMs).toBe(800)
  })

  test('halves with each quick response', () => {
    const trip = new RetryTimer(100, 32)
    trip.answered(400)
    const delays = [1, 2, 3, 4].map(() => {
      trip.answered(10)
      return trip.delayMs
    })
    expect(delays).toEqual([400, 200, 100, 100])
  })

  test('doubles with each timeout, up to a limit', () => {
    const trip = new RetryTimer(100, 8)
    const delays = [1, 2, 3, 4, 5].map(() => {
      trip.missed()
      return trip.delayMs
    })
    expect(delays).toEqual([200, 400, 800, 800, 800])
    trip.answered(1)
    trip.answered(5000)
    expect(trip.delayMs).toBe(800)
  })

  test('ignores a response that may belong to an earlier request (Karn and Partridge)', () => {
    const trip = new RetryTimer(100, 32)
    trip.missed()
    trip.missed()
    trip.answered(1)
    expect(trip.delayMs).toBe(400)
    trip.answered(1)
    expect(trip.delayMs).toBe(200)
  })
})

/** Advances time while messages of these kinds take `latencyMs`. Returns true as soon as `holds` does. */
function passSlowly(
  net: ReplicaNet,
  ms: number,
  kinds: string,
  latencyMs: number,
  step: () => void,
  holds: () => boolean
): boolean {
  let late: { readonly dueMs: number; readonly envelope: Envelope }[] = []
  for (const endMs = net.now + ms; net.now < endMs && !holds();) {
    step()
    net.pass(50, of(kinds))
    late.push(...net.take(of(kinds)).map(envelope => ({ dueMs: net.now + latencyMs, envelope })))
    net.deliver(late.filter(({ dueMs }) => dueMs <= net.now).map(({ envelope }) => envelope))
    late = late.filter(({ dueMs }) => dueMs > net.now)
  }
  return holds()
}

function formed(): ReplicaNet {
  const net = formNet()
  for (let i = 0; i < 30; i++) {
    net.write('A', `k${i}`, `v${i}`)
    net.settle()
  }
  net.pass(100)
  return net
}

const handedOver = (net: ReplicaNet) => (): boolean =>
  net.replica('A').group!.generation === 1 && net.replica('D').group?.generation === 1

describe('a large value', () => {
  test.each([
    ['by itself', 0],
    ['behind short ones', 3]
  ])('is not resent while it may still be in flight: %s', (_name, before) => {
    const net = formed()
    for (let index = 0; index < before; index++) net.write('A', `short ${index}`, 'v')
    net.write('A', 'long', 'v'.repeat(2 ** 20))
    /** Drops all sent messages, and counts their entries for B. */
    const lose = (): number =>
      net
        .take(of('append', 'A', 'B'))
        .reduce((sum, { message }) => sum + (message.kind === 'append' ? message.entries.length : 0), 0)
    const silence = (ms: number): number => {
      net.pass(ms, of('append'))
      return lose()
    }
    net.settle(of('append'))
    expect(lose()).toBe(before + 1)
    expect(silence(60_000)).toBe(0)
    // The next probe gets through, and shows the loss.
    net.pass(2000)
    expect(net.data('B')).toEqual(net.data('A'))
  })
})

describe('a slow machine', () => {
  test('a transfer finishes although each response takes seven times the initial delay', () => {
    const net = formed()
    net.view(2, 'ABCD', 'ABD')
    const done = (): boolean => handedOver(net)() && net.stats.includes('D done 1')
    expect(passSlowly(net, 60_000, 'transferAck', 7 * OPTIONS.retryMs, () => {}, done)).toBe(true)
    net.settle()
    expect(net.data('D')).toEqual(net.data('A'))
    expect(net.stats.filter(line => / done | duplicates /.test(line))).toEqual(['D done 1'])
  })

  test('a handover finishes under writes although acks take longer than the first pause', () => {
    const net = formed()
    net.view(2, 'ABCD', 'ABD')
    const write = (): void => {
      if (net.leader !== undefined) net.write(net.leader, 'busy', String(net.now))
    }
    expect(passSlowly(net, 60_000, 'transferAck appended', 3 * OPTIONS.pauseMsMax, write, handedOver(net))).toBe(true)
  })
})
