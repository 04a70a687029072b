/** `coterie check` finds bits that were flipped in the files of running processes, and the cluster repairs them. */
import { existsSync } from 'node:fs'
import { open, readdir, readFile, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { RejoinFile } from '../../../store/cli/cluster/rejoin-file.ts'
import type { CheckReport } from '../../../store/client/scrub.ts'
import { checkDisks } from '../../../store/testing/verify/disk-check.ts'
import { cliIn, launchCli } from '../harness/cli.ts'
import { connected, formCluster } from '../harness/cluster.ts'
import { DEPLOYS, installCopy } from '../harness/redeploy.ts'

const PARTITIONS = 4
const KEYS = Array.from({ length: 200 }, (_, index) => `key ${index}`)
/** Large enough to stay in a segment. */
const valueOf = (key: string): string => `<${key}>`.repeat(60)

async function flip(
  directory: string,
  extension: string,
  mask: number,
  offsetIn: (bytes: Buffer) => number
): Promise<string> {
  const path = join(directory, (await readdir(directory)).sort().findLast(name => name.endsWith(extension))!)
  const bytes = await readFile(path)
  const offset = offsetIn(bytes)
  const file = await open(path, 'r+')
  await file.write(Buffer.of(bytes[offset]! ^ mask), 0, 1, offset)
  await file.close()
  return path
}

test('repairs flipped bits in segments and tables, and changes the number of replicas', async () => {
  const cluster = await formCluster({ nodes: 3, partitions: PARTITIONS })
  const client = await connected([1, 2].map(index => cluster.address(index)))
  const coterie = async (...args: string[]) => {
    const { code, stdout, stderr } = await launchCli([...args, '--node', cluster.address(1)]).result
    return { code, out: stdout + stderr }
  }
  await Promise.all(KEYS.map(key => client.put(key, valueOf(key))))
  await cluster.idle(client)
  // A restart turns LevelDB's log into a table.
  cluster.node(0).signal('SIGTERM')
  await cluster.node(0).exit()
  // The repairs must not need the package's files, which a deploy may have removed.
  const release = join(cluster.root, 'release')
  installCopy(release)
  await cluster.restartWith(0, cliIn(release)).event('joined')
  DEPLOYS.removed(release)
  const { storeId } = (await cluster.settled(client))[0]!
  await cluster.idle(client)

  for (const index of [1, 2])
    await flip(cluster.directory(index), '.wal', 1, bytes => bytes.indexOf(valueOf(KEYS[index]!)) + 5)
  await flip(cluster.directory(0), '.ldb', 1, bytes => bytes.length >> 1)
  const first = await coterie('check', '--json')
  expect(first.code, first.out).toBe(0)
  const { damage } = JSON.parse(first.out.split('\n')[0]!) as CheckReport
  expect(damage.map(({ kind, state }) => `${kind} ${state}`).sort()).toEqual(
    ['checksum', 'checksum', 'segment', 'segment', 'table'].map(kind => `${kind} repaired`)
  )
  expect(cluster.node(0).errors).toContain('had a flipped bit')
  expect((await coterie('status')).out).toContain('needed 1 repair')
  const metrics = await (await fetch(`http://${cluster.address(1)}/metrics`)).text()
  expect(metrics).toMatch(/^coterie_scrub_repairs_total\S* 2$/m)

  // Several flipped bits cannot be corrected, so a new store replaces the node that bootstrapped the cluster.
  const table = await flip(cluster.directory(0), '.ldb', 0x55, bytes => bytes.length >> 1)
  const second = await coterie('check')
  // On a busy machine, the node can be replaced before the check has fetched its result.
  const reported = existsSync(table) || !second.out.includes('no damage') ? /^repaired: .*\.ldb has/m : /^ok: /
  expect(second).toMatchObject({ code: 0, out: expect.stringMatching(reported) as string })
  const statuses = await cluster.settled(client)
  expect(statuses[0]).toMatchObject({ members: 3, partitions: { replicas: PARTITIONS } })
  expect(statuses[0]!.storeId).not.toBe(storeId)
  expect(await client.getMany(KEYS)).toEqual(KEYS.map(valueOf))

  expect(await readdir(cluster.directory(0))).not.toContain('REJOIN')

  // A process that is killed while it moves the files finishes the replacement, and ignores `--found`.
  await cluster.idle(client)
  cluster.node(0).signal('SIGKILL')
  await cluster.node(0).exit()
  new RejoinFile(cluster.directory(0)).write([cluster.address(1)])
  await rm(join(cluster.directory(0), 'CURRENT'))
  cluster.move(0, cluster.address(0), ['--found'])
  await cluster.joined(0)
  expect((await cluster.settled(client))[0]).toMatchObject({ members: 3, clusterId: statuses[0]!.clusterId })
  expect(await readdir(cluster.directory(0))).not.toContain('REJOIN')

  expect((await coterie('plan', '--replicas', '1')).out).toContain('0 replicas would move')
  expect(await coterie('replicas', '1')).toMatchObject({
    code: 0,
    out: expect.stringContaining('changed from 3') as string
  })
  await cluster.idle(client)
  expect((await coterie('replicas', '3')).code).toBe(0)
  await cluster.idle(client)
  await cluster.killAll()
  expect(await checkDisks(cluster, [0, 1, 2], PARTITIONS)).toMatchObject({ problems: [], values: 3 * KEYS.length })
})
