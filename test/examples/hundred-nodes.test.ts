/**
 * Runs the `npm start` demo at a small size, and checks its command line, its summary and its cleanup.
 *
 * Uses the built program; `npm test` builds it first.
 */
import { readdirSync, readFileSync } from 'node:fs'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test } from 'vitest'
import { Dataset } from '../../examples/hundred-nodes/dataset.ts'
import { descriptorsNeeded, processesFor, refusal } from '../../examples/hundred-nodes/open-files.ts'
import { parseOptions } from '../../examples/hundred-nodes/options.ts'
import type { Summary } from '../../examples/hundred-nodes/summary.ts'
import type { Client } from '../../store/index.ts'
import { extendedCases, extendedTest } from '../extended.ts'
import { LINUX, POSIX } from '../platform.ts'
import { built, type Drive, runNode, runProgram } from './run-program.ts'

const PROGRAM = 'hundred-nodes/main.js'
const TINY = ['--nodes', '3', '--join', '0', '--crash', '0', '--partitions', '16']
const SMALL = ['--nodes', '8', '--join', '4', '--crash', '2', '--keys', '500', '--partitions', '32']
/** The ways to host the nodes, with the options that select them. */
const PLACES = [
  ['with shared processes', []],
  ...extendedCases<[[string, string[]]]>(['with a process for each node', ['--processes']])
] satisfies (readonly [string, readonly string[]])[]

function summaryOf(stdout: string): Summary {
  const lines = stdout.trimEnd().split('\n')
  expect(lines).toHaveLength(1)
  return JSON.parse(lines[0]!) as Summary
}

async function fileWith(text: string): Promise<string> {
  const folder = await mkdtemp(join(tmpdir(), 'coterie-input-'))
  onTestFinished(() => rm(folder, { recursive: true }))
  await writeFile(join(folder, 'input'), text)
  return join(folder, 'input')
}

describe('the demo with --input', () => {
  extendedTest('verifies every record after each rebalance', async () => {
    const file = await fileWith(
      ['Places', 'id;name', ...Array.from({ length: 320 }, (_, index) => `${index % 300};Köln ${index}`)].join('\r\n')
    )
    const run = await runProgram(PROGRAM, [
      '--nodes',
      '4',
      '--join',
      '1',
      '--crash',
      '1',
      '--partitions',
      '16',
      '--input',
      file,
      '--key',
      '${id}',
      '--json'
    ])
    const summary = summaryOf(run.stdout)
    expect(summary).toMatchObject({
      ok: true,
      load: { keys: 300, verified: 300, input: { records: 320, duplicates: 20 } }
    })
    for (const change of [summary.join, summary.crash]) expect(change.verified).toBeGreaterThan(300)
    expect(run).toMatchObject({ code: 0, leftBehind: [], alive: [] })
  })

  test('keys records by number without a template, and counts changed or missing values as lost', async () => {
    const path = await fileWith('[{"a":1},{"a":2},{"a":3}]')
    const dataset = await Dataset.read({ path, key: undefined, delimiter: undefined, encoding: undefined }, () => {})
    const stored = new Map([
      ['1', Buffer.from('{"a":1}')],
      ['2', Buffer.from('{"a":7}')]
    ])
    const client = {
      getMany: (keys: Buffer[]) => Promise.resolve(keys.map(key => stored.get(key.toString())))
    } as unknown as Client
    expect(await dataset.verify(client, new AbortController().signal, () => {})).toEqual({
      verified: 1,
      lost: 2,
      failed: 0
    })
  })

  test('refuses a malformed file before any node starts', async () => {
    const run = await runProgram(PROGRAM, ['--input', await fileWith('id,name\n1,a\n2,b,c\n')])
    expect(run).toMatchObject({ code: 2, stdout: '', leftBehind: [] })
    expect(run.stderr).toMatch(/^STORE_INVALID_INPUT: .*line 3: the row has 3 fields/)
  })
})

