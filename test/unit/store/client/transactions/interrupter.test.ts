/** The functions of transactions share one timer, and each is still interrupted at its own time. */
import { expect, test } from 'vitest'
import { Interrupter, type Interruptible } from '../../../../../store/client/transactions/interrupter.ts'
import { ManualClock } from '../fixture.ts'

test('interrupts each running function once, at its time or when the client closes', async () => {
  const [clock, closing] = [new ManualClock(), new AbortController()]
  const interrupter = new Interrupter(clock, closing.signal)
  const start = clock.now()
  const interrupted: [dueMs: number, atMs: number][] = []
  const entries = [300, 100, 50, 200, 900].map((dueMs): Interruptible => {
    const interrupt = (): void => void interrupted.push([dueMs, clock.now() - start])
    return { dueAt: start + dueMs, interrupt, index: -1 }
  })
  for (const entry of entries) interrupter.add(entry)
  interrupter.delete(entries[2]!)
  expect(clock.timers).toBe(1)
  await clock.advance(400)
  closing.abort()
  expect(interrupted).toEqual([...[100, 200, 300].map(ms => [ms, ms]), [900, 400]])
  expect(clock.timers).toBe(0)
})
