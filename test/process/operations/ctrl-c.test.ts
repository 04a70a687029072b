/** Ctrl-C ends the CLI's long commands wherever they wait, and leaves no process or temporary file behind. */
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, open, rm } from 'node:fs/promises'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { describe, expect, onTestFinished, test } from 'vitest'
import { silentLog } from '../../../membership/environment/system.ts'
import { startNode } from '../../../store/index.ts'
import { sleep } from '../../../store/testing/verify/eventually.ts'
import { CLI } from '../../../store/testing/verify/node-process.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { runNode } from '../../examples/run-program.ts'
import { LINUX, POSIX } from '../../platform.ts'
import { launchCli } from '../harness/cli.ts'

const HOUR_MS = 3_600_000

async function temporaryFolder(): Promise<string> {
  const folder = await mkdtemp(join(tmpdir(), 'coterie-ctrl-c-'))
  onTestFinished(() => rm(folder, { recursive: true }))
  return folder
}

describe('coterie verify', () => {
  const VERIFY = [CLI, 'verify', '--nodes', '3', '--minutes', '60']

  test.runIf(POSIX).each([
    ['while its nodes start', [], 'first file'],
    ['during the churn', ['--churn'], /kill worker/],
    ['during an upgrade', ['--upgrade-from', '.'], /upgrade node 0/],
    ['during the final checks', ['--minutes', '1s'], /waiting for the cluster to settle/]
  ] as const)('reports Ctrl-C %s as an interruption', async (_when, args, ctrlC) => {
    const run = await runNode([...VERIFY, ...args, '--json'], { ctrlC })
    expect(run.stderr).toMatch(/\nSTORE_ABORTED: interrupted by SIGINT\nnext: run the command again.*\n$/)
    expect(JSON.parse(run.stdout)).toMatchObject({ ok: false, code: 'STORE_ABORTED' })
    expect(run).toMatchObject({ code: 1, leftBehind: [], alive: [] })
  })

  test.runIf(LINUX)('stops the churn and cleans up when its history cannot be written', async () => {
    const run = await runNode([...VERIFY, '--churn', '--history', '/dev/full', '--json'])
    expect(JSON.parse(run.stdout)).toMatchObject({ ok: false, code: 'ENOSPC' })
    expect(run).toMatchObject({ code: 1, leftBehind: [], alive: [] })
  })

  test('waits neither for a delay nor for a paused node after an abort, and starts no node', async () => {
    const abort = new AbortController()
    const cluster = await ProcessCluster.form({ nodes: 1, replicas: 1, partitions: 8, signal: abort.signal })
    onTestFinished(() => cluster.close())
    await cluster.node(0).pause(HOUR_MS)
    const delay = sleep(HOUR_MS, abort.signal)
    abort.abort(new Error('interrupted'))
    await expect(delay).rejects.toThrow('interrupted')
    expect(await cluster.node(0).exit()).toEqual({ code: null, signal: 'SIGKILL' })
    expect(() => cluster.restart(0)).toThrow('interrupted')
  })

  test('leaves no directory when a second Ctrl-C exits the process without closing the cluster', async () => {
    const module = pathToFileURL(resolve('dist/store/testing/verify/process-cluster.js')).href
    const program = `const { ProcessCluster } = await import(${JSON.stringify(module)})
      await ProcessCluster.form({ nodes: 1, replicas: 1, partitions: 8 })
      process.exit(1)`
    const run = await runNode(['--input-type=module', '--eval', program])
    expect(run).toMatchObject({ code: 1, stderr: '', leftBehind: [] })
  })
})

describe.runIf(POSIX)('Ctrl-C kills a command that has nothing to clean up', () => {
  // These are the clients that catch signals once they have connected. A restore needs a backup first.
  test.each([['watch', ''], ['import'], ['export', 'out.jsonl'], ['backup', 'out']])(
    '%s, while its node does not respond',
    async (...args) => {
      const server = createServer().listen(0, '127.0.0.1')
      onTestFinished(() => void server.close())
      await once(server, 'listening')
      const node = `127.0.0.1:${(server.address() as AddressInfo).port}`
      const { child, result } = launchCli([...args, '--node', node, '--deadline', '60s'], {
        cwd: await temporaryFolder()
      })
      const [socket] = (await once(server, 'connection')) as [Socket]
      onTestFinished(() => void socket.destroy())
      child.kill('SIGINT')
      expect(await result).toEqual({ code: null, stdout: '', stderr: '' })
    }
  )

  test('export, while the reader of its named pipe stalls', async () => {
    const folder = await temporaryFolder()
    const node = await startNode({ directory: join(folder, 'node'), dev: true, partitions: 8 }, { log: silentLog })
    onTestFinished(() => node.close())
    const db = await node.connect({ deadlineMs: 60_000 })
    // More than a pipe holds.
    await db.put('large', 'x'.repeat(2 ** 21))
    await db.close()
    const path = join(folder, 'pipe')
    execFileSync('mkfifo', [path])
    const { child, result } = launchCli(['export', path, '--node', node.address, '--deadline', '60s'])
    const pipe = await open(path)
    onTestFinished(() => pipe.close())
    await pipe.read()
    child.kill('SIGINT')
    expect(await result).toEqual({ code: null, stdout: '', stderr: '' })
  })
})
