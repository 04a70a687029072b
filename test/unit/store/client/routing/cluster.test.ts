/**
 * A client belongs to one cluster, and ignores nodes of other clusters that have taken over an address.
 *
 * Mutations caught: responses of another cluster are accepted; such a rejection makes an earlier attempt definite; such
 * nodes are tried first; former members are forgotten; the first seed is trusted although another belongs to a
 * different cluster; a silent seed is awaited until the deadline; a write gets a new number when it finds its cluster
 * again.
 */
import { describe, expect, test } from 'vitest'
import { FakeCluster, Fixture, type Sent, values, watch, withBase, write, written } from '../fixture.ts'
import { ScriptedStream } from '../watch/scripted-stream.ts'

const stranger = new FakeCluster(['x', 'y'], { id: 'c2', name: 'other' })

/** The response of a node of another cluster. */
function refuseAsStranger(fixture: Fixture, sent: Sent): void {
  const message = `the node at ${sent.to} belongs to cluster 'other' (id c2), and the request is for another one`
  fixture.answer(sent, {
    kind: 'error',
    cluster: stranger.number,
    code: 'STORE_WRONG_CLUSTER',
    message,
    definite: true,
    epoch: 99
  })
}

describe('an address that another cluster has taken over', () => {
  test('every request names the cluster, except for the first view request', async () => {
    const cluster = new FakeCluster(['a', 'b', 'c'])
    const fixture = new Fixture(cluster)
    const opened = fixture.client.open()
    const first = await fixture.one('view')
    expect(first.message).toMatchObject({ cluster: 0 })
    fixture.answer(first, { kind: 'view', view: cluster.view() })
    await opened
    for (const start of [
      () => fixture.client.get('k'),
      () => fixture.client.put('k', 'v'),
      () => fixture.client.refresh(),
      () => fixture.client.nodeStatus('b:1'),
      () => fixture.client.keys({ gte: '{k}', lt: '{k~' }).next()
    ]) {
      start().catch(() => {})
      const [sent, ...more] = await fixture.take()
      expect(more).toEqual([])
      expect(sent!.message).toMatchObject({ cluster: cluster.number })
    }
    watch(fixture.client.watch('{k}').next())
    expect((await ScriptedStream.accepted(fixture)).open.cluster).toBe(cluster.number)
  })

  test('a rejected read goes to the next node, and later reads do not start at that address', async () => {
    const fixture = await Fixture.open()
    const got = watch(fixture.client.get('k'))
    const first = await fixture.one('read')
    refuseAsStranger(fixture, first)
    const sent = await fixture.take()
    const next = sent.find(({ message }) => message.kind === 'read')!
    expect(next.to).not.toBe(first.to)
    fixture.answer(next, values(1, 'mine'))
    await fixture.turn()
    expect(got).toMatchObject({ state: 'done', value: 'mine' })
  })

  test('no response from that address is accepted, not even a value', async () => {
    const fixture = await Fixture.open()
    for (const answer of [
      values(9, 'theirs'),
      { kind: 'error', code: 'STORE_INVALID_MESSAGE', message: 'what?', definite: true, epoch: 99 }
    ]) {
      const got = watch(fixture.client.get('k'))
      const [first] = (await fixture.take()).filter(({ message }) => message.kind === 'read')
      fixture.answer(first!, { ...answer, cluster: stranger.number })
      const next = (await fixture.take()).find(({ message }) => message.kind === 'read')!
      fixture.answer(next, values(1, 'mine'))
      await fixture.turn()
      expect(got).toMatchObject({ state: 'done', value: 'mine' })
    }
  })

  test('a write whose response was lost keeps its ID, and stays indefinite after the other cluster rejects it', async () => {
    const fixture = await withBase()
    const put = watch(fixture.client.put('k', 'v', { deadlineMs: 3000 }))
    const first = await fixture.one('write')
    fixture.transport.link('closed', first.to)
    const second = (await fixture.take()).find(({ message }) => message.kind === 'write')!
    expect(write(second).id).toEqual(write(first).id)
    const strangers = new Set<string>()
    for (
      let ask: Sent | undefined = second;
      ask !== undefined;
      ask = (await fixture.take()).find(({ message }) => message.kind === 'write')
    ) {
      strangers.add(ask.to)
      refuseAsStranger(fixture, ask)
    }
    expect(strangers.size).toBeGreaterThan(1)
    expect(put.state).toBe('pending')
    // The cluster is found at another address, and the write keeps its ID.
    for (let waited = 0; waited < 3000 && put.state === 'pending'; waited += 50) {
      await fixture.clock.advance(50)
      for (const sent of await fixture.take()) {
        if (sent.message.kind !== 'write') continue
        expect(write(sent).id).toEqual(write(first).id)
        refuseAsStranger(fixture, sent)
      }
    }
    expect(put).toMatchObject({ state: 'failed', error: { code: 'STORE_WRONG_CLUSTER', definite: false } })
    expect((put.error as Error).message).toMatch(/'other' \(id c2\).*'test' \(id c1\)/)
  })

  test('a write that only reached the other cluster fails definitely', async () => {
    const fixture = await withBase()
    fixture.transport.onSend = sent => {
      queueMicrotask(() => {
        refuseAsStranger(fixture, sent)
      })
    }
    const put = watch(fixture.client.put('k', 'v', { deadlineMs: 500 }))
    await fixture.turn()
    await fixture.clock.advance(500)
    expect(put).toMatchObject({ state: 'failed', error: { code: 'STORE_WRONG_CLUSTER', definite: true } })
  })

  test('the client looks for its cluster at members, seeds and former members', async () => {
    const cluster = new FakeCluster(['a', 'b', 'c', 'd'])
    const fixture = await Fixture.open(cluster, { seeds: ['a:1', 's:1'] })
    fixture.transport.link('opened', 's:1')
    cluster.change([], ['d'])
    const refreshed = fixture.client.refresh()
    fixture.answer(await fixture.one('view'), { kind: 'view', view: cluster.view() })
    await refreshed
    const again = watch(fixture.client.refresh())
    const asked: string[] = []
    for (let sent = await fixture.one('view'); ; sent = await fixture.one('view')) {
      asked.push(sent.to)
      if (sent.to === 'd:1') {
        cluster.change(['d'], ['a', 'b', 'c'])
        fixture.answer(sent, { kind: 'view', view: cluster.view() })
        break
      }
      refuseAsStranger(fixture, sent)
    }
    await fixture.turn()
    expect(asked.sort()).toEqual(['a:1', 'b:1', 'c:1', 'd:1', 's:1'])
    expect(again).toMatchObject({ state: 'done', value: { epoch: cluster.epoch } })
  })

  test('an admin request to that address fails at once', async () => {
    const fixture = await Fixture.open()
    const status = watch(fixture.client.nodeStatus('b:1'))
    refuseAsStranger(fixture, await fixture.one('status'))
    await fixture.turn()
    expect(status).toMatchObject({ state: 'failed', error: { code: 'STORE_WRONG_CLUSTER', definite: true } })
  })
})

