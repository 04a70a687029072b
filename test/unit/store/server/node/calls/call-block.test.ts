/** The encoding of two-phase calls and responses in blocks, and the validation of received blocks. */
import { expect, test } from 'vitest'
import type { StoreId } from '../../../../../../membership/model/index.ts'
import { decodeMessage, encodeMessage } from '../../../../../../membership/transport/index.ts'
import {
  CALL_BLOCK_BYTES,
  type CallBlockItem,
  CallBlockWriter,
  decodeCallBlock
} from '../../../../../../store/server/node/calls/call-block.ts'
import {
  type TransactionStep,
  type TwoPhaseMessage,
  WIRE_LIMITS
} from '../../../../../../store/protocol/client-messages.ts'
import { SESSION_MAX } from '../../../../../../store/protocol/records/ephemeral-records.ts'
import type { ReplicaResponse } from '../../../../../../store/server/replication/protocol/effects.ts'

const { MAX_SAFE_INTEGER } = Number
const [key, value, empty] = [Uint8Array.of(1, 2), new Uint8Array(100).fill(3), new Uint8Array(0)]
const INVALID = expect.objectContaining({ code: 'STORE_INVALID_MESSAGE' }) as Error

const call = (message: TwoPhaseMessage): CallBlockItem => ({ kind: 'call', number: 1, call: { partition: 2, message } })
const response = (response: ReplicaResponse): CallBlockItem => ({ kind: 'response', number: 2 ** 52, response })
const prepare = (...steps: TransactionStep[]): TwoPhaseMessage & { kind: 'prepare' } => ({
  kind: 'prepare',
  attempt: '0/1.2.3.0/4',
  home: 65535,
  age: MAX_SAFE_INTEGER,
  steps
})
const abort = call({ kind: 'abort', attempt: 'a' })

const ITEMS: readonly CallBlockItem[] = [
  call(prepare({ kind: 'put', key, value }, { kind: 'put', key: empty, value: empty, ifVersion: 0 })),
  call(prepare({ kind: 'put', key, value, ifVersion: 5, ttlMs: WIRE_LIMITS.ttlMsMax, keepTtl: true })),
  call(prepare({ kind: 'put', key, value, ifVersion: 0, session: SESSION_MAX }, { kind: 'del', key, session: 1 })),
  call({ ...prepare({ kind: 'del', key }, { kind: 'del', key, ifVersion: 6 }), alone: true }),
  call({
    ...prepare({ kind: 'check', key, ifVersion: 7 }, { kind: 'check', key, ifVersion: 0, since: 0 }),
    yields: true
  }),
  call(prepare(...[null, empty, key].map(to => ({ kind: 'checkRange', key, to, since: 8 }) as const))),
  call({ kind: 'finish', attempt: '', seq: 0 }),
  call({ kind: 'finish', attempt: 'a', seq: 2 ** 46, operation: 'clïent €/9' }),
  call({ kind: 'resolve', attempt: 'a', participant: 3, seq: 4 }),
  {
    kind: 'call',
    number: 3,
    call: { partition: 0, message: { kind: 'abort', attempt: 'a' }, relay: { to: 's' as StoreId, waitMs: 2250 } }
  },
  response({ kind: 'done', seq: 9 }),
  response({ kind: 'done', seq: 9, inexact: true }),
  response({ kind: 'resolved', seq: 9, aborted: false, forced: true }),
  response({
    kind: 'error',
    code: 'CONDITION_FAILED',
    message: 'm',
    definite: true,
    epoch: 1,
    failed: { operation: 1, version: 2 },
    hints: [{ storeId: 's' as StoreId, address: 'a:1' }]
  })
]

function built(items: readonly CallBlockItem[], level: number): unknown {
  const writer = new CallBlockWriter(level)
  for (const item of items) {
    if (item.kind === 'call') writer.addCall(item.number, item.call)
    else if (item.kind === 'response') writer.addResponse(item.number, item.response)
  }
  return decodeMessage(encodeMessage(writer.build(7)))
}

const received = (items: readonly CallBlockItem[]) => built(items, 6) as { cluster: number; items: Uint8Array }

test('at level 7 a block is one byte array with the same items', () => {
  const bytes = built(ITEMS, 7) as Uint8Array
  expect(decodeCallBlock(bytes)).toStrictEqual({ cluster: 7, items: ITEMS })
  for (const length of [0, 7, 9]) expect(() => decodeCallBlock(bytes.subarray(0, length))).toThrow(INVALID)
})

