/** Checks what the embedding guide says about the files that a child process inherits from a node. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, readlinkSync, realpathSync } from 'node:fs'
import { basename } from 'node:path'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import { ifExtended } from '../../extended.ts'
import { Nodes } from '../../bad-input/nodes.ts'
import { LINUX } from '../../platform.ts'
import { ENGINES, STORAGES } from '../harness/directories.ts'

const INHERITED = { level: ['LOCK', 'LOG', 'MANIFEST-N', 'N.log'], lmdb: ['data.lmdb'], sqlite: [] }

const nodes = await Nodes.create()
afterAll(() => nodes.close())

test.runIf(LINUX).each(ifExtended<readonly (typeof ENGINES)[number][]>(ENGINES, ['level']))(
  'a child inherits only the listed files of %s, and no lock',
  async engine => {
    const directory = nodes.directory()
    const start = (): ReturnType<Nodes['start']> =>
      nodes.start({ directory, dev: true, partitions: 4 }, { storage: STORAGES[engine] })
    const node = await start()
    const child = spawn('cat')
    onTestFinished(() => void child.kill())
    // Once it echoes, the child has loaded its libraries and opens nothing more.
    child.stdin.write('\n')
    await once(child.stdout, 'data')
    const files = readdirSync(`/proc/${child.pid}/fd`)
      .map(descriptor => readlinkSync(`/proc/${child.pid}/fd/${descriptor}`))
      .filter(path => `${path}/`.startsWith(`${realpathSync(directory)}/`))
      .map(path => basename(path).replace(/\d+/, 'N'))
    expect(files.sort()).toEqual(INHERITED[engine])
    await node.close()
    await (await start()).close()
  }
)
