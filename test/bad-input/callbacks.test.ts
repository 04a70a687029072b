/**
 * An error in a callback of the application, or in one request, never becomes an uncaught exception or an unhandled
 * rejection. Vitest fails the run if there is one.
 */
import { Readable } from 'node:stream'
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test } from 'vitest'
import { CHANNELS, createJsonLog, guardedLog, silentLog } from '../../membership/environment/index.ts'
import { createMemoryHub, createSecret, createWebSocketTransport, Keyring } from '../../membership/transport/index.ts'
import { choosingPlacement, type Roster } from '../../ring/index.ts'
import { backup, checkBackup, type Client, connect, type CoterieNode, readRecords, restore } from '../../store/index.ts'
import { WAIT_TIMEOUT_MS } from '../../store/testing/verify/eventually.ts'
import { Nodes } from './nodes.ts'

let nodes: Nodes
let node: CoterieNode
let db: Client
const warnings: string[] = []
const onWarning = ({ name, message }: Error): void => void warnings.push(`${name}: ${message}`)

beforeAll(async () => {
  process.on('warning', onWarning)
  nodes = await Nodes.create()
  node = await nodes.found()
  db = await connect([node.address], { deadlineMs: WAIT_TIMEOUT_MS })
  await db.put('key', 'value')
})

afterEach(() => void (warnings.length = 0))

afterAll(async () => {
  process.off('warning', onWarning)
  await db.close()
  await nodes.close()
})

/** Typed like a synchronous callback, as an application's async function would pass for one. */
const rejects = (() => Promise.reject(new Error('a bug'))) as () => never
const throws = (): never => {
  throw new Error('a bug')
}
const expectWarnings = (...names: string[]): Promise<void> =>
  expect.poll(() => warnings).toEqual(names.map(name => `CallbackWarning: ${name} failed: a bug`))

test('a call completes although its async onProgress rejects, and fails if onProgress throws', async () => {
  const directory = nodes.directory()
  const calls = [
    (onProgress: () => void) => backup(db, onProgress === rejects ? directory : nodes.directory(), { onProgress }),
    (onProgress: () => void) => checkBackup(directory, { onProgress }),
    (onProgress: () => void) => restore(db, directory, { prefix: '', overwrite: true, onProgress }),
    (onProgress: () => void) => db.check({ onProgress })
  ]
  for (const call of calls) {
    await call(rejects)
    await expect(call(throws)).rejects.toThrow('a bug')
  }
  await expectWarnings(...calls.map(() => 'onProgress'))
})

test('an async note of readRecords', async () => {
  for await (const record of readRecords(Readable.from([]), { format: 'jsonl', note: rejects }))
    expect.fail(`${record}`)
  await expectWarnings('note')
})

test('async listeners of a client and of a sublevel', async () => {
  const own = await connect([node.address], { deadlineMs: WAIT_TIMEOUT_MS })
  const sublevel = own.sublevel('a').on('write', rejects)
  own.once('closing', rejects)
  await Promise.all([sublevel.put('a', '1'), sublevel.put('b', '2')])
  await own.close()
  await expectWarnings("a listener of the event 'write'", "a listener of the event 'closing'")
  expect(own.listeners('closing')).not.toContain(rejects)
})

test("a listener of a job's signal", async () => {
  const own = await connect([node.address], { deadlineMs: WAIT_TIMEOUT_MS })
  await own.queue('signal').add(1, { id: 'a' })
  let closed: Promise<void> | undefined
  const work = own.queue('signal').work(
    ({ signal }) => {
      signal.addEventListener('abort', throws)
      closed = own.close()
    },
    { onError: () => {} }
  )
  await expect(work).rejects.toMatchObject({ code: 'STORE_CLOSED' })
  await closed
  await expectWarnings("a listener of the signal of the job 'a'")
})

