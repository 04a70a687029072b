/**
 * What the HTTP side remembers of view changes: how long they took, by the way in which this process learned of them.
 */
import { expect, test } from 'vitest'
import type { ViewChange } from '../../../../../membership/index.ts'
import { ViewChangeLog } from '../../../../../store/http/reports/view-change-log.ts'

const change = (epoch: number, reason: object): ViewChange<unknown> =>
  ({
    configuration: { epoch, members: [] },
    previous: { epoch: epoch - 1, members: [] },
    joined: [],
    removed: [],
    updated: [],
    reason: { epoch, alerts: [], voters: [], decidedAtMs: 1000, ...reason }
  }) as unknown as ViewChange<unknown>

test('times go from the first report to the decision; a change without a local report has none', () => {
  const log = new ViewChangeLog()
  log.add(1, change(2, { learned: 'decided', fast: true, firstAlertAtMs: 900 }))
  log.add(2, change(3, { learned: 'decided', fast: true, firstAlertAtMs: 700 }))
  log.add(3, change(4, { learned: 'decided', fast: false, firstAlertAtMs: 0 }))
  log.add(4, change(5, { learned: 'fetched', fast: true, firstAlertAtMs: 950 }))
  log.add(5, change(6, { learned: 'joined', fast: undefined, firstAlertAtMs: undefined }))
  expect(log.durations).toMatchObject({
    fast: { count: 2, totalMs: 400 },
    recovery: { count: 1, totalMs: 1000 },
    fetched: { count: 1, totalMs: 50 }
  })
  expect(log.entries.map(({ tookMs }) => tookMs)).toEqual([undefined, 50, 1000, 300, 100])
})
