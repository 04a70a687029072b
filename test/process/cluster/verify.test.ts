/**
 * Runs `coterie verify` as a user would, and checks its report, exit code and history file.
 *
 * Mutations caught here: a history line lacks its outcome; the final reads return another key's value.
 *
 * Mutations in the nodes that the command found within six seconds: a write is applied although its condition fails;
 * conditions are ignored; a failed condition reports the wrong version; a scan sometimes omits its last key; a value
 * and its checksum are replaced on one disk; old replicas are not deleted under churn.
 *
 * test/unit/store/testing/verify/workload.test.ts and disks.test.ts show what each check can detect.
 */
import { ChildProcess } from 'node:child_process'
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { checkHistory } from '../../../store/testing/verify/checker.ts'
import { WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import type { HistoryOperation } from '../../../store/testing/verify/history.ts'
import { checkVersions } from '../../../store/testing/verify/versions.ts'
import { runCli } from '../../../store/testing/verify/node-process.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import type { VerifyReport } from '../../../store/testing/verify/report.ts'
import { extendedTest } from '../../extended.ts'

interface Line {
  readonly process: number
  readonly type: HistoryOperation['kind']
  readonly key: string
  readonly input: string | null
  readonly output: string | null
  readonly start: number
  readonly end: number | null
  readonly expires: number | null
  readonly condition: { readonly value: string | null } | null
  readonly version: number | null
  readonly action: string
  readonly call: number | null
  readonly outcome: 'ok' | 'failed' | 'unknown'
}

const operationOf = ({
  process,
  type,
  key,
  input,
  output,
  start,
  end,
  expires,
  condition,
  version,
  outcome
}: Line): HistoryOperation => ({
  process,
  key,
  kind: type,
  ...(input === null ? {} : { input }),
  ...(output === null ? {} : { output }),
  start,
  end: end ?? undefined,
  ...(expires === null ? {} : { expiresAfter: expires }),
  ...(condition === null ? {} : { expected: { value: condition.value ?? undefined } }),
  ...(version === null ? {} : { version }),
  ...(type === 'get' && outcome === 'unknown' ? { valueUnknown: true } : {}),
  ...(outcome === 'failed' ? { definiteFailure: true } : {})
})

extendedTest('verifies a cluster of processes, and writes every operation to the history file', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'coterie-verify-'))
  onTestFinished(() => rm(directory, { recursive: true, force: true }))
  const path = join(directory, 'history.jsonl')
  const { code, stdout, stderr } = await runCli([
    'verify',
    '--nodes',
    '3',
    '--minutes',
    '0.15',
    '--json',
    '--history',
    path
  ])
  expect(code, stderr).toBe(0)
  const report = JSON.parse(stdout.trim().split('\n').at(-1)!) as VerifyReport
  expect(report).toMatchObject({ ok: true, problems: [], duplicates: 0, failedDefinite: 0, failedIndefinite: 0 })
  expect(report.workers).toBeUndefined()
  // Three replicas of 64 partitions.
  expect(report.copies).toBe(3 * 64)
  expect(report.values).toBeGreaterThan(0)
  expect(Math.min(report.conditionsHeld, report.conditionsFailed, report.scans)).toBeGreaterThan(0)
  const lines = (await readFile(path, 'utf8'))
    .trim()
    .split('\n')
    .map(line => JSON.parse(line) as Line)
  for (const { outcome } of lines) expect(['ok', 'failed', 'unknown']).toContain(outcome)
  const history = lines.map(operationOf)
  expect(history.length).toBeGreaterThanOrEqual(report.operations)
  expect(checkHistory(history)).toEqual({ ok: true })
  expect(checkVersions(history)).toBeUndefined()
  for (const action of ['put', 'putFor', 'get', 'putIf', 'delIf', 'batchIf', 'scan', 'scanTag'])
    expect(lines.map(line => line.action)).toContain(action)
  // Only conditions failed. Each such call reports the value it found, which differs from the expected one.
  const failed = lines.filter(({ outcome }) => outcome === 'failed')
  expect(new Set(failed.map(({ process, call }) => `${process} ${call}`)).size).toBe(report.conditionsFailed)
  for (const { process, call } of failed) {
    const [met, ...others] = lines.filter(line => line.call === call && line.process === process && line.type === 'get')
    expect(others).toEqual([])
    const asked = failed.find(line => line.call === call && line.process === process && line.key === met!.key)!
    if (met!.outcome === 'ok') expect(asked.condition!.value).not.toBe(met!.output)
  }
  expect(report.expiring).toBeGreaterThan(0)
  // Without the TTLs the history is invalid, because values disappear without a delete.
  expect(checkHistory(history.map(({ expiresAfter: _, ...operation }) => operation))).toMatchObject({ ok: false })
  const read = history.findIndex(({ kind, output }) => kind === 'get' && output !== undefined)
  const wrong = history.map((operation, index) =>
    index === read ? { ...operation, output: 'never written' } : operation
  )
  expect(checkHistory(wrong)).toMatchObject({ ok: false, key: history[read]!.key })
})

