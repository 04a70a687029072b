/** Tests how the npm scripts set up a clone, with real npm in a project that has a few small local dependencies. */
import { execFileSync, spawnSync } from 'node:child_process'
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync
} from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { delimiter, dirname, join, resolve } from 'node:path'
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { extendedTest } from '../../extended.ts'

const { scripts } = JSON.parse(readFileSync('package.json', 'utf8')) as { scripts: Record<string, string> }
const folder = mkdtempSync(join(tmpdir(), 'coterie setup-'))
const [clone, installed] = [join(folder, 'clone'), join(folder, 'installed')]
const at = (path: string): string => join(clone, path)
const remove = (path: string): void => rmSync(at(path), { recursive: true })
const COMPILER = 'node_modules/typescript-native'
const HERE = { os: [process.platform], cpu: [process.arch] }

function write(path: string, content: string | object): void {
  mkdirSync(dirname(at(path)), { recursive: true })
  writeFileSync(at(path), typeof content === 'string' ? content : JSON.stringify(content))
}

function run(command: string, variables = {}) {
  const env = { ...process.env, npm_config_offline: 'true', npm_config_cache: at('cache'), ...variables }
  return spawnSync(command, { cwd: clone, env, shell: true, encoding: 'utf8' })
}

const setUp = (variables = {}) => run('node test/build-scripts/setup.js', variables)

/** Replaces npm by a script that installs nothing. */
function withFakeNpm(): Record<string, string> {
  writeFileSync(at('npm'), '#!/bin/sh\necho "ran npm $1"', { mode: 0o755 })
  writeFileSync(at('npm.cmd'), '@echo ran npm %1')
  return { PATH: `${clone}${delimiter}${process.env.PATH}` }
}

/** Makes the scripts see another version of Node.js. */
function onNode(version: string, script: string, variables = {}) {
  write('version.cjs', `Object.defineProperty(process.versions, 'node', { value: '${version}' })`)
  return run(`node --require ./version.cjs test/build-scripts/${script}.js`, variables)
}

function pack(name: string, fields = {}): Record<string, string> {
  write('package/package.json', { name, version: '1.0.0', ...fields })
  execFileSync('tar', ['-czf', `${name}.tgz`, 'package'], { cwd: clone })
  return { [name]: `file:${name}.tgz` }
}

beforeAll(() => {
  write('package/bin/tsc', "require('node:fs').appendFileSync('builds', 'built\\n')")
  write('dist/examples/hundred-nodes/main.js', 'console.log(JSON.stringify(process.argv.slice(2)))')
  write('package.json', {
    type: 'module',
    scripts: { ...scripts, bundle: 'exit 0' },
    devDependencies: pack('typescript-native'),
    optionalDependencies: {
      ...pack('native', HERE),
      ...pack('other-native', HERE),
      ...pack('other-libc', { ...HERE, libc: ['other'] }),
      ...pack('other-system', { ...HERE, os: ['aix'] })
    }
  })
  for (const name of ['dependencies', 'prepare', 'setup'])
    cpSync(`test/build-scripts/${name}.js`, at(`test/build-scripts/${name}.js`))
  expect(run('npm install --ignore-scripts --include=dev --include=optional --no-audit')).toMatchObject({ status: 0 })
  cpSync(clone, installed, { recursive: true })
})
beforeEach(() => {
  remove('.')
  cpSync(installed, clone, { recursive: true })
})
afterAll(() => rmSync(folder, { recursive: true }))

test('every script begins with the set-up, except for the steps of an install and of the build', () => {
  const first = /^(?:node test\/build-scripts\/setup\.js|npm run build --silent) && /
  expect(Object.keys(scripts).filter(name => !first.test(scripts[name]!))).toEqual(['prepare', 'bundle'])
})

test.each([{ NODE_ENV: 'production' }, { npm_config_omit: 'dev\n\noptional', npm_config_ignore_scripts: 'true' }])(
  'npm start installs, says so on standard error and builds once, with %j',
  variables => {
    remove('node_modules')
    const { stdout, stderr } = run('npm start --silent -- --json', variables)
    expect(stderr).toContain('Installing the dependencies')
    expect(stdout).toBe('["--json"]\n')
    expect(readFileSync(at('builds'), 'utf8')).toBe('built\n')
    expect(setUp()).toMatchObject({ status: 0, stderr: '' })
  }
)

