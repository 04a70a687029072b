/** Coarse timers are recognized, and load is not taken for them. */
import { describe, expect, test } from 'vitest'
import { LocalClock } from '../../../../membership/detection/local-clock.ts'
import { type Clock, latenessBeyondResolution, SeededRandom } from '../../../../membership/environment/index.ts'
import { ResolutionMeter, timerResolutionMs } from '../../../../membership/environment/timer-resolution.ts'

/** Returns how long a timer takes, and how much of that the event loop is busy. */
type System = (delayMs: number) => { tookMs: number; busyMs?: number }

function setUp() {
  let [now, busyMs] = [0, 0]
  const pending = new Set<{ delayMs: number; callback: () => void }>()
  const clock: Clock = {
    now: () => now,
    wallNow: () => now,
    busyMs: () => busyMs,
    setTimer(delayMs, callback) {
      const timer = { delayMs, callback }
      pending.add(timer)
      return () => void pending.delete(timer)
    }
  }
  const meter = new ResolutionMeter(clock)
  /** Reports a late timer every second for a minute, and returns the number of timers that the meter has used. */
  const run = (system: System, lateMs = 7): number => {
    let timers = 0
    for (const end = now + 60_000; now < end; now += 1000) {
      meter.fired(lateMs)
      for (const timer of pending) {
        pending.delete(timer)
        const wait = system(timer.delayMs)
        now += wait.tookMs
        busyMs += wait.busyMs ?? 0
        timers++
        timer.callback()
      }
    }
    return timers
  }
  return { clock, meter, pending, run }
}

const exact: System = delayMs => ({ tookMs: delayMs + 0.5 })

describe.each([1, 2, 3, 4, 5, 6, 7, 8])('seed %i', seed => {
  const random = new SeededRandom(seed)
  const tickMs = 9 + 9 * random.next()

  test('finds the tick of the system, although messages interrupt it, and notices when it is gone', () => {
    const { clock, run } = setUp()
    run(delayMs => ({ tookMs: random.next() < 0.3 ? delayMs + 4 * random.next() : tickMs + random.next() }))
    expect(timerResolutionMs(clock)).toBeCloseTo(tickMs + 0.5, 0)
    expect(latenessBeyondResolution(clock, tickMs)).toBe(0)
    expect(latenessBeyondResolution(clock, tickMs + 30)).toBeGreaterThan(29)
    run(exact, 1)
    expect(timerResolutionMs(clock)).toBe(0)
  })

  test.each<[string, System]>([
    ['an event loop with turns of equal length', () => ({ tookMs: tickMs, busyMs: tickMs - 1 })],
    ['a constant delay', delayMs => ({ tookMs: delayMs + tickMs - 3 })],
    ['a CPU quota', () => ({ tookMs: 100 })]
  ])('does not excuse %s', (_name, system) => {
    const { clock, run } = setUp()
    expect(run(system)).toBeGreaterThan(0)
    expect(latenessBeyondResolution(clock, 7)).toBe(7)
  })
})

test('sets no timer while timers are punctual, or once it has stopped', () => {
  const { meter, pending, run } = setUp()
  expect(run(exact, 1)).toBe(0)
  meter.fired(7)
  expect(pending.size).toBe(1)
  meter.stop()
  expect(pending.size).toBe(0)
})

test("a member's clock excludes a stall, but not the wait for a tick", () => {
  const clock = new LocalClock()
  clock.read(0, 16)
  expect(clock.read(clock.expect(100) + 15, 16)).toBe(115)
  expect(clock.read(clock.expect(200) + 40, 16)).toBe(200)
})
