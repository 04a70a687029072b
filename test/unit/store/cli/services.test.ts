/** Services in `coterie status` and the metrics. */
import { MemoryLevel } from 'memory-level'
import { afterAll, beforeAll, expect, test, vi } from 'vitest'
import type { Database } from '../../../../membership/environment/environment.ts'
import { silentLog } from '../../../../membership/environment/system.ts'
import { type CoterieNode, createService, startNode } from '../../../../store/index.ts'
import { dataStatus, home, plan, reportService, serviceStatus } from '../admin/service-reports.ts'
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
  const data = dataStatus({ ...plan(5, 3, 1), away: [home('x', 6)], bytesSent: 70, error: 'disk full' })
  reportService(node, () => serviceStatus({ owned: 10, data }))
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
      'service  nodes  partitions  owned  loading  failing  unserved  moves left',
      'tenants  1      4           3      0        1        0',
      'users    0      16          10     0        0        6         3'
    ].join('\n')
  )
  expect(JSON.parse((await coterie('status', '--json')).out[0]!)).toMatchObject({
    ok: true,
    health: { state: 'healthy', services: [{ name: 'tenants', failing: 1 }, { data: { activity: 'moving' } }] },
    nodes: [{ services: [{ name: 'tenants', error: 'no such file' }, { name: 'users' }] }]
  })
})

test.each([
  [['x:7000'], 2, '--service is required'],
  [['x:7000', '--service', 'a}b'], 2, 'is not the name of a service'],
  [
    ['x:7000', '--service', 'tenants', '--accept-loss'],
    1,
    "STORE_CHANGE_REFUSED: there is no service 'tenants' with data"
  ]
])('forget refuses %j', async (args, code, message) => {
  const result = await coterie('forget', ...args)
  expect([result.code, result.errors[0]]).toEqual([code, expect.stringContaining(message)])
})

test('the metrics have a series for each service', async () => {
  const text = await (await fetch(`http://${node.address}/metrics`)).text()
  expect(text.match(/(?<=^coterie_service_).*/gm)).toEqual(
    expect.arrayContaining([
      'partitions{service="tenants",state="owned"} 3',
      'partitions{service="tenants",state="failing"} 1',
      'partitions_configured{service="tenants"} 4',
      'nodes{service="tenants"} 1',
      'partitions_away{service="users"} 6',
      'stores_returned{service="users"} 0',
      'moves{service="users",state="remaining"} 3',
      'move_failing{service="users"} 1',
      'sent_bytes_total{service="users"} 70'
    ])
  )
})
