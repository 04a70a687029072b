/** The summary of services, and their notes. */
import { describe, expect, test } from 'vitest'
import { serviceFindings } from '../../../../store/health/service-findings.ts'
import { type ServiceReporter, summarizeServices } from '../../../../store/health/service-health.ts'
import { createService } from '../../../../store/index.ts'
import type { ServiceStatus } from '../../../../store/protocol/service/service-status.ts'
import { createTestWorld } from '../../../../store/testing/index.ts'
import { serviceStatus } from './service-reports.ts'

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

describe('the counts', () => {
  // owned, loading, failing, unserved, unknown
  const cases: [string, Role[], number[], string[]][] = [
    ['all served', [{ owned: 8 }, { owned: 8 }, 'none'], [16, 0, 0, 0, 0], []],
    ['a handover', [{ owned: 8, releasing: 8 }, { loading: 8 }], [8, 8, 0, 0, 0], []],
    ['a partition that two nodes report', [{ owned: 9 }, { owned: 8, loading: 1 }], [16, 0, 0, 0, 0], []],
    ['failures', [{ owned: 8 }, { owned: 3, failing: 5 }], [11, 0, 5, 0, 0], ['service-failing']],
    ['a tag without its service', [{ owned: 8 }, 'tag'], [8, 0, 0, 8, 0], ['service-unserved']],
    ['nothing but tags', ['tag', 'none'], [0, 0, 0, 16, 0], ['service-unserved']]
  ]
  test.each(cases)('%s', (_, roles, counts, kinds) => {
    const { owned, loading, failing, unserved, unknown } = summarizeServices(reports(...roles))[0]!
    expect([owned, loading, failing, unserved, unknown]).toEqual(counts)
    expect(notes(reports(...roles)).map(({ kind }) => kind)).toEqual(kinds)
  })

  test('a partition is loading while its next owner has yet to see the latest view', () => {
    const [first, second] = reports({ owned: 7 }, { owned: 8 })
    expect(summarizeServices([{ ...first!, epoch: 6 }, second!])).toMatchObject([
      { owned: 15, loading: 1, unserved: 0 }
    ])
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
