/** A running node or client needs neither the files of its package nor those of the dependencies. */
import { spawn } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { extendedCases } from '../../extended.ts'
import { POSIX } from '../../platform.ts'
import { freeAddress } from '../../real-io.ts'
import { cliIn, resultOf } from '../harness/cli.ts'
import { checkHttp, DEPLOYS, installCopy, THROUGH_LINK } from '../harness/redeploy.ts'

/** Runs Node.js in a new directory, which has a copy of the package in `release`. */
function launch(...args: string[]) {
  const cwd = mkdtempSync(join(tmpdir(), 'coterie-redeploy-'))
  const release = join(cwd, 'release')
  installCopy(release)
  const child = spawn(process.execPath, [THROUGH_LINK, ...args], { cwd })
  const result = resultOf(child)
  onTestFinished(async () => {
    child.kill('SIGKILL')
    await result
    rmSync(cwd, { recursive: true })
  })
  return { child, result, release }
}

test.each([
  ['default', 'level', 'removed'],
  ...extendedCases(['require', 'level', 'replaced'], ['default', 'sqlite', 'replaced'], ['require', 'lmdb', 'removed'])
] as const)(
  'a program on the %s build and %s works and restarts its node after the package was %s',
  async (...args) => {
    const { code, stdout, stderr } = await launch(resolve('dist/test/process/programs/redeploy-program.js'), ...args)
      .result
    expect({ code, stdout }, stderr).toEqual({ code: 0, stdout: 'hello\n' })
  }
)

test.runIf(POSIX)('coterie start serves its first requests and stops after the package was removed', async () => {
  const address = await freeAddress()
  const flags = ['--directory', 'data', '--listen', address, '--found', '--partitions', '4', '--replicas', '1']
  const { child, result, release } = launch(cliIn('release'), 'start', ...flags, '--log', 'text')
  let output = ''
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (text: string) => (output += text))
  await expect.poll(() => output).toContain('ready at')
  DEPLOYS.removed(release)
  await checkHttp(address)
  child.kill('SIGTERM')
  expect(await result).toMatchObject({ code: 0 })
})
