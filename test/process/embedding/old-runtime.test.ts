/** Every way to start a node or a client refuses a Node.js that is too old, says so, and creates no directory. */
import { spawn } from 'node:child_process'
import { existsSync, writeFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { afterAll, expect, test } from 'vitest'
import { Nodes } from '../../bad-input/nodes.ts'
import { launchCli, resultOf } from '../harness/cli.ts'

const REFUSAL = 'STORE_NOT_SUPPORTED: Coterie needs Node.js 26.1 or later, but this is 24.11.0'

const nodes = await Nodes.create()
afterAll(() => nodes.close())

// Worker threads run this file too.
const preload = `${nodes.directory()}.cjs`
writeFileSync(preload, "Object.defineProperty(process.versions, 'node', { value: '24.11.0' })")

test.each(['startNode', 'startNodeInThread'])('%s', async start => {
  const directory = nodes.directory()
  const program = `${directory}.mjs`
  writeFileSync(
    program,
    `import { ${start} as start } from '${pathToFileURL(resolve('dist/store/index.js')).href}'
    await start({ directory: process.argv[2], dev: true }).then(
      node => node.close(),
      error => console.log(error.code + ': ' + error.message)
    )`
  )
  const result = await resultOf(spawn(process.execPath, ['--require', preload, program, directory]))
  expect(result).toMatchObject({ code: 0, stdout: `${REFUSAL}\n` })
  expect(existsSync(directory)).toBe(false)
})

test('connect', async () => {
  const program = `import { connect } from '${pathToFileURL(resolve('dist/store/client/index.js')).href}'
    await connect('127.0.0.1:1').catch(error => console.log(error.code + ': ' + error.message))`
  const result = await resultOf(spawn(process.execPath, ['--require', preload, '--input-type=module', '-e', program]))
  expect(result).toMatchObject({ code: 0, stdout: `${REFUSAL}\n` })
})

test('coterie status', async () => {
  const run = launchCli(['status', '--node', '127.0.0.1:1'], { nodeArgs: ['--require', preload] })
  expect((await run.result).stderr).toContain(REFUSAL)
})

test('coterie start', async () => {
  const directory = nodes.directory()
  const run = launchCli(['start', '--dev', '--directory', directory], { nodeArgs: ['--require', preload] })
  const { code, stderr } = await run.result
  expect(stderr).toContain(REFUSAL)
  expect(stderr).toContain('upgrade Node.js')
  // The systemd unit does not restart a node after this exit code.
  expect(code).toBe(2)
  expect(existsSync(directory)).toBe(false)
})
