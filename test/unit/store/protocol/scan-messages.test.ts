/** The validation of scan requests. */
import { expect, test } from 'vitest'
import { wire } from '../../../../membership/base/index.ts'
import { EVERYTHING } from '../../../../store/protocol/records/key-range.ts'
import { ScanSpec } from '../../../../store/protocol/scan-messages.ts'

const codec = wire.codec(ScanSpec, problem => new Error(problem))
const SCAN = { ...EVERYTHING, reverse: false, returns: 'keys', limit: 1, bytesMax: 100, queueMsMax: 100 } as const
const roundTrip = (partitions: number[]): ScanSpec => codec.decode(codec.encode({ ...SCAN, partitions }))

test('rejects a scan that lists a partition twice', () => {
  expect(roundTrip([0, 3, 7]).partitions).toEqual([0, 3, 7])
  expect(() => roundTrip([3, 3])).toThrow('ascending')
  expect(() => roundTrip([3, 7, 3])).toThrow('ascending')
})
