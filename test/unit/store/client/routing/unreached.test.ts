/**
 * How a client avoids nodes that are down. A transport silently drops messages between its connection attempts, so a
 * request to such a node would waste a whole attempt timeout.
 *
 * Mutations caught: hints from an older view are followed; an unreachable node is retried at once, or never dialled; an
 * open connection does not end that; unreachable or hung nodes get view requests first; silent seeds are awaited in
 * sequence.
 */
import { expect, test } from 'vitest'
import { REDIAL_DELAY_MS } from '../../../../../store/client/routing/node-health.ts'
import { FakeCluster, Fixture, hint, values, watch } from '../fixture.ts'

const KEY = 'k'

test('ignores a hint from an older view that names a departed node', async () => {
  const cluster = new FakeCluster(['a', 'b', 'c', 'd'])
  const before = cluster.epoch
  const gone = cluster.seats(KEY)[0]!
  cluster.change([], [gone[0]!])
  const fixture = await Fixture.open(cluster)
  const got = watch(fixture.client.get(KEY))
  const [first, second] = cluster.seats(KEY)
  const asked = await fixture.one('read')
  expect(asked.to).toBe(first)
  fixture.refuse(asked, 'NOT_LEADER', { epoch: before, hints: [hint(gone[0]!), hint(second![0]!)] })
  const redirected = await fixture.one('read')
  expect(redirected.to).toBe(second)
  fixture.answer(redirected, values(1, 'v'))
  await fixture.turn()
  expect(got).toMatchObject({ state: 'done', value: 'v' })
})

test('skips a node that was just unreachable, even if a hint names it, and later dials it', async () => {
  const fixture = await Fixture.open()
  const [first, second, third] = fixture.cluster.seats(KEY)
  const got = watch(fixture.client.get(KEY))
  await fixture.one('read')
  fixture.transport.link('refused', first!)
  const asked = await fixture.one('read')
  expect(asked.to).toBe(second)
  fixture.refuse(asked, 'NOT_LEADER', { hints: [hint(first![0]!)] })
  const last = await fixture.one('read')
  expect(last.to).toBe(third)
  fixture.refuse(last, 'NOT_LEADER', { hints: [hint(first![0]!)] })
  // All nodes have been tried. The call backs off until the first node may be dialled again.
  const sentTo: string[] = []
  fixture.transport.onSend = sent => {
    if (sent.message.kind !== 'read') return
    sentTo.push(sent.to)
    if (sent.to !== first) fixture.refuse(sent, 'NOT_LEADER', { hints: [hint(first![0]!)] })
  }
  await fixture.clock.advance(REDIAL_DELAY_MS - 1)
  expect(sentTo).not.toContain(first)
  expect(sentTo.length).toBeGreaterThan(0)
  expect(fixture.transport.dialled).toEqual([])
  await fixture.clock.advance(500)
  expect(sentTo).toContain(first)
  expect(fixture.transport.dialled).toEqual([first])
  expect(got.state).toBe('pending')
})

test('treats the node normally once it is connected', async () => {
  const fixture = await Fixture.open()
  const [first] = fixture.cluster.seats(KEY)
  fixture.transport.link('unreachable', first!)
  fixture.transport.link('opened', first!)
  const got = watch(fixture.client.get(KEY))
  const sent = await fixture.take()
  for (const one of sent) fixture.refuse(one, 'NOT_LEADER', { hints: [hint(first![0]!)] })
  const asked = sent[0]!.to === first ? sent[0]! : await fixture.one('read')
  expect(asked.to).toBe(first)
  expect(fixture.transport.dialled).toEqual([])
  expect(got.state).toBe('pending')
})

test('requests views from unreachable nodes last', async () => {
  const fixture = await Fixture.open(new FakeCluster(['a', 'b', 'c', 'd', 'e']))
  for (const name of ['b', 'd']) fixture.transport.link('refused', `${name}:1`)
  const asked: string[] = []
  fixture.transport.onSend = ({ to, message }) => {
    if (message.kind !== 'view') return
    asked.push(to)
    fixture.transport.link('unreachable', to)
  }
  const refreshed = watch(fixture.client.refresh())
  await fixture.clock.advance(5)
  expect(asked.slice(0, 3).sort()).toEqual(['a:1', 'c:1', 'e:1'])
  expect(refreshed.state).toBe('pending')
})

test('opens if one seed responds, even if all others are silent', async () => {
  const silent = Array.from({ length: 30 }, (_, index) => `silent-${index}:1`)
  const fixture = new Fixture(new FakeCluster(['a']), { seeds: ['a:1', ...silent] })
  fixture.transport.onSend = sent => {
    // This seed is slow, so other seeds are tried meanwhile.
    if (sent.to === 'a:1')
      fixture.clock.setTimer(300, () => {
        fixture.answer(sent, { kind: 'view', view: fixture.cluster.view() })
      })
  }
  const opened = watch(fixture.client.open())
  await fixture.turn()
  await fixture.clock.advance(5000)
  expect(opened.state).toBe('done')
  await fixture.client.close()
  expect(fixture.clock.timers).toBe(0)
})

test('requests views from a hung node last', async () => {
  const fixture = await Fixture.open(new FakeCluster(['a', 'b', 'c', 'd', 'e']))
  const got = watch(fixture.client.get(KEY))
  const { to: hung } = await fixture.one('read')
  const asked: string[] = []
  fixture.transport.onSend = sent => {
    if (sent.to === hung) return
    if (sent.message.kind === 'view') fixture.answer(sent, { kind: 'view', view: fixture.cluster.view() })
    else fixture.answer(sent, values(1, 'v'))
  }
  await fixture.clock.advance(3000)
  expect(got.state).toBe('done')
  const answer = fixture.transport.onSend
  fixture.transport.onSend = sent => {
    asked.push(sent.to)
    answer(sent)
  }
  for (let round = 0; round < 20; round++) {
    const refreshed = watch(fixture.client.refresh())
    await fixture.turn()
    expect(refreshed.state).toBe('done')
  }
  expect(asked).not.toContain(hung)
})

test('dials a node that has rejoined at its old address, because the transport may still be backing off', async () => {
  const cluster = new FakeCluster(['a', 'b', 'c', 'd'])
  const fixture = await Fixture.open(cluster)
  const first = cluster.seats(KEY)[0]!
  const name = first[0]!
  fixture.transport.link('closed', first)
  fixture.transport.link('refused', first)
  const install = async (): Promise<void> => {
    fixture.transport.onSend = sent => {
      if (sent.message.kind === 'view') fixture.answer(sent, { kind: 'view', view: cluster.view() })
    }
    await fixture.client.refresh()
    fixture.transport.onSend = undefined
    await fixture.take()
  }
  cluster.change([], [name])
  await install()
  cluster.change([name], [])
  await install()
  fixture.transport.dialled.length = 0
  await fixture.clock.advance(REDIAL_DELAY_MS)
  expect(cluster.seats(KEY)[0]).toBe(first)
  const got = watch(fixture.client.get(KEY))
  expect((await fixture.one('read')).to).toBe(first)
  expect(fixture.transport.dialled).toEqual([first])
  expect(got.state).toBe('pending')
})
