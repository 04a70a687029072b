/** Rule Q19: the spans of time whose occurrences have had their jobs. */
import { expect, test } from 'vitest'
import type { Span } from '../../../../../../store/protocol/queue/queue-schedules.ts'
import { Occurrences } from '../../../../../../store/server/commands/queue/occurrences.ts'
import { nextOpen, withDone } from '../../../../../../store/server/commands/queue/schedule-time.ts'

const MINUTE_MS = 60_000

test('the times that a corrected clock returns to stay open, even after many longer outages', () => {
  const occurrences = new Occurrences('* * * * *', 'UTC')
  const [outages, ahead, corrected] = [[100, 200, 300, 400, 500, 600, 700, 800], 830, 810]
  let done: Span[] = []
  for (const minute of [...outages, ahead, corrected]) done = withDone(occurrences, done, minute * MINUTE_MS)
  expect(nextOpen(occurrences, done, corrected * MINUTE_MS)).toBe((corrected + 1) * MINUTE_MS)
  expect(done).toHaveLength(8)
})
