/**
 * A process measures its slowdown from its ticks, and retry timers scale with it.
 *
 * Mutations caught: the factor is unbounded, never decays, or is ignored by the retry timer.
 */
import { expect, test } from 'vitest'
import { SlowdownMeter } from '../../../../../store/server/liveness/evidence/slowdown.ts'
import { RetryTimer } from '../../../../../store/server/plane/retry-timer.ts'

test('punctual ticks mean no slowdown', () => {
  const pace = new SlowdownMeter(0, 100)
  for (let tick = 1; tick <= 10; tick++) {
    pace.tick(100 * tick)
    expect(pace.factor).toBe(1)
  }
})

test('a late tick counts immediately, is capped, and decays within ten punctual ticks', () => {
  const pace = new SlowdownMeter(0, 100)
  pace.tick(400)
  expect(pace.factor).toBe(4)
  for (let tick = 1; tick <= 10; tick++) {
    const before = pace.factor
    pace.tick(400 + 100 * tick)
    expect(pace.factor).toBeLessThanOrEqual(before)
  }
  expect(pace.factor).toBe(1)
  pace.tick(1e9)
  expect(pace.factor).toBe(8)
})

test('the retry delay is multiplied by the current slowdown', () => {
  const pace = new SlowdownMeter(0, 100)
  const retryTimer = new RetryTimer(300, 4, pace)
  expect(retryTimer.delayMs).toBe(300)
  pace.tick(300)
  expect(retryTimer.delayMs).toBe(900)
  retryTimer.missed()
  expect(retryTimer.delayMs).toBe(1800)
  retryTimer.reset()
  expect(retryTimer.delayMs).toBe(900)
})
