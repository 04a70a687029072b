/** The packets that precede a node's first view are kept, within limits. */
import { expect, test } from 'vitest'
import type { Remote } from '../../../../../membership/environment/environment.ts'
import { EARLY_LIMITS, EarlyPackets } from '../../../../../store/server/peers/early-packets.ts'

function kept(messages: readonly unknown[]): unknown[] {
  const early = new EarlyPackets()
  for (const message of messages) early.add(message, {} as Remote)
  const taken = early.take().map(([message]) => message)
  expect(early.take()).toEqual([])
  return taken
}

test('the first packets are kept in order', () => {
  const messages = Array.from({ length: EARLY_LIMITS.packets + 1 }, (_, index) => ({ index }))
  expect(kept(messages)).toEqual(messages.slice(0, -1))
})

test('their total size is bounded', () => {
  const large = 'x'.repeat(0.4 * EARLY_LIMITS.bytes)
  expect(kept([large, large, large, 'small'])).toHaveLength(2)
})
