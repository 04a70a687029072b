/**
 * Stand-ins also answer the probes of a custom failure detector.
 *
 * Mutation caught: the custom detector replaces the stand-in.
 */
import { execFile } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'

const PROGRAM = fileURLToPath(new URL('../../../dist/test/process/programs/own-detector-program.js', import.meta.url))

test("a blocked member's stand-in answers the probes of another node's custom detector", async () => {
  const directory = await mkdtemp(join(tmpdir(), 'coterie-own-detector-'))
  try {
    const { stdout } = await promisify(execFile)(process.execPath, [PROGRAM, directory])
    const { replies } = JSON.parse(stdout) as { replies: number }
    // One probe every 100 ms for four seconds, or fewer on a busy machine.
    expect(replies).toBeGreaterThan(5)
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
})
