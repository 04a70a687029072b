import { expect, test } from 'vitest'
import { Alarm } from '../../../../../../../store/server/replication/leader/transactions/alarm.ts'
import { EffectQueue } from '../../../../../../../store/server/replication/protocol/effects.ts'

function setUp(...deadlines: number[]) {
  const [state, out] = [{ now: 0 }, new EffectQueue()]
  const alarm = new Alarm(state, out, () => Math.min(...deadlines))
  for (const at of deadlines) alarm.set(at)
  const wakes = () => out.take().filter(effect => effect.kind === 'wake')
  const rings = () => {
    let hasRung = false
    alarm.tick(() => (hasRung = true))
    return hasRung
  }
  return { state, deadlines, wakes, rings }
}

test('an alarm asks for one wake per deadline, however many ticks come before it', () => {
  const { state, wakes, rings } = setUp(500, 900)
  for (; state.now < 500; state.now += 10) expect(rings()).toBe(false)
  expect(wakes()).toMatchObject([{ inMs: 501 }])
  expect([rings(), rings()]).toEqual([true, false])
})

test('a deadline that the module has left open is looked at again', () => {
  const { state, wakes, rings } = setUp(500)
  wakes()
  state.now = 501
  expect([rings(), wakes()]).toMatchObject([true, [{ inMs: 101 }]])
})

test('a wake causes a tick only once a remaining deadline has passed', () => {
  const { state, deadlines, wakes, rings } = setUp(500, 900)
  const { snooze } = wakes()[0]!
  deadlines.shift()
  expect([snooze!(501), snooze!(901)]).toEqual([400, 0])
  state.now = 901
  expect(rings()).toBe(true)
})

test('a wake ends if no deadline remains, or if an earlier one has replaced it', () => {
  const { deadlines, wakes } = setUp(900, 500)
  const [replaced, current] = wakes()
  expect(replaced!.snooze!(901)).toBe(Infinity)
  deadlines.length = 0
  expect(current!.snooze!(501)).toBe(Infinity)
})
