/** Tests `coterie leave` on a cluster of processes: its output, its refusals, and that the node's process exits. */
import { once } from 'node:events'
import { expect, onTestFinished, test } from 'vitest'
import { WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { runCli } from '../../../store/testing/verify/node-process.ts'
import { POSIX } from '../../platform.ts'
import { launchCli } from '../harness/cli.ts'
import { connected, formCluster } from '../harness/cluster.ts'
import { load, missing } from '../harness/traffic.ts'

test('a leaving node drains, leaves the cluster and exits with code 0', async () => {
  const cluster = await formCluster({ nodes: 5 })
  const client = await connected(cluster.addresses.slice(0, 2))
  await load(client)
  await cluster.settled(client)
  const leave = (index: number, ...args: string[]): ReturnType<typeof runCli> =>
    runCli(['leave', '--node', cluster.address(index), ...args], { timeoutMs: WAIT_TIMEOUT_MS })
  const members = async (): Promise<number> => (await cluster.statuses(client, [0]))[0]!.members

  const drained = await leave(4, '--json')
  expect(drained.code, drained.stderr).toBe(0)
  expect(JSON.parse(drained.stdout)).toMatchObject({ ok: true, nodes: [{ node: cluster.address(4) }] })
  expect((await cluster.node(4).event('left')).address).toBe(cluster.address(4))
  expect(await cluster.node(4).exit(WAIT_TIMEOUT_MS)).toEqual({ code: 0, signal: null })
  expect(await members()).toBe(4)
  expect(await missing(client)).toEqual([])

  const result = await leave(3)
  expect(result).toMatchObject({ code: 0, stdout: `${cluster.address(3)}: left\n` })
  expect(result.stderr).toContain(`${cluster.address(3)}: draining; `)
  expect(await cluster.node(3).exit(WAIT_TIMEOUT_MS)).toEqual({ code: 0, signal: null })
  expect(await missing(client)).toEqual([])

  // With three nodes and three replicas, only leadership moves. With two, no node can leave without --now.
  expect((await leave(2)).code).toBe(0)
  const refused = await leave(1)
  expect(refused).toMatchObject({ code: 1, stdout: '' })
  expect(refused.stderr).toMatch(/STORE_TOO_FEW_STORES: .* could not leave the cluster: .* would become unavailable/)
  expect([await members(), cluster.node(1).exited]).toEqual([2, false])
  expect((await leave(1, '--now')).code).toBe(0)
  expect(await cluster.node(1).exit(WAIT_TIMEOUT_MS)).toEqual({ code: 0, signal: null })
  expect(await members()).toBe(1)

  // The last node has no peers to wait for. It exits immediately, but only after it has responded.
  const last = await leave(0, '--now')
  expect(last, last.stderr).toMatchObject({ code: 0, stdout: `${cluster.address(0)}: left\n` })
  expect(await cluster.node(0).exit(WAIT_TIMEOUT_MS)).toEqual({ code: 0, signal: null })
})

test('every command succeeds when all nodes leave at once', async () => {
  const cluster = await formCluster({ nodes: 3 })
  const answers = await Promise.all(
    [0, 1, 2].map(index => runCli(['leave', '--now', '--node', cluster.address(index)], { timeoutMs: WAIT_TIMEOUT_MS }))
  )
  for (const { code, stderr } of answers) expect(code, stderr).toBe(0)
})

test.runIf(POSIX)('the command fails if the node exits in the middle of its drain', async () => {
  // A missing node's replicas are not replaced during the grace period, so the data stays unsettled for the whole test.
  const cluster = await formCluster({ nodes: 5, partitions: 32, args: ['--rereplicate-after', '10m'] })
  const client = await connected([cluster.address(1)])
  await load(client)
  // With this node paused, some of the data cannot move.
  cluster.node(0).signal('SIGSTOP')
  const result = runCli(['leave', '--node', cluster.address(4)], { timeoutMs: WAIT_TIMEOUT_MS })
  await expect.poll(async () => (await cluster.statuses(client, [4]))[0]!.leaving?.state).toBe('draining')
  cluster.node(4).signal('SIGTERM')
  expect(await result).toMatchObject({
    code: 1,
    stdout: '',
    stderr: expect.stringContaining(`${cluster.address(4)} exited before all data was moved`) as string
  })
})

test.runIf(POSIX).each([
  ['restarted', 1, 'was restarted before it reported that it left: keep its directory'],
  ['replaced', 0, 'may have crashed while draining, but the other nodes have all its data']
])('the command says so if the node is killed in the middle of its drain, and %s', async (outcome, code, text) => {
  const cluster = await formCluster({ nodes: 4, partitions: 8, args: ['--rereplicate-after', '100ms'] })
  const client = await connected([cluster.address(0)])
  const rebalance = (action: string) => runCli(['rebalance', action, '--node', cluster.address(0)])
  expect((await rebalance('pause')).code).toBe(0)
  const { child, result } = launchCli(['leave', '--node', cluster.address(3)])
  onTestFinished(() => void child.kill('SIGKILL'))
  // The command sees nothing between its first line of progress and the outcome.
  await once(child.stderr, 'data')
  child.kill('SIGSTOP')
  await cluster.node(3).kill()
  await expect.poll(async () => (await cluster.statuses(client, [0]))[0]!.members).toBe(3)
  if (outcome === 'restarted') await cluster.restart(3).event('ready')
  expect((await rebalance('resume')).code).toBe(0)
  await client.waitFor('balanced')
  child.kill('SIGCONT')
  expect(await result).toMatchObject({
    code,
    stderr: expect.stringContaining(`${cluster.address(3)} ${text}`) as string
  })
})

test('both the node and the command fail if the other members are gone', async () => {
  const cluster = await formCluster({ nodes: 2, partitions: 8, replicas: 2 })
  await cluster.node(1).kill()
  const result = await runCli(['leave', '--now', '--node', cluster.address(0), '--deadline', '2s'], {
    timeoutMs: WAIT_TIMEOUT_MS
  })
  expect(result).toMatchObject({ code: 1, stdout: '' })
  expect(result.stderr).toContain(
    `${cluster.address(0)} stopped responding and no other member is reachable, so it is unknown whether it left the cluster`
  )
  expect(await cluster.node(0).exit(WAIT_TIMEOUT_MS)).toEqual({ code: 1, signal: null })
  expect(cluster.node(0).errors).toContain(
    'Not removed within 10000 ms: 2 of 2 members must agree to the removal.\nnext: restart the missing nodes'
  )
})
