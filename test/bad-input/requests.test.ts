/**
 * Requests that a real client would never send. Limits are enforced on both sides of the wire, and every message on
 * every channel is validated before it reaches a state machine.
 *
 * Mutations caught: the node does not check that keys belong to the given partition; it accepts any number of keys.
 */
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from 'vitest'
import * as fc from 'fast-check'
import { partitionOf } from '../../ring/index.ts'
import type { Client } from '../../store/client/client.ts'
import { connect } from '../../store/client/connect.ts'
import { WIRE_LIMITS } from '../../store/protocol/client-messages.ts'
import { clusterNumber } from '../../store/protocol/cluster/cluster-number.ts'
import type { CoterieNode } from '../../store/launch/start.ts'
import { WAIT_TIMEOUT_MS } from '../../store/testing/verify/eventually.ts'
import { failure, Nodes } from './nodes.ts'
import { frame, HELLO, Stranger } from './stranger.ts'

const PARTITIONS = 8
const MEMBERSHIP = 0
const CLIENT = 1
const STORE = 2
const BULK = 3

let nodes: Nodes
let node: CoterieNode
let client: Client
let stranger: Stranger
/** The cluster number to put in requests. */
let cluster: number

// All tests share one node, so damage done by one test also fails the later tests.
beforeAll(async () => {
  nodes = await Nodes.create()
  node = await nodes.found({ partitions: PARTITIONS })
  client = await connect([node.address], { deadlineMs: WAIT_TIMEOUT_MS })
  cluster = clusterNumber(node.status().clusterId)
})

afterAll(async () => {
  await client.close()
  await nodes.close()
})

let strangers = 0
beforeEach(async () => {
  // Use a new process identity each time, because a known one would resume its earlier connection.
  stranger = await Stranger.connect(node.address, { ...HELLO, run: `stranger ${strangers++}` })
})
afterEach(() => {
  stranger.close()
})

/** Checks that the node still serves other clients. */
async function expectServing(): Promise<void> {
  await client.put('still', 'here')
  expect(await client.get('still')).toBe('here')
  expect(node.status()).toMatchObject({ state: 'ready', membership: 'member', members: 1 })
}

test('the client rejects keys and values over the limit, and accepts them at the limit', async () => {
  const key = 'k'.repeat(WIRE_LIMITS.keyBytesMax)
  const value = 'v'.repeat(WIRE_LIMITS.valueBytesMax)
  expect(await failure(client.put(key + 'k', 'v'))).toMatchObject({ code: 'STORE_INVALID_KEY' })
  expect(await failure(client.put('k', value + 'v'))).toMatchObject({ code: 'STORE_INVALID_VALUE' })
  expect(await failure(client.get(key + 'k'))).toMatchObject({ code: 'STORE_INVALID_KEY' })
  expect(await failure(client.keys({ gt: key + 'k' }).next())).toMatchObject({ code: 'STORE_INVALID_KEY' })
  await client.put(key, value)
  expect(await client.get(key)).toBe(value)
})

test('many concurrent reads of a large value all succeed', async () => {
  const large = new Uint8Array(WIRE_LIMITS.valueBytesMax).fill(7)
  const view = { keyEncoding: 'view', valueEncoding: 'view' } as const
  const reader = await connect<Uint8Array, Uint8Array>([node.address], {
    deadlineMs: WAIT_TIMEOUT_MS,
    attemptTimeoutMs: WAIT_TIMEOUT_MS,
    ...view
  })
  try {
    await reader.put(key, large)
    // More than twice the connection's queue limit.
    const found = await Promise.all(Array.from({ length: 20 }, () => reader.get(key)))
    expect(found.every(value => value?.length === large.length && value[0] === 7 && value.at(-1) === 7)).toBe(true)
    expect(nodes.warnings).toEqual([])
    await reader.del(key)
  } finally {
    await reader.close()
  }
})

const key = Buffer.from('a')
const partition = partitionOf(key, PARTITIONS)
const id = { client: 'stranger', number: 1, base: 0 }
const scan = {
  partitions: [partition],
  from: key,
  to: null,
  reverse: false,
  returns: 'entries',
  limit: 10,
  bytesMax: 1000
}
const put = { kind: 'put', key, value: Buffer.from('v') }

const largePut = { ...put, value: Buffer.alloc(WIRE_LIMITS.transactionBytesMax / 2) }
const otherPut = { ...put, key: Buffer.from('b') }
const prepare = {
  kind: 'twoPhase',
  partition,
  message: { kind: 'prepare', attempt: 'any', home: (partition + 1) % PARTITIONS, age: 0, steps: [put] }
}

