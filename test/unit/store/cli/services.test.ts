/** Services in `coterie status` and the metrics. */
import { MemoryLevel } from 'memory-level'
import { afterAll, beforeAll, expect, test, vi } from 'vitest'
import type { Database } from '../../../../membership/environment/environment.ts'
import { silentLog } from '../../../../membership/environment/system.ts'
import { type CoterieNode, createService, startNode } from '../../../../store/index.ts'
import { runInTerminal } from './terminal.ts'

let node: CoterieNode

const storage = (): Database =>
  new MemoryLevel({ storeEncoding: 'view', keyEncoding: 'view', valueEncoding: 'view' }) as unknown as Database
const coterie = (...args: string[]) => runInTerminal([...args, '--node', node.address])

beforeAll(async () => {
  const options = { directory: 'first', found: true, replicas: 1, partitions: 4 }
  node = await startNode(options, { storage, log: silentLog })
  const acquire = (partition: number): void => {
    if (partition === 0) throw new Error('no such file')
  }
  await createService(node, { name: 'tenants', partitions: 4, acquire, call: () => 0 })
  await vi.waitFor(() => expect(node.status().services![0]).toMatchObject({ owned: 3, failing: 1 }), 60_000)
})

afterAll(async () => {
  await node.close()
})

test('status shows each service and the cause of its failures, and exits with 0', async () => {
  const { code, out } = await coterie('status', '--exit-code')
  expect(code).toBe(0)
  expect(out).toContain(`Service tenants cannot acquire 1 of 4 partitions on ${node.address}: "no such file".`)
  expect(out.join('\n')).toContain(
    [
      'service  nodes  partitions  owned  loading  failing  unserved',
      'tenants  1      4           3      0        1        0'
    ].join('\n')
  )
  expect(JSON.parse((await coterie('status', '--json')).out[0]!)).toMatchObject({
    ok: true,
    health: { state: 'healthy', services: [{ name: 'tenants', failing: 1 }] },
    nodes: [{ services: [{ name: 'tenants', error: 'no such file' }] }]
  })
})

test('the metrics have a series for each service', async () => {
  const text = await (await fetch(`http://${node.address}/metrics`)).text()
  expect(text.match(/(?<=^coterie_service_).*/gm)).toEqual(
    expect.arrayContaining([
      'partitions{service="tenants",state="owned"} 3',
      'partitions{service="tenants",state="failing"} 1',
      'partitions_configured{service="tenants"} 4',
      'nodes{service="tenants"} 1'
    ])
  )
})
