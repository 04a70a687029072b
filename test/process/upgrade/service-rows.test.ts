/**
 * The manual's script copies the rows of a service with data into the store, from the directories and SQLite files of a
 * cluster of 0.7.0 that was killed in the middle of a move.
 */
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { brotliDecompressSync } from 'node:zlib'
import { describe, expect, onTestFinished, test } from 'vitest'
import { connect, formerHomes } from '../../../store/index.ts'
import { LEVELS } from '../../../store/protocol/cluster/levels.ts'
import { WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { NodeProcess, runCli } from '../../../store/testing/verify/node-process.ts'
import { extendedTest, ifExtended } from '../../extended.ts'
import { blocksOf, fileNameOf } from '../../docs/markdown.ts'
import { Project } from '../../docs/project.ts'
import { POSIX } from '../../platform.ts'
import { freeAddress } from '../../real-io.ts'
import { read } from '../../unit/repository.ts'
import { type Killed, NODES, PARTITIONS, type Step, STEPS } from '../harness/service-rows-contents.ts'

const SCRIPT = 'copy-users.mjs'
const blocks = blocksOf(read('store/docs/operations/upgrade.md'))
const script = blocks.find(block => fileNameOf(block) === SCRIPT)!.code
const archive = brotliDecompressSync(readFileSync('test/fixtures/service-rows-0.7.0.tar.br'))

/** Starts this release on the directories of the first `count` nodes, at new addresses. */
async function upgraded(step: Step, count: number = NODES.length) {
  const project = new Project()
  onTestFinished(() => project[Symbol.dispose]())
  const pathOf = (name: string): string => join(project.directory, step, name)
  execFileSync('tar', ['-x', '-C', project.directory, step], { input: archive })
  writeFileSync(join(project.directory, SCRIPT), script)
  const seed = await freeAddress()
  const nodes = NODES.slice(0, count).map((name, index) => {
    const place = index === 0 ? ['--listen', seed] : ['--listen', '127.0.0.1:0', '--seed', seed]
    return new NodeProcess(['--directory', pathOf(name), ...place])
  })
  onTestFinished(async () => void (await Promise.all(nodes.map(node => node.kill()))))
  const addresses = (await Promise.all(nodes.map(node => node.event('ready')))).map(({ address }) => address)
  const db = await connect([seed], { deadlineMs: WAIT_TIMEOUT_MS })
  onTestFinished(() => db.close())
  await expect.poll(async () => Object.values((await db.refresh()).addresses).sort()).toEqual(addresses.toSorted())
  const { partition, rows } = JSON.parse(readFileSync(pathOf('killed.json'), 'utf8')) as Killed

  /** Runs the script for one node's file, and returns the numbers that it prints. */
  async function copy(index: number, address = addresses[index]!, store = ''): Promise<number[]> {
    const output = await project.runScript(`node ${SCRIPT} ${address} ${step}/${NODES[index]!}.sqlite ${store}`)
    return /^copied (\d+) rows of (\d+) partitions; (\d+) keys existed\n$/.exec(output)!.slice(1).map(Number)
  }

  return {
    db,
    seed,
    copy,
    expected: new Map(rows.map(([name, profile]) => [`users/${name}`, profile])),
    stored: async () => new Map(await db.iterator().all()),
    /** The number of rows that each file has of the partition that was moving. */
    movingRows: (): number[] =>
      NODES.map(name => {
        const file = new DatabaseSync(pathOf(`${name}.sqlite`))
        const { length } = file.prepare('SELECT 1 FROM users WHERE part = ?').all(partition)
        file.close()
        return length
      })
  }
}

const totals = (runs: readonly number[][]): number[] =>
  runs.reduce((sums, run) => sums.map((sum, index) => sum + run[index]!))

describe.runIf(POSIX)('the script that copies the rows of a service with data', () => {
  test.each(ifExtended<readonly Step[]>(STEPS, ['switching']))(
    'finds every acknowledged row once after a kill at the step %s',
    async step => {
      const { copy, expected, stored, movingRows } = await upgraded(step)
      const runs = await Promise.all(NODES.map((_, index) => copy(index)))
      expect(await stored()).toEqual(expected)
      expect(totals(runs)).toEqual([expected.size, PARTITIONS, 0])
      expect([...expected].filter(row => row.every(text => text.includes('\0')))).not.toEqual([])
      const copies = movingRows().filter(rows => rows > 0)
      expect(copies, 'the files keep their rows, even leftovers').toHaveLength(step === 'dropped' ? 1 : 2)
    }
  )

  extendedTest('works after the level was raised, and keeps newer writes when it is repeated', async () => {
    const { db, seed, copy, expected, stored } = await upgraded('switched')
    const { stdout } = await runCli(['upgrade', '--node', seed, '--deadline', `${WAIT_TIMEOUT_MS}ms`, '--json'])
    expect(JSON.parse(stdout)).toMatchObject({ raised: true, to: LEVELS.max })
    const copyAll = async (): Promise<number[]> => totals(await Promise.all(NODES.map((_, index) => copy(index))))
    expect(await copyAll()).toEqual([expected.size, PARTITIONS, 0])
    await db.put('users/user-0', 'newer')
    expect(await copyAll()).toEqual([0, PARTITIONS, expected.size])
    expect(await stored()).toEqual(expected.set('users/user-0', 'newer'))
  })

  test('copies the file of a node that is gone by its store ID, and refuses an unknown store', async () => {
    const { db, seed, copy, expected, stored } = await upgraded('switched', 2)
    const gone = (await formerHomes(db, 'users')).find(({ storeId }) => !(storeId in db.view!.addresses))!
    await expect(copy(2, seed, 'unknown')).rejects.toThrow(gone.storeId)
    expect(await stored()).toEqual(new Map())
    const runs = await Promise.all([copy(0), copy(1), copy(2, seed, gone.storeId)])
    expect(totals(runs)).toEqual([expected.size, PARTITIONS, 0])
    expect(await stored()).toEqual(expected)
  })
})
