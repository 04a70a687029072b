/** Cursors: marks, the three formats, and the bound on their length. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import {
  decodeCursor,
  encodeCursor,
  type TruncatedPlace,
  WatchProgress,
  type WatchScope
} from '../../../../../store/client/watch/cursor.ts'

const scope: WatchScope = { clusterId: 'cluster', prefix: Buffer.from('p'), partitions: [0, 1, 2, 3] }

test('a mark keeps the positions that it was made at', async () => {
  const step = fc.record({ index: fc.nat(3), position: fc.maxSafeNat(), skip: fc.nat(3) })
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 900, size: 'max' }), steps => {
      const positions = new Float64Array(4)
      const skips = new Map<number, number>()
      const progress = new WatchProgress(scope, { positions: new Float64Array(4), skips: new Map() })
      const marks: [() => string, string][] = []
      for (const { index, position, skip } of steps) {
        progress.advance(index, position, skip)
        positions[index] = position
        if (skip > 0) skips.set(index, skip)
        else skips.delete(index)
        marks.push([progress.mark(), encodeCursor(scope, { positions, skips })])
      }
      for (const [mark, expected] of marks) expect(mark()).toBe(expected)
    }),
    { numRuns: 20 }
  )
})

test('decodes a cursor to the place that was encoded', async () => {
  const list = fc.array(fc.maxSafeNat(), { minLength: 4, maxLength: 4 })
  const skips = fc.uniqueArray(fc.tuple(fc.nat(3), fc.integer({ min: 1, max: 10_000 })), {
    selector: ([index]) => index
  })
  await fc.assert(
    fc.property(list, skips, (list, skips) => {
      const place = { positions: Float64Array.from(list), skips: new Map(skips) }
      expect(decodeCursor(encodeCursor(scope, place), scope)).toEqual(place)
    })
  )
})

test('decodes format 1, and rejects it for other watches', () => {
  // Written by the first release, which stored one varint per position.
  const cursor = 'AQdjbHVzdGVyAXAEAAECAQECrAIE'
  expect(decodeCursor(cursor, scope)).toEqual({
    positions: Float64Array.from([1, 2, 300, 4]),
    skips: new Map([[2, 1]])
  })
  const refused = expect.objectContaining({ code: 'STORE_INVALID_OPTIONS' }) as Error
  for (const change of [{ clusterId: 'another' }, { prefix: Buffer.from('q') }, { partitions: [0, 1] }]) {
    expect(() => decodeCursor(cursor, { ...scope, ...change })).toThrow(refused)
  }
  for (const other of [cursor.slice(0, -4), `${cursor}AAAA`])
    expect(() => decodeCursor(other, scope), other).toThrow(refused)
})

test('compresses similar positions', () => {
  const partitions = Array.from({ length: 1024 }, (_, index) => index)
  const wide = { ...scope, clusterId: 'd1b976d4b5375f649a861fe40cc8f6d8', partitions }
  const place = (position: (index: number) => number): string =>
    encodeCursor(wide, { positions: Float64Array.from(partitions, position), skips: new Map() })
  expect(place(() => 1).length).toBeLessThan(100)
  expect(place(index => (index % 50 === 0 ? 3 : 1)).length).toBeLessThan(300)
})

test('rejects a malformed cursor, and that of another watch', () => {
  const cursor = encodeCursor(scope, { positions: Float64Array.from([1, 2, 300, 4]), skips: new Map([[2, 1]]) })
  const refused = expect.objectContaining({ code: 'STORE_INVALID_OPTIONS' }) as Error
  const others = ['', 'a', '!', 'x'.repeat(100), cursor.slice(0, -2), cursor + 'AA', cursor.slice(4)]
  for (const other of others) expect(() => decodeCursor(other, scope), other).toThrow(refused)
  for (const change of [
    { clusterId: 'another' },
    { prefix: Buffer.from('q') },
    { partitions: [0, 1] },
    { partitions: [1, 2, 3, 4] }
  ]) {
    expect(() => decodeCursor(cursor, { ...scope, ...change })).toThrow(refused)
  }
})

test('decodes format 2 as the previous release wrote it', () => {
  expect(decodeCursor('AmNPziktLkktYixgYWBkYmRkYmDUZmZgYGQAAA', scope)).toEqual({
    positions: Float64Array.from([1, 2, 300, 4]),
    skips: new Map([[2, 1]])
  })
})

/** A watch of all partitions, with a prefix of maximum length and positions that do not compress. */
function worstCase(count: number) {
  const random = new SeededRandom(count)
  const partitions = Array.from({ length: count }, (_, index) => index)
  const wide = { ...scope, prefix: Uint8Array.from({ length: 4096 }, () => random.below(256)), partitions }
  const positions = Float64Array.from(partitions, () => random.below(2 ** 20) * 2 ** 32 + random.below(2 ** 32))
  const place = { positions, skips: new Map([[0, 99_999]]) }
  return { wide, place, cursor: encodeCursor(wide, place) }
}

test.each([
  [1, 4096],
  [1024, 4096],
  [2048, 4096],
  [4096, 7600],
  [8192, 15_100]
])('a cursor of %i partitions has at most %i characters, and resumes exactly', (count, lengthMax) => {
  const { wide, place, cursor } = worstCase(count)
  expect(cursor.length).toBeLessThanOrEqual(lengthMax)
  const complete = decodeCursor(cursor, wide) as TruncatedPlace
  expect(complete(place.positions.map((position, index) => position + ((index * 89) % 2048)))).toEqual(place)
})

test('a truncated cursor is too old if a partition has advanced beyond its bits, and is rejected elsewhere', () => {
  const { wide, place, cursor } = worstCase(2048)
  const complete = decodeCursor(cursor, wide) as TruncatedPlace
  expect(() => complete(place.positions.with(7, place.positions[7]! + 2048))).toThrow(
    expect.objectContaining({ code: 'WATCH_TOO_OLD' }) as Error
  )
  const rejected = expect.objectContaining({ code: 'STORE_INVALID_OPTIONS' }) as Error
  expect(() => decodeCursor(cursor, { ...wide, clusterId: 'another' })).toThrow(rejected)
  for (const other of [cursor.slice(0, 400), `${cursor}AAAA`]) expect(() => decodeCursor(other, wide)).toThrow(rejected)
})
