/** What a join costs in messages between stores, per partition, without clients and with unlimited CPU. */
import { expect, test, vi } from 'vitest'
import { PeerChannel } from '../../../../store/server/peers/channel.ts'
import { seedsToRun } from '../../../effort.ts'
import { StoreCluster } from '../harness/cluster.ts'

const PARTITIONS = 128

/** Joiners of the first shape get so few replicas that all are pushed (rule S20). In the second, most are deferred. */
test.each([
  { size: 12, joiners: 2, perMoveMax: 27 },
  { size: 3, joiners: 2, perMoveMax: 27 }
])('$joiners join $size: at most $perMoveMax messages per move, and none per untouched partition', async row => {
  for (const seed of seedsToRun(1)) {
    const cluster = await StoreCluster.formed({ seed, size: row.size, zones: 1000, partitions: PARTITIONS })
    const { simulation } = cluster
    const puts = Array.from(
      { length: 2 * PARTITIONS },
      (_, key) => ({ type: 'put', key: `${key}`, value: 'v' }) as const
    )
    await simulation.settle(cluster.client().batch(puts, { atomic: false }))
    await simulation.runFor(6000)
    const { membership } = cluster.nodes.get(0)!
    const before = membership.state.placement!
    const send = vi.spyOn(PeerChannel.prototype, 'send')
    const sendScrub = vi.spyOn(PeerChannel.prototype, 'sendScrub')
    send.mockClear()
    sendScrub.mockClear()
    for (let index = row.size; index < row.size + row.joiners; index++) cluster.start(index)
    await cluster.rest()
    await simulation.runFor(4000)
    const after = membership.state.placement!
    expect(after.epoch).toBe(before.epoch + 1)
    const isTouched = (partition: number): boolean =>
      before.seats(partition as never).join() !== after.seats(partition as never).join()
    expect(send.mock.calls.filter(([, partition]) => !isTouched(partition))).toEqual([])
    const moves = [...cluster.nodes.values()].reduce((sum, node) => sum + node.status().rebalanceTotals.snapshots, 0)
    const count = (kind: string): number => send.mock.calls.filter(([, , message]) => message.kind === kind).length
    expect([count('transferStart'), count('chunk')], 'nothing is lost or repeated').toEqual([moves, moves])
    expect((send.mock.calls.length + sendScrub.mock.calls.length) / moves).toBeLessThanOrEqual(row.perMoveMax)
  }
})
