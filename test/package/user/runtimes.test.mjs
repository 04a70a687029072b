// Runs runtime.mjs in Bun and in Deno, next to a node in Node.js. The program must exit by itself.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readdirSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { withNode } from './cli.mjs'

/** The executable of each runtime is in a package for this platform, the only one that npm installs in its scope. */
const RUNTIMES = [
  { name: 'bun', scope: 'node_modules/@oven', file: 'bin/bun', args: ['--no-install'] },
  { name: 'deno', scope: 'node_modules/@deno', file: 'deno', args: ['run', '--allow-all', '--cached-only'] }
]

const env = { ...process.env, DO_NOT_TRACK: '1', DENO_NO_UPDATE_CHECK: '1', DENO_DIR: resolve('deno-cache') }

for (const { name, scope, file, args } of RUNTIMES) {
  test(`a client and an embedded node work in ${name}`, async () => {
    const executable = join(scope, readdirSync(scope)[0], file)
    const { stdout } = await withNode(['--directory', `${name}-seed`], {}, seed =>
      promisify(execFile)(executable, [...args, 'runtime.mjs', seed, `${name}-node`], { env, timeout: 120_000 })
    )
    assert.equal(stdout, `${name}\n`)
  })
}
