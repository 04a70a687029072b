/** Key ranges: their order, prefixes, and the prefix that all keys of a range share. */
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import {
  commonPrefix,
  compareKeys,
  isWithin,
  type KeyRange,
  keyText,
  prefixEnd
} from '../../../../../store/protocol/records/key-range.ts'

const shortKey = fc
  .string({ unit: fc.constantFrom('a', 'b', '\0', '\xff'), maxLength: 2 })
  .map(text => Uint8Array.from(Buffer.from(text, 'latin1')))

test('compareKeys orders short and long keys like Buffer.compare', async () => {
  await fc.assert(
    fc.property(fc.constantFrom(0, 47, 100), shortKey, shortKey, (shared, left, right) => {
      const [a, b] = [left, right].map(key => Buffer.concat([Buffer.alloc(shared), key])) as [Buffer, Buffer]
      expect(Math.sign(compareKeys(a, b))).toBe(Buffer.compare(a, b))
    })
  )
})

describe('ranges', () => {
  const prefixRange = (prefix: Uint8Array): KeyRange => ({ from: prefix, to: prefixEnd(prefix) })

  test('the range of a prefix has exactly the keys that start with it', async () => {
    await fc.assert(
      fc.property(shortKey, shortKey, (prefix, key) => {
        expect(isWithin(key, prefixRange(prefix))).toBe(keyText(key).startsWith(keyText(prefix)))
      }),
      { numRuns: 1000 }
    )
    expect(prefixEnd(Uint8Array.of(0xff, 0xff))).toBeNull()
  })

  test('every key of a range starts with its common prefix, and a prefix is the common prefix of its range', async () => {
    await fc.assert(
      fc.property(shortKey, fc.option(shortKey), shortKey, (from, to, key) => {
        fc.pre(isWithin(key, { from, to }))
        expect(keyText(key).startsWith(keyText(commonPrefix({ from, to })))).toBe(true)
      }),
      { numRuns: 1000 }
    )
    await fc.assert(
      fc.property(shortKey, prefix => {
        fc.pre(prefix.length > 0 && prefix.at(-1) !== 0xff)
        expect(keyText(commonPrefix(prefixRange(prefix)))).toBe(keyText(prefix))
      })
    )
  })
})
