/** Rule M21: without gossip, a voter passes on the reports of others once a removal is overdue. */
import { expect, test } from 'vitest'
import { Alerting } from '../../../../membership/cut-detection/alerting.ts'
import type { MemberId } from '../../../../membership/model/configuration.ts'
import { LAN } from '../../../../membership/model/options.ts'
import { View } from '../../../../membership/model/view.ts'
import { createReport } from '../../../../membership/protocol/alerts.ts'
import { Counters } from '../../../../membership/protocol/counters.ts'
import { makeConfiguration } from '../../../../store/testing/plugins/members.ts'

test('M21: reports that have lapsed are not passed on, because a member that missed them would count them', () => {
  const configuration = makeConfiguration(7)
  const view = new View(configuration, configuration.members[0]!, LAN.ringCount)
  const id = (index: number): MemberId => configuration.members[index]!.id
  const subjects = new Set<MemberId | undefined>()
  const alerting = new Alerting(LAN, new Counters(), {
    propose: () => {},
    isCutOff: () => false,
    hearing: () => 'well',
    canRemove: () => true,
    settled: () => {},
    verifyJoiner: () => {},
    probe: () => {},
    resetDetector: () => {},
    contradicted: () => {}
  })
  alerting.enter(view, {
    originate: (_, message) => {
      if (message.kind === 'alerts') for (const { subject } of message.reports) subjects.add(subject)
    },
    relay: () => {},
    advance: () => {},
    flush: () => {},
    nextAtMs: Infinity
  })
  let now = 0
  const report = (observers: number[], subject: number): void => {
    alerting.receive(
      now,
      observers.map(observer => createReport(id(observer), view.overlay, { subject: id(subject) }, 0)!)
    )
    for (const endMs = now + 11 * LAN.unstableTimeoutMs; now < endMs; now += 100) alerting.advance(now)
  }
  report([1], 6)
  report([2], 6)
  expect([...subjects]).toEqual([])
  report([3, 4], 5)
  expect([...subjects]).toEqual([id(5)])
})
