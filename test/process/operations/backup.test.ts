/** `coterie backup` and `coterie restore` as processes that are killed at random points, against real nodes. */
import { existsSync, readdirSync, truncateSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../membership/environment/seeded-random.ts'
import { connect, type NodeStatus } from '../../../store/index.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { seedsToRun } from '../../effort.ts'
import { contentsOf, fill, scratchPaths } from '../../unit/store/backup/scratch.ts'
import { launchCli, type Run } from '../harness/cli.ts'

const newPath = scratchPaths()
const PARTITIONS = 32
const CONTENTS = Object.fromEntries(Array.from({ length: 3000 }, (_, key) => [`key ${key}`, `${key}`.padEnd(100)]))
/** At this rate a command would take five minutes. */
const SLOW = '--rate=1kB'

const coterie = (...args: string[]): Run => launchCli(args)

const json = async (...args: string[]): Promise<unknown> => JSON.parse((await coterie(...args, '--json').result).stdout)

async function killWhen({ child, result }: Run, condition: () => boolean | Promise<boolean>): Promise<void> {
  await expect.poll(async () => child.exitCode !== null || (await condition()), { interval: 5 }).toBe(true)
  child.kill('SIGKILL')
  await result
}

test.each(seedsToRun(1))('a backup and a restore resume after SIGKILL (seed %i)', async seed => {
  const random = new SeededRandom(seed)
  const directory = newPath()
  const cluster = await ProcessCluster.form({ nodes: 1, replicas: 1, partitions: PARTITIONS })
  const node = `--node=${cluster.address(0)}`
  const db = await connect(cluster.addresses)
  try {
    await fill(db, CONTENTS)
    const files = (): number => (existsSync(directory) ? readdirSync(directory).length : 0)
    for (let kills = 0; kills < 2; kills++) {
      const wanted = files() + 1 + Math.floor(4 * random.next())
      await killWhen(coterie('backup', directory, '--rate=100kB', node), () => files() >= wanted)
    }
    expect(await json('backup', directory, node)).toMatchObject({ ok: true, keys: 3000, partitions: PARTITIONS })
    expect(await json('backup', directory, node)).toMatchObject({ ok: false, code: 'BACKUP_EXISTS' })
    expect(await json('restore', directory, node)).toMatchObject({ ok: false, code: 'STORE_NOT_EMPTY' })

    await db.clear()
    const isRestoring = async (): Promise<boolean> =>
      ((await db.nodeStatus(cluster.address(0))) as NodeStatus).restoring === true
    await killWhen(coterie('restore', directory, SLOW, node), isRestoring)
    expect((await coterie('status', node).result).stdout).toMatch(/A backup is being restored[^]*restore --abort/)
    await expect(db.put('a', 'b', { deadlineMs: 1000 })).rejects.toMatchObject({ code: 'STORE_RESTORING' })
    expect(await json('restore', directory, node)).toMatchObject({ ok: true, keys: 3000, resumed: true })
    expect(await contentsOf(db)).toEqual(CONTENTS)
    expect(await json('restore', '--abort', node)).toEqual({ ok: true, aborted: false })
  } finally {
    await db.close()
    await cluster.close()
  }

  const damaged = join(directory, readdirSync(directory)[3]!)
  truncateSync(damaged, 100)
  const { code, stderr } = await coterie('backup', directory, '--check').result
  expect(code).toBe(1)
  expect(stderr).toContain(`BACKUP_DAMAGED: the backup file ${damaged} is truncated`)
})
