/**
 * Custom placement strategies on real nodes: a hot partition is pinned to the nodes with a tag, follows the tag, and
 * keeps its data.
 *
 * Mutations caught: nodes use the default strategy; clients cannot decode a custom placement; a node with another
 * strategy is admitted, or its directory is reported as damaged.
 */
import { MemoryLevel } from 'memory-level'
import { afterEach, expect, test } from 'vitest'
import { type Database, silentLog } from '../../../../../membership/index.ts'
import { choosingPlacement, foldPlacement, partitionOf, tokenRing } from '../../../../../ring/index.ts'
import {
  connect,
  createAgreedStateFold,
  type CoterieNode,
  type NodeOptions,
  type NodePlugins,
  startNode
} from '../../../../../store/index.ts'
import { eventually, WAIT_TIMEOUT_MS } from '../../../../../store/testing/verify/eventually.ts'

const PARTITIONS = 8
const HOT_KEY = 'front page'
const HOT = partitionOf(HOT_KEY, PARTITIONS)

/** A partition is placed on the stores whose tag `pins` contains its index. */
const pinned = choosingPlacement({
  name: 'pinned',
  choose: (partition, { stores }) =>
    stores
      .filter(({ tags }) => tags.pins?.split(',').includes(String(partition)) === true)
      .map(({ storeId }) => storeId)
})

let nodes: CoterieNode[] = []

afterEach(async () => {
  await Promise.all(nodes.map(node => node.close()))
  nodes = []
})

const fresh = (): Database => new MemoryLevel({ storeEncoding: 'view' }) as unknown as Database

async function start(options: Partial<NodeOptions>, parts: NodePlugins): Promise<CoterieNode> {
  const node = await startNode(
    { directory: 'memory', partitions: PARTITIONS, replicas: 2, membership: { preset: 'test' }, ...options },
    { storage: fresh, log: silentLog, ...parts }
  )
  nodes.push(node)
  return node
}

test('places a hot partition by its tag, and moves it with the tag', async () => {
  const founder = await start({ found: true, expect: 4 }, { placement: pinned })
  const seeds = [founder.address]
  await Promise.all([0, 1, 2].map(() => start({ seeds }, { placement: pinned })))
  const db = await connect(seeds)
  await db.put(HOT_KEY, 'news')
  const leads = (node: CoterieNode) => async (): Promise<string | undefined> => {
    return node.replicas.get(HOT)?.leader !== undefined
      ? undefined
      : 'the pinned store does not lead the hot partition yet'
  }
  for (const node of [nodes[2]!, nodes[3]!]) {
    for (const other of nodes) await other.update({ tags: other === node ? { pins: `${HOT},99` } : {} })
    await eventually(WAIT_TIMEOUT_MS, leads(node))
    expect(await db.get(HOT_KEY)).toBe('news')
    await db.put('another', 'write')
  }
  await db.close()
})

test('refuses a node with another strategy, even if the strategy has the same name', async () => {
  const founder = await start({ found: true }, { placement: pinned })
  const other = choosingPlacement({ name: 'pinned', choose: (_, { stores }) => stores.map(store => store.storeId) })
  for (const placement of [foldPlacement, tokenRing, other]) {
    await expect(start({ seeds: [founder.address] }, { placement })).rejects.toMatchObject({
      code: 'MEMBERSHIP_JOIN_REFUSED',
      message: expect.stringMatching(/placement is fixed to pinned 1 \w{8}, the joiner has/) as string
    })
  }
  await start({ seeds: [founder.address] }, { placement: pinned })
})

test('refuses to restart a cluster with another strategy, and leaves it intact', async () => {
  const database = fresh()
  const storage = (): Database => database
  const first = await start({ found: true }, { storage, placement: pinned })
  const db = await connect([first.address])
  await db.put('key', 'value')
  await db.close()
  await first.close()
  await expect(start({ found: true }, { storage })).rejects.toMatchObject({
    code: 'STORE_INVALID_OPTIONS',
    message: expect.stringMatching(/with pinned 1, but this node uses fold 1/) as string
  })
  const changed = choosingPlacement({ name: 'pinned', choose: (_, { stores }) => [stores[0]!.storeId] })
  await expect(start({ found: true }, { storage, placement: changed })).rejects.toMatchObject({
    code: 'STORE_INVALID_OPTIONS',
    message: expect.stringMatching(/with pinned 1 \w+, but this node uses pinned 1 \w+/) as string
  })
  const again = await start({}, { storage, placement: pinned })
  const reader = await connect([again.address])
  expect(await reader.get('key')).toBe('value')
  await reader.close()
})

test('rejects invalid plugins before the node starts', async () => {
  const refused = (parts: object, message: RegExp): Promise<void> =>
    expect(start({ found: true }, parts as NodePlugins)).rejects.toMatchObject({
      code: 'STORE_INVALID_OPTIONS',
      message: expect.stringMatching(message) as string
    })
  await refused({ placment: pinned }, /unknown plugin 'placment'.*placement/)
  await refused({ placement: { ...tokenRing, next: undefined } }, /an object without next/)
  await refused({ placement: { ...tokenRing, name: 'mine' } }, /cannot be used/)
  await refused({ placement: pinned, fold: createAgreedStateFold() }, /createAgreedStateFold instead/)
})
