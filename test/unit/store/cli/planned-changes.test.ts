/** `coterie announce`, `coterie rebalance`, and `drain` and `leave` with several nodes, against an in-process cluster. */
import { MemoryLevel } from 'memory-level'
import { expect, onTestFinished, test } from 'vitest'
import { list } from '../../../../membership/base/index.ts'
import type { Database } from '../../../../membership/environment/environment.ts'
import { silentLog } from '../../../../membership/environment/system.ts'
import { parseRate } from '../../../../store/cli/commands/rebalance.ts'
import { ViewChangeLog } from '../../../../store/http/reports/view-change-log.ts'
import { type CoterieNode, type NodeOptions, startNode } from '../../../../store/index.ts'
import { runInTerminal, transcriptOf } from './terminal.ts'

const PARTITIONS = 16

async function start(options: Partial<NodeOptions>): Promise<CoterieNode> {
  const storage = (): Database =>
    new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as unknown as Database
  const node = await startNode({ directory: 'memory', ...options }, { storage, log: silentLog })
  onTestFinished(() => node.close())
  return node
}

async function formed(size: number) {
  const first = await start({ found: true, expect: size, partitions: PARTITIONS, replicas: Math.min(size, 3) })
  const join = (): Promise<CoterieNode> => start({ seeds: [first.address] })
  const nodes = [first, ...(await Promise.all(Array.from({ length: size - 1 }, join)))]
  const coterie = (...args: string[]) =>
    transcriptOf(args.includes('--node') ? args : [...args, '--node', first.address])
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

test('a drain of too many nodes drains none', async () => {
  const { nodes, coterie } = await formed(4)
  const pair = nodes.slice(2).map(({ address }) => address)
  expect((await coterie('plan', ...pair.flatMap(node => ['--drain', node]))).text).toContain('drain would be refused')
  const { code, text } = await coterie('drain', ...pair.flatMap(node => ['--node', node]))
  expect([code, text]).toEqual([1, expect.stringContaining('these 2 nodes cannot be drained: only 2 other nodes')])
  expect(nodes.map(node => node.status().drain!.state)).toEqual(['none', 'none', 'none', 'none'])
})

const flagsOf = (nodes: readonly CoterieNode[]): string[] => nodes.flatMap(({ address }) => ['--node', address])

test('leave refuses two of three nodes and changes nothing, and with --now says what is lost', async () => {
  const { nodes, coterie } = await formed(3)
  const { epoch } = nodes[0]!.status()
  const { code, text } = await coterie('leave', ...flagsOf(nodes.slice(1)))
  expect([code, text]).toEqual([1, expect.stringMatching(/^STORE_TOO_FEW_STORES: .* 16 partitions would become unav/)])
  expect(nodes.map(node => node.status().epoch)).toEqual([epoch, epoch, epoch])
  const forced = await coterie('leave', '--now', ...flagsOf(nodes.slice(1)))
  expect(forced).toEqual({ code: 0, text: expect.stringContaining('16 of 16 partitions will be unavailable') })
})

test('leave removes two of four nodes, and then the last two', async () => {
  const { nodes, coterie } = await formed(4)
  const first = await coterie('leave', ...flagsOf(nodes.slice(2)))
  expect(first).toEqual({ code: 0, text: expect.stringContaining('2 replicas instead of 3') })
  expect(nodes.slice(0, 2).map(node => node.status().partitions.unavailable)).toEqual([0, 0])
  const last = await coterie('leave', ...flagsOf(nodes.slice(0, 2)))
  expect(last).toEqual({ code: 0, text: expect.stringContaining('no nodes will remain') })
})

test('leave stops the only node', async () => {
  const { coterie } = await formed(1)
  expect(await coterie('leave')).toEqual({ code: 0, text: expect.stringContaining('no nodes will remain') })
})

test('status advises the command that gives a node its data back', async () => {
  const { nodes, coterie } = await formed(4)
  await nodes[0]!.drain()
  expect((await coterie('status')).text).toContain('run coterie drain --undo')
  await nodes[0]!.update({ weight: 0 })
  expect((await coterie('status')).text).toContain('run coterie update --weight 1')
})

test('leave does not dissolve a cluster whose third node is down', async () => {
  const { nodes, coterie } = await formed(3)
  await nodes[2]!.close()
  await expect.poll(() => nodes.slice(0, 2).map(node => node.status().members)).toEqual([2, 2])
  const { code, text } = await coterie('leave', ...flagsOf(nodes.slice(0, 2)))
  expect([code, text]).toEqual([1, expect.stringContaining('STORE_TOO_FEW_STORES')])
})

test('update says that the weight of a drained node waits', async () => {
  const { nodes, coterie } = await formed(4)
  await nodes[0]!.drain()
  expect((await coterie('update', '--weight', '2')).text).toContain('takes effect with coterie drain --undo')
})

test('a drain of several nodes does not start while one of them does not respond', async () => {
  const { nodes, coterie } = await formed(5)
  const pair = nodes.slice(3).flatMap(({ address }) => ['--node', address])
  await nodes[4]!.close()
  expect((await coterie('drain', ...pair, '--deadline', '1s')).code).toBe(1)
  expect(nodes[3]!.status().drain!.state).toBe('none')
})

test('plan includes the joins that an announcement holds back', async () => {
  const { join, coterie, rebalances } = await formed(3)
  await coterie('announce', '--nodes', '5')
  await join()
  await expect.poll(async () => (await coterie('plan', '--join', '1')).text).toContain('includes 1 change')
  const { moves } = JSON.parse((await coterie('plan', '--join', '1', '--json')).text)
  await join()
  await expect.poll(() => rebalances).toEqual([moves])
})

test('plan counts announced nodes, as a drain does', async () => {
  const { nodes, coterie } = await formed(3)
  await coterie('announce', '--nodes', '4')
  expect((await coterie('plan', '--drain', nodes[0]!.address)).text).not.toContain('would be refused')
  expect((await coterie('drain', '--no-wait')).code).toBe(0)
})

test('a misspelled rate is refused instead of removing the limit', async () => {
  const node = (await formed(3)).nodes[0]!
  await node.configure({ kind: 'transferRate', bytesPerSecond: 1e6 })
  await expect(node.configure({ kind: 'transferRate', rate: 2e6 } as never)).rejects.toMatchObject({
    code: 'STORE_INVALID_OPTIONS'
  })
  expect(node.membership.state.controls.transferRate).toBe(1e6)
})

test('a view change names the setting that it changes', async () => {
  const node = (await formed(3)).nodes[0]!
  const log = new ViewChangeLog()
  node.on('view-change', change => log.add(0, change))
  await node.configure({ kind: 'pauseRebalance' })
  await node.update({ weight: 2 })
  await expect
    .poll(() => log.entries.map(({ proposal }) => proposal))
    .toEqual([undefined, 'asked to pause rebalancing'])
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
  expect((await coterie('announce', '--end')).text).toMatch(/^The announcement has ended/)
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

test('status names an absent node and its hold, until the node is forgotten', async () => {
  const { nodes, coterie } = await formed(4)
  const json = async (...args: string[]): Promise<unknown> => JSON.parse((await coterie(...args, '--json')).text)
  const text = async (...args: string[]): Promise<string> => (await coterie(...args)).text
  const { address, storeId } = nodes[3]!
  expect(await text('rebalance', 'hold', '--for', '3h')).toMatch(/^repairs are held for another 3 h, until 2.* UTC\n/)
  expect(await json('rebalance')).toMatchObject({ paused: false, repairHold: { until: expect.any(Number) as number } })
  expect(await text('status')).toMatch(/^healthy.*\nRepairs are held for another 3 h/)
  expect(await text('rebalance', 'forget', address)).toContain(`${address} is a member`)

  await nodes[3]!.leave({ drain: false })
  await expect
    .poll(() => text('status'))
    .toContain(`${address} is missing: the repair of 12 replicas waits another 3 h for it to return.`)
  const absent = { storeId, address, slots: 12 }
  expect(await json('status')).toMatchObject({ health: { state: 'degraded', absent: [{ ...absent, lacking: 12 }] } })
  const mistyped = await coterie('rebalance', 'forget', address, '10.9.9.9:7000')
  expect(mistyped).toMatchObject({ code: 1, text: expect.stringContaining(`Missing: ${address}`) as string })
  expect(nodes[0]!.membership.state.controls.forgotten).toBeUndefined()

  expect(await text('rebalance', 'hold', '--end')).toMatch(/^repairs are not held\n/)
  expect(await json('rebalance', 'forget', address)).toMatchObject({ ok: true, forgotten: [{ storeId, address }] })
  expect((await coterie('rebalance', 'forget', storeId)).code).toBe(0)
  expect(await text('status', '--wait', 'balanced')).not.toContain(address)
})

test('status names a node that is set aside', async () => {
  const { nodes, coterie } = await formed(4)
  const { address, storeId } = nodes[3]!
  await nodes[0]!.configure({ kind: 'setAside', store: storeId })
  await expect
    .poll(async () => (await coterie('status')).text)
    .toMatch(new RegExp(`^healthy[^]*${address} is set aside[^]*${address} +set aside`))
})

test.each([
  'announce',
  'announce --nodes 0',
  'announce --nodes 4 --timeout 2d',
  'announce --end --leaving 1',
  'rebalance stop',
  'rebalance pause now',
  'rebalance pause --for 1h',
  'rebalance --end',
  'rebalance hold',
  'rebalance hold 2h',
  'rebalance hold --for 0',
  'rebalance hold --for 8d',
  'rebalance hold --for soon',
  'rebalance hold --for 1h --end',
  'rebalance forget',
  'rebalance --rate 0',
  'rebalance --rate 20Mbit',
  'rebalance --rate 3GiB'
])('%s is a usage error', async line => {
  expect((await runInTerminal(line.split(' '))).code).toBe(2)
})

test.each([
  ['500000', 500_000],
  ['500kB', 500_000],
  ['1.5 MiB/s', 1.5 * 2 ** 20],
  ['2GB', 2e9]
])('the rate %s is %i bytes per second', (text, bytes) => {
  expect(parseRate(text)).toBe(bytes)
})

test.each([
  [['leave'], 1],
  [['drain'], 1],
  [['drain', '--no-wait'], 1],
  [['drain'], 2]
])('%j down to %i of three nodes advises a number of replicas that works', async (command, staying) => {
  const { nodes, coterie } = await formed(3)
  const shrink = () => coterie(...command, ...flagsOf(nodes.slice(staying)))
  const advice = `replicas ${staying} --node ${nodes[staying]!.address}`
  expect(await shrink()).toEqual({ code: 1, text: expect.stringContaining(`run coterie ${advice} and try again`) })
  expect(await coterie(...advice.split(' '))).toMatchObject({ code: 0 })
  expect(await shrink()).toMatchObject({ code: 0 })
  expect(await coterie('status', '--wait', 'balanced')).toMatchObject({ code: 0 })
})

test('the API and the dashboard advise one replica for the last node but one, and none for the last', async () => {
  const { nodes, coterie } = await formed(3)
  const [first, second, third] = nodes as [CoterieNode, CoterieNode, CoterieNode]
  const preview = async (): Promise<string> =>
    (await fetch(`http://${first.address}/forecast?drain=${second.address}`)).text()
  await third.leave()
  const advice = 'to shrink to 1 node, first run coterie replicas 1'
  await expect(second.leave()).rejects.toThrow(advice)
  await expect(second.drain()).rejects.toThrow(advice)
  expect(await preview()).toContain(advice)
  expect(await coterie('replicas', '1')).toMatchObject({ code: 0 })
  await expect.poll(preview).not.toContain('drainRefusal')
  await second.leave()
  expect((await coterie('ring')).text).toContain('16 partitions with 1 replica each')
  expect(await coterie('drain')).toEqual({ code: 1, text: expect.not.stringContaining('coterie replicas') })
})

const namesOf = (nodes: readonly CoterieNode[]): string => list(nodes.map(({ address }) => address).sort())

async function explainedCause({ address }: CoterieNode): Promise<string | undefined> {
  const { code, text } = await transcriptOf(['explain', '--node', address])
  expect(code, text).toBe(0)
  return /rebalance of [^:]*: (.*)/.exec(text)?.[1]
}

async function expectCause(nodes: readonly CoterieNode[], cause: string): Promise<void> {
  for (const node of nodes) {
    await expect.poll(() => explainedCause(node)).toBe(cause)
    const overview = async (): Promise<unknown> => (await fetch(`http://${node.address}/overview`)).json()
    await expect.poll(overview).toMatchObject({ rebalance: { cause } })
  }
}

test.each(['announce --nodes 6', 'rebalance pause'])('after %s, all nodes of the rebalance are named', async hold => {
  const { nodes, join, coterie } = await formed(3)
  const [first, heavy, drained] = nodes as [CoterieNode, CoterieNode, CoterieNode]
  const earlier = await join()
  await earlier.waitFor('balanced')
  expect(await coterie(...hold.split(' '))).toMatchObject({ code: 0 })
  expect(await explainedCause(first)).toBeUndefined()
  const joiners = [await join()]
  await heavy.update({ weight: 2 })
  await drained.update({ weight: 0 })
  joiners.push(await join())
  if (hold === 'rebalance pause') await coterie('rebalance', 'resume')
  await joiners[1]!.waitFor('balanced')
  const cause = `${namesOf(joiners)} joined; ${drained.address} began to drain`
  await expectCause([first, joiners[1]!], `${cause}; ${heavy.address} changed weight`)

  await drained.update({ weight: 1 })
  await expectCause([drained], `${drained.address} changed weight`)
})

test('the nodes of a rebalance are still named after they have left', async () => {
  const { nodes, coterie } = await formed(5)
  await coterie('leave', ...flagsOf(nodes.slice(3)))
  await expectCause([nodes[0]!], `${namesOf(nodes.slice(3))} began to drain`)
})
