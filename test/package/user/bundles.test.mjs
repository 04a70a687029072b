// Bundles or traces programs with each tool's plain settings for Node.js, and runs them away from node_modules.
import { nodeFileTrace } from '@vercel/nft'
import { startNode } from 'coterie'
import * as esbuild from 'esbuild'
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, dirname, join, resolve } from 'node:path'
import { after, test } from 'node:test'
import { promisify } from 'node:util'
import * as rolldown from 'rolldown'
import webpack from 'webpack'

/** Each function bundles `input` into `file`, and returns the warnings. */
const BUNDLERS = {
  async esbuild(input, file, format) {
    const options = { entryPoints: [input], outfile: file, format, bundle: true, platform: 'node', logLevel: 'silent' }
    return (await esbuild.build(options)).warnings.map(({ text }) => text)
  },
  async rolldown(input, file, format) {
    const warnings = []
    const onLog = (_level, { message }) => warnings.push(message)
    await rolldown.build({ input, platform: 'node', onLog, output: { file, format } })
    return warnings
  },
  async webpack(input, file, format, externals = {}) {
    const module = format === 'esm'
    const stats = await promisify(webpack)({
      entry: input,
      externals,
      target: 'node26',
      mode: 'production',
      // Minifying takes ten times as long as bundling.
      optimization: { minimize: false },
      experiments: { outputModule: module },
      output: { path: dirname(file), filename: basename(file), module }
    })
    return [...stats.compilation.errors, ...stats.compilation.warnings].map(({ message }) => message)
  }
}

const clientBody = (more = '') => `
connect([process.argv[2]], { valueEncoding: 'json' }).then(async db => {
  const users = db.sublevel('users', { valueEncoding: 'json' })
  await db.transaction(tx => tx.put('ada', { name: 'Ada' }, { sublevel: users }))
  const error = await users.put('ada', {}, { ifAbsent: true }).catch(error => error)
  const [user] = await users.values().all()
  console.log(user.name, error instanceof StoreError)
  ${more}
  await db.close()
})`

const BACKUP_AND_CSV = `
  await backup(db, 'backup')
  const file = [Buffer.from('key,value\\n\\x8cc,1\\n', 'latin1')]
  for await (const { key } of readRecords(file, { encoding: 'euc-kr' })) if (String(key) !== '\\ub620') throw new Error(key)`

const NODE_NAMES = 'connect, startNode, startNodeInThread'
const NODE_BODY = `
async function run(start) {
  const node = await start({ directory: 'data', found: true, partitions: 4, replicas: 1, standIn: true })
  const get = path => fetch('http://' + node.address + '/' + path).then(response => response.text())
  const script = await get(/assets[^"]*\\.js/.exec(await get('')))
  console.log(script.includes('uplot'), (await get('metrics')).includes('process_cpu_seconds_total'))
  const db = await connect([node.address])
  await db.put('teas/green', '{"price":4}')
  const teas = await db.createIndex('teas', { prefix: 'teas/', fields: { price: 'number' } })
  console.log(String(await teas.count({ where: { price: 4 } })))
  await db.close()
  await node.close()
}
run(startNode).then(() => run(startNodeInThread))`
const NODE_OUTPUT = 'true true\n1\n'.repeat(2)

const outside = mkdtempSync(join(tmpdir(), 'coterie-bundles-'))
const node = await startNode({ directory: join(outside, 'data'), found: true, partitions: 8 })
after(async () => {
  await node.close()
  rmSync(outside, { recursive: true })
})

/** Saves a program. Returns its path, and a path for its bundle in a directory of its own. */
function save(tool, format, entry, names, body) {
  const name = `${tool}-${entry.replace('/', '-')}.${format === 'esm' ? 'mjs' : 'cjs'}`
  const imports = format === 'esm' ? `import { ${names} } from '${entry}'` : `const { ${names} } = require('${entry}')`
  mkdirSync('programs', { recursive: true })
  writeFileSync(join('programs', name), imports + body)
  return [resolve('programs', name), join(mkdtempSync(join(outside, 'out-')), name)]
}

async function expectOutput(file, stdout, flags = []) {
  const output = await promisify(execFile)(process.execPath, [...flags, file, node.address], { cwd: dirname(file) })
  assert.deepEqual({ ...output }, { stdout, stderr: '' })
}

/** Bundles a client into one file, and runs it. Returns the warnings and the bundle. */
async function bundleAndRun(bundler, format, entry, sourceFormat = format) {
  const [input, output] =
    entry === 'coterie'
      ? save(bundler, sourceFormat, entry, 'backup, connect, readRecords, StoreError', clientBody(BACKUP_AND_CSV))
      : save(bundler, sourceFormat, entry, 'connect, StoreError', clientBody())
  const file = output.replace(/[cm]js$/, format === 'esm' ? 'mjs' : 'cjs')
  const warnings = await BUNDLERS[bundler](input, file, format)
  assert.deepEqual(readdirSync(dirname(file)), [basename(file)])
  await expectOutput(file, 'Ada true\n')
  return { warnings, code: readFileSync(file, 'utf8') }
}

for (const bundler of Object.keys(BUNDLERS)) {
  for (const format of ['esm', 'cjs']) {
    test(`coterie/client runs from a bundle of ${bundler} in the format ${format}`, async () => {
      const { warnings, code } = await bundleAndRun(bundler, format, 'coterie/client')
      assert.deepEqual(warnings, [])
      assert.equal(
        /classic-level|node-gyp-build|msgpackr-extract|\b(?:StoreNode|Listener) = class|class (?:StoreNode|Listener)\b/.exec(
          code
        )?.[0],
        undefined
      )
    })
  }
}

test('a program that connects through require(coterie) runs from a bundle without LevelDB', async () => {
  await bundleAndRun('esbuild', 'cjs', 'coterie')
})

for (const [bundler, format] of [
  ['esbuild', 'esm'],
  ['rolldown', 'cjs']
]) {
  test(`${bundler} bundles a client that imports backup and readRecords into one file, without the node`, async () => {
    const { warnings, code } = await bundleAndRun(bundler, format, 'coterie', 'esm')
    assert.deepEqual(warnings, [])
    assert.equal(/msgpackr-extract|uplot|process_cpu_seconds_total/.exec(code)?.[0], undefined)
  })
}

test('webpack keeps the threads, the stand-in and the dashboard', async () => {
  const [input, output] = save('webpack', 'esm', 'coterie', NODE_NAMES, NODE_BODY)
  const file = output.replace(/mjs$/, 'cjs')
  assert.deepEqual(
    await BUNDLERS.webpack(input, file, 'cjs', { level: `commonjs ${resolve('node_modules/level')}` }),
    []
  )
  // webpack replaces an `import.meta.url` that it does not understand with a path on the machine of the build.
  assert.equal(/file:\/\/\S*node_modules\/coterie\S*/.exec(readFileSync(file, 'utf8'))?.[0], undefined)
  await expectOutput(file, NODE_OUTPUT)
})

for (const format of ['esm', 'cjs']) {
  test(`@vercel/nft traces a node with its threads, stand-in and dashboard in the format ${format}`, async () => {
    // As the manual says, a CommonJS program has to name LevelDB itself.
    const body = format === 'cjs' ? `\nrequire('level')${NODE_BODY}` : NODE_BODY
    const [input, file] = save('nft', format, 'coterie', NODE_NAMES, body)
    for (const path of (await nodeFileTrace([input])).fileList) cpSync(path, join(dirname(file), path))
    await expectOutput(join(dirname(file), 'programs', basename(input)), NODE_OUTPUT)
  })
}
