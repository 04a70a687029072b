/**
 * The client against scripted nodes: opening, routing, idempotent writes (rule S9) and retries.
 *
 * Mutations caught: the base or the number changes in a retry; a new base is chosen after an attempt that may have
 * taken effect; late responses are ignored; a node is tried twice in a round; a new view does not end a backoff; a
 * retry omits the size of a response that the node could not queue.
 */
import { describe, expect, test } from 'vitest'
import { bytes, FakeCluster, Fixture, hint, read, values, watch, withBase, write, written } from './fixture.ts'

describe('opening', () => {
  test('tries the seeds in turn until one responds', async () => {
    const cluster = new FakeCluster(['a', 'b', 'c'])
    const fixture = new Fixture(cluster, { seeds: ['x:1', 'y:1', 'z:1'] })
    const opened = fixture.client.open()
    const first = await fixture.one('view')
    fixture.transport.link('refused', first.to)
    const second = await fixture.one('view')
    await fixture.clock.advance(1000)
    const third = await fixture.one('view')
    expect(new Set([first.to, second.to, third.to])).toEqual(new Set(['x:1', 'y:1', 'z:1']))
    fixture.answer(third, { kind: 'view', view: cluster.view() })
    await opened
    expect(fixture.client.view?.epoch).toBe(cluster.epoch)
  })

  test('fails with STORE_NO_SEED if no seed responds before the deadline, and cleans up', async () => {
    const fixture = new Fixture(new FakeCluster(['a']), { deadlineMs: 3000 })
    const opened = watch(fixture.client.open())
    await fixture.turn()
    await fixture.clock.advance(2999)
    expect(opened.state).toBe('pending')
    await fixture.clock.advance(1)
    expect(opened).toMatchObject({
      state: 'failed',
      error: { code: 'LEVEL_DATABASE_NOT_OPEN', cause: { code: 'STORE_NO_SEED' } }
    })
    expect(fixture.transport.closed).toBe(1)
    expect(fixture.clock.timers).toBe(0)
  })

  test('skips a view that cannot be decoded or belongs to another cluster', async () => {
    const cluster = new FakeCluster(['a', 'b', 'c'])
    const fixture = new Fixture(cluster, { seeds: ['x:1', 'y:1'] })
    const opened = fixture.client.open()
    fixture.answer(await fixture.one('view'), { kind: 'view', view: cluster.view({ state: bytes('nonsense') }) })
    fixture.answer(await fixture.one('view'), { kind: 'view', view: cluster.view() })
    await opened
    cluster.change(['d'], [])
    const refreshed = watch(fixture.client.refresh())
    fixture.answer(await fixture.one('view'), { kind: 'view', view: cluster.view({ clusterId: 'another' }) })
    await fixture.turn()
    expect(refreshed.state).toBe('pending')
    fixture.answer(await fixture.one('view'), { kind: 'view', view: cluster.view() })
    await fixture.turn()
    expect(refreshed).toMatchObject({ state: 'done', value: { epoch: cluster.epoch, clusterId: 'c1' } })
    expect(fixture.warnings).toHaveLength(2)
  })

  test('operations started before it is open wait for it', async () => {
    const cluster = new FakeCluster(['a', 'b', 'c'])
    const fixture = new Fixture(cluster)
    const got = watch(fixture.client.get('k'))
    fixture.answer(await fixture.one('view'), { kind: 'view', view: cluster.view() })
    fixture.answer(await fixture.one('read'), values(1, 'v'))
    await fixture.turn()
    expect(got).toMatchObject({ state: 'done', value: 'v' })
  })

  test('before genesis, operations wait for a placement and report that at their deadline', async () => {
    const cluster = new FakeCluster(['a', 'b'], { expect: 3 })
    const fixture = await Fixture.open(cluster)
    const impatient = watch(fixture.client.put('k', 'v', { deadlineMs: 100 }))
    const patient = watch(fixture.client.get('k'))
    await fixture.clock.advance(100)
    expect(impatient).toMatchObject({
      state: 'failed',
      error: {
        code: 'STORE_DEADLINE_EXCEEDED',
        definite: true,
        message: expect.stringContaining('waiting for its first nodes')
      }
    })
    const [ask] = await fixture.take()
    expect(ask!.message.kind).toBe('view')
    cluster.change(['c'], [])
    fixture.answer(ask!, { kind: 'view', view: cluster.view() })
    await fixture.clock.advance(0)
    fixture.answer(await fixture.one('read'), values(1, 'v'))
    await fixture.turn()
    expect(patient).toMatchObject({ state: 'done', value: 'v' })
  })
})

