/** One client's writes to a key take effect in the order of their calls, although they are not awaited. */
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { BACKGROUND } from '../../../../../store/client/calls/call.ts'
import { INTERNALS } from '../../../../../store/client/internals.ts'
import type { Client, Commands } from '../../../../../store/index.ts'
import { startTestCluster, type TestCluster } from '../../../../../store/testing/index.ts'
import { bytes, FakeCluster, Fixture, type Sent, values, watch, withBase, write, written } from '../fixture.ts'

const put = (key: string, value: string): { type: 'put'; key: string; value: string } => ({ type: 'put', key, value })

describe('on a cluster', () => {
  let cluster: TestCluster
  let keys = 0
  const commands: Commands = { set: (store, { key, value }: { key: string; value: string }) => store.put(key, value) }

  beforeAll(async () => {
    cluster = await startTestCluster({ nodes: 3, partitions: 8, plugins: { commands } })
  })
  afterAll(() => cluster.close())

  const others = (): ReturnType<typeof put>[] => [1, 2, 3].map(() => put(`other/${keys++}`, ''))
  /** Each way to write the key `k` of the sublevel `{tag}`, which is stored as `key`. */
  const writers = (db: Client, tag: string, level = db.sublevel(`{${tag}}`), key = `${level.prefix}k`) => ({
    put: (value: string) => db.put(key, value),
    large: (value: string) => db.put(key, value.padEnd(200_000)),
    del: () => db.del(key),
    batch: (value: string) => db.batch([...others(), put(key, value)]),
    loose: (value: string) => db.batch([...others(), put(key, value)], { atomic: false }),
    chained: (value: string) => db.batch().put(`other/${keys++}`, '').put(key, value).write(),
    sublevel: (value: string) => level.put('k', value),
    increment: () => level.increment('k', 1000),
    clear: () => level.clear(),
    command: (value: string) => db.run('set', { key, value }, { tag })
  })
  type Kind = keyof ReturnType<typeof writers>

  /** Starts the writes without awaiting any, and compares the result with that of running them one by one. */
  async function expectInOrder(db: Client, kinds: readonly Kind[]): Promise<void> {
    const tag = `t${keys++}`
    const level = db.sublevel(`{${tag}}`)
    if (db.status === 'open') await level.open()
    const writer = writers(db, tag, level)
    let expected: string | undefined
    const writes = kinds.map((kind, index) => {
      if (kind === 'increment') expected = String(Number(expected ?? 0) + 1000)
      else expected = kind === 'del' || kind === 'clear' ? undefined : String(index)
      return writer[kind](String(index))
    })
    await Promise.all(writes)
    expect((await level.get('k'))?.trim(), kinds.join(', ')).toBe(expected)
  }

  const KINDS: Kind[] = ['put', 'large', 'del', 'batch', 'loose', 'chained', 'sublevel', 'increment', 'clear']
  /** A padded value is not an integer. */
  const isValid = (kinds: readonly Kind[]): boolean => !kinds.join().includes('large,increment')

  test("a service's batch becomes an ordinary write if a hook adds a user key", async () => {
    const db = await cluster.connect({ deadlineMs: 60_000 })
    const { runner } = db[INTERNALS]()
    const pass = vi.spyOn(runner.order, 'pass')
    const record = '{coterie.service.hooked}owner/0'
    // A batch across partitions is a transaction, which is always an operation of the application.
    const partitionOf = (key: string): number => runner.router.partitionOf(bytes(key))
    const candidates = Array.from({ length: 100 }, (_, index) => `hooked/${index}`)
    const added = candidates.find(key => partitionOf(key) === partitionOf(record))!
    const purposesOfBatch = async (): Promise<string[]> => {
      pass.mockClear()
      await db.batch([put(record, '')], { ...BACKGROUND } as object)
      return [...new Set(pass.mock.calls.flatMap(([calls]) => calls.map(({ purpose }) => purpose)))]
    }
    expect(await purposesOfBatch()).toEqual(['background'])
    db.hooks.prewrite.add((_operation, batch) => batch.add(put(added, 'added')))
    expect(await purposesOfBatch()).toEqual(['application'])
    expect(await db.get(added)).toBe('added')
  })

  test('every pair of writes', async () => {
    const db = await cluster.connect({ deadlineMs: 60_000 })
    const pairs = KINDS.flatMap(first => KINDS.map(second => [first, second]))
    const commanded = KINDS.filter(kind => kind !== 'clear').map((first): Kind[] => [first, 'command', 'command'])
    for (const kinds of [...pairs, ...commanded].filter(isValid)) await expectInOrder(db, kinds)
  })

  test.each([10_000, 2])('chains from a new client with %i requests in flight', async operationsInFlightMax => {
    const db = await cluster.connect({ deadlineMs: 60_000, operationsInFlightMax })
    const random = new SeededRandom(operationsInFlightMax)
    const chain = (): Kind[] => Array.from({ length: 6 }, () => KINDS[Math.floor(random.next() * KINDS.length)]!)
    const chains = Array.from({ length: 40 }, chain).filter(isValid)
    await Promise.all(chains.map(kinds => expectInOrder(db, kinds)))
    expect(db[INTERNALS]().runner.order.isEmpty).toBe(true)
  })

  test('before the client has opened', async () => {
    const db = await cluster.connect({ deadlineMs: 60_000 })
    await db.close()
    const opened = db.open()
    const level = db.sublevel('early')
    await Promise.all([
      opened,
      ...[db.increment('a'), db.put('a', '7'), db.batch([...others(), put('b', '1')]), db.del('b')],
      ...[level.put('c', '7'), level.increment('c')]
    ])
    expect(await db.getMany(['a', 'b', '!early!c'])).toEqual(['7', undefined, '8'])
  })

  test('a batch of checks is tested before a later write', async () => {
    const db = await cluster.connect({ deadlineMs: 60_000 })
    await Promise.all([db.batch([{ type: 'check', key: 'd', ifAbsent: true }]), db.put('d', '1')])
    await Promise.all([db.batch().check('e', { ifAbsent: true }).write(), db.put('e', '1')])
    expect(await db.getMany(['d', 'e'])).toEqual(['1', '1'])
  })
})

