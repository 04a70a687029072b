/** A node is reported as having left only if it has, because an operator may then discard its directory. */
import { describe, expect, test, vi } from 'vitest'
import { seedsToRun } from '../../../effort.ts'
import { silentLog } from '../../../../membership/environment/index.ts'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { MembershipError } from '../../../../membership/index.ts'
import { NodeLog } from '../../../../store/cli/cluster/node-log.ts'
import type { StoreNode } from '../../../../store/server/node/node.ts'
import { ifExtended } from '../../../extended.ts'
import type { StoreCluster } from '../harness/cluster.ts'
import { stoppable } from '../scenarios/stopping.ts'

const DRAINED = 'left after a drain'
const UNSURE = 'left or crashed during or after a drain'

/** Returns a function that lists what each of the other nodes has logged about the removal of `subject`. */
function watchRemoval({ nodes, simulation }: StoreCluster, subject: StoreNode): () => string[] {
  const summaries: string[] = []
  const log = { ...silentLog, info: (fields: object) => void summaries.push(JSON.stringify(fields)) }
  for (const node of nodes.values())
    if (node !== subject) new NodeLog(node, { log, clock: simulation.host(node.address).environment.clock }).start()
  return () => summaries.flatMap(summary => new RegExp(`${subject.address} (left[^;]*)`).exec(summary)?.[1] ?? [])
}

const listed = ({ nodes }: StoreCluster, field: 'missing' | 'dead'): string[] => [
  ...new Set([...nodes.values()].flatMap(node => node.status()[field].map(({ address }) => address)))
]

describe.each(seedsToRun(ifExtended(3, 1)))('seed %i', seed => {
  const random = new SeededRandom(seed)

  test.each(['closing', 'closed', 'failed'])('a node that is %s does not leave', async state => {
    const { cluster, simulation, nodes } = await stoppable(4, seed)
    const [node, left] = [nodes.get(0)!, vi.fn()]
    node.on('left', left)
    cluster.mayFail.add(0)
    if (state === 'failed') node.membership.emit('halted', new MembershipError('MEMBERSHIP_STORAGE_FAILED', 'no disk'))
    else if (state === 'closed') await simulation.settle(node.close())
    else void node.close()
    await simulation.settle(node.leave({ drain: state !== 'failed' }))
    expect(await simulation.settle(node.leaveOrClose())).toMatchObject({ left: false })
    expect(node.status()).toMatchObject({ state: 'closed', leaving: { state: 'failed' } })
    expect(left).not.toHaveBeenCalled()
  })

  test('a restarted node that has not rejoined does not leave', async () => {
    const { cluster, simulation } = await stoppable(3, seed)
    for (const index of [0, 1, 2]) cluster.crash(index)
    const node = cluster.start(0, { seeds: [cluster.addressOf(1)] })
    await simulation.runFor(1000)
    await simulation.settle(node.leave())
    expect(await simulation.settle(node.leaveOrClose())).toMatchObject({ left: false })
  })

  test.each([3, 4, 7])('one of %i nodes that has left is reported as such, and never as missing', async size => {
    const { cluster, simulation, nodes } = await stoppable(size, seed)
    const [node, left] = [nodes.get(1)!, vi.fn()]
    const logged = watchRemoval(cluster, node)
    node.on('left', left)
    await simulation.settle(node.leave())
    await simulation.settle(node.leave())
    expect(await simulation.settle(node.leaveOrClose())).toEqual({ left: true })
    expect(left).toHaveBeenCalledOnce()
    cluster.crash(1)
    await simulation.run({ until: () => logged().length === size - 1 })
    // One of three nodes leaves with its replicas. Of seven, no node has a replica of every partition.
    if (size < 7) expect(new Set(logged())).toEqual(new Set([size === 4 ? DRAINED : UNSURE]))
    expect([listed(cluster, 'missing'), listed(cluster, 'dead')]).toEqual([[], []])
  })

  test.each([
    [4, 3, 'crash'],
    [7, 3, 'crash'],
    [5, 1, 'crash'],
    [4, 3, 'close']
  ])('one of %i nodes with %i replicas that ends with a %s in mid-drain is not', async (size, replicas, end) => {
    const { cluster, simulation, nodes, client, expectAllKeys } = await stoppable(size, seed, { replicas })
    await cluster.fill(client, 32, 'v'.repeat(200_000))
    const node = nodes.get(1)!
    const logged = watchRemoval(cluster, node)
    await simulation.settle(node.configure({ kind: 'transferRate', bytesPerSecond: 262_144 }))
    const result = node.leaveOrClose()
    await simulation.run({ until: () => node.status().drain!.state === 'draining' })
    await simulation.runFor(random.next() * 1000)
    expect(node.status().drain!.members).toBeGreaterThan(0)
    if (end === 'close') {
      expect(await simulation.settle(Promise.all([result, node.close()]))).toMatchObject([{ left: false }, undefined])
      expect(node.status().drain!.state).not.toBe('drained')
    }
    cluster.crash(1)
    await simulation.run({ until: () => logged().length === size - 1 })
    expect(new Set(logged())).toEqual(new Set([UNSURE]))
    // With seven nodes, the others may have replaced its last replicas while they were removing it.
    const groups = [...nodes.values()].flatMap(other => [...other.replicas.values()].filter(({ isMember }) => isMember))
    const isNeeded = size < 7 || groups.some(({ group }) => group!.members.includes(node.storeId))
    for (const field of ['missing', 'dead'] as const)
      expect(listed(cluster, field)).toEqual(isNeeded ? [node.address] : [])
    if (replicas === 1)
      await expect(simulation.settle(client.waitFor('healthy', { deadlineMs: 30_000 }))).rejects.toThrow(/missing/)

    cluster.start(1)
    await cluster.rest()
    expect(listed(cluster, 'dead')).toEqual([])
    await cluster.fill(client, 32, 'value')
    await expectAllKeys()
  })
})
