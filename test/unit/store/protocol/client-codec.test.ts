/** The short forms of responses lose nothing, and are validated. */
import { expect, test } from 'vitest'
import { decodeResponse, encodeShortResponse } from '../../../../store/protocol/client-codec.ts'
import type { NodeResponse } from '../../../../store/protocol/client-messages.ts'

const value = Uint8Array.of(2)
const head = { request: 11, cluster: 12, seq: 15 }
const committed = { kind: 'committed', ...head, partitions: [1, 2], seqs: [3, 4] } as const

const encode = ({ request, cluster, ...body }: NodeResponse): unknown => encodeShortResponse(body, request, cluster)

const SHORT: NodeResponse[] = [
  { kind: 'written', ...head },
  { kind: 'values', ...head, values: [value], versions: [9] },
  { kind: 'values', ...head, values: [value], versions: [9], ttlsMs: [5] },
  { kind: 'values', ...head, values: [null], versions: [0] },
  committed,
  { ...committed, inexact: true },
  { kind: 'done', ...head },
  { kind: 'ran', ...head, outcome: value }
]
const NAMED: NodeResponse[] = [
  { kind: 'values', ...head, values: [null, value], versions: [0, 9] },
  { kind: 'values', ...head, values: [value], versions: [9], lengths: [7] },
  { kind: 'done', ...head, inexact: true },
  { kind: 'error', ...head, code: 'NOT_LEADER', message: '', definite: true, epoch: 1 }
]

test.each([...SHORT, ...NAMED])('response %# arrives unchanged', response => {
  expect(Array.isArray(encode(response))).toBe(SHORT.includes(response))
  expect(decodeResponse(encode(response))).toEqual(response)
})

test('rejects a short form with a value of the wrong type, or with lists that differ in length', () => {
  const lists = SHORT.map(response => encode(response) as unknown[])
  const changed = lists.flatMap(list => list.map((_, index) => list.with(index, 0.5)))
  for (const message of [...changed, encode({ ...committed, seqs: [3] })])
    expect(() => decodeResponse(message)).toThrow(expect.objectContaining({ code: 'STORE_INVALID_MESSAGE' }) as Error)
})
