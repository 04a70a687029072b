/** Which part of a probe's round trip counts as delay. */
import { expect, test } from 'vitest'
import type { StoreId } from '../../../../../../membership/model/index.ts'
import { Contacts } from '../../../../../../store/server/liveness/evidence/contacts.ts'
import { Roster } from '../../../../../../store/server/liveness/evidence/roster.ts'

const [SELF, PEER] = ['self', 'peer'] as StoreId[] as [StoreId, StoreId]

function scene({ isMoving = false } = {}) {
  const state = { nowMs: 0, sent: 0, answered: 0 }
  const roster = new Roster(SELF, () => new Set())
  const contacts = new Contacts(
    {
      roster,
      clock: { now: () => state.nowMs, wallNow: () => state.nowMs, setTimer: () => () => {} },
      slowdown: { factor: 1, saturatedAt: -Infinity },
      sendProbe: () => ++state.sent,
      movedAt: () => (isMoving ? state.nowMs : -Infinity),
      pathChanged: () => {}
    },
    { takeoverMs: 10_000 }
  )
  roster.changeView(0, new Map([[PEER, 1]]))

  /** Returns the delay of one probe. The probes that `contacts` adds take `othersMs`. */
  return (tookMs: number, othersMs = tookMs): number | undefined => {
    let delayMs: number | undefined
    contacts.probe(PEER, ms => (delayMs = ms))
    for (let ms = tookMs; state.answered < state.sent; ms = othersMs) {
      state.nowMs += ms
      contacts.responded(PEER, ++state.answered)
    }
    return delayMs
  }
}

test('distance explains a round trip, and a little jitter', () => {
  const probe = scene()
  expect([600, 700, 1000].map(ms => probe(ms))).toEqual([0, 0, 300])
})

test('a first probe that has waited for the end of a stall is not remembered as distance', () => {
  const probe = scene()
  probe(1400, 1)
  expect(probe(502)).toBe(500)
})

test('a steady round trip of seconds is a delay', () => {
  const probe = scene()
  expect([5000, 5000].map(ms => probe(ms))).toEqual([3400, 3400])
})

test('data that moves on the link explains a delay of up to 2 s', () => {
  const probe = scene({ isMoving: true })
  expect([0, 2000, 2001].map(ms => probe(ms))).toEqual([0, 0, 2001])
})
