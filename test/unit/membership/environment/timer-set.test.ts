import { describe, expect, it } from 'vitest'
import { TimerSet } from '../../../../membership/environment/index.ts'
import { ManualClock } from '../../store/client/fixture.ts'

function setUp() {
  const clock = new ManualClock()
  const calls: string[] = []
  return { clock, calls, timers: new TimerSet(clock), call: (name: string) => () => void calls.push(name) }
}

describe('TimerSet', () => {
  it('fires the timers that were not cancelled', async () => {
    const { clock, calls, timers, call } = setUp()
    timers.set(20, call('late'))
    timers.set(10, call('early'))
    timers.set(15, call('cancelled'))()
    await clock.advance(20)
    expect(calls).toEqual(['early', 'late'])
  })

  it('meets a deadline once, early or on time', async () => {
    const { clock, calls, timers, call } = setUp()
    const finishes = [timers.setDeadline(10, call('early')), timers.setDeadline(10, call('on time'))]
    finishes[0]!()
    expect(calls).toEqual(['early'])
    await clock.advance(10)
    for (const finish of finishes) finish()
    expect(calls).toEqual(['early', 'on time'])
  })

  it('cancels timers and deadlines together', () => {
    const { clock, calls, timers, call } = setUp()
    timers.set(10, call('timer'))
    const finish = timers.setDeadline(10, call('deadline'))
    timers.cancelAll()
    finish()
    expect([calls, clock.timers]).toEqual([[], 0])
  })
})
