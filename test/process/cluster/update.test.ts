/**
 * Tests metadata updates on a running node (rule M13), and stand-ins that answer probes while a node is busy (rule
 * M10). worker.test.ts has the control: without a stand-in, a blocked member is removed.
 *
 * Mutation caught: the stand-in's thread inherits the process's preloads, which crashes the node at startup.
 */
import { beforeAll, describe, expect, test, type TestContext } from 'vitest'
import { connect } from '../../../store/client/connect.ts'
import type { NodeStatus } from '../../../store/health/status.ts'
import { eventually, WAIT_TIMEOUT_MS, sleep } from '../../../store/testing/verify/eventually.ts'
import { runCli } from '../../../store/testing/verify/node-process.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { POSIX } from '../../platform.ts'

/** Less than the 15 s for which a stand-in vouches for its node. */
const BLOCK_MS = 12_000

/** SIGUSR2 blocks the node's main thread in a busy loop. */
const BLOCKER = `
import { isMainThread } from 'node:worker_threads'
if (isMainThread) process.on('SIGUSR2', () => { for (const end = Date.now() + ${BLOCK_MS}; Date.now() < end;); })
`

beforeAll(() => {
  const before = process.env.NODE_OPTIONS
  process.env.NODE_OPTIONS = `${before ?? ''} --import data:text/javascript,${encodeURIComponent(BLOCKER)}`
  return () => {
    if (before === undefined) delete process.env.NODE_OPTIONS
    else process.env.NODE_OPTIONS = before
  }
})

async function formCluster({ onTestFinished }: TestContext, args: readonly string[]): Promise<ProcessCluster> {
  const cluster = await ProcessCluster.form({ nodes: 3, partitions: 16, replicas: 2, args })
  onTestFinished(() => cluster.close())
  return cluster
}

async function statusOf(address: string): Promise<NodeStatus> {
  const { code, stdout, stderr } = await runCli(['status', '--json', '--node', address])
  expect(code, stderr).toBe(0)
  return (JSON.parse(stdout) as { nodes: NodeStatus[] }).nodes[0]!
}

describe.concurrent('a running node', () => {
  test('is updated in one view change by coterie update, which rejects invalid metadata', async context => {
    const cluster = await formCluster(context, [])
    const { epoch } = await statusOf(cluster.address(0))
    const updated = await runCli([
      'update',
      '--json',
      '--node',
      cluster.address(1),
      '--weight',
      '2',
      '--zone',
      'cellar',
      '--tag',
      'rack=7'
    ])
    expect(updated.code, updated.stderr).toBe(0)
    expect(JSON.parse(updated.stdout)).toMatchObject({
      ok: true,
      nodes: [{ node: cluster.address(1), epoch: epoch + 1 }]
    })
    const client = await connect(cluster.addresses)
    context.onTestFinished(() => client.close())
    await eventually(WAIT_TIMEOUT_MS, async () => {
      const { code, stdout, stderr } = await runCli(['members', '--json', '--node', cluster.address(0)])
      if (code !== 0) return stderr
      const { members } = JSON.parse(stdout) as { members: { address: string; zone: string; weight: number }[] }
      const { zone, weight } = members.find(({ address }) => address === cluster.address(1))!
      return zone === 'cellar' && weight === 2 ? undefined : `${zone}, ${weight}`
    })
    expect((await statusOf(cluster.address(0))).epoch).toBe(epoch + 1)
    for (const wrong of [
      ['--weight', '-1'],
      ['--weight', 'heavy'],
      ['--zone', 'z'.repeat(129)],
      ['--tag', 'rack'],
      []
    ]) {
      expect(await runCli(['update', '--node', cluster.address(1), ...wrong]), wrong.join(' ')).toMatchObject({
        code: 2,
        stdout: ''
      })
    }
  })

  test.runIf(POSIX)(
    'stays a member while blocked if it has a stand-in, even after its tags were replaced',
    async context => {
      const cluster = await formCluster(context, ['--stand-in'])
      expect(await runCli(['update', '--node', cluster.address(2), '--tag', 'rack=7'])).toMatchObject({ code: 0 })
      const { epoch } = await statusOf(cluster.address(0))
      cluster.node(2).signal('SIGUSR2')
      await sleep(BLOCK_MS)
      await eventually(WAIT_TIMEOUT_MS, async () =>
        (await statusOf(cluster.address(2))).membership === 'member' ? undefined : 'not a member'
      )
      expect(await statusOf(cluster.address(0))).toMatchObject({ epoch, members: 3 })
    }
  )
})
