/**
 * A batch reaches each node as one message, and each of its writes still succeeds, fails and is retried independently.
 */
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { RENEWAL_STREAM } from '../../../../membership/environment/index.ts'
import { decodeMessage, encodeMessage } from '../../../../membership/transport/framing/message-codec.ts'
import { UNFRAGMENTED_BYTES_MAX } from '../../../../membership/transport/framing/fragments.ts'
import {
  bundleRequests,
  LOAD_BYTES_MAX,
  ORDERED_STREAM,
  type OutgoingRequest,
  packResponses
} from '../../../../store/protocol/bundles.ts'
import type { WriteRequest } from '../../../../store/protocol/client-codec.ts'
import type { ClientRequest, Operation } from '../../../../store/protocol/client-messages.ts'
import { LEVEL_6_REQUESTS } from '../../../../store/protocol/level-6-requests.ts'
import { PACKED_REQUESTS } from '../../../../store/protocol/packed-requests.ts'
import { Fixture, PARTITIONS, requestsIn, type Sent, watch, write } from '../client/fixture.ts'

const writeOf = (request: number, operations: readonly Operation[]): ClientRequest & { kind: 'write' } => ({
  kind: 'write',
  request,
  cluster: 7,
  partition: request % 65_536,
  id: { client: 'c', number: request + 1, base: request - 1 },
  operations
})

/** Makes Buffers and Uint8Arrays comparable. */
const plain = (value: unknown): unknown => decodeMessage(Buffer.from(encodeMessage(value)))

describe.each([
  [6, LEVEL_6_REQUESTS],
  [7, PACKED_REQUESTS]
])('the encoding at level %i', (_level, format) => {
  function encoded(requests: readonly ClientRequest[], load?: symbol): Uint8Array[] {
    const messages: Uint8Array[] = []
    bundleRequests(
      requests.map(message => ({ message, stream: 0, load: message.kind === 'write' ? load : undefined })),
      format,
      false,
      message => messages.push(Uint8Array.from(encodeMessage(message)))
    )
    return messages
  }

  test.each([undefined, Symbol('load')])('keeps all requests, in their order, with load %s', async load => {
    const key = fc.uint8Array()
    const operation = fc.oneof(
      { weight: 4, arbitrary: fc.record({ kind: fc.constant('put' as const), key, value: key }) },
      fc.record({ kind: fc.constant('put' as const), key, value: key, ttlMs: fc.integer({ min: 1 }) }),
      fc.record({ kind: fc.constant('del' as const), key }),
      fc.record({ kind: fc.constant('del' as const), key, ifVersion: fc.nat() })
    )
    await fc.assert(
      fc.property(fc.array(fc.tuple(fc.array(operation, { minLength: 1, maxLength: 3 }), fc.nat(9))), drawn => {
        const requests = drawn.map(
          ([operations, kind], index): ClientRequest =>
            kind === 0
              ? { kind: 'read', request: index, cluster: 7, partition: 0, keys: [] }
              : { ...writeOf(index, operations), ...(kind === 1 ? { relay: { around: ['a:1'], waitMs: 5 } } : {}) }
        )
        const received = encoded(requests, load).flatMap(bytes => requestsIn(decodeMessage(bytes)))
        expect(plain(received)).toEqual(plain(requests))
      })
    )
  })

  test.each([
    [0, 1, 3],
    [0, 50, 19],
    [1000, 1, 27]
  ])(
    'keeps every bundle too small to be fragmented, with values of %i bytes and %i per write',
    (bytes, count, messages) => {
      const operations = Array.from(
        { length: count },
        () => ({ kind: 'put', key: new Uint8Array(1), value: new Uint8Array(bytes), ttlMs: 2 ** 38 }) as const
      )
      const sent = encoded(Array.from({ length: 3000 }, (_, index) => writeOf(2 ** 50 + index, operations)))
      expect(sent.length).toBeLessThanOrEqual(1.3 * messages)
      expect(Math.max(...sent.map(({ length }) => length))).toBeLessThanOrEqual(UNFRAGMENTED_BYTES_MAX)
    }
  )

  test('cuts a load at its limit, keeps the marker of a restore, and lets no write keep the whole load alive', () => {
    const operations = [{ kind: 'put', key: new Uint8Array(1), value: new Uint8Array(40_000).fill(7) }] as const
    const requests = Array.from({ length: 62 }, (_, index) => ({ ...writeOf(index, operations), restore: 5 }))
    const sent = encoded(requests, Symbol('load'))
    expect(sent.map(({ length }) => length <= LOAD_BYTES_MAX)).toEqual([true, true, true])
    const received = sent.flatMap(bytes => requestsIn(decodeMessage(bytes)))
    expect(received).toMatchObject(requests.map(({ request, id }) => ({ request, id, restore: 5 })))
    expect(Buffer.compare(encodeMessage((received.at(-1) as WriteRequest).operations), encodeMessage(operations))).toBe(
      0
    )
    expect((received[0] as WriteRequest).operations[0]!.key.buffer.byteLength).toBeLessThan(40_100)
  })

  test('does not let a load exceed the number of keys that a node accepts', () => {
    const operations = new Array<Operation>(1000).fill({ kind: 'del', key: new Uint8Array(1) })
    const requests = Array.from({ length: 120 }, (_, index) => writeOf(index, operations))
    expect(encoded(requests, Symbol('load')).flatMap(bytes => requestsIn(decodeMessage(bytes)))).toHaveLength(120)
  })
})

