/**
 * Runs the store in hosts that change how Node.js behaves: test runners with fake timers, and `node:cluster` workers,
 * which pm2 also uses.
 */
import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'
import { freePorts } from '../../../examples/hundred-nodes/ports.ts'
import { WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'

const PROGRAM = fileURLToPath(new URL('../../../dist/test/process/programs/hosts-program.js', import.meta.url))

async function resultOf(...args: string[]): Promise<unknown> {
  const { stdout } = await promisify(execFile)(process.execPath, [PROGRAM, ...args], { timeout: WAIT_TIMEOUT_MS })
  return JSON.parse(stdout)
}

test.each(['before', 'after'])(
  'a test cluster and a test world work under fake timers installed %s the package is loaded',
  async when => {
    expect(await resultOf('timers', when)).toEqual({ real: 'real', simulated: 'simulated' })
  }
)

test('a test cluster and a test world work in a runtime that does not report its timers', async () => {
  expect(await resultOf('timers', 'uncounted')).toEqual({ real: 'real', simulated: 'simulated' })
})

test('workers of node:cluster never share the address of a node, but may share a separate HTTP port', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'coterie-workers-'))
  onTestFinished(() => {
    rmSync(directory, { recursive: true })
  })
  const ports = (await freePorts(2)).map(String)
  const { free, fixed } = (await resultOf('workers', directory, ...ports)) as { free: string[]; fixed: string[] }
  expect(free).toEqual([expect.stringMatching(/^127\.0\.0\.1:\d+$/), expect.stringMatching(/^127\.0\.0\.1:\d+$/)])
  expect(free[0]).not.toBe(free[1])
  expect(fixed).toEqual([
    `127.0.0.1:${ports[0]!}`,
    expect.stringMatching(/is already in use.*each worker of node:cluster or pm2 needs its own port/)
  ])
})
