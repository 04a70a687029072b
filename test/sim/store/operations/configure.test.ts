/** Rule C1: an operator's change takes effect once, in the same view change on every node. */
import { expect, test } from 'vitest'
import { decodeAgreedState, encodeAgreedState } from '../../../../store/protocol/agreed-state.ts'
import { StoreCluster } from '../harness/cluster.ts'

async function formed() {
  const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions: 4 })
  await cluster.rest()
  const nodes = [...cluster.nodes.values()]
  const revoked = () => nodes.map(node => node.membership.state.controls.revoked)
  return { cluster, nodes, revoked }
}

test('a change takes one view change, and repeating it takes none', async () => {
  const { cluster, nodes, revoked } = await formed()
  const { epoch } = nodes[0]!.membership.configuration
  for (const node of nodes) {
    await cluster.simulation.settle(node.configure({ kind: 'revoke', name: 'app' }))
    await cluster.rest()
  }
  expect(revoked()).toEqual([['app'], ['app'], ['app']])
  expect(nodes.map(node => node.membership.configuration.epoch)).toEqual([epoch + 1, epoch + 1, epoch + 1])
  const { state } = nodes[0]!.membership
  expect(decodeAgreedState(encodeAgreedState(state)).controls).toEqual(state.controls)
})

test('concurrent changes on the same and on different nodes all take effect', async () => {
  const { cluster, nodes, revoked } = await formed()
  const names = [...'abcdef']
  await cluster.simulation.settle(
    Promise.all(names.map((name, index) => nodes[index % 3]!.configure({ kind: 'revoke', name })))
  )
  await cluster.rest()
  expect(revoked()).toEqual([names, names, names])
})

test('a proposal that stays in the tags of a member is not applied again', async () => {
  const { cluster, nodes, revoked } = await formed()
  const { simulation } = cluster
  for (const [proposer, undoer] of [nodes, nodes.toReversed()]) {
    await simulation.settle(proposer!.configure({ kind: 'revoke', name: 'app' }))
    await cluster.rest()
    await simulation.settle(undoer!.configure({ kind: 'unrevoke', name: 'app' }))
    await simulation.settle(proposer!.update({ tags: { ...proposer!.membership.self.metadata.tags, color: 'red' } }))
    await cluster.rest()
    expect(revoked()).toEqual([[], [], []])
  }
})

test('rejects a malformed change', async () => {
  const { nodes } = await formed()
  for (const change of [null, { kind: 'paint' }, { kind: 'revoke', name: '' }]) {
    await expect(nodes[0]!.configure(change as never)).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
  }
})
