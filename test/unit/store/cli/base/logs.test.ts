/**
 * Tests the output and log of `coterie start`: the lines that scripts parse stay stable, and the log has one line per
 * view change, rebalance and problem.
 *
 * Mutations caught: a view change is logged twice; a problem is logged on every poll; a key appears in the log; the
 * default log for scripts changes.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, describe, expect, test } from 'vitest'
import { createSystemClock, silentLog } from '../../../../../membership/environment/system.ts'
import { NodeLog } from '../../../../../store/cli/cluster/node-log.ts'
import { run } from '../../../../../store/cli/run.ts'
import { createNode, type CoterieNode } from '../../../../../store/launch/start.ts'
import { until } from '../../../../real-io.ts'
import { fakeTerminal } from '../terminal.ts'

const folder = mkdtempSync(join(tmpdir(), 'coterie-logs-'))
afterAll(() => {
  rmSync(folder, { recursive: true })
})

let directories = 0
const directory = (): string => join(folder, String(directories++))

/** Runs a node until it is ready and `enough` returns true, then stops it. */
async function started(
  args: readonly string[],
  isTerminal = false,
  enough: (errors: string[]) => boolean = () => true
) {
  const interruption = new AbortController()
  const { terminal, out, errors } = fakeTerminal({
    interactiveErrors: isTerminal,
    interruption: () => interruption.signal
  })
  const ended = run(
    ['start', '--directory', directory(), '--listen', '127.0.0.1:0', '--found', '--partitions', '8', ...args],
    terminal
  )
  await until(() => out.length === 2 && enough(errors))
  interruption.abort(new Error('interrupted by SIGHUP'))
  expect(await ended).toBe(0)
  return { lines: out, errors }
}

describe('coterie start', () => {
  test('prints stable lines on standard output, and logs only warnings without a terminal', async () => {
    const { lines, errors } = await started([])
    expect(lines).toEqual([
      expect.stringMatching(/^joined at 127\.0\.0\.1:\d+: store [0-9a-f]{32}, epoch 1, 1 member$/),
      expect.stringMatching(/^ready at 127\.0\.0\.1:\d+: replica of 8 of 8 partitions$/),
      'closed'
    ])
    expect(errors).toEqual([])
  })

  test('logs the time, advice and the reason for shutdown on a terminal', async () => {
    const { errors } = await started([], true, errors => errors.length === 3)
    const time = '\\d{4}-\\d\\d-\\d\\d \\d\\d:\\d\\d:\\d\\d'
    expect(errors.sort((a, b) => a.slice(20).localeCompare(b.slice(20)))).toEqual([
      expect.stringMatching(new RegExp(`^${time} info: dashboard at http://127\\.0\\.0\\.1:\\d+/$`)),
      expect.stringMatching(new RegExp(`^${time} info: interrupted by SIGHUP: shutting down$`)),
      expect.stringMatching(
        new RegExp(`^${time} info: view change: epoch 1: this node bootstrapped the cluster; 1 member$`)
      ),
      expect.stringMatching(
        new RegExp(
          `^${time} warn: problem: Every key has 1 replica instead of 3\\. Next: start 2 more nodes: coterie start `
        )
      )
    ])
  })

  test.each([
    ['--log', 'json'],
    ['--log-level', 'info']
  ])('logs JSON with %s %s, and one line per view change', async (...args) => {
    const { errors } = await started(args, false, errors => errors.some(line => line.includes('view change')))
    const changes = errors
      .map(line => JSON.parse(line) as { message: string })
      .filter(({ message }) => message === 'view change')
    expect(changes).toEqual([expect.objectContaining({ level: 'info', epoch: 1, members: 1, joined: 1, removed: 0 })])
  })

  test.each([[['--log', 'off']], [['--log-level', 'error']]])(
    'logs nothing with %j when nothing is wrong',
    async args => {
      expect((await started(args, true)).errors).toEqual([])
    }
  )
})

test('a node logs each view change, rebalance and problem once', async () => {
  const lines: { level: string; message: string; summary?: unknown; next?: unknown }[] = []
  const at =
    (level: string) =>
    (fields: object, message: string): void => {
      lines.push({ level, message, ...fields })
    }
  const logged = (message: string): unknown[] =>
    lines.filter(line => line.message === message).map(({ summary }) => summary)
  const nodes: CoterieNode[] = []
  const node = (more: object): CoterieNode => {
    nodes.push(
      createNode(
        { directory: directory(), listen: '127.0.0.1:0', membership: { preset: 'test' }, ...more },
        { log: silentLog }
      )
    )
    return nodes.at(-1)!
  }
  const clock = createSystemClock()
  const first = node({ found: true, partitions: 8, replicas: 3 })
  // Poll twenty times as often.
  const nodeLog = new NodeLog(first, {
    log: { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') },
    clock: { ...clock, setTimer: (ms, then) => clock.setTimer(ms / 20, then) }
  })
  nodeLog.start()
  try {
    await first.start()
    await until(() => logged('problem').length === 1)
    const [second, third] = [node({ seeds: [first.address] }), node({ seeds: [first.address] })]
    await second.start()
    await until(() => logged('rebalance').length === 1)
    await third.start()
    await until(() => logged('rebalance').length === 2 && logged('resolved').length === 1)
    const { address } = third
    await third.kill()
    await until(() => logged('problem').length === 2)
    expect(logged('view change')).toEqual([
      'epoch 1: this node bootstrapped the cluster; 1 member',
      `epoch 2: ${second.address} joined; 2 members; 8 replicas to create`,
      `epoch 3: ${address} joined; 3 members; 8 replicas to create`,
      `epoch 4: ${address} left or crashed; 2 members`
    ])
    expect(logged('rebalance')[0]).toMatch(
      /^epoch 2: finished on this node in \S+ s; received 0 of 8 replicas \(0 bytes\)$/
    )
    expect(lines.filter(({ message }) => message === 'problem')).toEqual([
      expect.objectContaining({
        level: 'warn',
        summary: 'Every key has 1 replica instead of 3',
        next: expect.stringMatching(/^start 2 more nodes: /) as string
      }),
      expect.objectContaining({
        level: 'warn',
        nodes: [address],
        next: expect.stringMatching(/^restart it with its data directory/) as string
      })
    ])
  } finally {
    nodeLog.stop()
    await Promise.all(nodes.map(each => each.close()))
  }
})
