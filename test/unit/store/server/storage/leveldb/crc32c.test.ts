import { createHash } from 'node:crypto'
import { expect, test } from 'vitest'
import { crc32c, nextBit } from '../../../../../../store/server/storage/leveldb/crc32c.ts'

const viewOf = (bytes: Buffer): DataView => new DataView(bytes.buffer, bytes.byteOffset, bytes.length)

test('has the standard check value', () => {
  expect(crc32c(viewOf(Buffer.from('123456789')), 0, 9) >>> 0).toBe(0xe306_9283)
})

test('agrees with a bitwise CRC at every alignment and length', () => {
  const bytes = createHash('shake128', { outputLength: 100 }).digest()
  for (let start = 0; start < 17; start++) {
    for (let end = start, crc = -1; end < bytes.length; end++) {
      expect(crc32c(viewOf(bytes), start, end)).toBe(~crc)
      crc ^= bytes[end]!
      for (let bit = 0; bit < 8; bit++) crc = nextBit(crc)
    }
  }
})
