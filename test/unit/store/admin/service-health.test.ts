/** The summary of services, their notes, and their part in `waitFor`. */
import { describe, expect, test } from 'vitest'
import { serviceFindings } from '../../../../store/admin/service-findings.ts'
import { type ServiceReporter, summarizeServices } from '../../../../store/admin/service-health.ts'
import { createService, type WaitProgress } from '../../../../store/index.ts'
import type { ServiceDataStatus, ServiceStatus } from '../../../../store/protocol/service-status.ts'
import { createTestWorld } from '../../../../store/testing/index.ts'
import { dataStatus, home, plan, reportService, serviceStatus } from './service-reports.ts'

/** What a member does: it runs the service, only has its tag, or has neither. */
type Role = Partial<ServiceStatus> | 'tag' | 'none'

function reports(...roles: Role[]): ServiceReporter[] {
  const nodes = roles.filter(role => role !== 'none').length
  return roles.map((role, index) => ({
    address: `${'abcdefgh'[index]!}:7000`,
    epoch: 5,
    announcedServices: [{ name: 'users', partitions: 16, nodes, isOnThisNode: role !== 'none' }],
    ...(typeof role === 'object' && { services: [serviceStatus(role)] })
  }))
}

const notes = (statuses: readonly ServiceReporter[]) => serviceFindings(summarizeServices(statuses))
const withData = (change: Partial<ServiceDataStatus>, owned = 16): Role => ({ owned, data: dataStatus(change) })

describe('the counts', () => {
  // owned, loading, failing, unserved, unknown
  const cases: [string, Role[], number[], string[]][] = [
    ['all served', [{ owned: 8 }, { owned: 8 }, 'none'], [16, 0, 0, 0, 0], []],
    ['a handover', [{ owned: 8, releasing: 8 }, { loading: 8 }], [8, 8, 0, 0, 0], []],
    ['a partition that two nodes report', [{ owned: 9 }, { owned: 8, loading: 1 }], [16, 0, 0, 0, 0], []],
    ['failures', [{ owned: 8 }, { owned: 3, failing: 5 }], [11, 0, 5, 0, 0], ['service-failing']],
    ['a tag without its service', [{ owned: 8 }, 'tag'], [8, 0, 0, 8, 0], ['service-unserved']],
    ['nothing but tags', ['tag', 'none'], [0, 0, 0, 16, 0], ['service-unserved']],
    ['a home that is away', [withData({ away: [home('x', 6)] }, 10)], [10, 0, 0, 6, 0], ['service-away']],
    ['a switch that one home has yet to read', [withData({ revision: 2 }, 7), withData({}, 8)], [15, 1, 0, 0, 0], []],
    [
      'a switch',
      [withData({ sending: [{ partition: 1, to: 'b:7000', state: 'switching', bytes: 0 }] }, 15)],
      [15, 1, 0, 0, 0],
      []
    ]
  ]
  test.each(cases)('%s', (_, roles, counts, kinds) => {
    const { owned, loading, failing, unserved, unknown } = summarizeServices(reports(...roles))[0]!
    expect([owned, loading, failing, unserved, unknown]).toEqual(counts)
    expect(notes(reports(...roles)).map(({ kind }) => kind)).toEqual(kinds)
  })

  test('the partitions of a silent node are unknown', () => {
    expect(summarizeServices(reports({ owned: 8 }, { owned: 8 }).slice(1))).toMatchObject([
      { nodes: 2, owned: 8, unserved: 0, unknown: 8 }
    ])
  })

  test('there is no service without statuses or tags', () => {
    expect([summarizeServices([]), summarizeServices([{ address: 'a:7000', epoch: 5 }])]).toEqual([[], []])
  })
})

