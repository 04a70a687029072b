/** Joiners behind a thin link are not sent the configuration again and again while it is on its way. */
import { expect, test } from 'vitest'
import { addressOf, MembershipCluster } from './harness.ts'

const SIZE = 30
const addresses = (from: number, count: number): string[] =>
  Array.from({ length: count }, (_, index) => addressOf(from + index))

/** Has processes join a cluster whose configuration has 100 KB, and returns how often the members sent it. */
async function copiesFor(joiners: number, bandwidthBytesPerMs: number, lost: number, limitMs: number): Promise<number> {
  const cluster = new MembershipCluster({ seed: 1 })
  const { simulation } = cluster
  const tags = Object.fromEntries(Array.from({ length: 15 }, (_, tag) => [`tag${tag}`, 'x'.repeat(200)]))
  await cluster.form(SIZE, { metadata: { tags } })
  await simulation.runFor(1000)
  simulation.network.link(addresses(0, SIZE), addresses(SIZE, joiners), { latencyMs: 20, bandwidthBytesPerMs })
  const members = [...cluster.processes.values()]
  for (const { address } of members) {
    const { transport } = simulation.host(address).environment
    const send = transport.send.bind(transport)
    transport.send = (to, channel, message, stream) => {
      if ((message as { kind?: string }).kind !== 'snapshot' || lost-- <= 0) send(to, channel, message, stream)
    }
  }
  const sent = (): number =>
    members.reduce((sum, { membership }) => sum + membership.metrics().counters.messagesSent.snapshot, 0)
  const before = sent()
  await simulation.settle(Promise.all(addresses(SIZE, joiners).map(address => cluster.start(address).started)), limitMs)
  await simulation.runFor(3000)
  return sent() - before
}

test('three joiners behind 1 Mbit/s get one copy each', async () => {
  expect(await copiesFor(3, 125, 0, 5000)).toBe(3)
})

test('a joiner behind 500 kbit/s gets at most two copies', async () => {
  expect(await copiesFor(1, 62.5, 0, 10_000)).toBeLessThanOrEqual(2)
})

test('a joiner fetches a configuration that was lost', async () => {
  expect(await copiesFor(1, Infinity, 1, 1200)).toBe(2)
})