const invalid: readonly (readonly [string, Record<string, unknown>])[] = [
  ['a kind that is not a name', { kind: 'format all' }],
  ['no kind', {}],
  ['a key over the limit', { kind: 'read', partition, keys: [Buffer.alloc(WIRE_LIMITS.keyBytesMax + 1)] }],
  ['a key that is a string', { kind: 'read', partition, keys: ['a'] }],
  [
    'an expected response size over the limit',
    { kind: 'read', partition, keys: [key], expects: WIRE_LIMITS.answerBytesMax + 1 }
  ],
  ['keys that are not a list', { kind: 'read', partition, keys: key }],
  ['too many keys', { kind: 'read', partition, keys: Array(WIRE_LIMITS.keysPerReadMax + 1).fill(key) }],
  ["a partition that is not the key's", { kind: 'read', partition: (partition + 1) % PARTITIONS, keys: [key] }],
  ['a partition that does not exist', { kind: 'read', partition: PARTITIONS, keys: [key] }],
  ['a negative partition', { kind: 'read', partition: -1, keys: [key] }],
  ['a fractional partition', { kind: 'read', partition: 0.5, keys: [key] }],
  [
    'a value over the limit',
    { kind: 'write', partition, id, operations: [{ ...put, value: Buffer.alloc(WIRE_LIMITS.valueBytesMax + 1) }] }
  ],
  ['a value that is null', { kind: 'write', partition, id, operations: [{ ...put, value: null }] }],
  ['an operation of unknown kind', { kind: 'write', partition, id, operations: [{ kind: 'increment', key }] }],
  ['no operations', { kind: 'write', partition, id, operations: [] }],
  [
    'one key of another partition among good ones',
    { kind: 'write', partition, id, operations: [put, { ...put, key: Buffer.from('b') }] }
  ],
  ['no operation id', { kind: 'write', partition, operations: [put] }],
  ['an operation id without a base', { kind: 'write', partition, id: { client: 'c', number: 1 }, operations: [put] }],
  ['a base below -1', { kind: 'write', partition, id: { ...id, base: -2 }, operations: [put] }],
  ['a transaction without steps', { kind: 'transaction', partition, id, startedAt: 0, steps: [] }],
  ['a transaction without a key at its home', { kind: 'transaction', partition, id, startedAt: 0, steps: [otherPut] }],
  [
    'a transaction with a part that is too large for a record',
    { kind: 'transaction', partition, id, startedAt: 0, steps: [put, { ...largePut, key: otherPut.key }] }
  ],
  ['a validation that writes', { kind: 'validate', partition, steps: [put] }],
  ['a prepare outside a block of calls', prepare],
  ['a scan without a range', { kind: 'scan', partition }],
  [
    'a scan of a range that ends before it begins',
    { kind: 'scan', partition, scan: { ...scan, to: Buffer.from('0') } }
  ],
  ['a scan for no items', { kind: 'scan', partition, scan: { ...scan, limit: 0 } }],
  [
    'a scan for too many bytes',
    { kind: 'scan', partition, scan: { ...scan, bytesMax: 2 * WIRE_LIMITS.valueBytesMax } }
  ],
  [
    'a scan that repeats a partition',
    { kind: 'scan', partition, scan: { ...scan, partitions: [partition, partition] } }
  ],
  ['a scan whose partitions lack its anchor', { kind: 'scan', partition, scan: { ...scan, partitions: [] } }],
  ['an update that is not metadata', { kind: 'update', update: { weight: -1 } }],
  ['an update that is not an object', { kind: 'update', update: 7 }],
  ['an update without metadata', { kind: 'update', drain: true }],
  ['an invalid way to leave', { kind: 'leave', leave: true }],
  ['a drain that is not a boolean', { kind: 'drain', drain: 'now' }],
  [
    'a client id of 5000 characters',
    { kind: 'write', partition, id: { ...id, client: 'c'.repeat(5000) }, operations: [put] }
  ]
]

test('the node refuses an unknown kind as a request of a later release', async () => {
  stranger.send(frame(CLIENT, { kind: 'format', cluster, request: 7 }))
  expect(await stranger.answer(7)).toMatchObject({ kind: 'error', code: 'STORE_NOT_SUPPORTED', definite: true })
  await expectServing()
})

test.each(invalid)('the node rejects %s with STORE_INVALID_MESSAGE and changes nothing', async (_name, request) => {
  stranger.send(frame(CLIENT, { ...request, cluster, request: 7 }))
  expect(await stranger.answer(7)).toMatchObject({ kind: 'error', code: 'STORE_INVALID_MESSAGE', definite: true })
  expect(await client.get('a')).toBeUndefined()
  await expectServing()
  stranger.send(frame(CLIENT, { kind: 'status', cluster, request: 8 }))
  expect(await stranger.answer(8)).toMatchObject({ kind: 'status' })
})

test('a forged base in an operation ID does not break the partition', async () => {
  stranger.send(
    frame(CLIENT, {
      kind: 'write',
      cluster,
      partition,
      request: 1,
      id: { client: 'a liar', number: 1, base: Number.MAX_SAFE_INTEGER },
      operations: [put]
    })
  )
  expect(['written', 'error']).toContain((await stranger.answer(1)).kind)
  await client.put('a', 'mine')
  expect(await client.get('a')).toBe('mine')
})

