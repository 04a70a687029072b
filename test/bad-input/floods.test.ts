/** On every path, a peer that sends a flood of invalid messages is disconnected, and only a few of them are logged. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import { CHANNELS } from '../../membership/environment/index.ts'
import { createWebSocketTransport } from '../../membership/transport/index.ts'
import { type Client, connect, type CoterieNode } from '../../store/index.ts'
import { WIRE_LIMITS } from '../../store/protocol/records/wire-limits.ts'
import { WAIT_TIMEOUT_MS } from '../../store/testing/verify/eventually.ts'
import { freeAddress } from '../real-io.ts'
import { Nodes } from './nodes.ts'
import { frame, HELLO, Stranger } from './stranger.ts'

let nodes: Nodes
let node: CoterieNode
let db: Client

beforeAll(async () => {
  nodes = await Nodes.create()
  node = await nodes.found()
  db = await connect([node.address], { deadlineMs: WAIT_TIMEOUT_MS })
  await db.put('key', 'value')
})

afterAll(async () => {
  await db.close()
  await nodes.close()
})

/** Enough for two windows of the limit, so that a slow machine reaches it too. */
const MESSAGES = 50_000
const NO_BYTES = Buffer.alloc(0)
/** A thousand writes without operations. */
const numbers = new Array(1000).fill([1, 0, 1, 0, 0]).flat()
/** A packed read without its keys. */
const bodyless = Buffer.concat([Buffer.of(0, 0, 0, 11), Buffer.alloc(11)])
/** An abort whose attempt has a name of 129 characters. */
const invalidCall = Buffer.concat([Buffer.of(2), Buffer.alloc(10), Buffer.of(0, 129), Buffer.alloc(129, 'a')])

test.each<[string, keyof typeof CHANNELS, unknown, number?]>([
  ['membership messages', 'membership', null],
  ['envelopes', 'store', null],
  ['blocks', 'store', NO_BYTES],
  ['transfers', 'bulk', null],
  ['requests', 'client', null],
  ['short requests', 'client', [9, 1]],
  ['requests of unknown kinds', 'client', { kind: 'unknown', request: 1 }],
  ['service messages', 'client', { service: 'a' }],
  ['watch messages', 'client', { kind: 'watchOpen' }],
  ['bundles', 'client', [8]],
  ['requests in bundles', 'client', [8, 1, 'c', Buffer.alloc(1000 * bodyless.length, bodyless)], 1000],
  ['bundles of level 6', 'client', [5]],
  ['writes in bundles of level 6', 'client', [5, 1, 'c', numbers, NO_BYTES], 1000],
  ['blocks of calls', 'client', { kind: 'calls' }],
  ['packed blocks of calls', 'client', Buffer.alloc(7)],
  [
    'calls in blocks',
    'client',
    { kind: 'calls', cluster: 1, items: Buffer.alloc(100 * invalidCall.length, invalidCall) },
    100
  ]
])('%s', async (_name, channel, message, perMessage = 1) => {
  nodes.warnings.length = 0
  const peer = await Stranger.connect(node.address, { ...HELLO, address: await freeAddress() })
  const part = frame(CHANNELS[channel], message)
  peer.send(Buffer.alloc((MESSAGES / perMessage) * part.length, part))
  await peer.whenClosed()
  expect(await db.get('key')).toBe('value')
  expect(nodes.warnings.length).toBeLessThan(40)
})

test('a client with a few invalid requests gets an error for each, however much of a request it quotes', async () => {
  const client = await Stranger.connect(node.address)
  const update = { ['x'.repeat(1_000_000)]: 1 }
  client.send(
    frame(CHANNELS.client, ...new Array<unknown>(1000).fill([9, 1]), { kind: 'update', request: 2, cluster: 1, update })
  )
  const { code, message } = (await client.answer(2)) as { code?: string; message?: string }
  expect([code, client.closed]).toEqual(['STORE_INVALID_MESSAGE', false])
  expect(message!.length).toBeLessThanOrEqual(WIRE_LIMITS.textMax)
  client.close()
})

test.each([
  ['responses', [6, new Array(1000).fill(null)], 1000],
  ['watch messages', { kind: 'watchBatch' }, 1]
])('a client disconnects from a node that floods it with invalid %s', async (_name, message, perMessage) => {
  const server = createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 } })
  await server.start()
  const closed = new Promise<void>(resolve => server.onLink(({ kind }) => kind === 'closed' && resolve()))
  server.receive(CHANNELS.client, (_request, remote) => {
    for (let sent = 0; sent < MESSAGES; sent += perMessage) remote.reply(message)
  })
  const stop = new AbortController()
  const connecting = connect([server.address!], { signal: stop.signal, deadlineMs: 10 * WAIT_TIMEOUT_MS })
  await closed
  stop.abort()
  await expect(connecting).rejects.toMatchObject({ code: 'STORE_ABORTED' })
  server.kill()
})
