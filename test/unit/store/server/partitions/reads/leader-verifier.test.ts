/** The verifier of node A, over real replicas and leases. The test delivers its probes and completes its reads. */
import { expect } from 'vitest'
import { LeaderVerifier } from '../../../../../../store/server/partitions/reads/leader-verifier.ts'
import { ManualClock } from '../../../client/fixture.ts'
import { id } from '../../replication/replica-harness.ts'
import { formNet, test } from '../../replication/routes.ts'

function setUp() {
  const net = formNet('ABC', {}, { leaseMs: 800, leaseDriftPercent: 5, leaseReadsMin: 4 })
  const clock = new ManualClock()
  const reads: ((succeeded: boolean) => void)[] = []
  let requests = 0
  const verifier = new LeaderVerifier({
    clock,
    self: id('A'),
    replica: partition => (partition === 0 ? net.replica('A') : undefined),
    nextRequest: () => ++requests,
    sendProbe: () => {},
    read: (_partition, done) => reads.push(done)
  })
  const verify = (partition = 0): { outcome?: string } => {
    const result: { outcome?: string } = {}
    verifier.verify([partition], (confirmed, failed) => {
      if (confirmed.length + failed.length > 0) result.outcome = confirmed.length > 0 ? 'confirmed' : 'failed'
    })
    return result
  }
  const respond = (name: string, request = requests): void =>
    verifier.probed(id(name), request, net.replica(name).leases.numberFor(id('A')))
  return { net, clock, reads, verify, respond }
}

test('confirms a partition once a quorum responds to its own probe with unchanged lease numbers', () => {
  const { clock, reads, verify, respond } = setUp()
  const result = verify()
  respond('B', 0)
  expect(result.outcome).toBeUndefined()
  respond('B')
  expect([result.outcome, reads.length, clock.timers]).toEqual(['confirmed', 0, 0])
  expect(verify(1).outcome).toBe('failed')
})

test('falls back to a read if the followers may have promised another leader', () => {
  const { net, reads, verify, respond } = setUp()
  const result = verify()
  for (const name of 'BC') {
    net.replica(name).leases.revoke(id('A'))
    respond(name)
  }
  expect(result.outcome).toBeUndefined()
  reads[0]!(false)
  expect(result.outcome).toBe('failed')
})

test('does not confirm with a read that started earlier, and gives up if the next read hangs', async () => {
  const { clock, reads, verify } = setUp()
  const first = verify()
  await clock.advance(250)
  const second = verify()
  await clock.advance(250)
  expect(reads).toHaveLength(1)
  reads[0]!(true)
  expect([first.outcome, second.outcome, reads.length]).toEqual(['confirmed', undefined, 2])
  await clock.advance(2000)
  expect(second.outcome).toBe('failed')
})
