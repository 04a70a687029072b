/** Frames wait to be indexed together, but none is lost, changed or reordered. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { BACKLOG_BYTES_MAX, FrameBacklog } from '../../../../../../store/server/storage/database/frame-backlog.ts'

test('frames are indexed once, in order and as they were added, and only a bounded amount waits', async () => {
  const step = fc.record({
    bytes: fc.oneof(fc.integer({ min: 1, max: 2000 }), fc.integer({ min: 1, max: 400_000 })),
    drains: fc.nat(9).map(number => number === 0)
  })
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40, size: 'max' }), steps => {
      const indexed: unknown[] = []
      const backlog = new FrameBacklog((frame, { offset }) => {
        indexed.push([offset, frame.length, frame.equals(Buffer.alloc(frame.length, offset))])
      })
      for (const [offset, { bytes, drains }] of steps.entries()) {
        const frame = Buffer.alloc(bytes, offset)
        backlog.add(frame, { segment: 1, offset })
        // The journal reuses it.
        frame.fill(255)
        const waiting = steps.slice(indexed.length, offset + 1)
        expect(waiting.reduce((sum, frame) => sum + frame.bytes, 0)).toBeLessThanOrEqual(BACKLOG_BYTES_MAX)
        if (drains) backlog.drain()
      }
      backlog.drain()
      expect(indexed).toEqual(steps.map(({ bytes }, offset) => [offset, bytes, true]))
    })
  )
})

test('a small frame waits', () => {
  let indexed = 0
  new FrameBacklog(() => indexed++).add(Buffer.alloc(100), { segment: 1, offset: 0 })
  expect(indexed).toBe(0)
})