describe('routing', () => {
  test('sends a key to the preferred leader of its partition, and later to the node that served it', async () => {
    const fixture = await Fixture.open()
    const slots = fixture.cluster.seats('k')
    const first = fixture.client.get('k')
    const asked = await fixture.one('read')
    expect(asked.to).toBe(slots[0])
    expect(asked.message).toMatchObject({ partition: fixture.cluster.partitionOf('k'), keys: [bytes('k')] })
    fixture.refuse(asked, 'NOT_LEADER', { hints: [hint(slots[2]![0]!)] })
    const redirected = await fixture.one('read')
    expect(redirected.to).toBe(slots[2])
    fixture.answer(redirected, values(1, 'v'))
    expect(await first).toBe('v')
    const second = fixture.client.get('k')
    const again = await fixture.one('read')
    expect(again.to).toBe(slots[2])
    fixture.answer(again, values(1, null))
    expect(await second).toBeUndefined()
  })

  test('follows a hint to a node that is not in its view yet', async () => {
    const fixture = await Fixture.open()
    const got = fixture.client.get('k')
    const asked = await fixture.one('read')
    fixture.cluster.change(['zebra'], [])
    fixture.refuse(asked, 'NOT_OWNER', { hints: [hint('zebra')] })
    const redirected = await fixture.one('read')
    expect(redirected.to).toBe('zebra:1')
    fixture.answer(redirected, values(1, 'v'))
    expect(await got).toBe('v')
  })

  test('backs off when two nodes redirect to each other, after trying every candidate once', async () => {
    const fixture = await Fixture.open()
    const slots = fixture.cluster.seats('k')
    const got = watch(fixture.client.get('k'))
    const asked: string[] = []
    for (let hop = 0; hop < 3; hop++) {
      const sent = await fixture.one('read')
      asked.push(sent.to)
      fixture.refuse(sent, 'NOT_LEADER', { hints: [hint(sent.to === slots[0] ? slots[1]![0]! : slots[0]![0]!)] })
    }
    expect([...asked].sort()).toEqual([...slots].sort())
    expect(await fixture.take()).toEqual([])
    await fixture.clock.advance(10)
    fixture.answer(await fixture.one('read'), values(1, 'v'))
    await fixture.turn()
    expect(got.state).toBe('done')
  })

  test('tries former replicas last, since a handover may be in progress', async () => {
    const cluster = new FakeCluster(['a', 'b', 'c'], { replicas: 1 })
    cluster.change(['d', 'e', 'f'], [])
    const key = ['1', '2', '3', '4', '5', '6', '7', '8', '9'].find(
      candidate => cluster.state.placement!.formerHolders(cluster.partitionOf(candidate)).length > 0
    )!
    const fixture = await Fixture.open(cluster)
    const got = watch(fixture.client.get(key))
    const slot = await fixture.one('read')
    expect(slot.to).toBe(cluster.seats(key)[0])
    fixture.refuse(slot, 'NOT_OWNER')
    const former = await fixture.one('read')
    expect(former.to).toBe(
      `${cluster.state.placement!.formerHolders(cluster.partitionOf(key))[0]!.slice('store-'.length)}:1`
    )
    fixture.answer(former, values(1, 'v'))
    await fixture.turn()
    expect(got.state).toBe('done')
  })

  test('fetches a new view from a node whose response has a newer epoch', async () => {
    const fixture = await Fixture.open()
    const got = watch(fixture.client.get('k'))
    const asked = await fixture.one('read')
    fixture.cluster.change(['d'], [])
    fixture.refuse(asked, 'NOT_LEADER')
    const next = await fixture.one('read')
    await fixture.clock.advance(50)
    const refresh = await fixture.one('view')
    expect(refresh).toMatchObject({ to: asked.to, message: { kind: 'view' } })
    fixture.answer(refresh, { kind: 'view', view: fixture.cluster.view() })
    fixture.answer(next, values(1, 'v'))
    await fixture.turn()
    expect(got.state).toBe('done')
    expect(fixture.client.view?.epoch).toBe(fixture.cluster.epoch)
  })

  test('has one refresh in flight, however many responses have a newer epoch', async () => {
    const fixture = await Fixture.open()
    const operations = Array.from({ length: 20 }, (_, index) => watch(fixture.client.get(`k${index}`)))
    const asked = await fixture.take()
    fixture.cluster.change(['d'], [])
    for (const sent of asked) fixture.refuse(sent, 'NOT_LEADER')
    const sent = await fixture.take()
    expect(sent.map(({ message }) => message.kind)).toEqual(asked.map(() => 'read'))
    // Refreshes are at least 50 ms apart, and never overlap.
    await fixture.clock.advance(50)
    await fixture.one('view')
    for (const one of sent.slice(10)) fixture.refuse(one, 'NOT_LEADER')
    await fixture.clock.advance(100)
    sent.push(...(await fixture.take()))
    expect(sent.filter(({ message }) => message.kind === 'view')).toHaveLength(0)
    for (const one of sent) fixture.answer(one, values(1, ...read(one).keys.map(() => null)))
    await fixture.turn()
    expect(operations.every(({ state }) => state === 'done')).toBe(true)
  })

  test('moves to the next node at once if a new view lacks the current node', async () => {
    const fixture = await Fixture.open()
    const slots = fixture.cluster.seats('k')
    const got = watch(fixture.client.get('k'))
    await fixture.one('read')
    const refreshed = fixture.client.refresh()
    const refresh = await fixture.one('view')
    fixture.cluster.change([], [slots[0]![0]!])
    fixture.answer(refresh, { kind: 'view', view: fixture.cluster.view() })
    await refreshed
    const next = await fixture.one('read')
    expect(next.to).not.toBe(slots[0])
    fixture.answer(next, values(1, 'v'))
    await fixture.turn()
    expect(got.state).toBe('done')
  })

  test('tries a node that timed out last, until it responds again', async () => {
    const fixture = await Fixture.open()
    const slots = fixture.cluster.seats('k')
    const first = watch(fixture.client.get('k'))
    await fixture.one('read')
    await fixture.clock.advance(1000)
    const next = (await fixture.take()).find(({ message }) => message.kind === 'read')!
    expect(next.to).not.toBe(slots[0])
    const second = watch(fixture.client.get('k'))
    const asked = await fixture.one('read')
    expect(asked.to).not.toBe(slots[0])
    fixture.refuse(asked, 'NOT_LEADER', { hints: [hint(slots[0]![0]!)] })
    const back = await fixture.one('read')
    expect(back.to).toBe(slots[0])
    fixture.answer(back, values(1, 'v'))
    await fixture.turn()
    expect(second.state).toBe('done')
    expect(first.state).toBe('pending')
    const third = watch(fixture.client.get('k'))
    expect((await fixture.one('read')).to).toBe(slots[0])
    expect(third.state).toBe('pending')
  })
})