describe('the streams at level 7', () => {
  const put = (bytes: number): Operation => ({ kind: 'put', key: new Uint8Array(1), value: new Uint8Array(bytes) })
  const ordered = (request: number, bytes = 1): OutgoingRequest => ({
    message: writeOf(request, [{ ...put(bytes), ifVersion: 0 }]),
    stream: ORDERED_STREAM
  })
  const read = (request: number): OutgoingRequest => ({
    message: { kind: 'read', request, cluster: 7, partition: 0, keys: [] },
    stream: request
  })
  const transaction = (request: number, bytes = 1): OutgoingRequest => ({
    message: { ...writeOf(request, []), kind: 'transaction', startedAt: 1, steps: [put(bytes)] },
    stream: request
  })

  /** The stream and the request numbers of each message. */
  function messagesOf(requests: readonly OutgoingRequest[], isBusy = false): [number, number[]][] {
    const messages: [number, number[]][] = []
    bundleRequests(requests, PACKED_REQUESTS, isBusy, (message, stream) => {
      messages.push([stream, requestsIn(message).map(({ request }) => request)])
    })
    return messages
  }

  test('small requests of all kinds share a message', () => {
    expect(messagesOf([read(1), ordered(2), transaction(3), ordered(4)])).toEqual([[ORDERED_STREAM, [1, 2, 3, 4]]])
  })

  test('a large request and a renewal keep their streams', () => {
    const renewal = { ...transaction(3), stream: RENEWAL_STREAM }
    expect(messagesOf([read(1), transaction(2, 10_000), renewal, read(4)])).toEqual([
      [ORDERED_STREAM, [1]],
      [2, [2]],
      [RENEWAL_STREAM, [3]],
      [ORDERED_STREAM, [4]]
    ])
  })

  test('only the requests that need an order wait behind a load', () => {
    const load = Symbol('load')
    const parts = [1, 2, 3].map(request => ({ ...ordered(request, 50_000), load }))
    const later = [read(4), transaction(5), ordered(6)]
    const bypass = [expect.toSatisfy(stream => stream !== ORDERED_STREAM), [4, 5]]
    expect(messagesOf([...parts, ...later])).toEqual([[ORDERED_STREAM, [1, 2, 3]], bypass, [ORDERED_STREAM, [6]]])
    expect(messagesOf(later, true)).toEqual([bypass, [ORDERED_STREAM, [6]]])
  })
})

describe('a batch over all partitions', () => {
  const keys = Array.from({ length: 100 }, (_, index) => `key ${index}`)
  const operations = keys.map(key => ({ type: 'put', key, value: 'v' }) as const)

  /** Responds to the requests with one message from each node. */
  function respondToAll(fixture: Fixture, requests: readonly Sent[], answer: (partition: number) => object): void {
    for (const node of new Set(requests.map(({ to }) => to))) {
      fixture.transport.deliver(
        packResponses(
          requests
            .filter(({ to }) => to === node)
            .map(sent => ({
              request: sent.message.request,
              cluster: fixture.cluster.number,
              ...answer(write(sent).partition)
            }))
        )
      )
    }
  }
  const refusal = (code: string, more: object = {}): object => ({
    kind: 'error',
    code,
    message: code,
    definite: true,
    epoch: 1,
    ...more
  })

  /** Starts the batch, and returns its writes once they have a base. */
  async function started(fixture: Fixture): Promise<Sent[]> {
    const baseless = await fixture.take()
    fixture.transport.messages = 0
    respondToAll(fixture, baseless, () => refusal('BASE_REQUIRED', { seq: 1 }))
    return fixture.take()
  }

  test('sends one message per node, and retries only the partition that moved, with the same operation ID', async () => {
    const fixture = await Fixture.open()
    const batch = watch(fixture.client.batchEntries(operations, { atomic: false }))
    const writes = await started(fixture)
    expect([writes.length, fixture.transport.messages]).toEqual([PARTITIONS, 3])
    respondToAll(fixture, writes, partition =>
      partition === 2 ? refusal('NOT_LEADER', { definite: false }) : { kind: 'written', seq: 10 + partition }
    )
    const again = await fixture.one('write')
    expect(write(again).id).toEqual(writes.map(write).find(({ partition }) => partition === 2)!.id)
    expect(batch.state).toBe('pending')
    fixture.answer(again, { kind: 'written', seq: 12 })
    await fixture.turn()
    expect(batch.value).toEqual(keys.map(key => 10 + fixture.cluster.partitionOf(key)))
  })

  test('starts none of its waiting writes after it is aborted', async () => {
    const fixture = await Fixture.open(undefined, { operationsInFlightMax: 2 })
    const abort = new AbortController()
    const batch = watch(fixture.client.batch(operations, { signal: abort.signal, atomic: false }))
    expect(await fixture.take()).toHaveLength(2)
    abort.abort()
    expect(await fixture.take()).toEqual([])
    expect(batch.error).toMatchObject({ code: 'STORE_ABORTED', definite: true })
    fixture.client.checkInvariants()
  })
})
