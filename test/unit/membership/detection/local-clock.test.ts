/** The clock that excludes this process's own stalls (rule M10). */
import { describe, expect, test } from 'vitest'
import { LocalClock } from '../../../../membership/detection/local-clock.ts'

describe('M10: lateness of the local loop stretches timeouts, at most eightfold', () => {
  test('follows real time while timers are punctual', () => {
    const clock = new LocalClock()
    clock.read(1000)
    expect(clock.expect(1500)).toBe(1500)
    expect(clock.read(1500)).toBe(1500)
    expect(clock.read(1502)).toBe(1502)
  })

  test('does not count idle time as lateness', () => {
    const clock = new LocalClock()
    clock.read(1000)
    clock.expect(Infinity)
    expect(clock.read(60_000)).toBe(60_000)
  })

  test('excludes the time by which a timer is late', () => {
    const clock = new LocalClock()
    clock.read(1000)
    clock.expect(1500)
    expect(clock.read(2500)).toBe(1500)
    expect(clock.expect(2000)).toBe(3000)
    expect(clock.read(3000)).toBe(2000)
  })

  test('converts each reading back to real time, whatever stalls came before or after it', () => {
    const clock = new LocalClock()
    const readings = [1000, 1100, 2500, 2600, 9000, 9001, 20_000].map(realMs => {
      const localMs = clock.read(realMs)
      clock.expect(localMs + 100)
      return { realMs, localMs }
    })
    expect(clock.lostMs).toBeGreaterThan(10_000)
    for (const { realMs, localMs } of readings) expect(clock.realTimeOf(localMs)).toBeCloseTo(realMs)
  })

  test('runs at no less than an eighth of real time', () => {
    const clock = new LocalClock()
    clock.read(0)
    clock.expect(0)
    let last = 0
    for (let real = 100; real <= 8000; real += 100) {
      const local = clock.read(real)
      clock.expect(local)
      expect(local - last).toBeGreaterThanOrEqual(100 / 8 - 1e-9)
      last = local
    }
    expect(last).toBeCloseTo(1000, 5)
  })

  test('counts messages that arrive before an overdue timer as late', () => {
    const clock = new LocalClock()
    clock.read(0)
    clock.expect(100)
    expect(clock.read(1000)).toBeCloseTo(125, 5)
    expect(clock.read(1100)).toBeCloseTo(137.5, 5)
  })
})
