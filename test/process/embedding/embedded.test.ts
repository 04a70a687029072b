/** What a node on the main thread and a node in a worker thread have in common: their methods and errors. */
import { once } from 'node:events'
import { describe, expect, test } from 'vitest'
import { MembershipError, TransportError, type ViewChange } from '../../../membership/index.ts'
import {
  type AgreedState,
  type CoterieNode,
  createNode,
  createSecret,
  createToken,
  planForce,
  startNode,
  startNodeInThread,
  StoreError,
  type ThreadNode,
  tlsFromFiles
} from '../../../store/index.ts'
import { freeAddress, freeAddresses, until } from '../../real-io.ts'
import { CLUSTER, STRANGER } from '../../unit/membership/transport/tls/certificates.ts'
import { embedded } from '../harness/embedded.ts'

describe.each(Object.entries({ startNode, startNodeInThread }))('%s', (_name, starter) => {
  const setUp = () => embedded<CoterieNode | ThreadNode>(starter)

  test('readiness gives the answer and the reason of /readyz', async () => {
    const { start } = setUp()
    const node = await start('a', { found: true, expect: 2 })
    const expectAnswer = (ok: boolean, reason: RegExp) =>
      expect
        .poll(async () => {
          const [own, response] = await Promise.all([node.readiness(), fetch(`http://${node.address}/readyz`)])
          return [own.ok, response.ok, own.reason === (await response.text()).trim() && own.reason]
        })
        .toEqual([ok, ok, expect.stringMatching(reason)])
    await expectAnswer(false, /waiting for more/)
    const other = await start('b', { seeds: [node.address] })
    await expectAnswer(true, /has 2 nodes/)
    await other.close()
    await expectAnswer(false, /majority|quorum/)
    await node.close()
    expect(await node.readiness()).toEqual({ ok: false, reason: 'The node is closed.' })
  })

  test('with mutual TLS, a secret and no HTTP, clients need no token, and a replacement becomes ready', async () => {
    const { start, keep, write } = setUp()
    const [cert, secret, seeds] = [write('cert', CLUSTER.cert), createSecret(), await freeAddresses(3)]
    const tls = tlsFromFiles({ ca: cert, cert, key: write('key', CLUSTER.key), requestCert: true })
    const options = { secretFile: write('secret', secret), http: false, seeds, expect: 3 }
    const nodes = await Promise.all(seeds.map((listen, index) => start(`${index}`, { ...options, listen }, { tls })))
    await keep(await nodes[0]!.connect()).put('key', 'value')
    await nodes[0]!.waitFor('balanced')
    await nodes[2]!.close()
    await expect.poll(async () => (await nodes[0]!.status()).members).toBe(2)
    const replacement = await start('new', options, { tls: tls() })
    await expect.poll(replacement.readiness).toMatchObject({ ok: true })
    const reader = keep(await replacement.connect({ token: createToken('reader', { secret, read: [''] }) }))
    expect(await reader.get('key')).toBe('value')
    await expect(reader.put('key', 'other')).rejects.toMatchObject({ code: 'STORE_FORBIDDEN' })
  })

  test('connect outlasts a deadline that is too short for a handshake, but not its signal or its node', async () => {
    const { start, keep } = setUp()
    const node = await start('a', {}, { tls: { ...CLUSTER, ca: CLUSTER.cert } })
    expect(keep(await node.connect({ deadlineMs: 1 })).status).toBe('open')
    const unreachable = await start('b', { listen: await freeAddress(), advertise: await freeAddress() })
    const waiting = unreachable.connect({ deadlineMs: 1 }).catch((error: unknown) => error)
    await expect(unreachable.connect({ deadlineMs: 1, signal: AbortSignal.timeout(300) })).rejects.toMatchObject({
      code: 'STORE_ABORTED'
    })
    await unreachable.close()
    expect(await waiting).toMatchObject({ code: 'STORE_CLOSED' })
  })

  test.each([{}, { deadlineMs: 200 }])('connect(%j) fails if the node cannot reach its own address', async options => {
    const node = await setUp().start('a', { listen: await freeAddress(), advertise: await freeAddress() })
    await expect(node.connect(options)).rejects.toMatchObject({
      code: 'STORE_NO_SEED',
      message: expect.stringContaining('check its advertise option')
    })
  })

  test.each([
    ['untrusted authority', { ...CLUSTER, ca: STRANGER.cert }],
    ['rejected the TLS handshake', { ca: CLUSTER.cert }]
  ])('connect does not wait if TLS cannot work: %s', async (reason, tls) => {
    const node = await setUp().start('a', {}, { tls })
    await expect(node.connect({ deadlineMs: 1000 })).rejects.toMatchObject({
      code: 'STORE_INVALID_OPTIONS',
      message: expect.stringContaining(reason)
    })
  })

  test('errors have their classes and codes, and name the caller', async () => {
    const { start, optionsOf } = setUp()
    const node = await start('a')
    await start('b', { seeds: [node.address] })
    const signal = AbortSignal.abort(new Error('enough'))
    async function applicationHandler(call: () => Promise<unknown>) {
      await call()
    }
    const expectError = async (call: () => Promise<unknown>, code: string, errorClass: unknown = StoreError) => {
      const error = await applicationHandler(call).catch((error: unknown) => error)
      expect(error).toBeInstanceOf(errorClass)
      expect(error).toMatchObject({ code, stack: expect.stringContaining('applicationHandler') })
    }
    await expectError(() => starter(optionsOf('a')), 'STORE_DIRECTORY_LOCKED')
    await expectError(
      () => starter(optionsOf('c', { listen: node.address })),
      'TRANSPORT_ADDRESS_IN_USE',
      TransportError
    )
    await expectError(() => starter(optionsOf('c', { secret: 'short' })), 'STORE_INVALID_OPTIONS')
    await expectError(() => node.waitFor('healthy', { deadlineMs: 50 }), 'STORE_DEADLINE_EXCEEDED')
    await expectError(() => node.connect({ signal }), 'STORE_ABORTED')
    await expectError(() => node.leave(), 'STORE_TOO_FEW_STORES')
    await node.close()
    await expectError(() => node.connect(), 'STORE_CLOSED')
    await expectError(() => node.waitFor('healthy'), 'STORE_CLOSED')
  })

  test('an aborted start rejects with the reason, and leaves the directory free', async () => {
    const { start } = setUp()
    const signal = AbortSignal.timeout(1000)
    const error = await start('a', { seeds: [await freeAddress()] }, { signal }).catch((error: unknown) => error)
    expect(error).toBe(signal.reason)
    expect(await (await start('a')).status()).toMatchObject({ state: 'ready' })
  })

  test('updates, configures, upgrades and drains', async () => {
    const { start } = setUp()
    const first = await start('a', { replicas: 1 })
    const node = await start('b', { seeds: [first.address] })
    let latest: ViewChange<AgreedState> | undefined
    node.on('view-change', change => {
      latest = change
    })
    const metadata = () => latest!.configuration.members.find(({ storeId }) => storeId === node.storeId)!.metadata
    await node.update(Object.create({ weight: 2, zone: 'b', tags: new Proxy({ rack: '7' }, {}) }))
    expect(metadata()).toMatchObject({ weight: 2, zone: 'b', tags: { rack: '7' } })
    await Promise.all([
      node.configure({ kind: 'revoke', name: 'shop' }),
      node.configure({ kind: 'revoke', name: 'till' }),
      node.configure({ kind: 'unrevoke', name: 'shop' })
    ])
    const { revoked, level } = latest!.state.controls
    expect(revoked).toEqual(['till'])
    expect(await node.upgrade()).toEqual({ from: level, to: level, olderNodes: [] })

    await node.drain()
    expect((await node.status()).drain).toMatchObject({ state: 'drained', copies: 0 })
    await expect(first.drain()).rejects.toMatchObject({ code: 'STORE_TOO_FEW_STORES', definite: true })
    await node.undrain()
    expect(metadata().weight).toBe(2)
  })

  test('surveys its partitions, and forces their recovery', async () => {
    const { start, keep, optionsOf, log } = setUp()
    const node = await start('a', { replicas: 1 })
    const lost = keep(await startNode(optionsOf('b', { seeds: [node.address] }), { log }))
    await node.waitFor('balanced')
    await lost.leave({ drain: false })
    await expect.poll(async () => (await node.status()).members).toBe(1)
    await node.force(planForce([await node.survey()], [lost.storeId]).order)
    expect((await node.survey()).abandoned).toEqual([lost.storeId])
  })

  test('a change without a quorum waits until its signal fires or the node closes', async () => {
    const { start, keep, optionsOf, log } = setUp()
    const node = await start('a', { replicas: 1 })
    await keep(await startNode(optionsOf('b', { seeds: [node.address] }), { log })).kill()
    const controller = new AbortController()
    const { signal } = controller
    const outcomes = (...calls: Promise<unknown>[]) => Promise.all(calls.map(call => call.catch(error => error)))
    const aborted = outcomes(node.update({ zone: 'b' }, { signal }), node.drain({ signal }), node.undrain({ signal }))
    const pending = outcomes(node.update({ zone: 'c' }), node.configure({ kind: 'revoke', name: 'shop' }), node.drain())
    controller.abort(new Error('enough'))
    const [update, drain, undrain] = await aborted
    for (const reason of [update, (drain as Error).cause, undrain]) expect(reason).toBe(signal.reason)
    expect(drain).toMatchObject({ code: 'STORE_ABORTED', definite: false })
    await node.close()
    const after = await outcomes(node.update({ zone: 'd' }), node.configure({ kind: 'pauseRebalance' }), node.drain())
    for (const error of [...(await pending), ...after]) {
      expect(error).toBeInstanceOf(MembershipError)
      expect(error).toMatchObject({ code: 'MEMBERSHIP_CLOSED', definite: after.includes(error) })
    }
  })

  test('leaves, unless its signal is aborted', async () => {
    const { start } = setUp()
    const first = await start('a', { replicas: 1 })
    const [second, third] = await Promise.all(['b', 'c'].map(name => start(name, { seeds: [first.address] })))
    const signal = AbortSignal.abort('enough')
    await expect(second!.leave({ signal })).rejects.toMatchObject({ code: 'STORE_ABORTED', cause: 'enough' })
    await Promise.all([once(second!, 'left'), second!.leave()])
    expect(await second!.status()).toMatchObject({ state: 'closed' })
    expect(await second!.leaveOrClose()).toEqual({ left: true })
    expect(await third!.leaveOrClose()).toEqual({ left: true })
    expect(await first.leaveOrClose()).toEqual({ left: false, reason: expect.any(String) })
  })
})

