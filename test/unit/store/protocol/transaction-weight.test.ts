/** The weight of a transaction does not fall with the number of partitions. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { splitTransaction, weightOf } from '../../../../store/protocol/transaction-parts.ts'

test('a transaction weighs as many parts as it has in a cluster of at least 1,024 partitions', async () => {
  const key = fc.oneof(
    fc.nat().map(String),
    fc.nat().map(number => `{${number % 5}}${number}`)
  )
  await fc.assert(
    fc.property(fc.array(key, { maxLength: 300, size: 'max' }), fc.nat(16), (keys, bits) => {
      const steps = keys.map(key => ({ kind: 'del' as const, key: Buffer.from(key) }))
      const partitions = 2 ** bits
      expect(weightOf(splitTransaction(steps, partitions))).toBe(
        splitTransaction(steps, Math.max(1024, partitions)).length
      )
    }),
    { seed: 1 }
  )
})