describe('choosing the cluster of a new client', () => {
  const cluster = new FakeCluster(['a', 'b', 'c'])

  test('rejects seeds of different clusters and names both, whichever responds first', async () => {
    for (const order of [1, -1]) {
      const fixture = new Fixture(cluster, { seeds: ['a:1', 'x:1', 'b:1'] })
      const opened = watch(fixture.client.open())
      for (let round = 0; round < 3 && opened.state === 'pending'; round++) {
        for (const sent of (await fixture.take()).sort((a, b) => (a.to < b.to ? -order : order))) {
          const its = sent.to === 'x:1' ? stranger : cluster
          fixture.answer(sent, { kind: 'view', cluster: its.number, view: its.view() })
        }
        await fixture.turn()
      }
      const { cause } = opened.error as { cause: Error }
      expect(cause).toMatchObject({ code: 'STORE_WRONG_CLUSTER', definite: true })
      for (const part of ["'test' (id c1)", "'other' (id c2)", 'a:1', 'x:1']) expect(cause.message).toContain(part)
      expect(fixture.clock.timers).toBe(0)
    }
  })

  test('skips seeds that are members in the first view, and waits one attempt timeout for a silent seed', async () => {
    const fixture = new Fixture(cluster, { seeds: ['a:1', 'b:1', 'c:1', 'dead:1'], attemptTimeoutMs: 400 })
    const opened = watch(fixture.client.open())
    let sent = await fixture.one('view')
    // If the dead seed is tried first, another follows.
    if (sent.to === 'dead:1') {
      await fixture.clock.advance(400)
      sent = await fixture.one('view')
      fixture.answer(sent, { kind: 'view', view: cluster.view() })
      await fixture.turn()
    } else {
      fixture.answer(sent, { kind: 'view', view: cluster.view() })
      expect((await fixture.one('view')).to).toBe('dead:1')
      await fixture.clock.advance(399)
      expect(opened.state).toBe('pending')
      await fixture.clock.advance(1)
    }
    expect(opened.state).toBe('done')
  })

  test('accepts the view if the deadline passes while a seed is silent', async () => {
    const fixture = new Fixture(cluster, { seeds: ['a:1', 'dead:1'], attemptTimeoutMs: 5000, deadlineMs: 1000 })
    const opened = watch(fixture.client.open())
    const sent = await fixture.one('view')
    if (sent.to === 'dead:1') fixture.transport.link('refused', 'dead:1')
    fixture.answer(sent.to === 'a:1' ? sent : await fixture.one('view'), { kind: 'view', view: cluster.view() })
    await fixture.clock.advance(1000)
    expect(opened.state).toBe('done')
  })

  test('reports a version mismatch at once, and other errors at the deadline', async () => {
    const old = new Fixture(cluster, { seeds: ['a:1'] })
    const refused = watch(old.client.open())
    old.answer(await old.one('view'), {
      kind: 'error',
      cluster: 0,
      code: 'STORE_NOT_SUPPORTED',
      message: 'this node speaks version 1',
      definite: true,
      epoch: 3
    })
    await old.turn()
    expect(refused).toMatchObject({
      state: 'failed',
      error: { cause: { code: 'STORE_NOT_SUPPORTED', message: 'a:1 responded: this node speaks version 1' } }
    })

    const older = new Fixture(cluster, { seeds: ['a:1', 'b:1'] })
    const unread = watch(older.client.open())
    const { to } = await older.one('view')
    older.transport.link('unreachable', to, { otherVersion: 'speaks version 3' })
    await older.turn()
    expect(unread.state).toBe('pending')
    older.transport.link('unreachable', (await older.one('view')).to, { otherVersion: 'speaks version 3' })
    await older.turn()
    expect(unread).toMatchObject({
      state: 'failed',
      error: { cause: { code: 'STORE_NOT_SUPPORTED', message: expect.stringContaining(':1 speaks version 3') } }
    })

    const early = new Fixture(cluster, { seeds: ['a:1'], deadlineMs: 300 })
    const waiting = watch(early.client.open())
    for (let waited = 0; waited < 300; waited += 10) {
      for (const sent of await early.take())
        early.answer(sent, {
          kind: 'error',
          cluster: 0,
          code: 'NOT_READY',
          message: 'no member yet',
          definite: true,
          epoch: 0
        })
      await early.clock.advance(10)
    }
    expect(waiting).toMatchObject({ state: 'failed', error: { cause: { code: 'STORE_NO_SEED' } } })
    expect((waiting.error as { cause: Error }).cause.message).toContain('NOT_READY: a:1 responded: no member yet')
  })
})

test('rejects a value from a node that names no cluster', async () => {
  const fixture = await withBase()
  const put = watch(fixture.client.put('k', 'v'))
  const first = await fixture.one('write')
  fixture.answer(first, { ...written(11), cluster: 0 })
  await fixture.turn()
  expect(put.state).toBe('pending')
})
