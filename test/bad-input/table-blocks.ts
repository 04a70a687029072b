/**
 * Finds the blocks of a LevelDB table by their checksums, without its index, so that a test can damage a chosen block.
 */

const CRC_TABLE = Uint32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte
  for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? 0x82f63b78 ^ (crc >>> 1) : crc >>> 1
  return crc
})

/** LevelDB stores a CRC-32C rotated and offset. */
const masked = (crc: number): number => (((crc >>> 15) | (crc << 17)) + 0xa282ead8) >>> 0

/** Returns the offset of each block's compression type: the byte that is followed by the checksum of the block. */
export function blockTypeOffsets(table: Buffer): number[] {
  const offsets: number[] = []
  let crc = ~0
  for (let offset = 0; offset + 5 <= table.length; offset++) {
    crc = CRC_TABLE[(crc ^ table[offset]!) & 0xff]! ^ (crc >>> 8)
    if (masked(~crc >>> 0) !== table.readUInt32LE(offset + 1)) continue
    offsets.push(offset)
    offset += 4
    crc = ~0
  }
  return offsets
}

/** Returns a copy of a table in which the blocks at these offsets cannot be decoded. */
export function withGarbledBlocks(table: Buffer, offsets = blockTypeOffsets(table)): Buffer {
  const garbled = Buffer.from(table)
  for (const offset of offsets) garbled[offset] = 0x55
  return garbled
}
