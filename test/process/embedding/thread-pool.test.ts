import { execFile } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'

const PROGRAM = fileURLToPath(new URL('../../../dist/test/process/programs/thread-pool-program.js', import.meta.url))

test("a node warns when the application's hashing delays its log", async () => {
  const directory = await mkdtemp(join(tmpdir(), 'coterie-pool-'))
  onTestFinished(() => rm(directory, { recursive: true, force: true }))
  const env = { ...process.env, UV_THREADPOOL_SIZE: '4', UV_USE_IO_URING: '0' }
  const { stdout } = await promisify(execFile)(process.execPath, [PROGRAM, directory], { env, timeout: 240_000 })
  expect(JSON.parse(stdout)).toEqual([expect.stringContaining('not for the disk')])
})
