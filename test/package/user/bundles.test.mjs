// Bundles a client with each bundler's plain settings for Node.js, and runs the bundle where no node_modules exist.
import { startNode } from 'coterie'
import * as esbuild from 'esbuild'
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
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
  async webpack(input, file, format) {
    const module = format === 'esm'
    const stats = await promisify(webpack)({
      entry: input,
      target: 'node20',
      mode: 'production',
      // Minifying takes ten times as long as bundling.
      optimization: { minimize: false },
      experiments: { outputModule: module },
      output: { path: dirname(file), filename: basename(file), module }
    })
    return [...stats.compilation.errors, ...stats.compilation.warnings].map(({ message }) => message)
  }
}

const BODY = `
connect([process.argv[2]], { valueEncoding: 'json' }).then(async db => {
  const users = db.sublevel('users', { valueEncoding: 'json' })
  await db.transaction(tx => tx.put('ada', { name: 'Ada' }, { sublevel: users }))
  const error = await users.put('ada', {}, { ifAbsent: true }).catch(error => error)
  const [user] = await users.values().all()
  console.log(user.name, error instanceof StoreError)
  await db.close()
})`

const outside = mkdtempSync(join(tmpdir(), 'coterie-bundles-'))
const node = await startNode({ directory: join(outside, 'data'), found: true, partitions: 8 })
after(async () => {
  await node.close()
  rmSync(outside, { recursive: true })
})

/** Bundles and runs a program. Returns the warnings and the bundle. */
async function bundleAndRun(bundler, format, entry) {
  const name = `${bundler}-${entry.replace('/', '-')}.${format === 'esm' ? 'mjs' : 'cjs'}`
  const [input, file] = [resolve('programs', name), join(outside, `${name}.out`, name)]
  const names = '{ connect, StoreError }'
  mkdirSync(dirname(input), { recursive: true })
  writeFileSync(
    input,
    (format === 'esm' ? `import ${names} from '${entry}'` : `const ${names} = require('${entry}')`) + BODY
  )
  const warnings = await BUNDLERS[bundler](input, file, format)
  const output = await promisify(execFile)(process.execPath, [file, node.address])
  assert.deepEqual({ ...output }, { stdout: 'Ada true\n', stderr: '' })
  assert.deepEqual(readdirSync(dirname(file)), [name])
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