test('from level 7, consecutive calls of one attempt state its names once', () => {
  const finish = (attempt: string, operation?: string): CallBlockItem =>
    call(operation === undefined ? { kind: 'finish', attempt, seq: 1 } : { kind: 'finish', attempt, seq: 1, operation })
  const calls = [finish('one', 'first'), finish('one', 'second'), finish('one'), finish('two'), abort, ITEMS[0]!]
  for (const first of calls)
    for (const second of calls)
      for (const level of [6, 7]) {
        const items = [first, response({ kind: 'done', seq: 9 }), second, second, first]
        expect(decodeCallBlock(built(items, level) as Uint8Array).items).toStrictEqual(items)
      }
  const countIn = (bytes: Uint8Array): number =>
    Buffer.from(bytes)
      .toString('latin1')
      .match(/one|first/g)!.length
  const repeated = Array(3).fill(calls[0])
  expect([countIn(built(repeated, 7) as Uint8Array), countIn(received(repeated).items)]).toEqual([2, 6])
})

test('every kind of call, step and response arrives unchanged', () => {
  expect(decodeCallBlock(received(ITEMS))).toStrictEqual({ cluster: 7, items: ITEMS })
})

test('an item that is cut off anywhere is refused', () => {
  for (const item of ITEMS) {
    const { cluster, items } = received([item])
    for (let length = 1; length < items.length; length++)
      expect(() => decodeCallBlock({ cluster, items: items.subarray(0, length) })).toThrow(INVALID)
  }
})

test('a block with a changed byte is decoded or refused, and causes no other error', () => {
  const { cluster, items } = received(ITEMS)
  const codes = new Set<unknown>()
  for (let at = 0; at < items.length; at++) {
    try {
      decodeCallBlock({ cluster, items: items.map((byte, index) => (index === at ? byte ^ 0xff : byte)) })
    } catch (error) {
      codes.add((error as { code?: unknown }).code)
    }
  }
  expect([...codes]).toEqual(['STORE_INVALID_MESSAGE'])
})

test.each<[string, TwoPhaseMessage]>([
  ['a long attempt', { kind: 'abort', attempt: 'a'.repeat(129) }],
  ['a long key', prepare({ kind: 'del', key: new Uint8Array(WIRE_LIMITS.keyBytesMax + 1) })],
  ['a TTL of 0', prepare({ kind: 'put', key, value, ttlMs: 0 })],
  ['a session of 0', prepare({ kind: 'put', key, value, session: 0 })],
  ['a session above the limit', prepare({ kind: 'del', key, session: SESSION_MAX + 1 })],
  ['a check without a version', prepare({ kind: 'check', key } as TransactionStep)],
  ['a check with a TTL', prepare({ kind: 'check', key, ifVersion: 1, ttlMs: 1 } as TransactionStep)],
  ['an unsafe age', { ...prepare({ kind: 'del', key }), age: 2 ** 53 }],
  ['a long operation', { kind: 'finish', attempt: 'a', seq: 1, operation: 'o'.repeat(WIRE_LIMITS.textMax + 1) }],
  ['an unsafe index to resolve', { kind: 'resolve', attempt: 'a', participant: 1, seq: 2 ** 53 }],
  ['an unsafe log index', { kind: 'finish', attempt: 'a', seq: 2 ** 53 }]
])('a call with %s is invalid, and the next call is not', (_, message) => {
  expect(decodeCallBlock(received([call(message), abort])).items).toMatchObject([{ kind: 'invalid', number: 1 }, abort])
})

test.each<[string, () => Record<string, unknown>]>([
  ['no items', () => ({ cluster: 7, items: 'text' })],
  ['no cluster', () => ({ ...received([abort]), cluster: -1 })],
  ['an unknown kind of item', () => ({ cluster: 7, items: new Uint8Array(13).fill(7, 0, 1) })],
  ['a first call without an attempt', () => ({ cluster: 7, items: new Uint8Array(11).fill(130, 0, 1) })],
  ['a response to a read', () => received([response({ kind: 'written', seq: 1 })])],
  ['an unsafe vote', () => received([response({ kind: 'done', seq: 2 ** 53 })])],
  [
    'too many steps',
    () => received([call(prepare(...Array(WIRE_LIMITS.transactionStepsMax + 1).fill({ kind: 'del', key })))])
  ],
  [
    'an item after a large one',
    () => received([call(prepare({ kind: 'put', key, value: new Uint8Array(CALL_BLOCK_BYTES) })), abort])
  ]
])('a block with %s is refused', (_, block) => {
  expect(() => decodeCallBlock(block())).toThrow(INVALID)
})