test('connect waits for a node that has no port yet, and then no cluster, unless it has a deadline', async () => {
  const { start, keep, optionsOf, log, lines } = embedded(startNode)
  const seed = await freeAddress()
  const node = keep(createNode(optionsOf('a', { seeds: [seed] }), { log }))
  expect(await node.readiness()).toEqual({ ok: false, reason: 'The node has not joined a cluster yet.' })
  const pending = Promise.all([node.start(), node.connect()])
  await expect(node.connect({ deadlineMs: 1000 })).rejects.toMatchObject({
    code: 'STORE_NO_SEED',
    message: expect.stringContaining('has not joined a cluster within 2000 ms')
  })
  await until(() => lines.some(({ message }) => message.startsWith('connect() is still waiting')))
  await start('seed', { listen: seed })
  expect(await keep((await pending)[1]).get('key')).toBeUndefined()
})

test("the reasons of signals and the application's subclasses of StoreError are not copied", async () => {
  const { start, keep } = embedded(startNode)
  const node = await start('a')
  const signal = AbortSignal.abort(new StoreError('LOCK_LOST', 'lost'))
  await expect(node.update({ weight: 2 }, { signal })).rejects.toBe(signal.reason)
  const db = keep(await node.connect())
  const own = new (class extends StoreError {})('STORE_INVALID_VALUE', 'invalid')
  const encode = (): never => {
    throw own
  }
  await expect(
    db.put('key', 'value', { valueEncoding: { name: 'own', format: 'utf8', encode, decode: encode } })
  ).rejects.toBe(own)
  let jobSignal: AbortSignal | undefined
  const ended = db
    .oncePer('job', 1000, ({ signal }) => {
      jobSignal = signal
    })
    .catch((error: unknown) => error)
  await until(() => jobSignal !== undefined)
  await db.close()
  expect(await ended).toBe(jobSignal!.reason)
})

test("connect and readiness use none of the node's listeners, which belong to the application", async () => {
  const { keep, optionsOf, log } = embedded(startNode)
  const node = keep(createNode(optionsOf('a', { http: false }), { log }))
  expect(node.eventNames()).toEqual([])
  await node.removeAllListeners().start()
  expect(keep(await node.connect()).status).toBe('open')
})
