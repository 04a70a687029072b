/** Timeouts that exclude the pauses of their process. */
import { describe, expect, test, vi } from 'vitest'
import { type Clock, IoTimer, SeededRandom, setIoTimeout } from '../../../../membership/environment/index.ts'
import { Simulation } from '../../../../store/testing/world/simulation.ts'
import { seedsToRun } from '../../../effort.ts'

/** A clock whose timers the test runs. */
function manualClock() {
  let now = 0
  const timers = new Map<() => void, number>()
  const clock: Pick<Clock, 'now' | 'setTimer'> = {
    now: () => now,
    setTimer(delayMs, callback) {
      const fire = (): void => callback()
      timers.set(fire, now + delayMs)
      return () => void timers.delete(fire)
    }
  }
  /** Simulates an event loop turn that starts at this time, and runs the timers that are due. */
  const turn = (atMs: number): void => {
    now = atMs
    for (const [fire, dueMs] of [...timers]) if (dueMs <= now && timers.delete(fire)) fire()
  }
  return { clock, timers, turn }
}

describe('setIoTimeout', () => {
  test('fires on time if the process is not busy', () => {
    const { clock, turn } = manualClock()
    let overAtMs: number | undefined
    let now = 0
    setIoTimeout(clock, 1000, () => {
      overAtMs = now
    })
    for (; now < 2000; now += 5) turn(now)
    expect(overAtMs).toBe(1000)
  })

  test('leaves several event loop turns for reading sockets, however long they take', () => {
    const { clock, turn } = manualClock()
    const over = vi.fn()
    setIoTimeout(clock, 1000, over)
    let turns = 0
    while (over.mock.calls.length === 0) turn(++turns * 5000)
    expect(turns).toBe(8)
  })

  test('never fires after it is cancelled', () => {
    const { clock, timers, turn } = manualClock()
    const over = vi.fn()
    const cancel = setIoTimeout(clock, 1000, over)
    turn(250)
    cancel()
    expect(timers.size).toBe(0)
    for (let atMs = 500; atMs < 3000; atMs += 250) turn(atMs)
    expect(over).not.toHaveBeenCalled()
  })
})

describe('IoTimer', () => {
  test('fires once, at the earliest time that it was set for, and counts coarse timers as no pause', () => {
    const { clock, timers, turn } = manualClock()
    const firedAt: number[] = []
    const timer = new IoTimer(clock, now => firedAt.push(now))
    for (const dueAt of [9000, 4000, 6000, Infinity]) timer.fireBy(dueAt)
    for (let atMs = 0; atMs < 10_000; atMs += 16) turn(atMs)
    expect([firedAt, timer.pausedMs(0), timers.size]).toEqual([[4000], 0, 0])
  })

  test('leaves one turn for reading sockets after a pause, and can be cancelled in it', () => {
    const { clock, timers, turn } = manualClock()
    const due = vi.fn()
    const timer = new IoTimer(clock, due)
    timer.fireBy(100)
    turn(3000)
    expect(due).not.toHaveBeenCalled()
    turn(6000)
    expect(due.mock.calls).toEqual([[6000]])
    timer.fireBy(6100)
    turn(9000)
    timer.cancel()
    expect(timers.size).toBe(0)
  })

  test('lets time pass in a process that is always late', () => {
    const { clock, turn } = manualClock()
    const timer: IoTimer = new IoTimer(clock, now => timer.fireBy(now + 1))
    timer.fireBy(1)
    let turns = 0
    while (timer.elapsedMs(0) < 1000 && turns < 100) turn(++turns * 5000)
    expect(turns).toBe(4)
  })

  test('wakes an idle process only a few times in a long wait', () => {
    const { clock, timers, turn } = manualClock()
    new IoTimer(clock, () => {}).fireBy(60_000)
    let turns = 0
    for (; timers.size > 0; turns++) turn(Math.min(...timers.values()))
    expect(turns).toBeLessThan(10)
  })

  test.each(seedsToRun(20))('counts all running time, and at most a step of each pause, seed %i', async seed => {
    const random = new SeededRandom(seed)
    const simulation = new Simulation({ seed, synchronous: true })
    const host = simulation.host('a:1')
    const { clock } = host.environment
    const timer: IoTimer = new IoTimer(clock, now => timer.fireBy(now + random.below(500)))
    const marks: { at: number; ranMs: number; pauses: number }[] = []
    timer.fireBy(clock.now())
    for (let round = 0; round < 30; round++) {
      marks.push({ at: clock.now(), ranMs: 0, pauses: 0 })
      const runMs = random.below(1500)
      await simulation.runFor(runMs)
      host.pause()
      await simulation.runFor(random.below(random.pick([100, 1000, 20_000])))
      host.resume()
      // Another overdue timer may move this one before it has fired.
      if (random.chance(0.3)) timer.fireBy(clock.now())
      for (const mark of marks) {
        const elapsedMs = timer.elapsedMs(mark.at)
        expect(elapsedMs).toBeGreaterThan((mark.ranMs += runMs) - 0.01)
        expect(elapsedMs).toBeLessThan(mark.ranMs + 300 * ++mark.pauses)
      }
    }
  })
})