test('requests without a valid request number are ignored, and the next one is served', async () => {
  for (const request of [undefined, null, 'one', -1, 1.5, [1], { a: 1 }])
    stranger.send(frame(CLIENT, { kind: 'status', cluster, ...(request === undefined ? {} : { request }) }))
  for (const message of [null, 0, 'text', [], true, Buffer.from('bytes')]) stranger.send(frame(CLIENT, message))
  stranger.send(frame(CLIENT, { kind: 'status', cluster, request: 3 }))
  expect(await stranger.answer(3)).toMatchObject({ kind: 'status' })
  await expectServing()
})

test('two different writes with the same operation ID are applied only once', async () => {
  const write = (value: string, request: number): Buffer =>
    frame(CLIENT, {
      kind: 'write',
      cluster,
      partition,
      request,
      id,
      operations: [{ ...put, value: Buffer.from(value) }]
    })
  stranger.send(write('first', 1))
  expect(await stranger.answer(1)).toMatchObject({ kind: 'written' })
  stranger.send(write('second', 2))
  expect(await stranger.answer(2)).toMatchObject({ kind: 'written' })
  expect(await client.get('a')).toBe('first')
})

/** The valid message kinds of each channel, so that random fields get past the first check. */
const KINDS: Readonly<Record<number, readonly string[]>> = {
  [MEMBERSHIP]: [
    'probe',
    'probe-reply',
    'join-ask',
    'join-observers',
    'join-refused',
    'join-held',
    'join-redirect',
    'admitted',
    'snapshot',
    'alerts',
    'consensus',
    'join-request',
    'fetch-decisions',
    'decisions',
    'leave',
    'returned',
    'present'
  ],
  [CLIENT]: ['view', 'read', 'write', 'status'],
  [STORE]: [
    'groupUpdate',
    'groupRequest',
    'prepare',
    'promise',
    'append',
    'appended',
    'mismatch',
    'lagging',
    'confirm',
    'confirmed',
    'refused',
    'transferLeader',
    'leading',
    'release',
    'transferStart',
    'transferAck',
    'transferDue'
  ],
  [BULK]: ['chunk', 'catchUp']
}

const NAMES = [
  'sender',
  'position',
  'to',
  'sequence',
  'member',
  'configuration',
  'state',
  'ballot',
  'generation',
  'prev',
  'entries',
  'commit',
  'group',
  'items',
  'after',
  'request',
  'partition',
  'keys',
  'id',
  'operations',
  'alerts',
  'epoch',
  'cut',
  'joins',
  'removals',
  'updates',
  'p',
  'f',
  'm',
  'round',
  'held',
  'seen'
]

const value = fc.letrec(tie => ({
  leaf: fc.oneof(
    fc.integer(),
    fc.double({ noNaN: true, noDefaultInfinity: true }),
    fc.string(),
    fc.boolean(),
    fc.constant(null),
    fc.uint8Array({ maxLength: 20 })
  ),
  tree: fc.oneof(
    { depthSize: 'small', withCrossShrink: true },
    tie('leaf'),
    fc.array(tie('tree'), { maxLength: 4 }),
    fc.dictionary(fc.constantFrom(...NAMES), tie('tree'), { maxKeys: 5 })
  )
})).tree

const message = fc.constantFrom(MEMBERSHIP, CLIENT, STORE, BULK).chain(channel => {
  const kinds = KINDS[channel]!
  const body = fc
    .record({ kind: fc.constantFrom(...kinds), fields: fc.dictionary(fc.constantFrom(...NAMES), value) })
    .map(({ kind, fields }) => ({ ...fields, kind }))
  // Usually address a real partition, so that the message reaches field validation.
  const numbers = fc.oneof(
    { weight: 3, arbitrary: fc.tuple(fc.integer({ min: 0, max: PARTITIONS - 1 }), fc.constant(0)) },
    fc.array(fc.oneof(fc.nat(4), fc.nat(255)), { maxLength: 20 })
  )
  const packet = fc.tuple(
    numbers.map(column => Uint8Array.of(0, 0, 0, 0, ...column)),
    body
  )
  const wrapped =
    channel === STORE || channel === BULK
      ? fc.record({ f: fc.oneof(fc.constant('0'.repeat(32)), value), m: packet })
      : body
  return fc.tuple(fc.constant(channel), fc.oneof({ weight: 4, arbitrary: wrapped }, { weight: 1, arbitrary: value }))
})

test('random messages on every channel are dropped, and the node keeps serving', async () => {
  const { clusterId: c, storeId: t } = node.status()
  const listening = await Stranger.connect(node.address, { ...HELLO, address: '127.0.0.1:9' })
  await fc.assert(
    fc.property(fc.array(message, { minLength: 20, maxLength: 60 }), async messages => {
      const extras = [stranger, listening]
      for (const [index, [channel, body]] of messages.entries()) {
        const isPacket = typeof body === 'object' && body !== null && 'm' in body
        extras[index % 2]!.send(frame(channel, isPacket ? { c, t, ...body } : body))
      }
      stranger.send(frame(CLIENT, { kind: 'status', cluster, request: 1 }))
      expect(await stranger.answer(1)).toMatchObject({ kind: 'status' })
      expect(node.status()).toMatchObject({ state: 'ready', membership: 'member', members: 1 })
    }),
    { numRuns: 60, seed: 1 }
  )
  listening.close()
  await expectServing()
})
