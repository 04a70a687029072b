/** The memory budget of HTTP transfers, in virtual time. */
import { expect, test } from 'vitest'
import {
  ByteBudget,
  type Holder,
  SMALL_BYTES,
  STALLED_MS,
  WAIT_MS_MAX,
  WAITING_MAX
} from '../../../../../store/http/base/byte-budget.ts'
import { GROWTH_MS, LARGE_MS, LOADS_MIN } from '../../../../../store/http/base/load-gate.ts'
import { ManualClock } from '../../client/fixture.ts'

const MIB = 2 ** 20

class Client implements Holder {
  blockedSinceMs = Infinity
  readonly #closed = new AbortController()
  readonly signal = this.#closed.signal

  disconnect(): void {
    this.#closed.abort()
  }
}

test('large reservations wait in order, and small ones overtake them', async () => {
  const budget = new ByteBudget(new ManualClock(), 8 * MIB)
  const first = await budget.reserve(6 * MIB, new Client())
  const granted: number[] = []
  const waiting = [4 * MIB, MIB].map(async bytes => {
    granted.push((await budget.reserve(bytes, new Client())).bytes)
  })
  await budget.reserve(SMALL_BYTES, new Client())
  expect(granted).toEqual([])
  first.release()
  await Promise.all(waiting)
  expect(granted).toEqual([4 * MIB, MIB])
})

test('disconnects a stalled client only when the room is needed, and never a merely slow one', async () => {
  const clock = new ManualClock()
  const budget = new ByteBudget(clock, 8 * MIB)
  const [stalled, slow] = [new Client(), new Client()]
  const reservation = await budget.reserve(3 * MIB, stalled)
  await budget.reserve(3 * MIB, slow)
  stalled.blockedSinceMs = clock.now()
  await clock.advance(10 * STALLED_MS)
  expect(stalled.signal.aborted).toBe(false)
  slow.blockedSinceMs = clock.now()
  const waiting = budget.reserve(3 * MIB, new Client())
  expect([stalled.signal.aborted, slow.signal.aborted]).toEqual([true, false])
  reservation.release()
  await waiting
  expect(clock.timers).toBe(0)
})

test("limits the queue's length and wait time, and dequeues a closed connection", async () => {
  const clock = new ManualClock()
  const budget = new ByteBudget(clock, MIB)
  await budget.reserve(8 * MIB, new Client())
  const clients = Array.from({ length: WAITING_MAX + 1 }, () => new Client())
  const codes = clients.map(client => budget.reserve(MIB, client).catch((error: { code: string }) => error.code))
  clients[0]!.disconnect()
  expect([await codes[0], await codes.at(-1)]).toEqual(['STORE_ABORTED', 'STORE_OVERLOADED'])
  await clock.advance(WAIT_MS_MAX)
  expect(new Set(await Promise.all(codes.slice(1)))).toEqual(new Set(['STORE_OVERLOADED']))
  expect(clock.timers).toBe(0)
})

test('reloads a value that did not fit once there is room, and releases it after a failure', async () => {
  const clock = new ManualClock()
  const budget = new ByteBudget(clock, MIB)
  const held = await budget.reserve(MIB, new Client())
  let loads = 0
  const using = budget.withLoaded(
    new Client(),
    () => Promise.resolve(++loads),
    () => MIB,
    loaded => Promise.reject(new Error(`load ${loaded}`))
  )
  await clock.advance(0)
  held.release()
  await expect(using).rejects.toThrow('load 2')
  expect(budget.tryReserve(MIB, new Client())).toBeDefined()
})

test('limits concurrent loads while results are large, and allows more while they hang', async () => {
  const clock = new ManualClock()
  const budget = new ByteBudget(clock, 1000 * MIB)
  const loads: ((bytes: number) => void)[] = []
  const load = (): Promise<number> =>
    new Promise(resolve => {
      loads.push(resolve)
    })
  for (let count = 0; count < 100; count++)
    void budget.withLoaded(
      new Client(),
      load,
      bytes => bytes,
      () => Promise.resolve()
    )
  await clock.advance(0)
  expect(loads).toHaveLength(LOADS_MIN)
  loads[0]!(8 * MIB)
  await clock.advance(0)
  await clock.advance(LARGE_MS - 1)
  expect(loads).toHaveLength(LOADS_MIN + 1)
  await clock.advance(5 * GROWTH_MS)
  expect([loads.length, clock.timers]).toEqual([100, 0])
})
