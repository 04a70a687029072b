/** Frames wait to be indexed together, but none is lost, changed or reordered. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { FrameBacklog } from '../../../../../../store/server/storage/database/frame-backlog.ts'
import type { AppliedEntries } from '../../../../../../store/server/storage/wal/logged-entries.ts'

const noops = (count: number): AppliedEntries => Array.from({ length: count }, () => ({ kind: 'noop' }))

test('frames are indexed once, in order and as they were added, and only a bounded amount waits', async () => {
  const step = fc.record({
    bytes: fc.oneof(fc.integer({ min: 1, max: 2000 }), fc.integer({ min: 1, max: 100_000 })),
    entries: fc.nat(300),
    drains: fc.nat(9).map(number => number === 0)
  })
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40, size: 'max' }), steps => {
      const indexed: unknown[] = []
      const backlog = new FrameBacklog((frame, { offset }, applied) => {
        indexed.push([offset, frame.length, frame.equals(Buffer.alloc(frame.length, offset)), applied[0]?.length])
      })
      for (const [offset, { bytes, entries, drains }] of steps.entries()) {
        const [frame, applied] = [Buffer.alloc(bytes, offset), [noops(entries)]]
        backlog.add(frame, { segment: 1, offset }, applied)
        // The journal reuses both.
        frame.fill(255)
        applied.length = 0
        const waiting = steps.slice(indexed.length, offset + 1)
        expect(waiting.reduce((sum, frame) => sum + frame.bytes, 0)).toBeLessThanOrEqual(64 * 1024)
        expect(waiting.reduce((sum, frame) => sum + frame.entries, 0)).toBeLessThanOrEqual(512)
        if (drains) backlog.drain()
      }
      backlog.drain()
      expect(indexed).toEqual(steps.map(({ bytes, entries }, offset) => [offset, bytes, true, entries]))
    })
  )
})

test('a small frame waits', () => {
  let indexed = 0
  new FrameBacklog(() => indexed++).add(Buffer.alloc(100), { segment: 1, offset: 0 }, [])
  expect(indexed).toBe(0)
})
