/**
 * The production environment and the seeded generator.
 *
 * Mutations caught: a timer with slack fires before it is due, fires twice, or is never coalesced.
 */
import { describe, expect, test, vi } from 'vitest'
import { isLoopback, listAddresses } from '../../../../membership/environment/address.ts'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { createJsonLog, createSystemClock, createSystemRandom } from '../../../../membership/environment/system.ts'

describe('SeededRandom', () => {
  test('gives equal numbers for equal seeds, and different numbers for other seeds and forks', () => {
    const draw = (random: SeededRandom): number[] => Array.from({ length: 20 }, () => random.next())
    expect(draw(new SeededRandom(5))).toEqual(draw(new SeededRandom(5)))
    expect(draw(new SeededRandom(5))).not.toEqual(draw(new SeededRandom(6)))
    expect(draw(new SeededRandom(5))).not.toEqual(draw(new SeededRandom(5 + 2 ** 32)))
    expect(draw(new SeededRandom(5).fork('a'))).not.toEqual(draw(new SeededRandom(5).fork('b')))
  })

  test('creates forks that do not depend on earlier draws', () => {
    const [a, b] = [new SeededRandom(5), new SeededRandom(5)]
    a.next()
    expect(a.fork('x').id()).toBe(b.fork('x').id())
  })

  test('is uniform: chi-squared over 64 cells of 64,000 draws stays below its 99.9 % quantile', () => {
    for (const seed of [0, 1, 2, 12345]) {
      const random = new SeededRandom(seed)
      const cells = new Array<number>(64).fill(0)
      for (let draw = 0; draw < 64_000; draw++) cells[random.below(64)]!++
      expect(cells.reduce((sum, count) => sum + (count - 1000) ** 2 / 1000, 0)).toBeLessThan(103.4)
    }
  })

  test('creates unique IDs of 32 hexadecimal digits, as the system generator does', () => {
    for (const random of [new SeededRandom(1), createSystemRandom()]) {
      const ids = new Set(Array.from({ length: 2000 }, () => random.id()))
      expect(ids.size).toBe(2000)
      for (const id of ids) expect(id).toMatch(/^[0-9a-f]{32}$/)
    }
  })
})

describe('the system environment', () => {
  test('never fires a timer early, or after it is cancelled', async () => {
    const clock = createSystemClock()
    let cancelledFired = false
    const cancel = clock.setTimer(1, () => {
      cancelledFired = true
    })
    cancel()
    cancel()
    for (const delayMs of [0, 0.5, 1, 1.9, 7.3]) {
      const startMs = clock.now()
      const firedMs = await new Promise<number>(resolve => {
        clock.setTimer(delayMs, () => resolve(clock.now()))
      })
      expect(firedMs - startMs).toBeGreaterThanOrEqual(delayMs)
    }
    expect(cancelledFired).toBe(false)
  })

  test('fires a due timer with slack together with another timer, or else when its slack ends', () => {
    vi.useFakeTimers()
    try {
      const clock = createSystemClock()
      const fired: string[] = []
      const startMs = clock.now()
      const record = (name: string) => () => {
        fired.push(`${name} ${Math.floor(clock.now() - startMs)}`)
      }
      clock.setTimer(10, record('slack'), 10_000)
      clock.setTimer(5, record('early'))
      clock.setTimer(30, record('exact'))
      clock.setTimer(40, record('alone'), 15)
      clock.setTimer(10, record('cancelled'), 10_000)()
      vi.advanceTimersByTime(20_000)
      // Delays of 10 ms or more get an extra millisecond.
      expect(fired).toEqual(['early 5', 'exact 31', 'slack 31', 'alone 56'])
    } finally {
      vi.useRealTimers()
    }
  })

  test('does not fire at once for a delay above the maximum of Node.js', async () => {
    const clock = createSystemClock()
    let fired = false
    const cancel = clock.setTimer(2 ** 40, () => {
      fired = true
    })
    await new Promise<void>(resolve => {
      clock.setTimer(20, resolve)
    })
    cancel()
    expect(fired).toBe(false)
  })

  test('logs one JSON object per line, filters by level, and tolerates any field', () => {
    const lines: string[] = []
    const log = createJsonLog({
      level: 'warn',
      write: line => {
        lines.push(line)
      },
      fields: { node: 'a:1' }
    })
    log.info({}, 'dropped')
    log.warn({ error: new TypeError('bad', { cause: 'worse' }), count: 2n }, 'text')
    const cycle: Record<string, unknown> = {}
    cycle.self = cycle
    log.error(cycle, 'cycle')
    const [first, second] = lines.map(line => JSON.parse(line) as Record<string, unknown>)
    expect(lines).toHaveLength(2)
    expect(first).toMatchObject({
      level: 'warn',
      message: 'text',
      node: 'a:1',
      count: '2',
      error: { name: 'TypeError', message: 'bad', cause: 'worse' }
    })
    expect(second).toMatchObject({ level: 'error', message: 'cycle' })
  })
})

test('listAddresses prints eight addresses and counts the rest', () => {
  const addresses = Array.from({ length: 9 }, (_, index) => `a:${index + 1}`)
  const eight = 'a:1, a:2, a:3, a:4, a:5, a:6, a:7, a:8'
  expect(listAddresses(addresses)).toBe(`${eight} and 1 more`)
  expect(listAddresses(addresses.slice(0, 8))).toBe(eight)
  expect(listAddresses(['a:1'], 5)).toBe('a:1 and 4 more')
})

test('isLoopback ignores a zone, and does not mistake a name for an IP address', () => {
  const loopback = ['127.0.0.1', '127.1', '::ffff:127.0.0.1', '::1', '::1%lo', 'LOCALHOST']
  expect([...loopback, '127.example.com', '::10', 'fe80::1%lo'].filter(isLoopback)).toEqual(loopback)
})
