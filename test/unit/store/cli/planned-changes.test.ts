/** `coterie announce`, `coterie rebalance`, and `drain` and `leave` with several nodes, against an in-process cluster. */
import { MemoryLevel } from 'memory-level'
import { expect, onTestFinished, test } from 'vitest'
import type { Database } from '../../../../membership/environment/environment.ts'
import { silentLog } from '../../../../membership/environment/system.ts'
import { parseRate } from '../../../../store/cli/commands/rebalance.ts'
import { run } from '../../../../store/cli/run.ts'
import { type CoterieNode, type NodeOptions, startNode } from '../../../../store/index.ts'

const PARTITIONS = 16

async function start(options: Partial<NodeOptions>): Promise<CoterieNode> {
  const storage = (): Database =>
    new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as unknown as Database
  const node = await startNode({ directory: 'memory', ...options }, { storage, log: silentLog })
  onTestFinished(() => node.close())
  return node
}

async function formed(size: number) {
  const first = await start({ found: true, expect: size, partitions: PARTITIONS })
  const join = (): Promise<CoterieNode> => start({ seeds: [first.address] })
  const nodes = [first, ...(await Promise.all(Array.from({ length: size - 1 }, join)))]
  const coterie = async (...args: string[]): Promise<{ code: number; text: string }> => {
    const lines: string[] = []
    const print = (line: string): void => void lines.push(line)
    const terminal = {
      out: print,
      error: print,
      write: () => {},
      input: () => Promise.resolve(new Uint8Array()),
      interruption: () => new AbortController().signal
    }
    const code = await run(args.includes('--node') ? args : [...args, '--node', first.address], terminal)
    return { code, text: lines.join('\n') }
  }
  expect((await coterie('status', '--wait', 'balanced')).code).toBe(0)
  const rebalances: number[] = []
  first.on('rebalance', ({ plan }) => void (plan.moves.length > 0 && rebalances.push(plan.moves.length)))
  return { nodes, join, coterie, rebalances }
}

test.each(['drain', 'leave'])('%s with three nodes moves each of their replicas once', async command => {
  const { nodes, coterie, rebalances } = await formed(6)
  const { code, text } = await coterie(command, ...nodes.slice(3).flatMap(({ address }) => ['--node', address]))
  expect(code, text).toBe(0)
  expect(rebalances).toEqual([24])
  expect(nodes[0]!.status().announcement).toBeUndefined()
})

test('a drain that is refused leaves no announcement behind', async () => {
  const { nodes, coterie } = await formed(3)
  const { text } = await coterie('drain', ...nodes.slice(1).flatMap(({ address }) => ['--node', address]))
  expect(text).toContain('STORE_TOO_FEW_STORES')
  expect(nodes.map(node => node.membership.state.controls.revision)).toEqual([0, 0, 0])
})

test('status reports an announcement, and the cluster is not balanced until it has ended', async () => {
  const { join, coterie, rebalances } = await formed(3)
  expect((await coterie('announce', '--nodes', '3')).text).toMatch(/^Nothing to wait for/)
  const { text } = await coterie('announce', '--nodes', '5', '--timeout', '1h', '--json')
  expect(JSON.parse(text)).toMatchObject({ ok: true, announcement: { nodes: 5, timeoutMs: 3600_000 } })
  await join()
  await expect.poll(async () => (await coterie('status')).text).toContain('until the cluster has 5 nodes (now 4)')
  expect((await coterie('status', '--wait', 'balanced', '--deadline', '1s')).code).toBe(1)
  expect(rebalances).toEqual([])
  expect(await coterie('announce', '--end')).toEqual({ code: 0, text: 'No change is announced' })
  expect((await coterie('status', '--wait', 'balanced')).code).toBe(0)
  expect(rebalances).toEqual([12])
})

test('status reports a pause, during which the cluster stays healthy', async () => {
  const { nodes, join, coterie } = await formed(3)
  const settings = async (...args: string[]): Promise<unknown> =>
    JSON.parse((await coterie('rebalance', ...args, '--json')).text)
  expect(await settings('pause', '--rate', '1MiB')).toEqual({ ok: true, paused: true, bytesPerSecond: 2 ** 20 })
  await join()
  await expect
    .poll(async () => (await coterie('status')).text)
    .toMatch(/^healthy[^]*Rebalancing is paused: 12 partitions are waiting to move/)
  expect((await coterie('status', '--wait', 'balanced', '--deadline', '1s')).code).toBe(1)
  expect(await settings('resume', '--rate', 'default')).toEqual({ ok: true, paused: false, bytesPerSecond: null })
  await expect.poll(() => nodes[0]!.status().partitions.replicas).toBe(12)
})

test.each([
  'announce',
  'announce --nodes 0',
  'announce --nodes 4 --timeout 2d',
  'announce --end --leaving 1',
  'rebalance stop',
  'rebalance --rate 0',
  'rebalance --rate 20Mb',
  'rebalance --rate 3GiB'
])('%s is a usage error', async line => {
  const terminal = { out() {}, error() {}, write() {}, input: () => Promise.resolve(new Uint8Array()) }
  expect(await run(line.split(' '), { ...terminal, interruption: () => new AbortController().signal })).toBe(2)
})

test.each([
  ['500000', 500_000],
  ['500kB', 500_000],
  ['1.5 MiB/s', 1.5 * 2 ** 20],
  ['2GB', 2e9]
])('the rate %s is %i bytes per second', (text, bytes) => {
  expect(parseRate(text)).toBe(bytes)
})
