/**
 * Upgrades a cluster of processes from this build to a later release (next-release.ts), with `coterie verify` and
 * clients of this build. Meanwhile a client of the later release keeps trying its new request.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { expect, onTestFinished, test } from 'vitest'
import { RELEASE_VERSION } from '../../../membership/base/index.ts'
import { CHANNELS, createSystemClock, silentLog } from '../../../membership/environment/index.ts'
import { createWebSocketTransport } from '../../../membership/transport/index.ts'
import { decodeResponse } from '../../../store/protocol/client-codec.ts'
import { NO_CLUSTER } from '../../../store/protocol/cluster/cluster-number.ts'
import { LEVELS } from '../../../store/protocol/cluster/levels.ts'
import { runCli } from '../../../store/testing/verify/node-process.ts'
import type { VerifyReport } from '../../../store/testing/verify/report.ts'
import { NEXT_LEVEL, NEXT_VERSION, packNextRelease } from '../programs/next-release.ts'

const MARK_INTERVAL_MS = 100

/** Sends the new request to a node until it succeeds. Returns its outcomes so far, without repetitions. */
async function keepMarking(address: string): Promise<string[]> {
  const outcomes: string[] = []
  const transport = createWebSocketTransport({ clock: createSystemClock(), log: silentLog })
  await transport.start()
  transport.receive(CHANNELS.client, message => {
    const response = decodeResponse(message)
    // The node is still joining, or leads no partition yet.
    if (response.kind === 'error' ? response.code === 'NOT_READY' : response.kind === 'done' && response.seq === 0)
      return
    const outcome = response.kind === 'error' ? `${response.code}: ${response.message}` : response.kind
    if (outcome !== outcomes.at(-1)) outcomes.push(outcome)
    // The final checks need an idle cluster.
    if (outcome === 'done') clearInterval(timer)
  })
  let request = 0
  const timer = setInterval(() => {
    transport.connect(address)
    transport.send(address, CHANNELS.client, { kind: 'mark', request: ++request, cluster: NO_CLUSTER })
  }, MARK_INTERVAL_MS)
  onTestFinished(async () => {
    clearInterval(timer)
    await transport.close()
  })
  return outcomes
}

test('a cluster goes old, mixed, old, new and raised without a failed operation, then refuses old nodes', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'coterie-next-'))
  onTestFinished(() => rm(directory, { recursive: true, force: true }))
  const args = ['verify', '--upgrade-from', '.', '--nodes', '3', '--minutes', '1s', '--json']
  const child = spawn(process.execPath, [await packNextRelease(directory), ...args])
  onTestFinished(() => void child.kill())
  let stdout = ''
  child.stdout.on('data', (chunk: Buffer) => (stdout += chunk.toString()))
  const progress: string[] = []
  let marks: Promise<string[]> | undefined
  createInterface({ input: child.stderr }).on('line', line => {
    progress.push(line)
    // Node 1 is not restarted after the level has risen.
    const address = /^the nodes run .*?: \S+ (\S+)/.exec(line)?.[1]
    if (address !== undefined) marks = keepMarking(address)
  })
  await once(child, 'close')

  expect(JSON.parse(stdout) as VerifyReport, progress.join('\n')).toMatchObject({
    problems: [],
    failedDefinite: 0,
    failedIndefinite: 0,
    moves: 0,
    upgrade: {
      from: { version: RELEASE_VERSION, level: LEVELS.max },
      to: { version: NEXT_VERSION, level: NEXT_LEVEL },
      restarts: 6
    }
  })
  expect(progress).toContainEqual(expect.stringMatching(`^MEMBERSHIP_JOIN_REFUSED: .* requires level ${NEXT_LEVEL}`))
  expect(progress).toContainEqual(expect.stringMatching('^STORE_DIRECTORY_INVALID: .* cannot be rolled back'))
  const outcomes = (await marks)!
  expect(outcomes[0]).toMatch(`STORE_NOT_SUPPORTED: this node runs Coterie ${RELEASE_VERSION}, which does not know`)
  expect(outcomes.slice(-2)).toEqual([
    expect.stringMatching(/^STORE_UPGRADE_REQUIRED: .* run coterie upgrade$/),
    'done'
  ])
  expect(outcomes.indexOf('done')).toBe(outcomes.length - 1)
})

test('verify rejects a directory without a release, and churn during an upgrade', async () => {
  for (const args of [['test'], ['.', '--churn']]) {
    expect(await runCli(['verify', '--upgrade-from', ...args])).toMatchObject({
      code: 2,
      stderr: expect.stringMatching(/cannot upgrade from the Coterie package in test|cannot be combined/)
    })
  }
})
