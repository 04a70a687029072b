/** Tests `coterie force` on a cluster of processes that has lost two of five nodes along with their directories. */
import { rm } from 'node:fs/promises'
import { expect, test } from 'vitest'
import { StoreError } from '../../../store/base/errors.ts'
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { runCli } from '../../../store/testing/verify/node-process.ts'
import { connected, formCluster } from '../harness/cluster.ts'
import { load, missing } from '../harness/traffic.ts'

interface Report {
  readonly carriedOut: boolean
  readonly epoch: number
  readonly stores: readonly string[]
  readonly partitions: readonly { readonly partition: number; readonly survivor: string; readonly empty: boolean }[]
}

test('coterie force previews the loss, and with --accept-loss makes the partitions available again', async () => {
  const cluster = await formCluster({ nodes: 5, partitions: 32 })
  const client = await connected(cluster.addresses.slice(0, 3))
  await load(client)
  const lost = (await cluster.settled(client)).slice(3).map(({ storeId }) => storeId)
  await Promise.all([3, 4].map(index => cluster.node(index).kill()))
  await Promise.all([3, 4].map(index => rm(cluster.directory(index), { recursive: true })))
  let unavailable = 0
  await eventually(WAIT_TIMEOUT_MS, async () => {
    const statuses = await cluster.statuses(client, [0, 1, 2])
    unavailable = statuses.reduce((sum, { partitions }) => sum + partitions.unavailable, 0)
    return statuses.every(({ members }) => members === 3) && unavailable > 0
      ? undefined
      : `members: ${statuses.map(({ members }) => members).join()}; ${unavailable} unavailable`
  })
  const force = (...args: string[]): ReturnType<typeof runCli> =>
    runCli(['force', '--node', cluster.address(1), ...lost.flatMap(store => ['--store', store]), ...args])

  const dry = await force()
  expect(dry).toMatchObject({ code: 0, stderr: '' })
  expect(dry.stdout.match(/^partition \d+: store \w+ continues/gm)).toHaveLength(unavailable)
  expect(dry.stdout).toContain('--accept-loss')
  const error = await client
    .getMany(
      Array.from({ length: 300 }, (_, index) => `loaded-${index}`),
      { deadlineMs: 1500 }
    )
    .then(
      () => undefined,
      (error: unknown) => error
    )
  expect(error).toBeInstanceOf(StoreError)

  const mistaken = await runCli([
    'force',
    '--node',
    cluster.address(1),
    '--store',
    (await cluster.statuses(client, [2]))[0]!.storeId,
    '--accept-loss'
  ])
  expect(mistaken).toMatchObject({ code: 1 })
  expect(mistaken.stderr).toMatch(/^STORE_FORCE_REFUSED: .*is in the cluster/)

  const done = await force('--accept-loss', '--json')
  expect(done).toMatchObject({ code: 0, stderr: '' })
  const report = JSON.parse(done.stdout) as Report
  expect(report).toMatchObject({ carriedOut: true, stores: [...lost].sort() })
  expect(report.partitions).toHaveLength(unavailable)
  expect(report.partitions.every(({ empty }) => !empty)).toBe(true)
  // All writes had reached all three replicas, so losing two of them loses no data.
  await cluster.settled(client, [0, 1, 2])
  expect(await missing(client)).toEqual([])
  await load(client)
  expect(await missing(client)).toEqual([])
})