const killsOf = ({ events }: VerifyReport): number => events.kill + events.killTwo + events.replace

extendedTest('verifies a cluster under churn', { timeout: 6 * WAIT_TIMEOUT_MS }, async () => {
  const directory = await mkdtemp(join(tmpdir(), 'coterie-verify-'))
  onTestFinished(() => rm(directory, { recursive: true, force: true }))
  const path = join(directory, 'history.jsonl')
  // With this seed one node leaves first, and then one is killed. A slow machine needs a longer run to get that far.
  const args = ['verify', '--nodes', '5', '--churn', '--seed', '14', '--json', '--history', path]
  let report!: VerifyReport
  for (const minutes of ['0.4', '1', '2']) {
    const { code, stdout, stderr } = await runCli([...args, '--minutes', minutes], { timeoutMs: 3 * WAIT_TIMEOUT_MS })
    expect(code, stderr).toBe(0)
    report = JSON.parse(stdout.trim().split('\n').at(-1)!) as VerifyReport
    expect(report).toMatchObject({ ok: true, problems: [], duplicates: 0 })
    if (killsOf(report) > 0 && report.workers!.pauses > 0) break
  }
  const { pauses, kills, completed, fenced, ephemeral } = report.workers!
  expect(Math.min(pauses, kills, completed, fenced, ephemeral), JSON.stringify(report.workers)).toBeGreaterThan(0)
  expect(killsOf(report)).toBeGreaterThan(0)
  expect(report.events.leave).toBeGreaterThan(0)
  expect(report.succeeded).toBeGreaterThan(0)
  const history = (await readFile(path, 'utf8'))
    .trim()
    .split('\n')
    .map(line => operationOf(JSON.parse(line) as Line))
  expect(history.length).toBeGreaterThanOrEqual(report.operations)
  expect(checkHistory(history)).toEqual({ ok: true })
})

extendedTest(
  'its nodes ignore COTERIE_ variables, and can be paused and killed without SIGSTOP, as on Windows',
  async () => {
    const { kill } = ChildProcess.prototype
    const windows = vi.spyOn(ChildProcess.prototype, 'kill').mockImplementation(function (this: ChildProcess, signal) {
      if (signal === 'SIGSTOP' || signal === 'SIGCONT')
        throw Object.assign(new TypeError(`Unknown signal: ${signal}`), { code: 'ERR_UNKNOWN_SIGNAL' })
      return kill.call(this, signal)
    })
    vi.stubEnv('COTERIE_CONFIG', '/nowhere/node.json')
    onTestFinished(() => {
      windows.mockRestore()
      vi.unstubAllEnvs()
    })
    const cluster = await ProcessCluster.form({ nodes: 1, partitions: 2, replicas: 1 })
    try {
      const beganMs = performance.now()
      await cluster.node(0).pause(300)
      expect((await fetch(`http://${cluster.address(0)}/healthz`)).status).toBe(200)
      expect(performance.now() - beganMs, 'a paused node does not answer').toBeGreaterThanOrEqual(300)
    } finally {
      await cluster.close()
    }
    expect(await cluster.node(0).exit()).toEqual({ code: null, signal: 'SIGKILL' })
  }
)

test('rejects invalid options before it starts anything', async () => {
  expect(await runCli(['verify', '--nodes', '2'])).toMatchObject({ code: 2, stdout: '' })
  expect(await runCli(['verify', '--minutes', 'soon'])).toMatchObject({ code: 2, stdout: '' })
  const unwritable = await runCli(['verify', '--history', '/nowhere/history.jsonl'])
  expect(unwritable).toMatchObject({ code: 2, stdout: '' })
  expect(unwritable.stderr).toContain('STORE_INVALID_OPTIONS')
})
