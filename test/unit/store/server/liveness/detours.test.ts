/** When calls return to the direct path. */
import { expect, test } from 'vitest'
import type { StoreId } from '../../../../../membership/model/index.ts'
import { Detours } from '../../../../../store/server/liveness/detours.ts'

const PEER = 'peer' as StoreId

test.each<[string, (probe: number) => number | undefined, number | undefined]>([
  ['works', () => 0, 10],
  ['is cut', () => undefined, undefined],
  ['loses every fifth probe', probe => (probe % 5 === 0 ? Infinity : 0), undefined],
  ['is repaired after 20 s', probe => (probe <= 20 ? Infinity : 0), 30]
])('a direct path that %s', (_name, delayOf, expected) => {
  let probes = 0
  const detours = new Detours({
    isUnresponsive: () => false,
    probe: (_store, then) => {
      const delayMs = delayOf(++probes)
      if (delayMs !== undefined) then!(delayMs)
    }
  })
  detours.start(0, PEER)
  let now = 0
  while (now < 60_000 && detours.avoids(now, PEER)) now += 100
  expect(now < 60_000 ? Math.floor(now / 1000) : undefined, 'seconds until it is used').toBe(expected)
  expect(probes).toBeLessThanOrEqual(now / 1000)
})
