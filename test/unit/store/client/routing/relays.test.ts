/**
 * How a client gets by a leader that it cannot reach: it says so to a node that it reaches, and asks the leader itself
 * as soon as it can.
 *
 * Mutations caught: a relay request although all nodes are reachable; the relaying node taken for the leader; no
 * probe, or one with each operation; a relayed write that is called definite although it may have reached the leader; a
 * replica that gets no reads any more.
 */
import { expect, test } from 'vitest'
import type { RelayRequest } from '../../../../../store/protocol/client-messages.ts'
import { FakeCluster, Fixture, hint, read, type Sent, values, watch, withBase, write, written } from '../fixture.ts'

const relayOf = ({ message }: Sent): RelayRequest | undefined => (message as { readonly relay?: RelayRequest }).relay

/** Reads of keys, without the probes. */
const asked = (sent: readonly Sent[]): Sent[] =>
  sent.filter(one => one.message.kind === 'read' && read(one).keys.length > 0)

test('lists only the unreachable nodes, and sends each later operation straight to the relay', async () => {
  const fixture = await Fixture.open()
  const [leader, second] = fixture.cluster.seats('k')
  const first = watch(fixture.client.get('k'))
  const direct = await fixture.one('read')
  expect([direct.to, relayOf(direct)]).toEqual([leader, undefined])
  fixture.transport.link('unreachable', leader!)
  const relayed = await fixture.one('read')
  expect(relayed.to).toBe(second)
  expect(relayOf(relayed)!.around).toEqual([leader])
  fixture.answer(relayed, values(1, 'v'))
  await fixture.turn()
  expect(first).toMatchObject({ state: 'done', value: 'v' })
  const again = watch(fixture.client.get('k'))
  const next = await fixture.one('read')
  expect([next.to, relayOf(next)?.around]).toEqual([second, [leader]])
  fixture.answer(next, values(1, 'w'))
  await fixture.turn()
  expect(again.state).toBe('done')
})

test.each([
  ['a replica', 1],
  ['no replica', 3]
])('leaves a relay that has become slow, if it is %s', async (_, unreachable) => {
  const cluster = new FakeCluster(['a', 'b', 'c', 'd', 'e'])
  const fixture = await Fixture.open(cluster)
  let slow: string[] = []
  const cut = cluster.seats('k').slice(0, unreachable)
  let relays: string[] = []
  fixture.transport.onSend = sent => {
    queueMicrotask(() => {
      const stores = cluster.configuration.members.filter(({ address }) => slow.includes(address))
      if (cut.includes(sent.to)) fixture.transport.link('unreachable', sent.to)
      else if (sent.message.kind === 'view')
        fixture.answer(sent, { kind: 'view', view: cluster.view({ slow: stores.map(({ storeId }) => storeId) }) })
      else {
        relays.push(sent.to)
        fixture.answer(sent, values(1, 'v'))
      }
    })
  }
  const relayOfRead = async (): Promise<string[]> => {
    relays = []
    const got = watch(fixture.client.get('k'))
    await fixture.clock.advance(50)
    expect(got.state).toBe('done')
    return relays
  }
  // Each round finds the last relay slow, and the other one fit again.
  for (let round = 0, last = await relayOfRead(); round < 8; round++) {
    slow = last
    await Promise.all([fixture.client.refresh(), fixture.clock.advance(50)])
    last = await relayOfRead()
    expect(last).toHaveLength(1)
    expect(last).not.toEqual(slow)
  }
})