describe('the demo and the limit on open files', () => {
  /** What Node.js has open before the demo begins, with room to spare. */
  const OWN_DESCRIPTORS = 32
  const CORES = [1, 2, 3, 4, 8, 10, 16, 64, 256]
  const suggestionIn = (text: string): string[] => /npm start -- (.*)/.exec(text)![1]!.split(' ')

  test.each([[[]], [['--keep']], [['--processes']]])(
    'the full size with %j leaves room in 10,240, on any cores',
    args => {
      const options = parseOptions(args)!
      for (const cores of CORES) {
        const processes = processesFor(options, { cores, descriptors: 10_240 - OWN_DESCRIPTORS })!
        expect(descriptorsNeeded(options, processes)).toBeLessThanOrEqual(10_240 * (options.keep ? 0.5 : 0.9))
      }
    }
  )

  test('a high limit gives one process per core', () => {
    for (const cores of CORES) expect(processesFor(parseOptions([])!, { cores, descriptors: Infinity })).toBe(cores)
  })

  test.each([[[]], [['--processes']], [['--replicas', '5']], [['--nodes', '1000']]])(
    'the size that is suggested in place of %j is accepted',
    args => {
      const options = parseOptions(args)!
      for (const cores of CORES) {
        for (let descriptors = 64; descriptors < 20_000; descriptors = Math.ceil(descriptors * 1.5)) {
          const machine = { cores, descriptors }
          if (processesFor(options, machine) !== undefined) continue
          const suggested = parseOptions(suggestionIn(refusal(options, machine)))!
          expect(suggested).toMatchObject({ replicas: options.replicas, processes: options.processes })
          expect(processesFor(suggested, machine)).toBeDefined()
        }
      }
    }
  )

  test('suggests no size if none fits', () => {
    expect(refusal(parseOptions([])!, { cores: 2, descriptors: 20 })).toMatch(/A smaller --nodes would not help\.$/)
  })

  extendedTest.runIf(POSIX)('refuses a limit that is too low, and passes at the size that it suggests', async () => {
    const openFiles = 80
    const refused = await runNode([built(PROGRAM), '--json'], { openFiles })
    expect(refused).toMatchObject({ code: 2, leftBehind: [] })
    expect(refused.stderr).toMatch(/^The limit on open files is too low: 120 nodes/)
    expect(JSON.parse(refused.stdout)).toEqual({ ok: false, problems: [refused.stderr.trimEnd()] })
    const args = [...suggestionIn(refused.stderr), '--keys', '200', '--partitions', '16']
    const run = await runNode([built(PROGRAM), ...args], { openFiles })
    expect(run.stdout).toMatch('All checks passed.')
    expect(run).toMatchObject({ code: 0, stderr: '', leftBehind: [], alive: [] })
  })

  extendedTest.runIf(LINUX)('no process opens more than the estimate, even with the locks of macOS', async () => {
    const LOCKS_MACOS = 4
    const nodes = 12
    const args = ['--nodes', String(nodes), '--join', '0', '--crash', '0', '--keys', '200', '--partitions', '32']
    let counts: number[] | undefined
    const drive: Drive = (child, output) => {
      if (counts !== undefined || !output.includes('Press Ctrl-C')) return
      const children = readFileSync(`/proc/${child.pid}/task/${child.pid}/children`, 'utf8').trim().split(' ')
      counts = [child.pid, ...children].map(pid => readdirSync(`/proc/${pid}/fd`).length)
      child.kill('SIGINT')
    }
    // One process would need about 330.
    const run = await runNode([built(PROGRAM), ...args, '--keep'], { openFiles: 280, drive })
    expect(run).toMatchObject({ code: 0, stderr: '', leftBehind: [], alive: [] })
    const processes = counts!.length - 1
    const opened = Math.max(...counts!) + LOCKS_MACOS * Math.ceil(nodes / processes)
    expect(opened).toBeLessThanOrEqual(descriptorsNeeded(parseOptions(args)!, processes) + OWN_DESCRIPTORS)
  })
})

