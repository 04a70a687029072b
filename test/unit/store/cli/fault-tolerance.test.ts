/** Fault tolerance in `coterie status`, `coterie plan` and the HTTP routes, with three nodes in two zones. */
import { MemoryLevel } from 'memory-level'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { Database } from '../../../../membership/environment/environment.ts'
import { silentLog } from '../../../../membership/environment/system.ts'
import { type CoterieNode, startNode } from '../../../../store/index.ts'
import { runInTerminal } from './terminal.ts'

const nodes: CoterieNode[] = []
const SUMMARY = 'any 1 node can fail, but not a whole zone; all nodes share one machine'
const WARNING =
  'The cluster cannot survive the loss of one zone: without a, 16 of 16 partitions and the voters would have no majority'

const storage = (): Database =>
  new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as unknown as Database
const parts = { storage, log: silentLog }

beforeAll(async () => {
  nodes.push(await startNode({ directory: 'first', zone: 'a', found: true, expect: 3, partitions: 16 }, parts))
  const seeds = [nodes[0]!.address]
  nodes.push(...(await Promise.all(['a', 'b'].map(zone => startNode({ directory: zone, zone, seeds }, parts)))))
  await nodes[0]!.waitFor('balanced')
})

afterAll(async () => {
  await Promise.all(nodes.map(node => node.close()))
})

const coterie = (...args: string[]) => runInTerminal([...args, '--node', nodes[0]!.address])
const json = async (...args: string[]): Promise<unknown> => JSON.parse((await coterie(...args, '--json')).out.at(-1)!)
const get = (path: string): Promise<Response> => fetch(`http://${nodes[0]!.address}${path}`)
const metrics = async (): Promise<unknown> => (await (await get('/metrics')).text()).match(/^coterie_fault_.*/gm)

test('status warns without --verbose, and the cluster stays healthy', async () => {
  const { code, out } = await coterie('status', '--exit-code')
  expect(code).toBe(0)
  expect(out.slice(0, 4)).toEqual([
    'healthy, 3 of 3 nodes, 16 partitions on 3 replicas',
    `${WARNING}.`,
    '  next: add nodes in a third zone with --zone, until no zone has half of the voters',
    `fault tolerance: ${SUMMARY}`
  ])
  expect(await json('status')).toHaveProperty('health.faultTolerance', { nodes: 1, zone: false, summary: SUMMARY })
})

test('plan and the forecast predict it', async () => {
  const { out } = await coterie('plan', '--join', '1', '--zone', 'b')
  expect(out).toContain(`fault tolerance afterwards: ${SUMMARY}`)
  expect(out).toContainEqual(expect.stringMatching(/^warning: The cluster cannot survive .* third zone/))
  const cured = await json('plan', '--join', '2', '--zone', 'c')
  expect(cured).toMatchObject({ faultTolerance: { nodes: 1, zone: true } })
  expect(cured).not.toHaveProperty('layoutWarning')
  const forecast = await get(`/forecast?remove=${nodes[1]!.address}`)
  expect(await forecast.json()).toMatchObject({ faultTolerance: { nodes: 0 } })
})

test('agents do not count as voters, and the metrics follow the loss of a node', async () => {
  const seeds = [nodes[0]!.address]
  const agent = (directory: string): Promise<CoterieNode> =>
    startNode({ directory, zone: 'c', role: 'agent', seeds }, parts)
  nodes.push(...(await Promise.all(['c1', 'c2'].map(agent))))
  expect((await nodes[4]!.waitFor('balanced')).findings).toMatchObject([
    { kind: 'failure-domain', message: expect.stringContaining('without a, the voters would') as unknown }
  ])
  expect(await metrics()).toEqual([
    'coterie_fault_tolerance_nodes 1',
    'coterie_fault_tolerance_domain{domain="zone"} 0'
  ])
  await nodes.pop()!.kill()
  await expect.poll(() => nodes[0]!.status().members).toBe(4)
  expect(await json('status')).toHaveProperty('health.faultTolerance.nodes', 0)
  // Only the nodes that share a partition with the lost one know that it lacks a replica. Zone b has all partitions.
  expect(await (await fetch(`http://${nodes[2]!.address}/metrics`)).text()).toContain('coterie_fault_tolerance_nodes 0')
})