test('npm ci builds once, and its packages and additional ones are kept', () => {
  expect(run('npm ci --include=dev --no-ignore-scripts --no-audit')).toMatchObject({ status: 0 })
  expect(readFileSync(at('builds'), 'utf8')).toBe('built\n')
  write('node_modules/additional/package.json', {})
  expect(setUp()).toMatchObject({ status: 0, stdout: '', stderr: '' })
  expect(existsSync(at('node_modules/additional'))).toBe(true)
})

extendedTest.each([
  ['was interrupted', () => remove('node_modules/.package-lock.json')],
  ['is outdated', () => write(`${COMPILER}/package.json`, { version: '0.9.0' })],
  ['omitted the development dependencies', () => remove(COMPILER)],
  ['was made for another platform', () => ['native', 'other-native'].forEach(name => remove(`node_modules/${name}`))],
  ['skipped the executable of one tool', () => remove('node_modules/other-native')]
])('repeats an install that %s', (_name, damage) => {
  damage()
  // The install itself is the same as above, so a script stands in for npm.
  const result = setUp(withFakeNpm())
  expect(result).toMatchObject({ status: 0, stdout: '', stderr: expect.stringContaining('ran npm ci') })
})

extendedTest('an executable that npm cannot install is reported, and causes no further install', () => {
  remove('node_modules/native')
  expect(setUp(withFakeNpm()).stderr).toMatch(/ran npm ci.*npm skipped node_modules\/native\./s)
  expect(setUp(withFakeNpm())).toMatchObject({ status: 0, stderr: '' })
  remove('node_modules/other-native')
  expect(setUp(withFakeNpm()).stderr).toContain('because node_modules/other-native is missing')
})

test('the set-up accepts exactly the versions of Node.js that `engines` allows, and the build tools run on them', () => {
  const { satisfies } = createRequire(resolve('package.json'))('semver') as {
    satisfies: (version: string, range: string) => boolean
  }
  const { packages } = JSON.parse(readFileSync('package-lock.json', 'utf8')) as {
    packages: Record<string, { engines?: { node?: string }; dependencies?: object }>
  }
  const tools = new Set(['rolldown', 'typescript-native', 'vite'])
  const lockOf = (name: string) => packages[`node_modules/${name}`]!
  for (const name of tools) for (const needed of Object.keys(lockOf(name).dependencies ?? {})) tools.add(needed)
  const ranges = [...tools].map(name => lockOf(name).engines?.node ?? '*')

  const versions = ['20.20.2', '24.11.0', '26.0.0', '26.1.0', '26.15.1', '27.0.0']
  const accepted = versions.filter(version => onNode(version, 'setup').status === 0)
  expect(accepted).toEqual(versions.filter(version => satisfies(version, packages['']!.engines!.node!)))
  expect(accepted.filter(version => !ranges.every(range => satisfies(version, range)))).toEqual([])
  for (const page of ['README.md', 'CONTRIBUTING.md']) expect(readFileSync(page, 'utf8')).toContain('26.1 or later')
})

test.each([
  ['npm start in a fresh clone', 'setup', false, {}],
  ['npm pack in a fresh clone', 'prepare', false, { npm_command: 'pack' }],
  ['npm ci', 'prepare', true, {}],
  ['an install from git', 'prepare', true, { _PACOTE_NO_PREPARE_: 'url' }]
])('on a Node.js that is too old, %s says so before it installs or builds', (_name, script, isInstalled, variables) => {
  if (!isInstalled) remove('node_modules')
  expect(onNode('22.11.0', script, variables)).toMatchObject({
    status: 1,
    stderr: expect.stringMatching(/^Building Coterie needs Node.js 26.1 or later, but this is 22.11.0\..*\n$/)
  })
  expect([existsSync(at('node_modules')), existsSync(at('builds'))]).toEqual([isInstalled, false])
})

test('an install without the build tools does not check the version of Node.js', () => {
  remove(COMPILER)
  expect(onNode('22.11.0', 'prepare', { npm_config_omit: 'dev' })).toMatchObject({ status: 0 })
})

extendedTest('a failed install shows its error, and leaves the packages of a linked checkout alone', () => {
  for (const path of [COMPILER, 'cache', 'typescript-native.tgz']) remove(path)
  renameSync(at('node_modules'), at('other'))
  symlinkSync(at('other'), at('node_modules'), 'junction')
  const { status, stdout, stderr } = run('npm start --silent')
  expect(status).not.toBe(0)
  expect(stdout).toBe('')
  expect(stderr).toMatch(/ENOENT.*run the same command again\.\n$/s)
  expect(existsSync(at('other/native'))).toBe(true)
})