test('a handler that throws an object that cannot be inspected', async () => {
  const { proxy, revoke } = Proxy.revocable({}, {})
  revoke()
  const [queue, stop] = [db.queue('thrown'), new AbortController()]
  await queue.add(1, { id: 'a', attempts: 1 })
  const handler = (): never => {
    throw proxy
  }
  await queue.work(handler, { signal: stop.signal, onError: () => stop.abort() })
  expect(await queue.get('a')).toMatchObject({ state: 'dead' })
})

test.each([rejects, throws])('the receivers and link listeners of both transports', async callback => {
  const errors: string[] = []
  const log = { ...silentLog, error: (_fields: unknown, message: string) => errors.push(message) }
  const hub = createMemoryHub()
  const pairs = [
    [hub.transport(), hub.transport('memory:1')],
    [createWebSocketTransport(), createWebSocketTransport({ log, listen: { host: '127.0.0.1', port: 0 } })]
  ] as const
  for (const [client, server] of pairs) {
    const received: unknown[] = []
    server.onLink(callback)
    server.receive(CHANNELS.client, message => received.push(message) && callback())
    await Promise.all([client.start(), server.start()])
    for (const message of [1, 2]) client.send(server.address!, CHANNELS.client, message)
    await expect.poll(() => received).toEqual([1, 2])
    server.kill()
    client.kill()
  }
  await expectWarnings('a link event listener', 'a message receiver')
  expect(errors).toEqual(['a link event listener failed', 'a message receiver failed', 'a message receiver failed'])
})

test('an async write of a JSON log', async () => {
  guardedLog(createJsonLog({ write: rejects })).warn({}, 'a line')
  await expect.poll(() => warnings).toEqual([expect.stringContaining('LogWarning')])
})

test('a secret function that is async, or throws null', () => {
  expect(() => new Keyring(rejects, silentLog)).toThrow('not a promise')
  const results = [createSecret()]
  const source = (): string => {
    if (results.length === 0) throw null
    return results.pop()!
  }
  const keyring = new Keyring(source, silentLog)
  expect(keyring.reload()).toHaveLength(1)
})

test('the async functions of a placement', async () => {
  const roster = {
    epoch: 1,
    members: [{ storeId: 'a', incarnation: 1, metadata: { zone: '', weight: 1 } }]
  } as unknown as Roster
  const table = choosingPlacement({ name: 'mine', choose: rejects, failed: rejects }).first(roster, { partitions: 1 })
  expect(table.seats(0 as never)).toEqual(['a'])
  await expectWarnings("the function 'failed' of the placement mine")
})

test('a request that the transport refuses fails alone, definitely and at once', async () => {
  const transport = createWebSocketTransport({ frameBytesMax: 20_000 })
  const own = await connect([node.address], { transport, deadlineMs: 10 * WAIT_TIMEOUT_MS })
  onTestFinished(() => own.close())
  // The first round is sent in response to BASE_REQUIRED, and the second as one bundle.
  for (const round of ['first', 'second']) {
    const sizes = [15_000, 30_000, 15_000]
    const outcomes = await Promise.allSettled(
      sizes.map((size, index) => own.put(`{a}${round}${index}`, 'x'.repeat(size)))
    )
    expect(outcomes).toMatchObject([
      { status: 'fulfilled' },
      { reason: { code: 'STORE_INVALID_VALUE', definite: true } },
      { status: 'fulfilled' }
    ])
  }
})

test('a request is retried if a custom transport throws an unexpected error', async () => {
  const transport = createWebSocketTransport()
  const own = await connect([node.address], { transport, attemptTimeoutMs: 100, deadlineMs: WAIT_TIMEOUT_MS })
  onTestFinished(() => own.close())
  const send = transport.send.bind(transport)
  let failures = 3
  transport.send = (...args) => (failures-- > 0 ? throws() : send(...args))
  await own.put('retried', 'value')
  expect([await db.get('retried'), failures < 0]).toEqual(['value', true])
})
