/**
 * Fills real disks. Each node's directory is on its own small file system, which clients or another program fill up.
 *
 * The tests are skipped without permission to mount. test/sim/store/failures/disks.test.ts and space.test.ts cover the
 * same ground in the simulator.
 *
 * Mutation caught: a node keeps running after a failed write.
 */
import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdtemp, rm, statfs, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'
import type { Client } from '../../../store/client/client.ts'
import type { StoreError } from '../../../store/base/errors.ts'
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { runCli } from '../../../store/testing/verify/node-process.ts'
import { StoppedDirectory } from '../../../store/testing/verify/stopped-directory.ts'
import { connected, formCluster } from '../harness/cluster.ts'

const run = promisify(execFile)

const VICTIM = 2
/** Half of it is the reserve, which leaves room for a few segments. */
const DISK_MIB = 64
/** The free space at which a node accepts new data again. */
const RECOVERY_MIB = 40
const VALUE_BYTES = 40_000
/** More than the disk can hold. */
const WRITES_MAX = (2 * DISK_MIB * 1024 * 1024) / VALUE_BYTES
const TOGETHER = 256
const CANNOT_MOUNT = 'this process may not mount a file system: run as root, with CAP_SYS_ADMIN'

/** Mounts a tmpfs of `DISK_MIB`. Returns undefined if mounting is not permitted. */
async function smallDisk(): Promise<string | undefined> {
  const path = await mkdtemp(join(tmpdir(), 'coterie-disk-'))
  onTestFinished(() => rm(path, { recursive: true, force: true }))
  try {
    await run('mount', ['-t', 'tmpfs', '-o', `size=${DISK_MIB}m`, 'coterie-test', path])
  } catch {
    return undefined
  }
  onTestFinished(async () => {
    await run('umount', [path])
  })
  return path
}

async function freeBytes(disk: string): Promise<number> {
  // On tmpfs, `bsize` is the block size.
  const { bavail, bsize } = await statfs(disk)
  return bavail * bsize
}

/**
 * Sends concurrent puts and adds the successful ones to `acknowledged`. The rest must fail with STORE_DISK_FULL.
 * Returns the number that failed.
 */
async function putMany(
  client: Client,
  acknowledged: Map<string, string>,
  first: number,
  count: number
): Promise<number> {
  const results = await Promise.allSettled(
    Array.from({ length: count }, async (_, index) => {
      const key = `filler ${first + index}`
      // Random data, because LevelDB compresses values.
      const value = randomBytes((VALUE_BYTES * 3) / 4).toString('base64')
      await client.put(key, value, { deadlineMs: WAIT_TIMEOUT_MS })
      acknowledged.set(key, value)
    })
  )
  const refusals = results.flatMap(result => (result.status === 'rejected' ? [result.reason as StoreError] : []))
  for (const { code, message } of refusals) expect(code, message).toBe('STORE_DISK_FULL')
  return refusals.length
}

/** Reads all keys from a stopped node's directory, including unapplied log entries. */
async function contents(directory: string): Promise<Map<string, string>> {
  const stopped = await StoppedDirectory.open(directory)
  const found = new Map<string, string>()
  try {
    for (const [partition, { state, entries }] of stopped.partitions) {
      for (const [key, { value }] of await stopped.data(partition, state.dataId!))
        found.set(Buffer.from(key, 'hex').toString(), Buffer.from(value).toString())
      for (const { seq, body } of entries) {
        if (body.kind !== 'write' || seq <= state.applied) continue
        for (const operation of body.operations ?? []) {
          if (operation.kind === 'put')
            found.set(Buffer.from(operation.key).toString(), Buffer.from(operation.value).toString())
        }
      }
    }
  } finally {
    await stopped.close()
  }
  return found
}

async function expectAll(client: Client, expected: ReadonlyMap<string, string>): Promise<void> {
  for (const [key, value] of expected) expect((await client.get(key)) === value, key).toBe(true)
}

