/** The window for a peer's backlog, against a model of a link that delivers in order. */
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../../../membership/environment/seeded-random.ts'
import type { StoreId } from '../../../../../../membership/model/index.ts'
import { CatchUpWindows } from '../../../../../../store/server/partitions/transfers/catch-up-windows.ts'
import { seedsToRun } from '../../../../../effort.ts'

const [PEER, OTHER] = ['peer', 'other'] as [StoreId, StoreId]

test.each(seedsToRun(12))('the link stays busy and its queue short: seed %i', seed => {
  const random = new SeededRandom(seed)
  const [bytesPerMs, roundTripMs] = [random.between(1000, 20_000), random.between(1, 300)]
  const appendMs = random.between(20, 100)
  const partitions = 500
  let [now, freeAt, sent, longestWaitMs] = [0, 0, 0, 0]
  const send = (partition: number): void => {
    const startAt = Math.max(now, freeAt)
    const state = () => (now >= startAt + appendMs + roundTripMs ? 'acknowledged' : 'pending')
    if (!windows.admit(now, partition, PEER, { bytes: appendMs * bytesPerMs, state })) return
    expect(partition).toBe(sent++)
    longestWaitMs = Math.max(longestWaitMs, startAt - now)
    freeAt = startAt + appendMs
  }
  const windows = new CatchUpWindows(send)
  for (let partition = 0; partition < partitions; partition++) send(partition)
  while (!windows.isEmpty && now < 1e6) windows.advance(++now)
  expect(sent).toBe(partitions)
  expect((partitions * appendMs) / now).toBeGreaterThan(0.8)
  expect(longestWaitMs).toBeLessThan(200 + roundTripMs + 2 * appendMs)
})

test('a full window holds back no other peer, and a lost append frees it', () => {
  const woken: number[] = []
  const windows = new CatchUpWindows(partition => woken.push(partition))
  let state: 'pending' | 'void' = 'pending'
  const backlog = { bytes: 1e6, state: () => state }
  expect([PEER, PEER, OTHER].map((to, index) => windows.admit(0, index, to, backlog))).toEqual([true, false, true])
  windows.advance(60_000)
  expect(woken).toEqual([])
  state = 'void'
  windows.advance(60_001)
  expect(woken).toEqual([1])
  expect(windows.isEmpty).toBe(true)
})
