/** When a doubted path counts as broken (rule S38), and when it does not. */
import { expect, test } from 'vitest'
import type { StoreId } from '../../../../../membership/model/index.ts'
import { Contacts } from '../../../../../store/server/liveness/evidence/contacts.ts'
import { Roster } from '../../../../../store/server/liveness/evidence/roster.ts'
import { ManualClock } from '../../client/fixture.ts'

const [SELF, PEER, WITNESS] = ['self', 'peer', 'witness'] as StoreId[] as [StoreId, StoreId, StoreId]
const OTHERS = ['second', 'third'] as StoreId[]
const STEP_MS = 100

/** @param others further stores that are heard like the peer, and do not respond either */
function scene(failover: 'early' | 'timed' = 'early', others: readonly StoreId[] = []) {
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
  roster.changeView(clock.now(), new Map([SELF, PEER, WITNESS, ...others].map(store => [store, 1])))
  contacts.doubt(PEER)

  /** The seconds until the path is broken, or Infinity. The peer keeps sending, as over a one-way link. */
  const secondsUntilBroken = async (limit = 20): Promise<number> => {
    for (let ms = STEP_MS; ms <= 1000 * limit; ms += STEP_MS) {
      for (const store of [PEER, ...others]) roster.observe(clock.now(), store, 'heard')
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
  expect([contacts.isUnreachable(PEER), state.changes]).toEqual([false, 2])
  const { probes } = state
  await clock.advance(5000)
  expect([state.probes, clock.timers]).toEqual([probes, 0])
})

test('stores that are heard but do not respond are replaced as witnesses', async () => {
  expect(await scene('early', OTHERS).secondsUntilBroken()).toBeLessThanOrEqual(3)
})

test('a path that stays broken makes the node test all others', async () => {
  const { clock, contacts, secondsUntilBroken } = scene('early', OTHERS)
  const unreachable = (): StoreId[] => [WITNESS, ...OTHERS].filter(store => contacts.isUnreachable(store))
  await secondsUntilBroken()
  await clock.advance(4000)
  expect(unreachable()).toEqual([])
  await clock.advance(4000)
  expect(unreachable()).toEqual(OTHERS)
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
