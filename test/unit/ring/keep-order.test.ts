/** The default strategy takes replicas from the end of a store's keep order. */
import { expect, test } from 'vitest'
import type { StoreId } from '../../../membership/model/index.ts'
import { foldPlacement, plan } from '../../../ring/index.ts'
import { keepOrder } from '../../../ring/keep-order.ts'

test.each([
  [3, 2, 0],
  [3, 6, 0],
  [3, 6, 3],
  [4, 8, 4],
  [5, 5, 0],
  [20, 10, 0]
])('%i stores and %i joiners in %i zones: copying in keep order wastes less than a tenth', (size, joiners, zones) => {
  const members = Array.from({ length: size + joiners }, (_, index) => ({
    storeId: `store ${index}` as StoreId,
    incarnation: 1,
    metadata: { zone: zones === 0 ? '' : `zone ${index % zones}`, weight: 1 }
  }))
  const placements = [foldPlacement.first({ epoch: 1, members: members.slice(0, size) })]
  for (let epoch = 2; epoch <= joiners + 1; epoch++)
    placements.push(foldPlacement.next(placements.at(-1)!, { epoch, members: members.slice(0, size + epoch - 1) }))
  const [first, last] = [placements[0]!, placements.at(-1)!]
  let copies = plan(first, last).moves.length
  // The worst case: each joiner has received as many replicas as its final share before the next one arrives.
  for (const [index, { storeId }] of members.slice(size).entries()) {
    const kept = last.partitionsOf(storeId)
    const received = keepOrder(placements[index + 1]!, storeId).slice(0, kept.length)
    copies += received.filter(partition => !kept.includes(partition)).length
  }
  expect(copies).toBeLessThan(1.1 * plan(first, foldPlacement.next(first, { epoch: 2, members })).moves.length)
})
