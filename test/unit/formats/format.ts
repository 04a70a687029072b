/** The type of a hand-written format's sample, and the values that samples share. */
import type { StoreId } from '../../../membership/model/index.ts'
import { decodeMessage, encodeMessage } from '../../../membership/transport/index.ts'
import { runOf } from '../store/server/log/blocks.ts'

/** A sample of a hand-written format. Once it is released, it never changes: add another instead. */
export interface Sample {
  /** Encodes the sample with the product's code. */
  readonly encode: () => Uint8Array | Promise<Uint8Array>
  /** Decodes recorded bytes with the product's code. Absent for hashes and keys, which are only ever computed. */
  readonly decode?: (bytes: Buffer) => unknown
  /** The expected result of `decode`. */
  readonly value?: unknown
}

export const sample = <Value>(
  value: Value,
  encode: (value: Value) => Uint8Array | Promise<Uint8Array>,
  decode: (bytes: Buffer) => unknown
): Sample => ({ value, encode: () => encode(value), decode })

/** A sample that the transport carries as a message. */
export const message = <Value>(
  value: Value,
  encode: (value: Value) => unknown,
  decode: (received: never) => unknown
): Sample =>
  sample(
    value,
    value => encodeMessage(encode(value)),
    bytes => decode(decodeMessage(bytes) as never)
  )

/** Values that every release must compute in the same way, or whose field names are sent as they are. */
export const computed = (compute: () => unknown): Sample => ({ encode: async () => encodeMessage(await compute()) })

// Every field has a different value, so that swapping two fields changes the bytes.
export const key = Uint8Array.of(0xaa)
export const value = Uint8Array.of(0xbb)
export const id = { client: 'c', number: 14, base: 15 }
export const ballot = { epoch: 21, attempt: 22, store: 's' as StoreId }
export const put = { kind: 'put', key, value } as const
export const del = { kind: 'del', key } as const

const term = { generation: 23, ballot, commit: 26, settled: 27 }
/** The runs of a block. The second has a summary, which lacks the outcome. */
export const RUNS = [
  runOf({ ...term, partition: 13, dataId: 2, first: 30, bodies: [{ kind: 'write', id, operations: [put, del] }] }),
  runOf({
    ...term,
    partition: 31,
    dataId: 3,
    first: 200,
    bodies: [{ kind: 'write', id, operations: [{ ...put, expires: 32 }], outcome: new Uint8Array(513), time: 33 }]
  })
]
