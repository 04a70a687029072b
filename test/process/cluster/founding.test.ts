/**
 * Nodes started with the same command bootstrap exactly one cluster, whatever the start order and whichever disk is
 * lost (rule M15).
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { connect } from '../../../store/client/connect.ts'
import { eventually, WAIT_TIMEOUT_MS, sleep } from '../../../store/testing/verify/eventually.ts'
import { type NodeEvent, NodeProcess, runCli } from '../../../store/testing/verify/node-process.ts'
import { freeAddresses } from '../../real-io.ts'

/** Machines that run nodes with identical options, except for the listen address. */
class Machines {
  readonly #root = mkdtempSync(join(tmpdir(), 'coterie-founding-'))
  readonly #nodes = new Map<number, NodeProcess>()
  readonly #options: readonly string[]
  readonly addresses: readonly string[]

  constructor(addresses: readonly string[], expected: number) {
    this.addresses = addresses
    const seeds = addresses.slice(0, expected).flatMap(seed => ['--seed', seed])
    this.#options = ['--expect', String(expected), '--partitions', '16', '--preset', 'test', ...seeds]
  }

  start(index: number): NodeProcess {
    const node = new NodeProcess([
      '--directory',
      join(this.#root, String(index)),
      '--listen',
      this.addresses[index]!,
      ...this.#options
    ])
    this.#nodes.set(index, node)
    return node
  }

  async kill(index: number): Promise<void> {
    await this.#nodes.get(index)?.kill()
  }

  loseDisk(index: number): void {
    rmSync(join(this.#root, String(index)), { recursive: true })
  }

  async close(): Promise<void> {
    await Promise.all([...this.#nodes.values()].map(node => node.kill()))
    rmSync(this.#root, { recursive: true })
  }
}

/** Waits until the nodes are ready, and returns their cluster IDs. */
async function clustersOf(nodes: readonly NodeProcess[]): Promise<Set<string>> {
  const joined = await Promise.all(
    nodes.map(async node => {
      await node.event('ready')
      return (await node.event('joined')) as NodeEvent & { readonly clusterId: string }
    })
  )
  return new Set(joined.map(({ clusterId }) => clusterId))
}

async function writeAndRead(addresses: readonly string[], key: string): Promise<void> {
  const client = await connect([...addresses])
  try {
    await client.put(key, 'there')
    expect(await client.get(key)).toBe('there')
  } finally {
    await client.close()
  }
}

test.each([[3], [5]])('%i nodes that start one at a time bootstrap one cluster and serve requests', async size => {
  const addresses = await freeAddresses(size)
  const all = new Machines(addresses, size)
  onTestFinished(() => all.close())
  const nodes: NodeProcess[] = []
  for (const index of addresses.keys()) {
    nodes.push(all.start(index))
    await sleep(Math.random() * 700)
  }
  expect((await clustersOf(nodes)).size).toBe(1)
  await writeAndRead(addresses, 'a')
})

test('losing a disk during or after bootstrap does not create a second cluster', async () => {
  const all = new Machines(await freeAddresses(4), 3)
  onTestFinished(() => all.close())
  const [a, b, c, d] = [0, 1, 2, 3] as const
  all.start(a)
  all.start(b)
  await eventually(WAIT_TIMEOUT_MS, async () => {
    const { stdout } = await runCli(['status', '--node', all.addresses[a]!])
    return stdout.includes('waiting for 1 of 3 nodes to bootstrap the cluster') && stdout.includes(all.addresses[b]!)
      ? undefined
      : stdout
  })
  await all.kill(b)
  all.loseDisk(b)
  await all.kill(a)
  const [cluster, ...others] = await clustersOf([all.start(a), all.start(b), all.start(c)])
  expect(others).toEqual([])
  await writeAndRead(all.addresses.slice(0, 3), 'a')

  // Two fresh nodes would be enough for a majority of three, but neither knows about the existing cluster.
  await Promise.all([a, b, c].map(index => all.kill(index)))
  all.loseDisk(b)
  const fresh = [all.start(b), all.start(d)]
  await eventually(WAIT_TIMEOUT_MS, async () => {
    const { stdout } = await runCli(['status', '--node', all.addresses[d]!])
    return stdout.includes('more than half of the seeds must respond') ? undefined : stdout
  })
  expect(await clustersOf([all.start(a), all.start(c), ...fresh])).toEqual(new Set([cluster]))
  await writeAndRead(all.addresses, 'b')
})