test('nodes with nearly full disks reject new data, keep serving reads and deletes, and recover automatically', async context => {
  const disks = [await smallDisk(), await smallDisk(), await smallDisk()].filter(disk => disk !== undefined)
  if (disks.length < 3) return context.skip(CANNOT_MOUNT)
  const directories = new Map(disks.map((disk, index) => [index, join(disk, 'data')]))
  const cluster = await formCluster({ nodes: 3, partitions: 16, directories })
  const client = await connected(cluster.addresses)
  const coterie = (...args: string[]): ReturnType<typeof runCli> => runCli([...args, '--node', cluster.address(0)])
  const http = (path: string, init?: RequestInit): Promise<Response> =>
    fetch(`http://${cluster.address(0)}${path}`, init)
  const acknowledged = new Map<string, string>()

  let [next, refused] = [0, 0]
  for (; next < WRITES_MAX && refused === 0; next += TOGETHER)
    refused = await putMany(client, acknowledged, next, TOGETHER)
  expect(refused).toBeGreaterThan(0)
  // A burst may be refused while the disks still have room. The nodes can only recover later if there is enough to
  // delete.
  await eventually(WAIT_TIMEOUT_MS, async () => {
    const free = Math.min(...(await Promise.all(disks.map(freeBytes))))
    if (free <= RECOVERY_MIB * 2 ** 20) return undefined
    await putMany(client, acknowledged, (next += 32), 32)
    return `${free} bytes are free, and the nodes do not fill them`
  })
  // The nodes may be just above or below the limit, and their files still change. Use up enough space to keep all of
  // them full.
  await cluster.settled(client, undefined, WAIT_TIMEOUT_MS, statuses =>
    statuses.every(({ partitions }) => partitions.busy === 0) ? undefined : 'nodes are busy'
  )
  for (const disk of disks)
    await writeFile(join(disk, 'foreign'), Buffer.alloc(Math.max(0, (await freeBytes(disk)) - 28 * 2 ** 20)))
  await cluster.settled(client, undefined, WAIT_TIMEOUT_MS, statuses =>
    statuses.every(({ space }) => space.full && space.usedBytes! > 2 ** 23) ? undefined : 'not all are full'
  )

  expect(await coterie('put', 'key', 'value')).toMatchObject({
    code: 1,
    stderr: expect.stringMatching(/^STORE_DISK_FULL: .*\n\s*next: delete keys/) as unknown
  })
  const response = await http('/kv/key', { method: 'PUT', headers: { 'coterie-write': '1' }, body: 'value' })
  expect([response.status, await response.json()]).toMatchObject([507, { code: 'STORE_DISK_FULL', definite: true }])
  expect((await http('/readyz')).status).toBe(200)
  expect(await (await http('/metrics')).text()).toMatch(/^coterie_disk_size_bytes 67108864$[^]*^coterie_disk_full 1$/m)
  expect((await coterie('status')).stdout).toMatch(
    /^The disk is nearly full on .*\n {2}next: delete keys[^]* disk full .* [\d.]+ MiB +[\d.]+ MiB +[\d.]+$/m
  )
  expect(cluster.node(0).errors).toContain('the disk is nearly full')

  await cluster.node(VICTIM).kill()
  await cluster.restart(VICTIM).event('ready')
  await cluster.settled(client)
  await expectAll(client, acknowledged)
  await client.clear()
  expect(await client.keys().all()).toEqual([])

  // The other program's files stay, so only the space of the deleted values can bring the nodes back.
  await eventually(WAIT_TIMEOUT_MS, async () =>
    (await putMany(client, acknowledged, 0, 32)) === 0 ? undefined : 'puts are still refused'
  )
  expect((await coterie('status')).stdout).toMatch(/^healthy/)
})

test('a node with a full disk exits with the reason, loses nothing, and catches up once there is space', async context => {
  const disk = await smallDisk()
  if (disk === undefined) return context.skip(CANNOT_MOUNT)
  const directory = join(disk, 'data')
  const cluster = await formCluster({ nodes: 3, partitions: 16, directories: new Map([[VICTIM, directory]]) })
  const client = await connected([0, 1].map(index => cluster.address(index)))
  const { storeId } = (await cluster.settled(client))[VICTIM]!
  const acknowledged = new Map<string, string>()

  const victim = cluster.node(VICTIM)
  await putMany(client, acknowledged, 0, 100)
  // Another program takes all space, the reserve included. Then the node refuses puts, and fails on the first delete
  // that needs a new block.
  await expect(writeFile(join(disk, 'foreign'), Buffer.alloc(DISK_MIB * 2 ** 20))).rejects.toMatchObject({
    code: 'ENOSPC'
  })
  for (let index = 0; index < WRITES_MAX && !victim.exited; index++)
    await client.del(`absent ${index} `.padEnd(4000, '.'))
  expect(await victim.exit()).toEqual({ code: 1, signal: null })
  expect(victim.errors).toMatch(/^STORE_FAILED: .*No space left on device/im)
  await eventually(WAIT_TIMEOUT_MS, async () => {
    const counts = (await cluster.statuses(client, [0, 1])).map(({ members }) => members)
    return counts.every(count => count === 2) ? undefined : `members counted: ${counts.join()}`
  })
  await expectAll(client, acknowledged)

  // The disk is still full, so the node reports that and does not join.
  const refused = cluster.restart(VICTIM)
  expect(await refused.exit()).toEqual({ code: 1, signal: null })
  expect(refused.errors).toMatch(/^STORE_\w+: .*No space left on device/im)
  expect(refused.errors).not.toContain('DAMAGED')
  await expectAll(client, acknowledged)

  await run('mount', ['-o', `remount,size=${8 * DISK_MIB}m`, disk])
  cluster.restart(VICTIM)
  expect((await cluster.settled(client))[VICTIM]!.storeId).toBe(storeId)
  await expectAll(client, acknowledged)

  cluster.node(VICTIM).signal('SIGTERM')
  expect(await cluster.node(VICTIM).exit()).toEqual({ code: 0, signal: null })
  const found = await contents(directory)
  expect([...acknowledged].filter(([key, value]) => found.get(key) !== value).map(([key]) => key)).toEqual([])
})