test('probes an unreachable leader, and contacts it directly once it responds', async () => {
  const fixture = await Fixture.open()
  const leader = fixture.cluster.seats('k')[0]!
  fixture.transport.link('refused', leader)
  const probes: Sent[] = []
  for (let passed = 0; passed < 10_000; passed += 100) {
    const got = watch(fixture.client.get('k'))
    const sent = await fixture.take()
    probes.push(...sent.filter(one => one.message.kind === 'read' && read(one).keys.length === 0))
    for (const one of asked(sent)) fixture.answer(one, values(1, 'v'))
    await fixture.clock.advance(100)
    expect(got.state).toBe('done')
  }
  expect(new Set(probes.map(({ to }) => to))).toEqual(new Set([leader]))
  expect(probes.length).toBeGreaterThan(1)
  expect(probes.length).toBeLessThan(8)
  fixture.refuse(probes.at(-1)!, 'NOT_OWNER')
  const got = watch(fixture.client.get('k'))
  let sent = asked(await fixture.take())[0]!
  expect(relayOf(sent)).toBeUndefined()
  if (sent.to !== leader) {
    fixture.refuse(sent, 'NOT_LEADER', { hints: [hint(leader[0]!)] })
    sent = asked(await fixture.take())[0]!
  }
  expect([sent.to, relayOf(sent)]).toEqual([leader, undefined])
  fixture.answer(sent, values(1, 'v'))
  await fixture.turn()
  expect(got.state).toBe('done')
})

test.each([true, false])(
  'a relayed write keeps its ID in a retry, and is as definite as the relay reports: %s',
  async definite => {
    const fixture = await withBase()
    const leader = fixture.cluster.seats('k')[0]!
    fixture.transport.link('refused', leader)
    const put = watch(fixture.client.put('k', 'v', { deadlineMs: 1000 }))
    const first = (await fixture.take()).find(({ message }) => message.kind === 'write')!
    expect(relayOf(first)!.around).toEqual([leader])
    fixture.refuse(first, 'NOT_LEADER', { definite })
    const second = (await fixture.take()).find(({ message }) => message.kind === 'write')!
    expect(second.to).not.toBe(first.to)
    expect(write(second).id).toEqual(write(first).id)
    fixture.transport.onSend = one => {
      if (one.message.kind === 'write')
        queueMicrotask(() => {
          fixture.refuse(one, 'NOT_LEADER')
        })
    }
    fixture.refuse(second, 'NOT_LEADER')
    for (let passed = 0; passed < 1000; passed += 10) await fixture.clock.advance(10)
    expect(put).toMatchObject({ state: 'failed', error: { definite } })
  }
)

test.each(['stale', 'session'] as const)(
  '%s reads go to a replica again soon after its connection was closed',
  async consistency => {
    const fixture = await Fixture.open()
    const closed = fixture.cluster.seats('k')[1]!
    const readBy = async (milliseconds: number): Promise<Set<string>> => {
      const readers = new Set<string>()
      for (let passed = 0; passed < milliseconds; passed += 10) {
        const got = watch(fixture.client.get('k', { consistency }))
        const sent = await fixture.take()
        for (const one of asked(sent)) readers.add(one.to)
        for (const one of sent)
          if (one.message.kind === 'read') fixture.answer(one, values(1, ...read(one).keys.map(() => 'v')))
        await fixture.clock.advance(10)
        expect(got.state).toBe('done')
      }
      return readers
    }
    fixture.transport.link('closed', closed)
    expect([...(await readBy(400))]).not.toContain(closed)
    await readBy(400)
    expect([...(await readBy(400))].sort()).toEqual([...fixture.cluster.seats('k')].sort())
  }
)

test('relays through another member if no replica of the partition is reachable', async () => {
  const cluster = new FakeCluster(['a', 'b', 'c'], { replicas: 1 })
  const fixture = await Fixture.open(cluster)
  const [holder] = cluster.seats('k')
  fixture.transport.link('unreachable', holder!)
  await fixture.clock.advance(0)
  const put = watch(fixture.client.put('k', 'v'))
  let sent = (await fixture.take()).filter(({ message }) => message.kind === 'write')
  expect(sent).toHaveLength(1)
  expect(sent[0]!.to).not.toBe(holder)
  expect(relayOf(sent[0]!)!.around).toEqual([holder])
  fixture.refuse(sent[0]!, 'BASE_REQUIRED', { seq: 5 })
  sent = (await fixture.take()).filter(({ message }) => message.kind === 'write')
  expect([write(sent[0]!).id.base, relayOf(sent[0]!)!.around]).toEqual([5, [holder]])
  fixture.answer(sent[0]!, written(6))
  await fixture.turn()
  expect(put.state).toBe('done')
})
