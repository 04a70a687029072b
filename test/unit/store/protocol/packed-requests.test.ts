/** A bundle loses nothing, and its hand-written decoder accepts only what the schema accepts. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { StoreError } from '../../../../store/base/errors.ts'
import type { Bundle } from '../../../../store/protocol/bundles.ts'
import { decodeRequest } from '../../../../store/protocol/client-codec.ts'
import { type ClientRequest, WIRE_LIMITS } from '../../../../store/protocol/client-messages.ts'
import { isBundle, PACKED_REQUESTS, unpackBundle } from '../../../../store/protocol/packed-requests.ts'
import { SESSION_MAX } from '../../../../store/protocol/records/ephemeral-records.ts'
import { BUNDLE_REQUESTS_MAX } from '../../../../store/protocol/records/wire-limits.ts'

const [key, value] = [Uint8Array.of(1), Uint8Array.of(2)]
const head = { request: 11, cluster: 12, partition: 13 }
const id = { client: 'c', number: 14, base: -1 }
const put = { kind: 'put', key, value } as const
const check = { kind: 'check', key, ifVersion: 0 } as const
const range = { kind: 'checkRange', key, to: value, since: 17 } as const
const read = { kind: 'read', ...head, keys: [key] } as const
const write = { kind: 'write', ...head, id, operations: [put] } as const
const transaction = { kind: 'transaction', ...head, id, startedAt: 15, steps: [put] } as const
const reserve = { kind: 'reserve', ...head, age: 2 ** 52, holdMs: 16, steps: [check] } as const
const run = { kind: 'run', ...head, id, command: 'é', tag: Buffer.from(key), input: Buffer.from(value) } as const
const relay = { around: ['a:1'], waitMs: 5 }

const REQUESTS: ClientRequest[] = [
  read,
  { ...read, keys: [], after: 0 },
  { ...read, keys: [key, value], keysOnly: true },
  write,
  { ...write, operations: [] },
  {
    ...write,
    id: { ...id, base: 2 ** 40 },
    operations: [
      { ...put, ifVersion: 0 },
      { ...put, ifVersion: Number.MAX_SAFE_INTEGER, ttlMs: 2 ** 32, keepTtl: true },
      { kind: 'del', key },
      { kind: 'del', key, ifVersion: 3 }
    ]
  },
  transaction,
  {
    ...transaction,
    rank: 0,
    steps: [{ ...put, session: 16 }, { kind: 'del', key, session: 16 }, { ...check, since: 0 }, range]
  },
  { kind: 'validate', ...head, steps: [check, { ...range, to: null }] },
  reserve,
  { ...reserve, isReadLock: true },
  run,
  { ...run, deadlineMs: 0, resent: true }
]

function encode(...requests: object[]): unknown[] {
  const outgoing = requests.map(message => ({ message: message as ClientRequest, stream: 0 }))
  const bytes = outgoing.reduce((sum, request) => sum + PACKED_REQUESTS.bytesInBundle(request), 0)
  return PACKED_REQUESTS.encode(outgoing, bytes) as unknown[]
}

const kindsOf = ({ requests }: Bundle): string[] => requests.map(({ kind }) => kind)
const INVALID = expect.objectContaining({ code: 'STORE_INVALID_MESSAGE' }) as Error

test('requests of all kinds and with all options arrive unchanged', () => {
  expect(unpackBundle(encode(...REQUESTS))).toEqual({ requests: REQUESTS, isLoad: false })
})

test.each<ClientRequest>([
  { ...write, relay },
  { ...transaction, relay },
  { ...write, id: { ...id, base: 0 }, operations: [], restore: 3 }
])('a write with an option of the whole bundle is a bundle of one: %#', message => {
  expect(PACKED_REQUESTS.bytesInBundle({ message, stream: 0 })).toBe(Infinity)
  expect(unpackBundle(encode(message)).requests).toEqual([message])
})

test.each([{ lengthsOnly: true }, { bytesMax: 0 }, { expects: 0 }])('a read with %o has field names', option => {
  const message = encode({ ...read, ...option })
  expect([isBundle(message), decodeRequest(message)]).toEqual([false, { ...read, ...option }])
})

const longKey = new Uint8Array(WIRE_LIMITS.keyBytesMax + 1)
const withStep = (step: object): object => ({ ...transaction, steps: [step] })
const largePut = { ...put, value: new Uint8Array(WIRE_LIMITS.valueBytesMax) }

test.each<[string, object]>([
  ['a long key in a read', { ...read, keys: [longKey] }],
  ['a long key in a write', { ...write, operations: [{ ...put, key: longKey }] }],
  ['a long bound', withStep({ ...range, to: new Uint8Array(WIRE_LIMITS.keyBytesMax + 2) })],
  ['a large value', withStep({ ...put, value: new Uint8Array(WIRE_LIMITS.valueBytesMax + 1) })],
  ['a TTL of 0', withStep({ ...put, ttlMs: 0 })],
  ['a long TTL', withStep({ ...put, ttlMs: WIRE_LIMITS.ttlMsMax + 1 })],
  ['a large session', withStep({ ...put, session: SESSION_MAX + 1 })],
  ['an unsafe version', withStep({ ...put, ifVersion: 2 ** 53 })],
  ['a check without a version', withStep({ kind: 'check', key })],
  ['a deletion with a TTL', withStep({ kind: 'del', key, ttlMs: 1 })],
  ['a check in a write', { ...write, operations: [check] }],
  ['a session in a write', { ...write, operations: [{ ...put, session: 1 }] }],
  ['an empty write', { ...write, id: { ...id, base: 0 }, operations: [] }],
  ['an empty transaction', { ...transaction, id: { ...id, base: 0 }, steps: [] }],
  ['too many steps', { ...transaction, steps: new Array(WIRE_LIMITS.transactionStepsMax + 1).fill(put) }],
  ['too many bytes', { ...transaction, steps: [largePut, largePut] }],
  ['a late start', { ...transaction, startedAt: 2 ** 43 }],
  ['a high rank', { ...transaction, rank: 1024 }],
  ['a write in a validation', { kind: 'validate', ...head, steps: [put] }],
  ['a long reservation', { ...reserve, holdMs: WIRE_LIMITS.reservationMsMax + 1 }],
  ['a long command', { ...run, command: 'c'.repeat(WIRE_LIMITS.commandNameMax + 1) }],
  ['no client', { ...write, id: { ...id, client: '' } }]
])('%s fails only its own request', (_, request) => {
  const bundle = unpackBundle(encode(read, request, read))
  expect(kindsOf(bundle)).toEqual(['read', 'invalid', 'read'])
  expect(bundle.requests[1]).toMatchObject({ request: head.request, error: INVALID })
})

test('limits the requests and the keys of a bundle before it decodes them', () => {
  expect(() => unpackBundle(encode(...new Array<object>(BUNDLE_REQUESTS_MAX + 1).fill(read)))).toThrow(INVALID)
  const wide = { ...read, keys: new Array(WIRE_LIMITS.keysPerReadMax).fill(key) }
  expect(kindsOf(unpackBundle(encode(wide, read)))).toEqual(['read', 'invalid'])
})

test('rejects a bundle that is truncated or empty, or has a field of the wrong type', () => {
  const bundle = encode({ ...write, relay })
  const bytes = bundle[3] as Uint8Array
  for (const message of [
    ...Array.from(bytes, (_, length) => bundle.with(3, bytes.subarray(0, length))),
    ...[1, 2, 3, 4].map(index => bundle.with(index, 0.5))
  ])
    expect(() => unpackBundle(message)).toThrow(INVALID)
})

test('the schema accepts every request that is decoded from damaged bytes', async () => {
  const bundle = encode(...REQUESTS)
  const damage = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { minLength: 1, maxLength: 8 })
  await fc.assert(
    fc.property(damage, changes => {
      const bytes = Uint8Array.from(bundle[3] as Uint8Array)
      for (const [place, byte] of changes) bytes[place % bytes.length] = byte
      let requests: Bundle['requests']
      try {
        requests = unpackBundle(bundle.with(3, bytes)).requests
      } catch (error) {
        return void expect(error).toBeInstanceOf(StoreError)
      }
      for (const request of requests) if (request.kind !== 'invalid') expect(decodeRequest(request)).toBe(request)
    }),
    { numRuns: 1000 }
  )
})
