/** Rule S40: a node learns of every step of a clock that it has read. */
import { expect, test } from 'vitest'
import type { StoreId } from '../../../../../membership/model/index.ts'
import type { ClockMessage } from '../../../../../store/server/replication/protocol/clock-messages.ts'
import { WallClocks } from '../../../../../store/server/replication/state/wall-clocks.ts'

const [A, B] = ['a', 'b'] as [StoreId, StoreId]
const [HOUR_MS, YEAR_MS] = [3_600_000, 365 * 86_400_000]
const viewOf = (...stores: StoreId[]): Map<StoreId, number> => new Map(stores.map(store => [store, 1]))

/** A has read the clock of B. */
function measured() {
  const time = { now: 0, errorOfB: 0 }
  const sent: [to: StoreId, message: ClockMessage][] = []
  let delivered = 0
  const start = (self: StoreId, nonce: number): WallClocks => {
    const clock = { now: () => time.now, wallNow: () => time.now + (self === B ? time.errorOfB : 0) }
    const clocks = new WallClocks({ clock, self, send: (...item) => sent.push(item), onReading: () => {} }, nonce)
    clocks.changeView(viewOf(A, B))
    return clocks
  }
  const nodes = { a: start(A, 2 ** 40), b: start(B, 0) }
  const pass = (ms: number): void => {
    time.now += ms
    for (const node of Object.values(nodes)) node.tick(time.now)
    for (; delivered < sent.length; delivered++) {
      const [to, message] = sent[delivered]!
      if (to === A) nodes.a.receive(B, message)
      else nodes.b.receive(A, message)
    }
  }
  /** How far A believes the clock of B to be ahead, in years. */
  const yearsAhead = (): number => {
    nodes.a.read(time.now, B)
    pass(1000)
    return Math.abs(Math.round((nodes.a.read(time.now, B)!.min - time.now) / YEAR_MS))
  }
  expect(yearsAhead()).toBe(0)
  return { time, sent, nodes, start, pass, yearsAhead }
}

test('a duplicate of an earlier request does not hide a step', () => {
  const { time, sent, nodes, yearsAhead } = measured()
  time.errorOfB = YEAR_MS
  nodes.b.receive(A, sent[0]![1])
  expect(yearsAhead()).toBe(1)
})

test('the reminders end when a new process asks, although its numbers are lower', () => {
  const { time, sent, nodes, start, pass, yearsAhead } = measured()
  time.errorOfB = YEAR_MS
  nodes.a = start(A, 0)
  expect(yearsAhead()).toBe(1)
  const count = sent.length
  pass(1000)
  expect(sent).toHaveLength(count)
})

test('a store that has been out of the view is told of a step', () => {
  const { time, nodes, yearsAhead } = measured()
  nodes.b.changeView(viewOf(B))
  nodes.b.changeView(viewOf(A, B))
  time.errorOfB = YEAR_MS
  expect(yearsAhead()).toBe(1)
})

test('a store that has left is not reminded, and is forgotten once it would ask again anyway', () => {
  const { time, sent, nodes } = measured()
  const count = sent.length
  nodes.b.changeView(viewOf(B))
  time.errorOfB = YEAR_MS
  nodes.b.tick((time.now += 1000))
  nodes.b.tick((time.now += 2 * HOUR_MS))
  nodes.b.changeView(viewOf(A, B))
  nodes.b.tick((time.now += 1000))
  expect(sent).toHaveLength(count)
})
