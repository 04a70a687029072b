/**
 * When a connection counts as stalled (stall-detector.ts), and when the transport checks for that (stall-clock.ts).
 *
 * Mutations caught: a suspended process blames its peers; an idle process wakes at every tick; checks do not become
 * more frequent after a ping.
 */
import { describe, expect, test } from 'vitest'
import type { Clock } from '../../../../../membership/environment/environment.ts'
import { StallClock } from '../../../../../membership/transport/websocket/stall-clock.ts'
import { PING_TICKS, StallDetector, STALL_TICKS } from '../../../../../membership/transport/websocket/stall-detector.ts'
import { Simulation } from '../../../../../store/testing/world/simulation.ts'

const TICK_MS = 250

describe('StallDetector', () => {
  /** Checks a detector as a transport does. Returns the pings and stalls, with their times. */
  function runChecks(
    detector: StallDetector,
    fromTicks: number,
    toTicks: number,
    hasUnacked: boolean,
    pingsWhenIdle = false
  ): (readonly [number, string])[] {
    const results: (readonly [number, string])[] = []
    for (
      let now = fromTicks;
      now <= toTicks;
      now += Math.max(0.01, detector.ticksUntilCheck(now, hasUnacked, pingsWhenIdle))
    ) {
      const state = detector.check(now, hasUnacked, pingsWhenIdle)
      if (state === 'ping' || state === 'stalled') results.push([Math.round(now), state])
    }
    return results
  }

  test('pings and reports a stall on time, even if it is checked as rarely as allowed', () => {
    const detector = new StallDetector(0)
    detector.progress(100)
    expect(runChecks(detector, 102, 108, true)).toEqual([
      [100 + PING_TICKS, 'ping'],
      [100 + STALL_TICKS, 'stalled']
    ])
  })

  test('does not ping while acks arrive, or while nothing is unacknowledged', () => {
    const detector = new StallDetector(0)
    for (let now = 0; now < 100; now += 4) {
      detector.acked(now)
      expect(runChecks(detector, now, now + 4, true)).toEqual([])
    }
    expect(runChecks(detector, 100, 1000, false)).toEqual([])
  })

  test('pings an idle connection of a client, which the peer cannot dial', () => {
    const detector = new StallDetector(0)
    detector.received(10)
    expect(runChecks(detector, 10, 39, false, true)).toEqual([
      [30, 'ping'],
      [38, 'stalled'],
      [39, 'stalled']
    ])
  })

  test('doubles its timeout for a minute after a socket switch', () => {
    const detector = new StallDetector(0)
    detector.moved(0)
    expect(runChecks(detector, 0, 2 * STALL_TICKS, true)).toEqual([
      [PING_TICKS, 'ping'],
      [2 * STALL_TICKS, 'stalled']
    ])
    detector.acked(300)
    expect(runChecks(detector, 300, 300 + STALL_TICKS, true)).toEqual([
      [300 + PING_TICKS, 'ping'],
      [300 + STALL_TICKS, 'stalled']
    ])
  })
})

describe('StallClock', () => {
  function started(ticksUntilCheck: number): {
    readonly simulation: Simulation
    readonly clock: StallClock
    readonly checks: number[]
  } {
    const simulation = new Simulation({ seed: 1 })
    const checks: number[] = []
    const clock = new StallClock(simulation.clock, TICK_MS)
    clock.start(() => {
      checks.push(clock.now)
      return ticksUntilCheck
    })
    return { simulation, clock, checks }
  }

  test('checks as late as allowed, and advances between checks', async () => {
    const { simulation, clock, checks } = started(4)
    await simulation.runFor(11 * TICK_MS)
    expect(checks).toEqual([1, 5, 9])
    expect(clock.now).toBeCloseTo(11)
    clock.stop()
    await simulation.runFor(100 * TICK_MS)
    expect(checks).toHaveLength(3)
  })

  test('stands still while the process is suspended, so that unread acks cause no stall', () => {
    let now = 0
    let fire: () => void = () => {}
    const setTimer: Clock['setTimer'] = (_delayMs, callback) => {
      fire = callback
      return () => {}
    }
    const clock = new StallClock({ now: () => now, wallNow: () => 0, setTimer }, TICK_MS)
    clock.start(() => 2)
    now = 3 * TICK_MS
    expect(clock.now).toBe(1)
    fire()
    now += 100 * TICK_MS
    expect(clock.now).toBe(3)
    fire()
    expect(clock.now).toBe(3)
  })
})
