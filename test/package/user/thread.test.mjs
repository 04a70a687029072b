// Runs a node in a worker thread under tsx, Vitest and the manual's bundler commands. Each program must exit by itself.
import assert from 'node:assert/strict'
import { exec } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { delimiter, resolve } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'

const env = { ...process.env, PATH: resolve('../node_modules/.bin') + delimiter + process.env.PATH }

const PLUGINS = "export const commands = { hello: () => 'hello from the thread' }\n"
const program = (plugins, ending = 'main()') => `import { startNodeInThread } from 'coterie'
import { resolve } from 'node:path'
async function main() {
  const node = await startNodeInThread({ directory: 'data', dev: true, partitions: 4 }, { module: resolve('${plugins}') })
  const db = await node.connect()
  process.stdout.write(await db.run('hello', null, { tag: 'tag' }))
  await db.close()
  await node.close()
}
${ending}`

const FILES = {
  'plugins.mjs': PLUGINS,
  // Only tsx compiles an enum.
  'plugins.ts': `export enum Unused { one }\n${PLUGINS}`,
  'plugins.mts': `export const unused: number = 1\n${PLUGINS}`,
  'app.mjs': program('plugins.mjs'),
  'app.ts': program('plugins.ts'),
  'app.spec.ts': program('plugins.mts', "test('runs', main, 120_000)")
}

const CASES = [
  ['module', 'tsx app.ts'],
  ['commonjs', 'tsx app.ts'],
  ['commonjs', 'vitest run --globals'],
  [
    'module',
    'esbuild app.mjs --bundle --platform=node --format=esm --external:coterie --outfile=out.mjs && node out.mjs'
  ],
  ['module', 'rolldown app.mjs --platform node --format cjs --external coterie --file out.cjs && node out.cjs']
]

for (const [index, [type, command]] of CASES.entries()) {
  test(`${command}, in a package of type ${type}`, async () => {
    const cwd = `thread-${index}`
    mkdirSync(cwd)
    for (const [name, text] of Object.entries({ ...FILES, 'package.json': JSON.stringify({ type }) }))
      writeFileSync(`${cwd}/${name}`, text)
    assert.match((await promisify(exec)(command, { cwd, env, timeout: 240_000 })).stdout, /hello from the thread/)
  })
}
