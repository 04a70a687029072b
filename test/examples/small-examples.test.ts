/**
 * Every example prints what it should, exits with code 0 and leaves nothing behind.
 *
 * They run as a user's copies, in TypeScript, with the built package.
 */
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { ENGINES } from '../../examples/engines/index.ts'
import { rocksdbStorage } from '../../examples/engines/rocksdb.ts'
import { freePorts } from '../../examples/hundred-nodes/ports.ts'
import { extendedDescribe, extendedTest, ifExtended } from '../extended.ts'
import { POSIX } from '../platform.ts'
import { findProgram } from '../programs.ts'
import { built, copyExamples, runCopy, runNode, runProgram } from './run-program.ts'

const EXAMPLES: Readonly<Record<string, readonly (string | RegExp)[]>> = {
  'alternate-storage': ['three nodes keep their data in memory', 'it kept its data', '100 of 100 are correct'],
  'observe-rebalance': [
    'configuration 3 has 4 members',
    /plan: (\d+) moves \(minimum \1\);/,
    /d: (\d+) of \1 moves done, \d+ bytes received, 0 moves done twice/,
    'configuration 4 has 3 members',
    /remove \w+: \d+ alerts?/,
    'the restart copied 0 replicas',
    'the replacement copied 48 replicas',
    '2000 of 2000 keys are still there'
  ],
  'membership-only': [
    'removed: eve (archive)',
    'ada explains why',
    'removed: dan (worker)',
    'ada, ben and cleo have the same configuration'
  ],
  'storage-engines': [
    /sqlite +node at/,
    /lmdb +node restarted: it kept its data/,
    ...('rocksdb' in ENGINES ? [/rocksdb +node restarted: it kept its data/] : []),
    '300 of 300 keys are correct'
  ],
  'accounts/main': [
    /killed the leader \w: transfers resumed/,
    'd and e have joined',
    /the accounts total 2000, as they did in all \d+ audits/
  ],
  'shop/main': [
    'user-0@example.com is taken',
    'b has crashed',
    'd and e have joined',
    /[1-9]\d* orders are paid and indexed; the accounts total 12000, as they did in all [1-9]/
  ],
  'search/main': [
    /([1-9]\d*) of \d+ paragraphs match[^]*lost its disk: all [1-9]\d* searches found \1 [^]*joined: all [1-9]\d* searches found \1 /
  ],
  'jobs/main': [
    /killed (\w) while it was working on order \d+\n[^]*online\/\1 has vanished/,
    /60 orders have 60 invoices; [1-9]\d* jobs were delivered again/,
    /ordered for ([1-9]\d*) and were charged \1\n/
  ],
  'tracing/main': [
    /^POST \/orders: .*\n {2}transaction: \S+ ms\n {4}get: .*\n {4}send invoices: .*\n {2}send mail: .*\n\S/m,
    // The message of this error stays out of the trace.
    /^POST \/orders again: .*\n {2}transaction: .*, failed with CONDITION_FAILED\n {4}get: /m,
    /^process invoices: .*, added by POST \/orders > transaction > send invoices\n {2}job.transaction: .*\n {4}get: /m,
    /^process mail: .*, attempt 1, failed with RangeError: the mail server is busy, added by POST \/orders > send mail\n\S/m,
    /^process mail: .*, attempt 2, added by POST \/orders > send mail\n {2}get: /m,
    /^(?:.*\n){15}$/
  ],
  'counters/main': [
    'd has joined: a owns 16',
    /b hangs: a owns \d+, c owns/,
    'b has resumed',
    'd has left',
    /c was killed: a owns 32, b owns 32/,
    'none was lost'
  ]
}

/** CI omits these. Each starts a cluster and injects faults, as `accounts` does. */
const OMITTED = ifExtended(
  [],
  ['observe-rebalance', 'storage-engines', 'shop/main', 'search/main', 'jobs/main', 'counters/main']
)

const HAS_NGINX = POSIX && findProgram('nginx') !== undefined

let project: string

beforeAll(async () => {
  project = await mkdtemp(join(tmpdir(), 'coterie-test-project-'))
  await copyExamples(project)
})

afterAll(() => rm(project, { recursive: true }))

