/** `coterie status --watch` and the progress of `--wait`, against an in-process cluster. */
import { MemoryLevel } from 'memory-level'
import { expect, onTestFinished, test } from 'vitest'
import type { Database } from '../../../../membership/environment/environment.ts'
import { silentLog } from '../../../../membership/environment/system.ts'
import type { Terminal } from '../../../../store/cli/base/command.ts'
import { ReaderGone } from '../../../../store/cli/base/output.ts'
import { run } from '../../../../store/cli/run.ts'
import { type CoterieNode, type NodeOptions, startNode } from '../../../../store/index.ts'
import { fakeTerminal, runInTerminal } from './terminal.ts'

const SOON = { timeout: 60_000 }

async function start(options: Partial<NodeOptions>): Promise<CoterieNode> {
  const storage = (): Database =>
    new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as unknown as Database
  const node = await startNode({ directory: 'memory', ...options }, { storage, log: silentLog })
  onTestFinished(() => node.close())
  return node
}

const found = (): Promise<CoterieNode> => start({ found: true, expect: 1, partitions: 4, replicas: 1 })

function watch({ address }: CoterieNode, flags: readonly string[], overrides: Partial<Terminal> = {}) {
  const interruption = new AbortController()
  const { terminal, out, errors } = fakeTerminal({ interruption: () => interruption.signal, ...overrides })
  const ended = run(['status', '--watch', '--node', address, ...flags], terminal)
  const stop = (): Promise<number> => {
    interruption.abort()
    return ended
  }
  onTestFinished(async () => void (await stop()))
  return { out, errors, ended, stop }
}

test('reports each view change that it slept through, although the named node has left', async () => {
  const first = await found()
  let wake = (): void => {}
  const asleep = new Promise<void>(resolve => (wake = resolve))
  onTestFinished(() => wake())
  const second = await start({ seeds: [first.address] })
  await first.waitFor('balanced')
  const { epoch } = first.status()
  const { out, errors, stop } = watch(first, ['--json'], { drained: () => asleep })
  await expect.poll(() => out.length, SOON).toBe(1)
  const third = await start({ seeds: [first.address] })
  await third.leave()
  await first.leave()
  await second.waitFor('balanced')
  wake()
  const events = (): Record<string, unknown>[] => out.map(line => JSON.parse(line) as Record<string, unknown>)
  const last = second.status().epoch
  await expect.poll(() => events().at(-1), SOON).toMatchObject({ event: 'progress', epoch: last, balanced: true })
  const changes = events().filter(({ event }) => event === 'view-change')
  expect(changes.map(change => change.epoch)).toEqual(Array.from({ length: last - epoch }, (_, at) => epoch + at + 1))
  expect(changes[0]).toMatchObject({ joined: [third.address], summary: `${third.address} joined; 3 members` })
  expect(changes.flatMap(({ draining }) => draining)).toEqual([third.address, first.address])
  expect(changes.flatMap(({ removed }) => removed)).toEqual([third.address, first.address])
  expect([await stop(), errors]).toEqual([0, []])
})

test('ends without an error when its reader has left', async () => {
  const { out, errors, ended } = watch(await found(), [], { drained: () => Promise.reject(new ReaderGone()) })
  expect([await ended, errors]).toEqual([0, []])
  expect(out).toEqual([expect.stringMatching(/^\d\d:\d\d:\d\d {2}\S/)])
})

test.each([['--wait', 'healthy'], ['--exit-code'], ['--all'], ['--verbose']])('refuses %s', async (...flags) => {
  const { code, errors } = await runInTerminal(['status', '--watch', ...flags])
  expect([code, errors[0]]).toEqual([2, `coterie status: --watch cannot be combined with ${flags[0]}`])
})

test('--wait shows its obstacle within the width of a terminal and erases it, and is silent elsewhere', async () => {
  const node = await found()
  await node.configure({ kind: 'pauseRebalance' })
  await start({ seeds: [node.address] })
  const args = ['status', '--wait', 'balanced', '--node', node.address]
  const lines: string[] = []
  const waits = [runInTerminal(args, { statusLine: text => lines.push(text(40)) }), runInTerminal(args)]
  await expect.poll(() => lines.at(-1), SOON).toMatch(/^\[.*s\] Rebalancing is paused/)
  await node.configure({ kind: 'resumeRebalance' })
  expect(await Promise.all(waits)).toMatchObject([
    { code: 0, errors: [] },
    { code: 0, errors: [] }
  ])
  expect(lines.at(-1)).toBe('')
  expect(lines.filter(({ length }) => length >= 40)).toEqual([])
})
