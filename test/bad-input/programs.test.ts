/**
 * Invalid arguments to the test and benchmark programs. Each prints an error and exits with code 2, so that a run that
 * did nothing cannot look like a pass.
 *
 * Mutations caught: numbers are not validated; `mutants` succeeds with no mutant selected; `bench` succeeds with no
 * row.
 */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { resolve } from 'node:path'
import { text } from 'node:stream/consumers'
import { expect, test } from 'vitest'
import { extendedCases } from '../extended.ts'

const run = (program: string, args: readonly string[]): ReturnType<typeof spawnSync> =>
  spawnSync(process.execPath, [resolve('dist/test', program), ...args], {
    encoding: 'utf8',
    timeout: 30_000,
    killSignal: 'SIGKILL'
  })

test.each([
  ['sim/soak.js', ['--seeds', '1O0'], /^--seeds must be a positive integer, not '1O0'\n$/u],
  [
    'sim/mutants/main.js',
    ['--only', 'no mutant is called that'],
    /^--only: no mutant has 'no mutant is called that' in its name, file or test, or as its rule\n$/u
  ],
  ['bench/main.js', ['nothing'], /^unknown benchmark 'nothing'\nusage: (?:.*\n)+ {2}matrix +\S.*\n/u],
  ...extendedCases<[string, string[], RegExp][]>(
    ['sim/soak.js', ['--seeds', '0'], /^--seeds must be a positive integer, not '0'\n$/u],
    ['sim/soak.js', ['--seed', ''], /^--seed must be a positive integer, not ''\n$/u],
    ['sim/soak.js', ['--minutes', '0'], /^--minutes must be a positive number, not '0'\n$/u],
    ['sim/soak.js', ['--seed', '1', '--minutes', '1'], /^--seed cannot be combined with .*--minutes\n$/u],
    ['sim/soak.js', ['--durability', 'none'], /^--durability must be sync or os, not 'none'\n$/u],
    ['sim/soak.js', ['--sedes', '3'], /^Unknown option '--sedes'.*\n$/u],
    ['sim/mutants/main.js', ['--workers=-1'], /^--workers must be a positive integer, not '-1'\n$/u],
    ['sim/mutants/main.js', ['--workers', '1.5'], /^--workers must be a positive integer, not '1.5'\n$/u],
    ['bench/main.js', ['formation', '--n', 'many'], /^--n must be a positive integer, not 'many'\n$/u],
    ['bench/main.js', ['failover', '--only', 'nothing'], /^--only must be one of kill, vanish, .*, not nothing\n$/u],
    ['bench/main.js', ['matrix', '--only', 'get,gte*'], /^--only must be a list of get, .*, not 'gte\*'\n$/u],
    ['bench/main.js', ['matrix', '--keys', 'short'], /^--keys must be one of sequential, uuid, long, not 'short'\n$/u],
    ['bench/main.js', ['compare', '--batch-keys', '1001'], /^--batch-keys must be at most 1000, not 1001\n$/u],
    ['bench/main.js', ['ycsb', '--only', 'A,G'], /^--only must be a list of load, A, .*, not 'G'\n$/u],
    ['bench/main.js', ['ycsb', '--n', '1000,'], /^--n must be a positive integer, not ''\n$/u],
    ['bench/main.js', ['rebalance', '--gigabytes', '1GB'], /^--gigabytes must be a positive number, not '1GB'\n$/u],
    ['bench/main.js', ['namespaces', '--detector', 'nobody'], /^--detector must be one of .*, not nobody\n$/u],
    [
      'bench/main.js',
      ['membership', '--only', 'nothing'],
      /^--only: no scenario of membership has 'nothing' in its name\n$/u
    ]
  )
])('%s %j', (program, args, said) => {
  const { status, stdout, stderr } = run(program, args)
  expect(stderr).toMatch(said)
  expect([status, stdout]).toEqual([2, ''])
})

test('a program whose reader is gone exits silently, and not with 0', async () => {
  const child = spawn(process.execPath, [resolve('dist/test/bench/main.js'), '--help'])
  child.stdout.destroy()
  const [stderr, [status]] = await Promise.all([text(child.stderr), once(child, 'close')])
  expect([status, stderr]).toEqual([141, ''])
})

test('bench --help has a line for each benchmark', () => {
  const { status, stdout, stderr } = run('bench/main.js', ['--help'])
  expect([status, stderr]).toEqual([0, ''])
  for (const name of ['membership', 'matrix', 'cost', 'outage'])
    expect(stdout).toMatch(new RegExp(`^ {2}${name} +\\S`, 'm'))
})