describe('the examples', () => {
  test.each(Object.entries(EXAMPLES).filter(([name]) => !OMITTED.includes(name)))('%s', async (name, expected) => {
    const run = await runCopy(project, `${name}.ts`)
    expect(run.stderr).toBe('')
    for (const text of expected) expect(run.stdout).toMatch(text)
    expect(run).toMatchObject({ code: 0, leftBehind: [], alive: [] })
  })

  test.each([
    ['LevelDB', { CURRENT: '', '000003.log': '' }],
    ['the package rocksdb', { CURRENT: '', IDENTITY: '', 'OPTIONS-000005': '[Version]\n  rocksdb_version=6.17.3\n' }]
  ])('RocksDB refuses a directory of %s before it opens it', async (engine, files) => {
    const directory = await mkdtemp(join(project, 'engine-'))
    for (const [name, text] of Object.entries(files)) await writeFile(join(directory, name), text)
    expect(() => rocksdbStorage(directory)).toThrow(`another storage engine, ${engine}:`)
  })

  extendedTest('hundred-nodes starts its processes', async () => {
    const tiny = ['--nodes', '3', '--join', '0', '--crash', '0', '--keys', '50', '--partitions', '16']
    const run = await runCopy(project, 'hundred-nodes/main.ts', tiny)
    expect(run.stdout).toContain('All checks passed.')
    expect(run).toMatchObject({ code: 0, stderr: '', leftBehind: [], alive: [] })
  })

  extendedTest.runIf(HAS_NGINX)('nginx drops five killed backends together, and fails no request', async () => {
    const run = await runCopy(project, 'nginx/main.ts')
    expect(run).toMatchObject({ code: 0, stderr: '', leftBehind: [], alive: [] })
    // As in hundred-nodes, a member that the machine keeps waiting can cause a second view change.
    expect(run.stdout).toMatch(/serves 20 backends after (1 reload|2 reloads)\n0 of \d+ requests failed/)
  })

  extendedTest('embedded loses no visit when a process is replaced', async () => {
    const run = await runCopy(project, 'embedded/main.ts', ['replace'])
    expect(run.stdout).toMatch(/[1-9]\d* of \d+ visits were acknowledged/)
    expect(run).toMatchObject({ code: 0, leftBehind: [], alive: [] })
  })

  test('embedded does not run alone unless it is told to', async () => {
    const run = await runCopy(project, 'embedded/server.ts', [])
    expect(run).toMatchObject({ code: 1, stderr: expect.stringContaining('set SEEDS') as unknown, leftBehind: [] })
  })

  extendedTest('start their processes when they are built, too', async () => {
    expect(await runProgram('run.js', ['accounts'])).toMatchObject({ code: 0, stderr: '', leftBehind: [], alive: [] })
  })

  test('can be run by name', async () => {
    const unknown = await runProgram('run.js', ['no-such-example'])
    expect(unknown.code).toBe(2)
    for (const name of Object.keys(EXAMPLES)) expect(unknown.stderr).toContain(name.replace('/main', ''))
    const help = await runProgram('run.js', ['hundred-nodes', '--help'])
    expect(help).toMatchObject({ code: 0, stdout: expect.stringContaining('--processes') as unknown })
  })

  test.runIf(POSIX)('http-service serves notes until SIGTERM, and still has them after a restart', async () => {
    const directory = await mkdtemp(join(tmpdir(), 'coterie-test-notes-'))
    const answers: string[] = []
    for (const body of ['milk', 'bread']) {
      const [port, ...nodes] = await freePorts(4)
      const visit = async (): Promise<void> => {
        const note = `http://127.0.0.1:${port}/notes/shopping`
        const put = async (headers: Record<string, string>): Promise<string> => {
          const response = await fetch(note, { method: 'PUT', body, headers })
          return `${response.status}`
        }
        const before = await fetch(note)
        answers.push(`${before.status} ${await before.text()}`)
        answers.push(
          await put({ 'if-none-match': '*' }),
          await put({ 'if-match': before.headers.get('etag') ?? '"1"' })
        )
      }
      let visited: Promise<void> | undefined
      const run = await runCopy(
        project,
        'http-service.ts',
        ['--directory', directory, '--port', String(port), '--nodes', nodes.join()],
        (child, output) => {
          if (visited === undefined && output.includes('serving notes at'))
            visited = visit().finally(() => {
              child.kill('SIGTERM')
            })
        }
      )
      await visited
      expect(run).toMatchObject({ code: 0, stderr: '', leftBehind: [], alive: [] })
      expect(run.stdout).toContain('shutdown complete')
    }
    // In the first run the note is missing and If-Match "1" fails. In the second it exists and is overwritten.
    await rm(directory, { recursive: true })
    expect(answers).toEqual(['404 note not found\n', '204', '412', '200 milk', '412', '204'])
  })
})

extendedDescribe.runIf(POSIX).each([
  ['at the start', 'first file'],
  ['in the middle', /\n/]
] as const)('Ctrl-C %s leaves nothing behind, and prints no error', (_when, ctrlC) => {
  // The other examples have no files or processes, and do not catch signals.
  const names = ['accounts', 'counters', 'embedded', 'jobs', 'observe-rebalance', 'shop', 'storage-engines']
  test.each(names)('%s', async name => {
    const run = await runNode([built('run.js'), name], { ctrlC })
    expect(run).toMatchObject({ code: 130, stderr: '', leftBehind: [], alive: [] })
  })

  test.runIf(HAS_NGINX)('nginx', async () => {
    const run = await runNode([built('run.js'), 'nginx'], { ctrlC })
    expect(run).toMatchObject({ code: 130, stderr: '', leftBehind: [], alive: [] })
  })

  test('http-service', async () => {
    const args = ['http-service', '--port', '0', '--nodes', (await freePorts(3)).join()]
    const run = await runNode([built('run.js'), ...args], { ctrlC })
    expect(run).toMatchObject({ code: 0, stderr: '', leftBehind: [], alive: [] })
  })
})