describe('writes are idempotent (rule S9)', () => {
  test('a large value is sent only once its base is known', async () => {
    const fixture = await Fixture.open()
    const value = 'v'.repeat(20_000)
    const put = fixture.client.put('k', value)
    const probe = await fixture.one('write')
    expect(write(probe)).toMatchObject({ id: { base: -1 }, operations: [] })
    fixture.refuse(probe, 'BASE_REQUIRED', { seq: 41 })
    const sent = await fixture.one('write')
    expect(write(sent)).toMatchObject({ id: { base: 41 }, operations: [{ value: bytes(value) }] })
    fixture.answer(sent, written(42))
    await put
  })

  test('the first write of a partition learns its base, and keeps its number', async () => {
    const fixture = await Fixture.open()
    const put = fixture.client.put('k', 'v')
    const probe = write(await fixture.one('write'))
    expect(probe.id.base).toBe(-1)
    fixture.answer(
      { to: '', message: probe },
      { kind: 'error', code: 'BASE_REQUIRED', message: '', definite: true, epoch: fixture.cluster.epoch, seq: 41 }
    )
    const sent = await fixture.one('write')
    expect(write(sent).id).toEqual({ ...probe.id, base: 41 })
    expect(write(sent).operations).toEqual([{ kind: 'put', key: bytes('k'), value: bytes('v') }])
    fixture.answer(sent, written(42))
    await put
    const second = fixture.client.del('k')
    const next = await fixture.one('write')
    expect(write(next).id).toEqual({ client: probe.id.client, number: probe.id.number + 1, base: 42 })
    fixture.answer(next, written(43))
    await second
  })

  test('retries a lost response with the same ID and base, although the log has advanced', async () => {
    const fixture = await withBase()
    const put = watch(fixture.client.put('k', 'v'))
    const first = await fixture.one('write')
    const got = fixture.client.get('k')
    fixture.answer(await fixture.one('read'), values(99, null))
    await got
    fixture.transport.link('closed', first.to)
    const retry = (await fixture.take()).find(({ message }) => message.kind === 'write')!
    expect(retry.to).not.toBe(first.to)
    expect(write(retry).id).toEqual(write(first).id)
    expect(write(retry).id.base).toBe(10)
    expect(retry.message.request).not.toBe(first.message.request)
    fixture.answer(retry, written(100))
    await fixture.turn()
    expect(put.state).toBe('done')
  })

  test('accepts the late response to an abandoned attempt', async () => {
    const fixture = await withBase()
    const put = watch(fixture.client.put('k', 'v'))
    const first = await fixture.one('write')
    await fixture.clock.advance(1000)
    expect((await fixture.take()).some(({ message }) => message.kind === 'write')).toBe(true)
    fixture.answer(first, written(11))
    await fixture.turn()
    expect(put.state).toBe('done')
  })

  test('throws an indefinite OPERATION_EXPIRED after an attempt that may have taken effect', async () => {
    const fixture = await withBase()
    const put = watch(fixture.client.put('k', 'v'))
    fixture.transport.link('closed', (await fixture.one('write')).to)
    const retry = (await fixture.take()).find(({ message }) => message.kind === 'write')!
    fixture.refuse(retry, 'OPERATION_EXPIRED')
    await fixture.turn()
    expect(put).toMatchObject({ state: 'failed', error: { code: 'OPERATION_EXPIRED', definite: false } })
  })

  test('gets a new base if the only attempt fails with OPERATION_EXPIRED', async () => {
    const fixture = await withBase()
    const put = watch(fixture.client.put('k', 'v'))
    const first = await fixture.one('write')
    fixture.refuse(first, 'OPERATION_EXPIRED')
    const probe = await fixture.one('write')
    expect(write(probe).id).toEqual({ ...write(first).id, base: -1 })
    fixture.refuse(probe, 'BASE_REQUIRED', { seq: 5000 })
    const again = await fixture.one('write')
    expect(write(again).id).toEqual({ ...write(first).id, base: 5000 })
    fixture.answer(again, written(5001))
    await fixture.turn()
    expect(put.state).toBe('done')
  })

  test('rebases on the shorter log if OPERATION_EXPIRED reports an index below the base', async () => {
    const fixture = await withBase()
    const put = watch(fixture.client.put('k', 'v'))
    const first = await fixture.one('write')
    fixture.refuse(first, 'OPERATION_EXPIRED', { seq: 4 })
    const again = await fixture.one('write')
    expect([write(first).id, write(again).id]).toMatchObject([{ base: 10 }, { base: 4 }])
    fixture.answer(again, written(5))
    await fixture.turn()
    // The client has seen index 10, so the shorter log has lost synced writes. It reports that once (rule S15).
    expect(put.error).toMatchObject({ code: 'STORE_ROLLED_BACK', definite: false })
    const next = watch(fixture.client.put('k', 'v'))
    fixture.answer(await fixture.one('write'), written(6))
    await fixture.turn()
    expect(next.state).toBe('done')
  })
})

