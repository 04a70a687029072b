import { expect, test } from 'vitest'
import { Alarm } from '../../../../../../../store/server/replication/leader/transactions/alarm.ts'
import { EffectQueue } from '../../../../../../../store/server/replication/protocol/effects.ts'

test('an alarm asks for one wake per deadline, however many ticks come before it', () => {
  const [state, out] = [{ now: 0 }, new EffectQueue()]
  const alarm = new Alarm(state, out)
  for (const at of [500, 900]) alarm.set(at)
  for (; state.now < 500; state.now += 10) expect(alarm.rings()).toBe(false)
  expect(out.take()).toEqual([{ kind: 'wake', inMs: 501 }])
  expect([alarm.rings(), alarm.rings()]).toEqual([true, false])
})
