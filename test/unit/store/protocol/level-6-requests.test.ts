/** The short forms of gets, puts and transactions lose nothing, and are validated as strictly as the long forms. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { type ClientRequest, WIRE_LIMITS } from '../../../../store/protocol/client-messages.ts'
import { LEVEL_6_REQUESTS } from '../../../../store/protocol/level-6-requests.ts'
import { BUNDLE_REQUESTS_MAX } from '../../../../store/protocol/records/wire-limits.ts'
import { requestsIn } from '../client/fixture.ts'

const encodeRequest = (message: ClientRequest): unknown => LEVEL_6_REQUESTS.encode([{ message, stream: 0 }], Infinity)
const decodeRequest = (message: unknown): ClientRequest => requestsIn(message)[0]!

const [key, value] = [Uint8Array.of(1), Uint8Array.of(2)]
const head = { request: 11, cluster: 12 }
const get = { kind: 'read', ...head, partition: 13, keys: [key] } as const
const change = { kind: 'put', key, value } as const
const put = {
  kind: 'write',
  ...head,
  partition: 13,
  id: { client: 'c', number: 14, base: -1 },
  operations: [change]
} as const
const relay = { around: ['a:1'], waitMs: 5 }

test.each<[ClientRequest, boolean]>([
  [get, true],
  [{ ...get, keys: [] }, false],
  [{ ...get, keys: [key, value] }, false],
  [{ ...get, after: 0 }, false],
  [{ ...get, keysOnly: true }, false],
  [{ ...get, expects: 0 }, false],
  [{ ...get, relay }, false],
  [put, true],
  [{ ...put, operations: [change, change] }, false],
  [{ ...put, operations: [{ kind: 'del', key }] }, false],
  [{ ...put, operations: [{ ...change, ifVersion: 0 }] }, false],
  [{ ...put, operations: [{ ...change, ttlMs: 1 }] }, false],
  [{ ...put, relay }, false]
])('request %# arrives unchanged', (request, isShort) => {
  expect(Array.isArray(encodeRequest(request))).toBe(isShort)
  expect(decodeRequest(encodeRequest(request))).toEqual(request)
})

test('rejects a short form that is truncated or has a value of the wrong type', async () => {
  const junk = fc.oneof(fc.boolean(), fc.constant(null), fc.constant(0.5), fc.array(fc.nat()), fc.object())
  await fc.assert(
    fc.property(fc.constantFrom<ClientRequest>(get, put), fc.nat(), junk, (request, where, other) => {
      const list = encodeRequest(request) as unknown[]
      for (const changed of [list.slice(0, where % list.length), list.with(where % list.length, other)]) {
        expect(() => decodeRequest(changed)).toThrow(
          expect.objectContaining({ code: 'STORE_INVALID_MESSAGE' }) as Error
        )
      }
    })
  )
})

const transaction = {
  kind: 'transaction',
  ...head,
  partition: 13,
  id: put.id,
  startedAt: 15,
  steps: [
    { ...change, ifVersion: Number.MAX_SAFE_INTEGER, ttlMs: 2 ** 32, keepTtl: true },
    { kind: 'del', key, session: 16 },
    { kind: 'check', key, ifVersion: 0, since: 0 },
    { kind: 'checkRange', key, to: value, since: 17 },
    { kind: 'checkRange', key, to: null, since: 2 ** 31 }
  ]
} as const

test.each<[ClientRequest, boolean]>([
  [transaction, true],
  [{ ...transaction, rank: 0 }, true],
  [{ ...transaction, steps: [] }, true],
  [{ ...transaction, relay }, false]
])('transaction %# arrives unchanged', (request, isShort) => {
  expect(Array.isArray(encodeRequest(request))).toBe(isShort)
  expect(decodeRequest(encodeRequest(request))).toEqual(request)
})

test('rejects a short transaction that is malformed or exceeds a limit', () => {
  const encode = (fields: object): unknown[] => encodeRequest({ ...transaction, ...fields }) as unknown[]
  const list = encode({})
  const bytes = list[4] as Uint8Array
  for (const message of [
    ...Array.from(bytes, (_, length) => list.with(4, bytes.subarray(0, length))),
    ...list.map((_, index) => list.with(index, 0.5)),
    list.with(4, Uint8Array.of(...bytes, 0)),
    encode({ steps: Array.from({ length: WIRE_LIMITS.transactionStepsMax + 1 }, () => change) }),
    encode({ steps: [{ ...change, key: new Uint8Array(WIRE_LIMITS.keyBytesMax + 1) }] }),
    encode({ steps: [{ ...change, ttlMs: 0 }] }),
    encode({ steps: [{ ...change, ifVersion: 2 ** 53 }] }),
    encode({ steps: [{ kind: 'check', key }] }),
    encode({ steps: [], id: { ...put.id, base: 0 } })
  ])
    expect(() => decodeRequest(message)).toThrow(expect.objectContaining({ code: 'STORE_INVALID_MESSAGE' }) as Error)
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
  ['too many writes', new Array(5 * (BUNDLE_REQUESTS_MAX + 1)).fill(0), new Uint8Array(0)]
])('rejects a bundle with %s', (_, numbers, bytes) => {
  expect(() => requestsIn([5, 7, 'c', numbers, bytes])).toThrow(
    expect.objectContaining({ code: 'STORE_INVALID_MESSAGE' })
  )
})
