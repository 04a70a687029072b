/** Tests how the npm scripts set up a clone, with real npm in a project that has two small local dependencies. */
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
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'

const { scripts } = JSON.parse(readFileSync('package.json', 'utf8')) as { scripts: Record<string, string> }
const folder = mkdtempSync(join(tmpdir(), 'coterie setup-'))
const [clone, installed] = [join(folder, 'clone'), join(folder, 'installed')]
const at = (path: string): string => join(clone, path)
const remove = (path: string): void => rmSync(at(path), { recursive: true })
const COMPILER = 'node_modules/typescript-native'

function write(path: string, content: string | object): void {
  mkdirSync(dirname(at(path)), { recursive: true })
  writeFileSync(at(path), typeof content === 'string' ? content : JSON.stringify(content))
}

function run(command: string, variables = {}) {
  const env = { ...process.env, npm_config_offline: 'true', npm_config_cache: at('cache'), ...variables }
  return spawnSync(command, { cwd: clone, env, shell: true, encoding: 'utf8' })
}

const setUp = (variables = {}) => run('node test/build-scripts/setup.js', variables)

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
    optionalDependencies: pack('native', { os: [process.platform], cpu: [process.arch] })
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

test.each([
  ['was interrupted', () => remove('node_modules/.package-lock.json')],
  ['is outdated', () => write(`${COMPILER}/package.json`, { version: '0.9.0' })],
  ['omitted the development dependencies', () => remove(COMPILER)],
  ['was made for another platform', () => remove('node_modules/native')]
])('repeats an install that %s', (_name, damage) => {
  damage()
  // The install itself is the same as above, so a script stands in for npm.
  writeFileSync(at('npm'), '#!/bin/sh\necho "ran npm $1"', { mode: 0o755 })
  const result = setUp({ PATH: `${clone}:${process.env.PATH}` })
  expect(result).toMatchObject({ status: 0, stdout: '', stderr: expect.stringContaining('ran npm ci') })
})

test('a failed install shows its error, and leaves the packages of a linked checkout alone', () => {
  for (const path of [COMPILER, 'cache', 'typescript-native.tgz']) remove(path)
  renameSync(at('node_modules'), at('other'))
  symlinkSync(at('other'), at('node_modules'), 'junction')
  const { status, stdout, stderr } = run('npm start --silent')
  expect(status).not.toBe(0)
  expect(stdout).toBe('')
  expect(stderr).toMatch(/ENOENT.*run the same command again\.\n$/s)
  expect(existsSync(at('other/native'))).toBe(true)
})
