/**
 * A client long-polls one node for the next view. That lets it follow the cluster, and ends the backoff of its calls.
 *
 * Mutations caught: a new view wakes no call; a lost connection goes unnoticed; suspect or unreachable nodes are
 * polled; the delay after a response is too short or too long; an idle client polls more than once a minute, stops when
 * its node is gone, or never backs off.
 */
import { expect, test } from 'vitest'
import { IDLE_NEXT_VIEW_TIMEOUT_MS, NEXT_VIEW_TIMEOUT_MS } from '../../../../../store/client/routing/view-updates.ts'
import type { ClusterView } from '../../../../../store/protocol/client-messages.ts'
import { FakeCluster, Fixture, type Sent, values, watch } from '../fixture.ts'

const PAUSE_MAX_MS = 250

/** The poll sent since the last call, if any. */
async function held(fixture: Fixture): Promise<Sent | undefined> {
  await fixture.turn()
  const [one, ...more] = fixture.transport.held
  expect(more, 'one question at a time').toEqual([])
  fixture.transport.held = []
  return one
}

/** A client whose read is backing off after every node rejected it. */
async function paused(
  names = ['a', 'b', 'c'],
  seeds = ['a:1']
): Promise<{ fixture: Fixture; got: ReturnType<typeof watch>; cluster: FakeCluster }> {
  const cluster = new FakeCluster(names)
  const fixture = await Fixture.open(cluster, { seeds })
  const got = watch(fixture.client.get('k', { deadlineMs: 7000 }))
  for (let sent = await fixture.take(); sent.length > 0; sent = await fixture.take()) {
    for (const one of sent) if (one.message.kind === 'read') fixture.refuse(one, 'NOT_LEADER')
  }
  return { fixture, got, cluster }
}

test('retries a call as soon as there is a new view, before its backoff ends', async () => {
  const { fixture, got, cluster } = await paused()
  const asked = await held(fixture)
  expect(asked!.message).toMatchObject({ kind: 'view', after: cluster.epoch })
  cluster.change([], ['c'])
  fixture.answer(asked!, { kind: 'view', view: cluster.view() })
  await fixture.clock.advance(0)
  const again = await fixture.one('read')
  expect(again.to).toBe(cluster.seats('k')[0])
  fixture.answer(again, values(1, 'v'))
  await fixture.turn()
  expect(got).toMatchObject({ state: 'done', value: 'v' })
})

test('keeps polling the node that has brought the latest view, until that node is slow', async () => {
  const { fixture, cluster } = await paused()
  let asked = (await held(fixture))!
  const informant = asked.to
  const answer = async (view: ClusterView) => {
    fixture.answer(asked, { kind: 'view', view })
    await fixture.clock.advance(PAUSE_MAX_MS)
    asked = (await held(fixture))!
    return asked.to
  }
  for (const joiner of ['d', 'e', 'f', 'g', 'h']) {
    cluster.change([joiner], [])
    expect(await answer(cluster.view())).toBe(informant)
  }
  const slow = cluster.configuration.members
    .filter(({ address }) => address === informant)
    .map(({ storeId }) => storeId)
  expect(await answer(cluster.view({ slow }))).not.toBe(informant)
})

test('polls another healthy node at once when the connection is lost', async () => {
  const { fixture } = await paused()
  const seen = new Set<string>()
  for (let asked = await held(fixture); asked !== undefined; asked = await held(fixture)) {
    expect(seen).not.toContain(asked.to)
    seen.add(asked.to)
    fixture.transport.link('closed', asked.to)
  }
  expect([...seen].sort()).toEqual(['a:1', 'b:1', 'c:1'])
})

test('does not poll an unreachable seed, because the request would be lost silently', async () => {
  const { fixture } = await paused(undefined, ['a:1', 'z:1'])
  fixture.transport.link('refused', 'z:1')
  const seen: string[] = []
  for (let asked = await held(fixture); asked !== undefined; asked = await held(fixture)) {
    seen.push(asked.to)
    fixture.transport.link('closed', asked.to)
  }
  expect(seen.sort()).toEqual(['a:1', 'b:1', 'c:1'])
})

