/**
 * Damaged directories with real processes (rule S8). One kind of file at a time is truncated, overwritten or deleted
 * while its node is down. The node reports the damage and exits. With `--repair` it becomes a new store and recovers
 * its data from the other nodes, which serve all keys meanwhile. In the end all replicas are byte-identical. A torn
 * tail of the write-ahead log does not count as damage.
 *
 * test/bad-input/damage.test.ts covers the detection of each kind of damage.
 */
import { open, readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { checkHistory } from '../../../store/testing/verify/checker.ts'
import { checkDisks } from '../../../store/testing/verify/disk-check.ts'
import { connected, formCluster } from '../harness/cluster.ts'
import { hasTornTail, tearTail } from '../harness/torn-tail.ts'
import { load, missing, Traffic } from '../harness/traffic.ts'

const NODES = 3
const VICTIM = 2
const PARTITIONS = 4

/** @param change undefined deletes the files */
async function changeFiles(
  directory: string,
  pattern: RegExp,
  change: ((bytes: Buffer) => Buffer) | undefined
): Promise<void> {
  const names = (await readdir(directory)).filter(name => pattern.test(name))
  expect(names, `files like ${String(pattern)}`).not.toEqual([])
  for (const name of names) {
    if (change === undefined) {
      await rm(join(directory, name))
      continue
    }
    const file = await open(join(directory, name), 'r+')
    const changed = change(await file.readFile())
    await file.truncate(changed.length)
    await file.write(changed, 0, changed.length, 0)
    await file.close()
  }
}

const half = (bytes: Buffer): Buffer => bytes.subarray(0, bytes.length >> 1)

/** The victim is restarted once before each damage, so that it has a table as well as a log. */
const damages: readonly (readonly [string, RegExp, ((bytes: Buffer) => Buffer) | undefined])[] = [
  ['manifest cut off', /^MANIFEST/, half],
  ['write-ahead log cut off', /\.wal$/, half],
  ['write-ahead log overwritten', /\.wal$/, bytes => bytes.fill(0xff, 100, 120)],
  ['write-ahead log deleted', /\.wal$/, undefined],
  [
    'manifest overwritten',
    /^MANIFEST/,
    bytes => {
      bytes.fill(0xff, 4, 20)
      return bytes
    }
  ],
  ['pointer to the manifest cut off', /^CURRENT$/, half],
  ['pointer to a manifest that is not there', /^CURRENT$/, () => Buffer.from('MANIFEST-999999\n')],
  ['table cut off', /\.ldb$/, half]
]

test('a node reports a damaged directory, and with --repair recovers as a new store', async () => {
  const cluster = await formCluster({ nodes: NODES, partitions: PARTITIONS })
  const client = await connected([0, 1].map(index => cluster.address(index)))
  await load(client)
  const directory = cluster.directory(VICTIM)
  const tried = damages
  let { storeId } = (await cluster.settled(client))[VICTIM]!
  for (const [name, pattern, change] of tried) {
    cluster.node(VICTIM).signal('SIGTERM')
    await cluster.node(VICTIM).exit()
    await cluster.restart(VICTIM).event('joined')
    await cluster.node(VICTIM).kill()
    await changeFiles(directory, pattern, change)

    const refused = cluster.restart(VICTIM)
    expect(await refused.exit(), name).toEqual({ code: 1, signal: null })
    expect(refused.errors, name).toMatch(/^STORE_DIRECTORY_DAMAGED: /m)
    if (name.startsWith('write-ahead log')) expect(refused.errors, name).toContain('000001.wal')
    expect(await missing(client)).toEqual([])

    cluster.move(VICTIM, cluster.address(VICTIM), ['--repair', '--seed', cluster.address(0)])
    const joined = await cluster.joined(VICTIM)
    expect(joined.storeId, name).not.toBe(storeId)
    storeId = joined.storeId
    const statuses = await cluster.settled(client)
    // With three nodes and three replicas, the new store holds every partition.
    expect(statuses[VICTIM], name).toMatchObject({ storeId, partitions: { seats: PARTITIONS } })
    expect(await missing(client), name).toEqual([])
  }
  expect((await readdir(cluster.root)).filter(name => name.includes('damaged'))).toHaveLength(tried.length)
  await cluster.idle(client)
  await cluster.killAll()
  expect(await checkDisks(cluster, [0, 1, VICTIM], PARTITIONS)).toMatchObject({
    problems: [],
    copies: NODES * PARTITIONS
  })
})

test('a node killed during writes truncates its torn log tail and catches up', async () => {
  const cluster = await formCluster({ nodes: NODES, partitions: PARTITIONS })
  const client = await connected([0, 1].map(index => cluster.address(index)))
  await load(client)
  const { storeId } = (await cluster.settled(client))[VICTIM]!
  const traffic = new Traffic([client], 1)
  await traffic.progress(50)
  await cluster.node(VICTIM).kill()
  const segment = await tearTail(cluster.directory(VICTIM))
  await traffic.progress(50)

  expect(await cluster.restart(VICTIM).event('joined')).toMatchObject({ storeId })
  expect(await hasTornTail(segment)).toBe(false)
  await traffic.progress(50)
  expect(checkHistory((await traffic.stop()).history)).toEqual({ ok: true })
  await cluster.settled(client)
  expect(await missing(client)).toEqual([])
  await cluster.idle(client)
  await cluster.killAll()
  expect(await checkDisks(cluster, [0, 1, VICTIM], PARTITIONS)).toMatchObject({
    problems: [],
    copies: NODES * PARTITIONS
  })
})