describe('while an earlier write is pending', () => {
  const kindsOf = (sent: Sent[]): string[] => sent.map(({ message }) => message.kind).filter(kind => kind !== 'view')
  const valuesOf = (sent: Sent[]): string[] =>
    sent.flatMap(one => write(one).operations.map(step => (step.kind === 'put' ? String(Buffer.from(step.value)) : '')))

  /** A client whose atomic batch with the key `k` is in flight. */
  async function withBatch(options = {}): Promise<{ fixture: Fixture; db: Client; sent: Sent }> {
    const fixture = await withBase()
    watch(fixture.client.batch([put('k', 'batch'), put('a', ''), put('b', '')], options))
    await fixture.turn()
    return { fixture, db: fixture.client, sent: fixture.takeOne('transaction') }
  }

  test('writes to other keys do not wait, even within the same tag', async () => {
    const fixture = await Fixture.open()
    watch(fixture.client.batch([put('{k}1', ''), put('a', ''), put('b', '')]))
    watch(fixture.client.clear({ prefix: '{k}3' }))
    for (const key of ['{k}1', '{k}2', '{k}3', 'k']) watch(fixture.client.put(key, key))
    expect(valuesOf((await fixture.take()).filter(({ message }) => message.kind === 'write'))).toEqual(['{k}2', 'k'])
  })

  test('puts to one key are sent without waiting for each other, once the leader is known', async () => {
    const fixture = await Fixture.open()
    for (const value of ['1', '2', '3']) watch(fixture.client.put('k', value))
    fixture.refuse(await fixture.one('write'), 'BASE_REQUIRED', { seq: 10 })
    fixture.answer(await fixture.one('write'), written(11))
    watch(fixture.client.put('k', '4'))
    expect(valuesOf(await fixture.take())).toEqual(['2', '3', '4'])
  })

  test('a put does not overtake one that is repeated for its base', async () => {
    const fixture = await Fixture.open()
    watch(fixture.client.get('k'))
    const read = await fixture.one('read')
    watch(fixture.client.put('k', '1'))
    const first = await fixture.one('write')
    fixture.answer(read, values(10, null))
    watch(fixture.client.put('k', '2'))
    fixture.refuse(first, 'BASE_REQUIRED', { seq: 10 })
    expect(valuesOf(await fixture.take())).toEqual(['1'])
  })

  test('a write that is aborted or late is not sent, and the next one keeps waiting', async () => {
    const { fixture, db, sent } = await withBatch()
    const abort = new AbortController()
    const aborted = [
      db.put('k', '1', { signal: abort.signal }),
      db.batch([put('k', '2'), put('a', '')], { signal: abort.signal })
    ].map(watch)
    const late = watch(db.put('k', '3', { deadlineMs: 50 }))
    watch(db.put('k', '4'))
    abort.abort()
    await fixture.clock.advance(50)
    for (const { error } of aborted) expect(error).toMatchObject({ code: 'STORE_ABORTED', definite: true })
    expect(late.error).toMatchObject({ code: 'STORE_DEADLINE_EXCEEDED', definite: true })
    expect(await fixture.take()).toEqual([])
    fixture.refuse(sent, 'STORE_FORBIDDEN')
    expect(valuesOf(await fixture.take())).toEqual(['4'])
  })

  test('a put has its whole default deadline after a batch that timed out', async () => {
    const { fixture, db } = await withBatch()
    const later = watch(db.put('k', 'later'))
    await fixture.clock.advance(10_500)
    const sent = (await fixture.take()).findLast(({ message }) => message.kind === 'write')!
    fixture.answer(sent, written(11))
    await fixture.turn()
    expect(later.state).toBe('done')
  })

  test('a longer deadline of the earlier write does not extend the default deadline', async () => {
    const { fixture, db } = await withBatch({ deadlineMs: 60_000 })
    const later = watch(db.put('k', 'later'))
    await fixture.clock.advance(10_000)
    expect(later.error).toMatchObject({ code: 'STORE_DEADLINE_EXCEEDED', definite: true })
  })

  test('a queue for an unavailable partition fails at one deadline, and names the outage', async () => {
    const fixture = await Fixture.open(undefined, { deadlineMs: 500 })
    fixture.transport.onSend = sent => queueMicrotask(() => fixture.refuse(sent, 'PARTITION_UNAVAILABLE'))
    const writes = Array.from({ length: 20_000 }, () => watch(fixture.client.put('k', '')))
    await fixture.turn()
    await fixture.clock.advance(500)
    expect(new Set(writes.map(({ error }) => (error as { code?: string } | undefined)?.code))).toEqual(
      new Set(['PARTITION_UNAVAILABLE'])
    )
  })

  test.each(['before', 'after'])('a command sent %s a write of its tag is refused waits for the resend', async when => {
    const fixture = await withBase()
    const db = fixture.client
    watch(db.put('{k}1', ''))
    const first = await fixture.one('write')
    if (when === 'after') fixture.refuse(first, 'NOT_READY')
    watch(db.run('any', null, { tag: 'k' }))
    if (when === 'before') {
      const [command] = await fixture.take()
      fixture.refuse(first, 'NOT_READY')
      fixture.refuse(command!, 'NOT_LEADER')
    }
    expect(kindsOf(await fixture.take())).toEqual([])
    await fixture.clock.advance(50)
    const sent = await fixture.take()
    fixture.answer(sent[0]!, written(11))
    expect(kindsOf([...sent, ...(await fixture.take())])).toEqual(['write', 'run'])
  })

  test('the writes that wait for a resend do not keep it from getting a slot', async () => {
    const fixture = await Fixture.open(undefined, { operationsInFlightMax: 2 })
    const db = fixture.client
    watch(db.get('{k}'))
    fixture.answer(await fixture.one('read'), values(10, null))
    const keys = [1, 2, 3, 4, 5].map(number => `{k}${number}`)
    const later = [put('{k}a', ''), put('{k}b', ''), ...keys.map(key => put(key, 'second'))]
    const writes = [keys.map(key => put(key, 'first')), ...later.map(one => [one])].map(batch => watch(db.batch(batch)))
    const [batch, other] = await fixture.take()
    fixture.refuse(batch!, 'NOT_READY')
    // Both slots are taken when the backoff ends.
    await fixture.clock.advance(50)
    fixture.answer(other!, written(11))
    const seen: string[] = []
    for (let round = 0; round < 10; round++, await fixture.clock.advance(10))
      for (const sent of await fixture.take()) fixture.answer(sent, written(11 + seen.push(valuesOf([sent])[0]!)))
    expect(seen).toEqual(['', 'first', ...keys.map(() => 'second')])
    expect(writes.filter(({ state }) => state !== 'done')).toEqual([])
    db.checkInvariants()
  })

  test('a write waits while a clear is deleting its key', async () => {
    const fixture = await withBase()
    watch(fixture.client.clear({ prefix: '{k}' }))
    const page = { logIndexes: [10], count: 1, bytes: bytes('{k}1'), lengths: [4], next: null }
    fixture.answer((await fixture.take())[0]!, { kind: 'page', page })
    const deletion = await fixture.one('write')
    watch(fixture.client.put('{k}1', 'later'))
    expect(await fixture.take()).toEqual([])
    fixture.answer(deletion, written(11))
    expect(valuesOf(await fixture.take())).toEqual(['later'])
  })

  const EMPTY_PAGE = { logIndexes: [10], count: 0, bytes: bytes(''), lengths: [], next: null }

  test('a command waits for a clear within its tag', async () => {
    const fixture = await withBase()
    watch(fixture.client.clear({ prefix: '!level!{k}' }))
    watch(fixture.client.run('any', null, { tag: 'k' }))
    const sent = await fixture.take()
    expect(kindsOf(sent)).toEqual(['scan'])
    fixture.answer(sent[0]!, { kind: 'page', page: EMPTY_PAGE })
    expect(kindsOf(await fixture.take())).toEqual(['run'])
  })

  test('a clear with a limit waits for an earlier clear of its range', async () => {
    const fixture = await withBase()
    for (const limit of [1, 2]) watch(fixture.client.clear({ prefix: '{k}', limit }))
    const sent = await fixture.take()
    expect(kindsOf(sent)).toEqual(['scan'])
    fixture.answer(sent[0]!, { kind: 'page', page: EMPTY_PAGE })
    expect(kindsOf(await fixture.take())).toEqual(['scan'])
  })

  test("a key that is too long for the nodes' engine fails its own write, and not a clear", async () => {
    const cluster = new FakeCluster(['a', 'b', 'c'])
    cluster.state = { ...cluster.state, keyBytesMax: 1000 }
    const fixture = await Fixture.open(cluster)
    watch(fixture.client.clear({ prefix: '{k}' }))
    watch(fixture.client.put('{k}'.padEnd(1001), ''))
    expect(kindsOf(await fixture.take())).toEqual(['scan', 'write'])
  })

  test('closing fails the writes that wait, and their number is limited', async () => {
    const fixture = await Fixture.open(undefined, { operationsInFlightMax: 1, operationsWaitingMax: 1 })
    const db = fixture.client
    const writes = [db.put('k', '1'), db.batch([put('k', '2'), put('a', '')]), db.del('k'), db.del('k')].map(watch)
    expect(kindsOf(await fixture.take())).toEqual(['write'])
    await db.close()
    await fixture.turn()
    const closed = { error: { code: 'STORE_CLOSED', definite: true } }
    expect(writes).toMatchObject([closed, closed, closed, { error: { code: 'STORE_OVERLOADED' } }])
  })
})