describe('the notes', () => {
  test('quote an error as one short line', () => {
    const error = `no\r\n\u001b[2Jfile\u202e ${'😀'.repeat(1000)}`
    const [{ message, nodes }] = notes(reports({ owned: 15 }, { failing: 1, error })) as [never]
    expect(nodes).toEqual(['b:7000'])
    expect(message).toMatch(/^Service users cannot acquire 1 of 16 partitions on b:7000: "no \[2Jfile 😀{288}…"$/u)
  })

  test('name homes that are away or have returned, with the next step', () => {
    expect(notes(reports(withData({ away: [home('x', 6)], returned: [home('y', 2)] }, 10)))).toMatchObject([
      {
        message: 'Service users cannot serve 6 of 16 partitions, because the home x:7000 (store X) is away',
        next: expect.stringMatching(/^start that node .*: coterie forget X --service users$/) as string
      },
      {
        message: expect.stringMatching(/^y:7000 \(store Y\) was given up by service users, and has returned/) as string,
        next: expect.stringContaining('coterie forget Y --service users') as string
      }
    ])
  })

  test('name moves that fail or are blocked', () => {
    const found = notes(reports(withData({ error: 'disk full' }), withData({ blocked: 'no other node runs it' }, 0)))
    expect(found.map(({ kind, message }) => `${kind}: ${message}`)).toEqual([
      'service-stuck: Service users has failed to move or drop a partition on a:7000: "disk full"',
      'service-stuck: Service users cannot move its partitions off b:7000: no other node runs it'
    ])
  })

  test('follow the latest record', () => {
    const [stale, fresh] = [withData({ ...plan(4, 4), away: [home('x', 6)] }), withData({ ...plan(4, 0), revision: 9 })]
    expect([notes(reports(stale, fresh)), notes(reports(fresh, stale))]).toEqual([[], []])
  })
})

test('a service that is down is in the health, and delays no wait', async () => {
  const world = createTestWorld(1)
  await world.run(async () => {
    const nodes = await world.startCluster(['a', 'b', 'c'], { partitions: 8 })
    const acquire = (): never => {
      throw new Error('cannot open the file')
    }
    const options = { name: 'tenants', partitions: 16, acquire, call: () => 0 }
    const services = await Promise.all(nodes.slice(1).map(node => createService(node, options)))
    await world.sleep(10_000)
    const health = await nodes[0]!.waitFor('balanced', { deadlineMs: 1000 })
    expect(health).toMatchObject({
      state: 'healthy',
      findings: expect.arrayContaining([expect.objectContaining({ kind: 'service-failing', severity: 'note' })]) as [],
      services: [{ name: 'tenants', nodes: 2, failing: 16, unknown: 0, failure: { message: 'cannot open the file' } }]
    })
    expect(nodes[0]!.status()).not.toHaveProperty('services')
    expect(nodes[0]!.status().announcedServices).toEqual([
      { name: 'tenants', partitions: 16, nodes: 2, isOnThisNode: false }
    ])
    await Promise.all(services.map(service => service.close()))
    expect(await nodes[0]!.waitFor('balanced')).not.toHaveProperty('services')
  })
})

test('a service that blocks a drain leaves the cluster healthy', async () => {
  const world = createTestWorld(1)
  await world.run(async () => {
    const [node] = await world.startCluster(['a', 'b', 'c', 'd'], { partitions: 8 })
    const data = { export: () => [], import: () => {}, drop: () => {} }
    await createService(node!, { name: 'users', partitions: 4, data, call: () => 0 })
    await node!.waitFor('balanced')
    await node!.update({ weight: 0 })
    const { findings } = await node!.waitFor('balanced')
    expect(findings.find(({ kind }) => kind === 'service-stuck')?.message).toContain('cannot move its partitions off')
  })
})

test("waitFor('balanced') waits for plans and moves, unless they wait for an absent store", async () => {
  const world = createTestWorld(1)
  await world.run(async () => {
    const [node, other] = await world.startCluster(['a', 'b', 'c'], { partitions: 8 })
    await node!.waitFor('balanced')
    let data = dataStatus()
    const stop = reportService(other!, () => serviceStatus({ data }))
    /** Returns the last progress of a wait that times out, and undefined if the goal is met. */
    const obstacle = async (change: Partial<ServiceDataStatus>): Promise<unknown> => {
      data = dataStatus(change)
      await node!.waitFor('healthy')
      let last: WaitProgress | undefined
      const wait = node!.waitFor('balanced', { deadlineMs: 2000, onProgress: progress => (last = progress) })
      return await wait.then(
        () => undefined,
        () => [last!.summary, last!.partitionsLeft]
      )
    }
    expect(await obstacle({ isPlanDue: true })).toEqual(['Service users is planning its moves', 0])
    expect(await obstacle(plan(5, 3, 1))).toEqual([
      'Service users has 3 of 5 moves left, of which 1 waits for a store that is away',
      2
    ])
    expect(await obstacle(plan(5, 1, 1))).toBeUndefined()
    await node!.configure({ kind: 'pauseRebalance' })
    expect(await obstacle(plan(5, 3))).toEqual(['Service users has 3 of 5 moves left, but rebalancing is paused', 3])
    expect(await obstacle(plan(5, 0))).toBeUndefined()
    stop()
  })
})
