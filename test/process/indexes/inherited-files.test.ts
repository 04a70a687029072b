/** Tests which files the process of an index has open, through Linux's `/proc`. */
import { mkdtempSync, readdirSync, readlinkSync, realpathSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, onTestFinished, test, vi } from 'vitest'
import { silentLog } from '../../../membership/index.ts'
import { startNode } from '../../../store/index.ts'
import { LINUX } from '../../platform.ts'

const MODULE = `export const prefix = ''
export const open = () => ({ apply() {}, drop() {}, query: () => process.pid })`

test.runIf(LINUX)('an index closes the files of nodes, and keeps its own', async () => {
  const directory = realpathSync(mkdtempSync(join(tmpdir(), 'coterie-inherited-')))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const [module, preload] = [join(directory, 'index.mjs'), join(directory, 'preload.mjs')]
  const ownLog = join(directory, 'data', 'own.log')
  writeFileSync(module, MODULE)
  writeFileSync(preload, `import { openSync } from 'node:fs'\nopenSync(${JSON.stringify(ownLog)}, 'a')`)
  vi.stubEnv('NODE_OPTIONS', `--import ${pathToFileURL(preload).href}`)
  onTestFinished(() => void vi.unstubAllEnvs())

  const options = { dev: true, listen: '127.0.0.1:0', partitions: 4 }
  const other = await startNode({ ...options, directory: join(directory, 'other') }, { log: silentLog })
  onTestFinished(() => other.close())
  const node = await startNode(
    { ...options, directory: join(directory, 'data') },
    { indexes: { files: module }, log: silentLog }
  )
  onTestFinished(() => node.close())
  const db = await node.connect({ deadlineMs: 60_000 })
  onTestFinished(() => db.close())

  const descriptors = `/proc/${(await db.query<number>('files')).parts[0]!.value}/fd`
  const held = readdirSync(descriptors).map(name => readlinkSync(join(descriptors, name)))
  const outsideIndex = held.filter(path => path.startsWith(directory) && !path.includes('/indexes/'))
  expect(new Set(outsideIndex)).toEqual(new Set([ownLog]))
})