describe('retries', () => {
  for (const code of ['NOT_READY', 'STORE_OVERLOADED']) {
    test(`${code}: retries the same node with a growing backoff`, async () => {
      const fixture = await withBase()
      const put = watch(fixture.client.put('k', 'v'))
      const first = await fixture.one('write')
      fixture.refuse(first, code)
      expect(await fixture.take()).toEqual([])
      await fixture.clock.advance(4)
      expect(await fixture.take()).toEqual([])
      await fixture.clock.advance(6)
      const second = await fixture.one('write')
      expect(second.to).toBe(first.to)
      fixture.refuse(second, code)
      await fixture.clock.advance(9)
      expect(await fixture.take()).toEqual([])
      await fixture.clock.advance(11)
      fixture.answer(await fixture.one('write'), written(11))
      await fixture.turn()
      expect(put.state).toBe('done')
    })
  }

  test('repeats the response size from STORE_OVERLOADED in every retry until one succeeds', async () => {
    const fixture = await withBase()
    const get = watch(fixture.client.get('k'))
    const first = await fixture.one('read')
    expect(first.message).not.toHaveProperty('expects')
    fixture.refuse(first, 'STORE_OVERLOADED', { bytes: 70_000 })
    await fixture.clock.advance(10)
    const second = await fixture.one('read')
    expect([second.to, second.message]).toMatchObject([first.to, { expects: 70_000 }])
    fixture.refuse(second, 'STORE_OVERLOADED')
    await fixture.clock.advance(20)
    const third = await fixture.one('read')
    expect(third.message).toMatchObject({ expects: 70_000 })
    fixture.answer(third, values(11, 'v'))
    await fixture.turn()
    expect(get.state).toBe('done')
    // Other calls are unaffected.
    watch(fixture.client.get('k'))
    expect((await fixture.one('read')).message).not.toHaveProperty('expects')
  })

  test('tries other nodes if one node is never ready', async () => {
    const fixture = await Fixture.open()
    watch(fixture.client.get('k'))
    const asked = new Set<string>()
    for (let round = 0; round < 6; round++) {
      const sent = await fixture.take()
      for (const one of sent) {
        asked.add(one.to)
        fixture.refuse(one, 'NOT_READY')
      }
      await fixture.clock.advance(250)
    }
    expect(asked.size).toBeGreaterThan(1)
  })

  test('caps the backoff', async () => {
    const fixture = await Fixture.open()
    watch(fixture.client.get('k', { deadlineMs: 60_000 }))
    for (let round = 0; round < 20; round++) {
      const sent = await fixture.take()
      expect(sent.length, `round ${round}`).toBeGreaterThan(0)
      for (let more = sent; more.length > 0; more = await fixture.take())
        for (const one of more) fixture.refuse(one, 'PARTITION_UNAVAILABLE')
      await fixture.clock.advance(250)
    }
  })

  test('ends the backoff when a new view arrives', async () => {
    const fixture = await Fixture.open()
    const got = watch(fixture.client.get('k'))
    for (let round = 0; round < 8; round++) {
      for (const one of await fixture.take()) fixture.refuse(one, 'NOT_READY')
      await fixture.clock.advance(250)
    }
    for (let more = await fixture.take(); more.length > 0; more = await fixture.take())
      for (const one of more) fixture.refuse(one, 'NOT_READY')
    const refreshed = fixture.client.refresh()
    const refresh = await fixture.one('view')
    fixture.cluster.change(['d'], [])
    fixture.answer(refresh, { kind: 'view', view: fixture.cluster.view() })
    await refreshed
    await fixture.clock.advance(0)
    fixture.answer(await fixture.one('read'), values(1, 'v'))
    await fixture.turn()
    expect(got.state).toBe('done')
  })

  for (const kind of ['closed', 'refused', 'unreachable'] as const) {
    test(`tries the next candidate at once if the link is ${kind}`, async () => {
      const fixture = await Fixture.open()
      const got = watch(fixture.client.get('k'))
      const first = await fixture.one('read')
      fixture.transport.link(kind, first.to)
      const reads = (await fixture.take()).filter(({ message }) => message.kind === 'read')
      expect(reads).toHaveLength(1)
      expect(reads[0]!.to).not.toBe(first.to)
      fixture.answer(reads[0]!, values(1, 'v'))
      await fixture.turn()
      expect(got).toMatchObject({ state: 'done', value: 'v' })
    })
  }
})

test('a watch can be created while the client is opening, but not once it is closed', async () => {
  const cluster = new FakeCluster(['a'])
  const fixture = new Fixture(cluster)
  const opened = fixture.client.open()
  await fixture.turn()
  const watcher = fixture.client.watch('k')
  fixture.answer(fixture.takeOne('view'), { kind: 'view', view: cluster.view() })
  await opened
  await watcher.return()
  await fixture.client.close()
  expect(() => fixture.client.watch('k')).toThrow(expect.objectContaining({ code: 'STORE_CLOSED' }) as Error)
})
