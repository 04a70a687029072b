/** Checks that the code and the manifests agree on the oldest Node.js. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import { checkRuntime } from '../../store/base/runtime.ts'

const ROOT = fileURLToPath(new URL('../..', import.meta.url))

test('nodes and clients start on exactly the versions that `engines` allows', () => {
  const read = (name: string): unknown => JSON.parse(readFileSync(join(ROOT, name), 'utf8'))
  const engines = { node: '>=26.1' }
  expect(read('package.json')).toMatchObject({ engines })
  expect(read('package-lock.json')).toMatchObject({ packages: { '': { engines } } })
  for (const version of ['26.1.0', '26.10.0', '27.0.0', '100.0.0-nightly'])
    expect(() => checkRuntime(version), version).not.toThrow()
  for (const version of ['20.20.2', '24.11.0', '25.9.0', '26.0.0'])
    expect(() => checkRuntime(version)).toThrow(`needs Node.js 26.1 or later, but this is ${version}`)
})
