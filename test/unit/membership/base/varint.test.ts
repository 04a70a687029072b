import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { ByteReader, VARINT_BYTES_MAX, writeVarint } from '../../../../membership/base/varint.ts'

const readerOf = (...bytes: number[]): ByteReader => new ByteReader(Uint8Array.from(bytes))

test('a varint has its lowest bits first', () => {
  const bytes: number[] = []
  expect(writeVarint(bytes, 0, 624_485)).toBe(3)
  expect(bytes).toEqual([0xe5, 0x8e, 0x26])
})

test('every safe integer is read as it was written', async () => {
  await fc.assert(
    fc.property(fc.maxSafeNat(), value => {
      const bytes = new Uint8Array(VARINT_BYTES_MAX)
      const end = writeVarint(bytes, 0, value)
      const reader = new ByteReader(bytes)
      expect([reader.varint(), reader.position]).toEqual([value, end])
    }),
    { examples: [[0], [127], [128], [2 ** 31], [Number.MAX_SAFE_INTEGER]] }
  )
})

test('a varint may be padded up to the limit of its length', () => {
  const padded = (length: number): ByteReader => readerOf(0x81, ...Array<number>(length - 2).fill(0x80), 0)
  expect(padded(8).varint()).toBe(1)
  expect(() => padded(9).varint()).toThrow('more than 8 bytes')
  expect(padded(9).varint(Infinity)).toBe(1)
})

test('reading beyond the end fails', () => {
  expect(() => readerOf().byte()).toThrow(RangeError)
  expect(() => readerOf(0x80).varint(Infinity)).toThrow(RangeError)
  expect(() => readerOf(1, 2).bytes(3)).toThrow(RangeError)
  expect(readerOf(1, 2).bytes(2)).toEqual(Uint8Array.of(1, 2))
})
