import { expect, test } from 'vitest'
import type { Clock } from '../../../../membership/environment/index.ts'
import { CallPacer } from '../../../../store/service/call-pacer.ts'

test('a burst of slow calls starts in order over several turns, unless the service is crowded', () => {
  let [now, isCrowded, endTurn] = [0, false, (): void => {}]
  const clock = { now: () => now, afterTurn: callback => void (endTurn = callback) } as Clock
  const pacer = new CallPacer(clock, () => isCrowded)
  let started = ''
  for (const name of 'abcdefg') {
    const start = (): void => {
      started += name
      now += 15
    }
    if (pacer.mayStart()) start()
    else void pacer.wait(start)
  }
  expect(started).toBe('ab')
  endTurn()
  expect(started).toBe('abcd')
  isCrowded = true
  pacer.advance()
  expect(started).toBe('abcdefg')
})
