/**
 * When its process briefly runs out of file descriptors, a node waits and then continues. Data that could not be read
 * is never reported as absent.
 *
 * Mutations caught: the node fails on the first such error; a LevelDB iterator that is closed early hides the errors it
 * skipped.
 */
import { execFile } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { extendedCases } from '../../extended.ts'
import { POSIX } from '../../platform.ts'

const run = promisify(execFile)
const PROGRAM = fileURLToPath(new URL('../../../dist/test/process/programs/descriptors-program.js', import.meta.url))

let root: string

beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), 'coterie-descriptors-'))
})
afterEach(async () => {
  await rm(root, { recursive: true, force: true })
})

test.runIf(POSIX).each(['files', ...extendedCases('database')])(
  'a store survives a moment without file descriptors; segments: %s',
  async segments => {
    const { stdout } = await run('sh', [
      '-c',
      'ulimit -n 256; exec "$0" "$@"',
      process.execPath,
      PROGRAM,
      join(root, 'data'),
      segments
    ])
    // With no descriptors the node fails to start, but does not report its directory as damaged.
    expect(JSON.parse(stdout)).toEqual({
      refused: 'STORE_DIRECTORY_INVALID',
      codes: ['EMFILE', 'EMFILE', 'EMFILE'],
      failures: [],
      scanned: 48,
      got: 48,
      written: 48
    })
  }
)
