/**
 * A bug in a command fails that command or is logged, and the node keeps serving. The node runs in its own process,
 * because these bugs could crash the test runner.
 */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { type Client, connect } from '../../../store/index.ts'
import { POSIX } from '../../platform.ts'

const PROGRAM = fileURLToPath(new URL('../../../dist/test/process/programs/buggy-commands-program.js', import.meta.url))

const MISSING_AWAIT = { message: expect.stringContaining('await everything') as string }
const BUGS: readonly [string, object][] = [
  ['forgetsAwait', MISSING_AWAIT],
  ['forgetsAwaitOfCachedRead', MISSING_AWAIT],
  ['putsUndefinedInTask', { code: 'STORE_INVALID_VALUE' }],
  ['throwsInTask', { name: 'TypeError' }],
  ['readsInvalidKeyInTask', { code: 'STORE_INVALID_KEY' }],
  ['putsInvalidKeyInListener', { code: 'STORE_INVALID_KEY' }],
  ['throwsInTimer', { name: 'RangeError' }],
  ['throwsNoError', { message: expect.stringContaining('cannot be converted') as string }]
]
const LOOPS = ['loopsOverReads', 'loopsOverWrites', 'retriesForEver'].map((name): [string, object] => [
  name,
  { name: 'TimeoutError' }
])

describe.each([
  ['handlers', 3, BUGS],
  ['no-handlers', 1, [...BUGS, ...LOOPS]]
])('in an application with %s for uncaught errors', (mode, exitCode, bugs) => {
  let directory: string
  let child: ChildProcessWithoutNullStreams
  let exited: Promise<unknown[]>
  let db: Client
  let log = ''

  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), 'coterie-buggy-'))
    child = spawn(process.execPath, [PROGRAM, directory, mode])
    exited = once(child, 'close')
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      log += text
    })
    db = await connect([String((await once(child.stdout, 'data'))[0]).trim()])
  })

  afterAll(async () => {
    child.kill('SIGKILL')
    await Promise.all([exited, db.close()])
    await rm(directory, { recursive: true, force: true })
  })

  test.each(bugs)('%s fails without effect', async (name, cause) => {
    await expect(db.run(name, null, { tag: 't' })).rejects.toMatchObject({
      code: 'COMMAND_FAILED',
      definite: true,
      cause
    })
    expect(await db.get('{t}a')).toBeUndefined()
  })

  test.each(['leavesReadUnused', 'catchesStoreError'])('%s succeeds', async name => {
    expect(await db.run(name, null, { tag: 't' })).toBe('done')
  })

  test('anything a command does after it returns is logged and has no effect', async () => {
    expect([await db.run('actsLate', null, { tag: 't' }), await db.run('waitsForTimers', null, { tag: 't' })]).toEqual([
      'done',
      'done'
    ])
    expect(await db.get('{t}a')).toBeUndefined()
    await expect.poll(() => log, { timeout: 10_000 }).toContain("a task of the command 'actsLate' failed")
  })

  test.runIf(POSIX)('an uncaught error in the application still crashes the process', async () => {
    child.kill('SIGUSR2')
    expect((await exited)[0]).toBe(exitCode)
  })
})
