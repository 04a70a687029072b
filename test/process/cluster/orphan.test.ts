/** Programs that close the node of their client: some rely on that to end, and others start the node again. */
import { execFile } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { test } from 'vitest'
import { extendedCases } from '../../extended.ts'

test.concurrent.for([
  ['closes its client when the operations have ended', 'closes', 'STORE_CLOSED'],
  ['never closes its client', 'forgets', 'STORE_CLOSED'],
  ['starts the node again after a read has failed', 'reads', 'done'],
  ...extendedCases(
    ['starts the node again after a timer', 'sleeps', 'done'],
    ["starts the node again after another client's queue operations have failed", 'queues', 'done']
  )
] as const)('a program exits with 0 if it %s', async ([, mode, outcome], { expect, onTestFinished, signal }) => {
  const directory = await mkdtemp(join(tmpdir(), 'coterie-orphan-'))
  onTestFinished(() => rm(directory, { recursive: true }))
  const args = ['dist/test/process/programs/orphan-program.js', directory, mode]
  const { stdout } = await promisify(execFile)(process.execPath, args, { signal })
  expect(JSON.parse(stdout)).toEqual({ outcomes: [outcome], hasHooks: false })
})
