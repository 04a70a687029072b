/** Starts a node from a copy of the package, takes the copy away, and only then uses each feature for the first time. */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { resolve } from 'node:path'
import { Readable } from 'node:stream'
import { pathToFileURL } from 'node:url'
import type * as Coterie from '../../../store/index.ts'
import { checkHttp, DEPLOYS } from '../harness/redeploy.ts'

const [condition, engine, deploy] = process.argv.slice(2) as [string, string, keyof typeof DEPLOYS]
const commonJs = createRequire(resolve('release/package.json'))

async function load(subpath: string) {
  const file = resolve('release', commonJs('./package.json').exports[subpath][condition])
  return condition === 'require' ? commonJs(file) : await import(pathToFileURL(file).href)
}

const coterie = (await load('.')) as typeof Coterie
const plugins = engine === 'level' ? {} : { storage: (await load(`./engines/${engine}`))[`${engine}Storage`] }
const start = () =>
  coterie.startNode({ directory: 'data', found: true, partitions: 4, replicas: 1, standIn: true }, plugins)

const node = await start()
DEPLOYS[deploy]('release')
for (const path of Object.keys(commonJs.cache)) delete commonJs.cache[path]

await node.waitFor('available')
await checkHttp(node.address)
const db = await node.connect()
for await (const { key, value } of coterie.readRecords(Readable.from([Buffer.from('key,value\ngreeting,hello\n')])))
  await db.put(String(key), String(value))
await assert.rejects(db.put('greeting', 'again', { ifAbsent: true }), coterie.StoreError)
await coterie.backup(db, 'backup')
assert.equal((await coterie.checkBackup('backup')).keys, 1)
await db.del('greeting')
await coterie.restore(db, 'backup', { prefix: 'greeting' })
assert.equal(await coterie.abortRestore(db), false)
await db.close()
await node.close()

const restarted = await start()
const again = await coterie.connect([restarted.address])
console.log(await again.get('greeting'))
await again.close()
await restarted.close()
