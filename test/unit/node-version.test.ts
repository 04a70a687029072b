/**
 * Checks that the published code runs on every Node.js version that `engines` allows. The compiler cannot, because its
 * types are for the latest Node.js 20 and include APIs added after 20.8.
 */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import { checkRuntime } from '../../store/server/node/setup/runtime.ts'

const ROOT = fileURLToPath(new URL('../..', import.meta.url))

/** Newer APIs that this code is likely to use, with the version that added them. */
const LATER: readonly (readonly [version: string, use: RegExp])[] = [
  ['20.10', /\bflush: true/],
  ['20.11', /\bimport\.meta\.(?:dirname|filename)\b/],
  ['20.12', /\.parentPath\b|\b(?:styleText|parseEnv|loadEnvFile)\(|\bhash\b.*'node:crypto'/],
  ['20.13', /\bprocess\.availableMemory\(/],
  ['20.15', /\bcrc32\b.*'node:zlib'/],
  ['20.16', /\bgetBuiltinModule\(|\ballowNegative:/],
  ['20.18', /\bURL\.parse\(/]
]

const sourcesIn = (folder: string): string[] =>
  readdirSync(join(ROOT, folder), { withFileTypes: true }).flatMap(entry =>
    entry.isDirectory()
      ? sourcesIn(join(folder, entry.name))
      : entry.name.endsWith('.ts')
        ? [join(folder, entry.name)]
        : []
  )

test('the published code uses nothing that Node.js 20.8 lacks', () => {
  const uses = ['membership', 'ring', 'store', 'examples'].flatMap(sourcesIn).flatMap(path => {
    const source = readFileSync(join(ROOT, path), 'utf8')
    return LATER.flatMap(
      ([version, use]) => use.exec(source)?.map(text => `${path}: ${text} needs Node.js ${version}`) ?? []
    )
  })
  expect(uses).toEqual([])
})

test('a node starts on exactly the versions that `engines` allows', () => {
  const read = (name: string): unknown => JSON.parse(readFileSync(join(ROOT, name), 'utf8'))
  const engines = { node: '>=20.8' }
  expect(read('package.json')).toMatchObject({ engines })
  expect(read('package-lock.json')).toMatchObject({ packages: { '': { engines } } })
  for (const version of ['20.8.0', '20.10.0', '21.0.0', '26.1.0', '100.0.0-nightly'])
    expect(() => checkRuntime(version), version).not.toThrow()
  for (const version of ['18.20.4', '20.0.0', '20.7.0'])
    expect(() => checkRuntime(version)).toThrow(`needs Node.js 20.8 or later, but this is ${version}`)
})
