/**
 * The directories of a 0.2.0 cluster that was killed in the middle of writes open whole. They do so again after the
 * cluster has moved to the highest level and was killed once more.
 */
import { execFile } from 'node:child_process'
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'
import { freePorts } from '../../examples/hundred-nodes/ports.ts'
import type { Client } from '../../store/client/client.ts'
import { connect } from '../../store/client/connect.ts'
import { LEVELS } from '../../store/protocol/levels.ts'
import { WAIT_TIMEOUT_MS } from '../../store/testing/verify/eventually.ts'
import { NodeProcess, runCli } from '../../store/testing/verify/node-process.ts'
import {
  type Acknowledged,
  fixedContents,
  incrementOnce,
  keysOf,
  LONG_TTL_MS,
  NODES,
  writeUntilKilled
} from './killed-release-workload.ts'

/** Starts the nodes at new addresses. */
async function start(root: string): Promise<{ client: Client; address: string; kill: () => Promise<unknown> }> {
  const nodes: NodeProcess[] = []
  const kill = (): Promise<unknown> => Promise.all(nodes.map(node => node.kill()))
  onTestFinished(async () => void (await kill()))
  const [port] = await freePorts(1)
  const address = `127.0.0.1:${port}`
  for (let index = 0; index < NODES; index++) {
    const args = index === 0 ? ['--listen', address] : ['--listen', '127.0.0.1:0', '--seed', address]
    nodes.push(new NodeProcess(['--directory', join(root, `node-${index}`), ...args]))
  }
  await Promise.all(nodes.map(node => node.event('ready')))
  const client = await connect([address], { deadlineMs: WAIT_TIMEOUT_MS })
  onTestFinished(() => client.close())
  return { client, address, kill }
}

/** Checks that a run's keys are exactly its acknowledged writes, and all or nothing of each write in flight. */
async function expectWhole(client: Client, run: string, acknowledged: Acknowledged): Promise<Record<string, string>> {
  expect(await incrementOnce(client, run), 'a retry gets the stored result').toEqual({ value: 1 })
  await expect.poll(() => client.get(`${run}/ttl/short`)).toBeUndefined()
  expect((await client.getEntry(`${run}/ttl/long`))!.ttlMs).toBeGreaterThan(0.99 * LONG_TTL_MS)
  const found = Object.fromEntries(await client.iterator({ prefix: `${run}/` }).all())
  const expected = fixedContents(run)
  for (const [series, count] of Object.entries(acknowledged)) {
    const written = keysOf(series, count).some(key => key in found) ? count + 1 : count
    for (let number = 0; number < written; number++)
      for (const key of keysOf(series, number)) expected[key] = String(number)
  }
  expect(found).toEqual(expected)
  expect(await client.getMany(Object.keys(expected))).toEqual(Object.values(expected))
  return found
}

test('a killed cluster of 0.2.0 opens whole, moves to the highest level, and survives another kill', async () => {
  const root = await mkdtemp(join(tmpdir(), 'coterie-killed-'))
  onTestFinished(() => rm(root, { recursive: true, force: true }))
  await promisify(execFile)('tar', ['-xzf', 'test/fixtures/killed-0.2.0.tar.gz', '-C', root])
  const old = JSON.parse(await readFile(join(root, 'acknowledged.json'), 'utf8')) as Acknowledged

  const first = await start(root)
  const recovered = await expectWhole(first.client, 'old', old)
  const { stdout } = await runCli(['upgrade', '--node', first.address, '--deadline', `${WAIT_TIMEOUT_MS}ms`, '--json'])
  expect(JSON.parse(stdout)).toMatchObject({ raised: true, from: 1, to: LEVELS.max })
  const expectSameReplicas = async (client: Client): Promise<void> => {
    expect(await client.check()).toMatchObject({ ok: true, damage: [] })
  }
  const later = await writeUntilKilled(first.client, 'new', {
    settle: () => expectSameReplicas(first.client),
    kill: first.kill
  })

  const { client, address } = await start(root)
  expect(await client.nodeStatus(address)).toMatchObject({ level: LEVELS.max })
  expect(await expectWhole(client, 'old', old)).toEqual(recovered)
  await expectWhole(client, 'new', later)
  // No lock of an interrupted transaction is left.
  const inFlight = Object.entries({ ...old, ...later }).flatMap(([series, count]) => keysOf(series, count))
  await client.batch(inFlight.map(key => ({ type: 'del', key })))
  await expectSameReplicas(client)
})
