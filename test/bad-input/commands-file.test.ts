/**
 * Tests `coterie start --commands FILE`: the accepted export styles, and the errors for unusable modules.
 *
 * One child process loads all the modules with the built code, because the test runner would replace `import()`.
 *
 * Mutations caught: named exports are used alongside a default export; the default export of a compiled module is not
 * unwrapped; the line of a syntax error is not looked up.
 */
import { spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { afterAll, beforeAll, expect, test } from 'vitest'

const good: readonly (readonly [string, string, readonly string[], readonly string[]])[] = [
  ['named exports', 'named.mjs', ['export const a = () => 1', 'export async function b () {}'], ['a', 'b']],
  [
    'a default export, which hides named exports',
    'default.mjs',
    ['export const LIMIT = 5', 'export default { a () {}, "b c": () => 1 }'],
    ['a', 'b c']
  ],
  ['module.exports', 'exports.cjs', ['module.exports = { a () {}, ...{ b () {} } }'], ['a', 'b']],
  ['named exports, compiled to CommonJS', 'compiled.cjs', ['exports.__esModule = true', 'exports.a = () => 1'], ['a']],
  [
    'a default export, compiled to CommonJS',
    'compiled-default.cjs',
    ['Object.defineProperty(exports, "__esModule", { value: true })', 'exports.default = { a () {} }'],
    ['a']
  ]
]

const bad: readonly (readonly [string, string, readonly string[], RegExp])[] = [
  [
    'a syntax error',
    'syntax.mjs',
    ['export const a = 1', 'export const b = }'],
    /Unexpected token '}', at .*syntax\.mjs:2$/
  ],
  [
    'a syntax error in CommonJS',
    'syntax.cjs',
    ['', '', 'module.exports = }'],
    /Unexpected token '}', at .*syntax\.cjs:3$/
  ],
  [
    'a syntax error in an import',
    'imports.mjs',
    ['import "./syntax.mjs"'],
    /Unexpected token '}', in a file that it imports$/
  ],
  [
    'a missing import',
    'lost.mjs',
    ['import "./nowhere.mjs"'],
    /^cannot load the commands in .*: Cannot find module .*lost\.mjs$/
  ],
  [
    'an error while it loads',
    'throws.mjs',
    ['', 'null.x'],
    /^cannot load the commands in .*: TypeError: .*, at .*throws\.mjs:2$/
  ],
  ['an unknown extension', 'commands.txt', ['a'], /cannot import files that end in '\.txt'$/],
  ['no exports', 'silent.mjs', ['const a = 1'], /no commands found in .*: it exports nothing$/],
  [
    'an export that is not a function',
    'number.mjs',
    ['export const a = () => 1', 'export const LIMIT = 5'],
    /the command 'LIMIT' in .* must be a function, not number$/
  ],
  [
    'a single function',
    'alone.mjs',
    ['export default function a () {}'],
    /the default export of .* must be an object .*, not a single function/
  ],
  ['a list', 'list.mjs', ['export default [() => 1]'], /the default export of .* must be an object .*, not an array/],
  [
    'a reserved name',
    'reserved.mjs',
    ['export default { "coterie.lock": () => 1 }'],
    /'coterie\.lock' has a reserved name/
  ],
  ['a long name', 'long.mjs', [`export default { ${'a'.repeat(129)}: () => 1 }`], /1 to 128 characters/]
]

/** Paths that do not name a file. */
const lost: readonly (readonly [string, string, RegExp])[] = [
  ['a missing file', 'unknown.mjs', /does not exist: .*unknown\.mjs$/],
  ['a misspelt path', 'named.mj', /does not exist: .*; did you mean named\.mjs\?$/],
  ['a folder', 'folder', /is not a file/]
]

const TYPED = 'typed.ts'

interface Outcome {
  readonly names?: readonly string[]
  readonly error?: string
  readonly message?: string
  readonly next?: string
}

const folder = mkdtempSync(join(tmpdir(), 'coterie-commands-'))
const outcomes = new Map<string, Outcome>()

beforeAll(() => {
  for (const [, file, lines] of [...good, ...bad]) writeFileSync(join(folder, file), lines.join('\n'))
  writeFileSync(join(folder, TYPED), 'export const a = (_store: unknown, input: number): number => input')
  mkdirSync(join(folder, 'folder'))
  const files = [...good, ...bad, ...lost].map(([, file]) => file).concat(TYPED)
  const { stdout, stderr } = spawnSync(
    process.execPath,
    [
      '--input-type=module',
      '-e',
      `
    import { loadCommands } from ${JSON.stringify(pathToFileURL(resolve('dist/store/cli/base/commands-file.js')).href)}
    for (const file of ${JSON.stringify(files)}) {
      const outcome = await loadCommands(file).then(
        commands => ({ names: Object.keys(commands).filter(name => typeof commands[name] === 'function') }),
        error => ({ error: error.constructor.name, message: error.message, next: error.next }))
      console.log(JSON.stringify([file, outcome]))
    }`
    ],
    { cwd: folder, encoding: 'utf8' }
  )
  for (const line of stdout.split('\n').filter(line => line !== ''))
    outcomes.set(...(JSON.parse(line) as [string, Outcome]))
  expect(outcomes.size, stderr).toBe(files.length)
})

afterAll(() => {
  rmSync(folder, { recursive: true })
})

test.each(good)('%s', (_, file, _lines, names) => {
  expect(outcomes.get(file)).toEqual({ names })
})

test.each([...bad.map(([name, file, , message]) => [name, file, message] as const), ...lost])(
  '%s is a usage error',
  (_, file, message) => {
    expect(outcomes.get(file)).toEqual({
      error: 'UsageError',
      message: expect.stringMatching(message) as unknown,
      next: expect.stringMatching(/^[a-z].{5,}/) as unknown
    })
  }
)

test('loads TypeScript', () => {
  expect(outcomes.get(TYPED)).toEqual({ names: ['a'] })
})
