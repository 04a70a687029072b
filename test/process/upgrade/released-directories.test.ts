/**
 * Data directories that earlier releases wrote open whole, even if their processes were killed: every key has its
 * value, there are no other keys, and writes succeed. The fixture is from commit 2848793, and has layout 2.
 */
import { execFile } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { silentLog } from '../../../membership/index.ts'
import { connect } from '../../../store/client/connect.ts'
import { LEVELS } from '../../../store/protocol/cluster/levels.ts'
import { type CoterieNode, startNode } from '../../../store/launch/start.ts'
import { freeAddress } from '../../real-io.ts'
import { contentsOf, RELEASED } from '../harness/released-contents.ts'

let root: string
let nodes: CoterieNode[]

beforeEach(async () => {
  nodes = []
  root = await mkdtemp(join(tmpdir(), 'coterie-released-'))
})

afterEach(async () => {
  await Promise.all(nodes.map(node => node.close()))
  await rm(root, { recursive: true, force: true })
})

test.each(RELEASED.map(cluster => [cluster.nodes.join(), cluster] as const))('%s', async (_name, cluster) => {
  const archive = fileURLToPath(new URL('../../fixtures/released-directories.tar.gz', import.meta.url))
  await promisify(execFile)('tar', ['-xzf', archive, '-C', root])
  for (let start = 0; start < 2; start++) {
    // All addresses have changed, so the other nodes get the first as a seed.
    const listen = await freeAddress()
    nodes = await Promise.all(
      cluster.nodes.map((name, index) =>
        startNode(
          {
            directory: join(root, name),
            durability: cluster.durability,
            membership: { preset: 'test' },
            ...(index === 0 ? { listen } : { seeds: [listen] })
          },
          { log: silentLog }
        )
      )
    )
    const client = await connect([listen])
    const expected = contentsOf(cluster)
    expect(await client.iterator().all()).toEqual(
      start === 0 ? expected : [...expected, ['~', 'written by this build']]
    )
    expect(await client.getMany(expected.map(([key]) => key))).toEqual(expected.map(([, value]) => value))
    expect(nodes[0]!.status().level).toBe(LEVELS.min)
    // Each node has migrated on its own, which scrubbing must not mistake for damage.
    if (start === 0) expect(await client.check()).toMatchObject({ ok: true, damage: [] })
    await client.put('~', 'written by this build')
    await client.close()
    await Promise.all(nodes.map(node => node.close()))
  }
})
