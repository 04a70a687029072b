/**
 * The reason that the status gives for a pending handover.
 *
 * Mutation caught: a partition without a majority is reported as waiting for its stop sign.
 */
import { expect } from 'vitest'
import { pendingHandovers } from '../../../../store/server/admin/rebalance-progress.ts'
import type { ReplicaNet } from '../server/replication/replica-harness.ts'
import { formNet, test } from '../server/replication/routes.ts'

const waits = (net: ReplicaNet, name: string): ReturnType<typeof pendingHandovers> =>
  pendingHandovers(net.now, [net.replica(name)])

test('reports a partition without a majority as waiting for the missing stores', () => {
  const net = formNet()
  net.view(2, 'ADE', 'ADE')
  net.pass(1000)
  expect(waits(net, 'A')).toMatchObject({
    pending: { majority: 1, ending: 0, copying: 0 },
    handovers: [],
    stores: ['B', 'C']
  })
  // One store is back, so the group and the handover continue.
  net.view(3, 'ABDE', 'ABD')
  net.pass(10_000)
  expect(waits(net, 'A')).toMatchObject({ pending: { majority: 0, ending: 0 }, stores: [] })
  expect(net.faults).toEqual([])
})