test('polls again after a delay if there is no newer view, and polls another node after a timeout', async () => {
  const { fixture, got, cluster } = await paused()
  const refuseReads = async (milliseconds: number): Promise<void> => {
    for (let step = 0; step < milliseconds; step++) {
      await fixture.clock.advance(1)
      for (const one of await fixture.take()) if (one.message.kind === 'read') fixture.refuse(one, 'NOT_LEADER')
    }
  }
  fixture.answer((await held(fixture))!, { kind: 'view', view: cluster.view() })
  await refuseReads(PAUSE_MAX_MS - 1)
  expect(await held(fixture)).toBeUndefined()
  await refuseReads(1)
  expect(await held(fixture)).toBeDefined()
  await refuseReads(NEXT_VIEW_TIMEOUT_MS - 1)
  expect(await held(fixture)).toBeUndefined()
  await refuseReads(1)
  expect(await held(fixture)).toBeDefined()
  expect(got.state).toBe('pending')
})

test('polls again without extra delay if a refresh delivered the same view first', async () => {
  const cluster = new FakeCluster(['a', 'b', 'c'])
  const fixture = await Fixture.open(cluster)
  const asked = (await held(fixture))!
  cluster.change([], ['c'])
  const got = watch(fixture.client.get('k'))
  fixture.refuse(await fixture.one('read'), 'NOT_LEADER')
  while (got.state === 'pending' || fixture.client.view!.epoch < cluster.epoch) {
    for (const one of await fixture.take())
      fixture.answer(one, one.message.kind === 'view' ? { kind: 'view', view: cluster.view() } : values(1, 'v'))
    await fixture.clock.advance(1)
  }
  fixture.answer(asked, { kind: 'view', view: cluster.view() })
  await fixture.clock.advance(PAUSE_MAX_MS)
  expect((await held(fixture))!.message).toMatchObject({ kind: 'view', after: cluster.epoch })
})

test('polls once a minute while idle, and stops when the client closes', async () => {
  const { fixture, got } = await paused()
  expect(await held(fixture)).toBeDefined()
  for (let waited = 0; got.state === 'pending' && waited < 8000; waited += 5) {
    await fixture.clock.advance(5)
    for (const one of await fixture.take()) if (one.message.kind === 'read') fixture.refuse(one, 'NOT_LEADER')
    fixture.transport.held = []
  }
  expect(got.state).toBe('failed')
  // The poll from the backoff is replaced once, with a longer timeout.
  await fixture.clock.advance(NEXT_VIEW_TIMEOUT_MS)
  fixture.transport.held = []
  await fixture.clock.advance(10 * IDLE_NEXT_VIEW_TIMEOUT_MS)
  expect(fixture.transport.held).toHaveLength(10)
  expect(await fixture.take()).toEqual([])
  await fixture.client.close()
  expect(fixture.clock.timers).toBe(0)
})

test('an idle client follows a cluster whose nodes all move, one after another', async () => {
  const cluster = new FakeCluster(['a', 'b', 'c'])
  const fixture = await Fixture.open(cluster)
  let asked = (await held(fixture))!
  for (const [from, to] of [
    ['a', 'd'],
    ['b', 'e'],
    ['c', 'f']
  ] as const) {
    const gone = `${from}:1`
    fixture.transport.link('closed', gone)
    if (asked.to === gone) asked = (await held(fixture))!
    expect(asked.to).not.toBe(gone)
    cluster.change([to], [from])
    fixture.answer(asked, { kind: 'view', view: cluster.view() })
    await fixture.clock.advance(PAUSE_MAX_MS)
    asked = (await held(fixture))!
    expect(asked.message).toMatchObject({ kind: 'view', after: cluster.epoch })
  }
  expect(await fixture.take()).toEqual([])
  const got = watch(fixture.client.get('k'))
  const sent = await fixture.one('read')
  expect(sent.to).toBe(cluster.seats('k')[0])
  fixture.answer(sent, values(1, 'v'))
  await fixture.turn()
  expect(got).toMatchObject({ state: 'done', value: 'v' })
})

test('an idle client looks for a node with a growing backoff, and finds it', async () => {
  const fixture = await Fixture.open(new FakeCluster(['a']))
  let tries = 0
  const refuse = async (milliseconds: number): Promise<void> => {
    for (let passed = 0; passed < milliseconds; passed += 50) {
      await fixture.clock.advance(50)
      for (let asked = await held(fixture); asked !== undefined; asked = await held(fixture)) {
        tries++
        fixture.transport.link('refused', asked.to)
      }
    }
  }
  await refuse(10 * IDLE_NEXT_VIEW_TIMEOUT_MS)
  expect(tries).toBeGreaterThan(10)
  expect(tries).toBeLessThan(40)
  await fixture.clock.advance(IDLE_NEXT_VIEW_TIMEOUT_MS)
  expect((await held(fixture))!.to).toBe('a:1')
})
