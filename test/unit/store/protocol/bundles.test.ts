/**
 * A batch reaches each node as one message, and each of its writes still succeeds, fails and is retried independently.
 */
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { decodeMessage, encodeMessage } from '../../../../membership/transport/framing/message-codec.ts'
import { UNFRAGMENTED_BYTES_MAX } from '../../../../membership/transport/framing/fragments.ts'
import { BundledRemote } from '../../../../store/server/node/handlers/bundled-remote.ts'
import {
  unpackResponses,
  bundleRequests,
  LOAD_BYTES_MAX,
  packResponses,
  unpackWrites
} from '../../../../store/protocol/bundles.ts'
import type { WriteRequest } from '../../../../store/protocol/client-codec.ts'
import type { ClientRequest, Operation } from '../../../../store/protocol/client-messages.ts'
import { BUNDLE_WRITES_MAX } from '../../../../store/protocol/records/wire-limits.ts'
import { Fixture, PARTITIONS, requestsIn, type Sent, watch, write } from '../client/fixture.ts'

const writeOf = (request: number, operations: readonly Operation[]): ClientRequest & { kind: 'write' } => ({
  kind: 'write',
  request,
  cluster: 7,
  partition: request % 65_536,
  id: { client: 'c', number: request + 1, base: request - 1 },
  operations
})

function encoded(requests: readonly ClientRequest[], load?: symbol): Uint8Array[] {
  const messages: Uint8Array[] = []
  bundleRequests(
    requests.map(message => ({ message, stream: 0, load })),
    message => {
      messages.push(Uint8Array.from(encodeMessage(message)))
    }
  )
  return messages
}

/** Makes Buffers and Uint8Arrays comparable. */
const plain = (value: unknown): unknown => decodeMessage(Buffer.from(encodeMessage(value)))

describe('the encoding', () => {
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
    expect((received[0] as WriteRequest).operations[0]!.key.buffer.byteLength).toBe(40_001)
  })

  test.each<[string, unknown, unknown]>([
    ['no numbers', null, new Uint8Array(0)],
    ['no bytes', [], 'text'],
    ['truncated numbers', [1, 0, 1, 0, 2, 1, -1, 0], new Uint8Array(1)],
    ['a key beyond the end', [1, 0, 1, 0, 1, 2, -1, 0], new Uint8Array(8).subarray(0, 1)],
    ['a value beyond the end', [1, 0, 1, 0, 1, 1, 1, 0], new Uint8Array(8).subarray(0, 1)],
    ['a negative request number', [-1, 0, 1, 0, 1, 1, -1, 0], new Uint8Array(1)],
    ['a negative length', [1, 0, 1, 0, 1, 1, -2, 0], new Uint8Array(1)],
    ['bytes that are left over', [1, 0, 1, 0, 1, 1, -1, 0], new Uint8Array(2)],
    ['too many writes', new Array(5 * (BUNDLE_WRITES_MAX + 1)).fill(0), new Uint8Array(0)]
  ])('rejects %s', (_, numbers, bytes) => {
    expect(() => unpackWrites([5, 7, 'c', numbers, bytes])).toThrow(
      expect.objectContaining({ code: 'STORE_INVALID_MESSAGE' })
    )
  })
})

test('a node bundles the responses that are ready, and does not wait for the others', async () => {
  const sent: unknown[] = []
  const remote = new BundledRemote({
    address: undefined,
    connectionId: 1,
    queuedBytes: () => 0,
    reply: message => {
      sent.push(unpackResponses(message))
    }
  })
  remote.reply('a')
  remote.reply('b')
  await Promise.resolve()
  remote.reply('c')
  await Promise.resolve()
  expect(sent).toEqual([['a', 'b'], ['c']])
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
