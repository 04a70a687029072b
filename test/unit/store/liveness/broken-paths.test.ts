/** When a doubted path counts as broken (rule S38), and when it does not. */
import { expect, test } from 'vitest'
import type { StoreId } from '../../../../membership/model/index.ts'
import { Contacts } from '../../../../store/liveness/contacts.ts'
import { Roster } from '../../../../store/liveness/roster.ts'
import { ManualClock } from '../client/fixture.ts'

const [SELF, PEER, WITNESS] = ['self', 'peer', 'witness'] as StoreId[] as [StoreId, StoreId, StoreId]
const STEP_MS = 100

function scene(failover: 'early' | 'timed' = 'early') {
  const clock = new ManualClock()
  const roster = new Roster(SELF, () => new Set())
  const state = { responding: new Set([WITNESS]), isMoving: false, isSaturated: false, changes: 0, probes: 0 }
  const slowdown = { factor: 1, saturatedAt: -Infinity }
  const components = {
    roster,
    clock,
    slowdown,
    sendProbe: (to: StoreId) => {
      const request = ++state.probes
      if (state.responding.has(to)) clock.setTimer(1, () => contacts.responded(to, request))
      return request
    },
    movedAt: () => (state.isMoving ? clock.now() : -Infinity),
    pathChanged: () => void state.changes++
  }
  const contacts: Contacts = new Contacts(components, { takeoverMs: 10_000, failover })
  roster.changeView(clock.now(), new Map([SELF, PEER, WITNESS].map(store => [store, 1])))
  contacts.doubt(PEER)

  /** The seconds until the path is broken, or Infinity. The peer keeps sending, as over a one-way link. */
  const secondsUntilBroken = async (limit = 20): Promise<number> => {
    for (let ms = STEP_MS; ms <= 1000 * limit; ms += STEP_MS) {
      roster.observe(clock.now(), PEER, 'heard')
      if (state.isSaturated) slowdown.saturatedAt = clock.now()
      await clock.advance(STEP_MS)
      if (contacts.isUnreachable(PEER)) return Math.round(ms / 1000)
    }
    return Infinity
  }
  return { clock, contacts, state, secondsUntilBroken }
}

test('a path is broken after 2 s without a response, and open after the first one, which ends the probes', async () => {
  const { clock, contacts, state, secondsUntilBroken } = scene()
  expect(await secondsUntilBroken()).toBe(2)
  expect(contacts.isUnresponsive(PEER)).toBe(true)
  state.responding.add(PEER)
  await clock.advance(1100)
  expect([contacts.isUnreachable(PEER), state.changes, clock.timers]).toEqual([false, 2, 0])
})

test('a saturated process, and one with an explicit takeoverMs, wait that long', async () => {
  expect(await scene('timed').secondsUntilBroken()).toBe(10)
  const { state, secondsUntilBroken } = scene()
  state.isSaturated = true
  expect(await secondsUntilBroken()).toBe(10)
})

test('a link on which data moves is not broken', async () => {
  const { state, secondsUntilBroken } = scene()
  state.isMoving = true
  expect(await secondsUntilBroken()).toBe(Infinity)
})

test('no path is broken during an outage, or for as long again afterwards', async () => {
  const { state, secondsUntilBroken } = scene()
  state.responding.clear()
  expect(await secondsUntilBroken(12)).toBe(Infinity)
  state.responding.add(WITNESS)
  expect(await secondsUntilBroken()).toBeGreaterThanOrEqual(12)
  expect(state.changes).toBe(1)
})