describe('the demo', () => {
  // CI runs `npm start` itself, with nodes that share processes.
  extendedTest('passes all its checks with a process for each node', async () => {
    const run = await runProgram(PROGRAM, [...SMALL, '--processes', '--json'])
    const summary = summaryOf(run.stdout)
    expect(summary).toMatchObject({
      ok: true,
      problems: [],
      nodes: 8,
      formation: { configurations: 1, distinctSizes: [8] },
      load: { keys: 500, verified: 500, failed: 0 },
      join: { nodes: 4, lost: 0, violations: 0, unavailablePartitions: 0, plan: { duplicates: 0 } },
      crash: { nodes: 2, lost: 0, violations: 0, unavailablePartitions: 0, plan: { duplicates: 0 } },
      sameConfigurationsEverywhere: true
    })
    expect(summary.formation.ms).toBeGreaterThan(0)
    for (const change of [summary.join, summary.crash]) {
      expect(change.viewChanges).toBeGreaterThanOrEqual(1)
      // On a busy machine not all nodes are ready to join at the same time.
      expect(change.viewChanges).toBeLessThanOrEqual(change.groups + 1)
      expect(change.distinctSizes).toHaveLength(change.viewChanges)
      expect(change.balancedMs).toBeGreaterThanOrEqual(change.convergedMs)
      expect(change.plan.moves).toBeGreaterThanOrEqual(change.plan.lowerBound)
      expect(change.plan.moves).toBe(change.plan.done + change.plan.superseded)
      expect(change.plan.done).toBeGreaterThan(0)
      expect(change.plan.bytes).toBeGreaterThan(0)
      // The loaded keys plus the traffic's probe keys.
      expect(change.verified).toBeGreaterThan(500)
      expect(change.writes).toBeGreaterThan(0)
      expect(change.reads).toBeGreaterThan(0)
      expect(change.longestGapMs).toBeGreaterThan(0)
      // The client retries through both changes.
      expect(change).toMatchObject({ failedDefinite: 0, failedIndefinite: 0 })
    }
    expect(summary.join.distinctSizes.at(-1)).toBe(12)
    expect(summary.crash.distinctSizes.at(-1)).toBe(10)
    expect(run).toMatchObject({ code: 0, leftBehind: [], alive: [] })
  })

  test.runIf(POSIX)('prints a readable summary with next steps, and keeps running with --keep', async () => {
    let page: Promise<string> | undefined
    const run = await runProgram(PROGRAM, [...TINY, '--keys', '50', '--keep'], (child, output) => {
      const url = /The cluster is still running: .* at (\S+)/.exec(output)?.[1]
      if (url === undefined || page !== undefined) return
      page = fetch(url)
        .then(answer => answer.text())
        .finally(() => {
          child.kill('SIGINT')
        })
    })
    expect(await page).toContain('data-controls')
    expect(run.stdout).toMatch('All checks passed.')
    expect(run.stdout).toMatch('Where to go next')
    // Without a terminal there must be no control characters, so that log files stay readable.
    expect(run.stdout).not.toMatch('\u001b')
    expect(run).toMatchObject({ code: 0, stderr: '', leftBehind: [] })
  })

  describe.runIf(POSIX).each(PLACES)('%s', (_where, extra) => {
    const args = [built(PROGRAM), ...TINY, '--keys', '1000000', ...extra]

    test.each([/starting 3 nodes/, ...extendedCases(/writing 1000000 keys/)])(
      'leaves nothing behind after Ctrl-C at %s',
      async ctrlC => {
        const run = await runNode(args, { ctrlC })
        expect(run.stdout).toMatch(/interrupted by SIGINT\n$/)
        expect(run).toMatchObject({ code: 130, stderr: '', leftBehind: [], alive: [] })
      }
    )

    extendedTest('leaves nothing behind after its main process is killed', async () => {
      const drive: Drive = (child, output) => {
        if (output.includes('writing 1000000 keys')) child.kill('SIGKILL')
      }
      expect(await runNode(args, { drive })).toMatchObject({ signal: 'SIGKILL', stderr: '', leftBehind: [], alive: [] })
    })
  })

  extendedTest.runIf(POSIX)('stops and cleans up when the shell of npm start is killed', async () => {
    const args = JSON.stringify([built(PROGRAM), ...TINY, '--keys', '1000000'])
    const shell = `require('node:child_process').spawn(process.execPath, ${args}, { stdio: 'inherit' })`
    const drive: Drive = (child, output) => {
      if (output.includes('starting 3 nodes')) child.kill('SIGTERM')
    }
    const run = await runNode(['--eval', shell], { variables: { npm_lifecycle_event: 'start' }, drive })
    expect(run.stdout).toMatch(/interrupted by SIGHUP\n$/)
    expect(run).toMatchObject({ stderr: '', leftBehind: [], alive: [] })
  })

  extendedTest('exits without a stack trace when its output pipe is closed', async () => {
    const run = await runProgram(PROGRAM, SMALL, child => {
      child.stdout!.destroy()
    })
    expect(run).toMatchObject({ code: 141, stderr: '', leftBehind: [], alive: [] })
  })

  const wrong: readonly (readonly [string[], string])[] = [
    [['--nodes', 'many'], '--nodes must be an integer'],
    [['--colour', 'red'], '--colour'],
    [['extra'], 'extra'],
    [['--key', '${id}'], '--key needs --input'],
    [['--input', 'a.csv', '--keys', '5'], 'either --input or --keys'],
    [['--partitions', '100'], '--partitions must be a power of two'],
    [['--nodes', '2'], '--nodes must be at least --replicas'],
    [['--nodes', '12', '--crash', '6'], '--crash must be at most 3'],
    [['--replicas', '2', '--crash', '1'], '--crash needs at least 3 replicas']
  ]
  test.each(wrong)('rejects %j', (args, message) => {
    expect(() => parseOptions(args)).toThrow(message)
  })

  extendedTest.each(wrong)('prints the error and the usage for %j', async (args, message) => {
    const run = await runProgram(PROGRAM, args)
    expect(run).toMatchObject({ code: 2, stdout: '', leftBehind: [] })
    expect(run.stderr).toContain(message)
    expect(run.stderr).toContain('Usage:')
  })
})
