/** What a node remembers about each member's process, and for how long. */
import { expect, test } from 'vitest'
import type { StoreId } from '../../../../../../membership/model/index.ts'
import type { Evidence } from '../../../../../../store/server/liveness/evidence/peer.ts'
import { Roster } from '../../../../../../store/server/liveness/evidence/roster.ts'

const [SELF, A, B, C] = ['self', 'A', 'B', 'C'] as StoreId[] as [StoreId, StoreId, StoreId, StoreId]

const live = (incarnations: Record<string, number>): Map<StoreId, number> =>
  new Map(Object.entries({ self: 1, ...incarnations }) as [StoreId, number][])

/** A and B are members and partners. */
function rosterAfter(evidenceOfA = ''): Roster {
  const roster = new Roster(SELF, () => new Set([A, B]))
  roster.changeView(0, live({ A: 1, B: 1 }))
  for (const evidence of evidenceOfA.match(/\w+/g) ?? []) roster.observe(0, A, evidence as Evidence)
  return roster
}

test.each([
  ['refused unreachable', 'running', false, 'vanished'],
  ['closed', 'disconnected', false, 'crashed'],
  ['closed heard', 'disconnected', false, 'crashed'],
  ['closed opened refused', 'running', false, 'vanished'],
  ['closed refused', 'exited', true, 'crashed'],
  ['closed silent', 'exited', true, 'crashed'],
  ['closed refused heard', 'exited', true, 'crashed'],
  ['closed refused opened', 'running', false, 'vanished'],
  ['silent', 'vanished', true, 'vanished'],
  ['silent heard', 'running', false, 'vanished'],
  ['silent opened', 'running', false, 'vanished'],
  ['silent closed heard', 'exited', true, 'crashed']
])('after "%s" a process is %s', (evidence, process, isCrashed, ending) => {
  const roster = rosterAfter(evidence)
  expect([roster.peers.get(A)!.process, roster.crashed.has(A)]).toEqual([process, isCrashed])
  expect([...roster.changeView(0, live({ B: 1 }))]).toEqual([[A, ending]])
  expect(roster.crashed.size).toBe(0)
})

test('a crash is remembered while other stores come and go, and forgotten when the store restarts', () => {
  const roster = rosterAfter('closed refused')
  roster.changeView(0, live({ A: 1, C: 1 }))
  expect([...roster.crashed]).toEqual([A])
  roster.changeView(0, live({ A: 2, C: 1 }))
  expect([...roster.crashed]).toEqual([])
})

test('a store has closed if it said so or is no partner, and has crashed if it is back without a notice', () => {
  const roster = rosterAfter()
  roster.changeView(0, live({ A: 1, B: 1, C: 1 }))
  roster.noticeReceived(0, A, 1)
  expect(Object.fromEntries(roster.changeView(0, live({ B: 2 })))).toEqual({ A: 'closed', B: 'crashed', C: 'closed' })
})

test('a close notice applies to one process, as long as that is in the configuration', () => {
  const roster = rosterAfter()
  for (const store of [A, B, C]) roster.noticeReceived(0, store, 1)
  expect([...roster.closing.stores]).toEqual([A, B])
  roster.changeView(0, live({ A: 2, B: 1, C: 1 }))
  expect([...roster.closing.stores]).toEqual([B])
  roster.changeView(0, live({}))
  expect([...roster.closing.stores]).toEqual([])
})

test('a late notice from an earlier process is ignored, and an early notice from the next process is kept', () => {
  const roster = rosterAfter()
  roster.changeView(0, live({ A: 2 }))
  roster.noticeReceived(0, A, 1)
  expect([...roster.closing.stores]).toEqual([])
  roster.noticeReceived(0, A, 3)
  roster.changeView(0, live({ A: 3 }))
  expect([...roster.closing.stores]).toEqual([A])
  roster.changeView(0, live({ A: 4 }))
  expect([...roster.closing.stores]).toEqual([])
})

test('a closing node presumes that disconnected stores close too, but does not count them as announced', () => {
  const roster = rosterAfter('closed')
  roster.writeOff()
  roster.changeView(0, live({ A: 2, B: 1 }))
  expect([new Set(roster.closing.stores), roster.announced.size]).toEqual([new Set([SELF, A]), 0])
})

test('the latest close is a notice or the disconnect after it, until its store is removed or another joins', () => {
  for (const next of [live({ B: 1 }), live({ A: 1, B: 1, C: 1 })]) {
    const roster = rosterAfter()
    roster.noticeReceived(1, A, 1)
    roster.observe(2, A, 'closed')
    roster.observe(3, B, 'closed')
    roster.changeView(4, live({ A: 1, B: 2 }))
    expect(roster.latestCloseAt).toBe(2)
    roster.changeView(5, next)
    expect(roster.latestCloseAt).toBe(-Infinity)
  }
})
