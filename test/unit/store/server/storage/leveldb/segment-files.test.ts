/** The zeros that are written ahead of the write-ahead log, on a real file system. */
import fs, { mkdtempSync, readFileSync, rmSync, statSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from 'vitest'
import { SegmentFiles } from '../../../../../../store/server/storage/leveldb/segment-files.ts'
import { appendTo, segmentName, VALUE_SEGMENTS } from '../../../../../../store/server/storage/segments/segment-store.ts'

let directory: string
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'coterie-segments-'))
})
afterEach(() => {
  rmSync(directory, { recursive: true })
})

const pathOf = (segment: number): string => join(directory, segmentName(segment))

test('most small synced writes overwrite zeros, and closing removes the rest of them', async () => {
  const appender = await new SegmentFiles(directory).append(1, 0)
  const frames = Array.from({ length: 40 }, (_, index) => Buffer.alloc(1000, index + 1))
  const sizes = new Set<number>()
  for (const [index, frame] of frames.entries()) {
    await appendTo(appender, 1000 * index, frame, true)
    sizes.add(statSync(pathOf(1)).size)
  }
  expect([...sizes]).toEqual([1000, 3000, 7000, 15_000, 31_000, 63_000])
  expect(readFileSync(pathOf(1)).equals(Buffer.concat(frames, 63_000))).toBe(true)
  await appender.close()
  expect(readFileSync(pathOf(1)).equals(Buffer.concat(frames))).toBe(true)
})

test.each([
  { name: 'a small synced write', segment: 1, bytes: 100, sync: true, zeros: 256 * 1024 },
  { name: 'an unsynced write', segment: 1, bytes: 100, sync: false, zeros: 0 },
  { name: 'a large write', segment: 1, bytes: 100_000, sync: true, zeros: 0 },
  { name: 'a write to a value segment', segment: VALUE_SEGMENTS + 1, bytes: 100, sync: true, zeros: 0 }
])('$name is followed by $zeros zeros', async ({ segment, bytes, sync, zeros }) => {
  const size = 1024 * 1024
  const appender = await new SegmentFiles(directory).append(segment, size)
  await appendTo(appender, size, Buffer.alloc(bytes, 1), sync)
  expect(statSync(pathOf(segment)).size).toBe(size + bytes + zeros)
  await appender.close()
})

test('closing waits for a write in flight, and keeps its bytes', async () => {
  const appender = await new SegmentFiles(directory).append(1, 0)
  const frames = [Buffer.alloc(100, 1), Buffer.alloc(8 * 1024 * 1024, 2)] as const
  await appendTo(appender, 0, frames[0], true)
  const events: string[] = []
  await Promise.all([
    appendTo(appender, 100, frames[1], false).then(() => events.push('written')),
    appender.close().then(() => events.push('closed'))
  ])
  expect(events).toEqual(['written', 'closed'])
  expect(readFileSync(pathOf(1)).equals(Buffer.concat(frames))).toBe(true)
})

test('closing waits for a sync in flight, whose descriptor could otherwise be reused', async () => {
  const appender = await new SegmentFiles(directory).append(1, 0)
  const { fdatasync } = fs
  // The sync starts only after another file has been opened, read and closed, which takes longer than a close.
  const spy = vi.spyOn(fs, 'fdatasync').mockImplementation((descriptor, done) => {
    fs.readFile(pathOf(1), () => fdatasync(descriptor, done))
  })
  syncBuiltinESMExports()
  onTestFinished(() => {
    spy.mockRestore()
    syncBuiltinESMExports()
  })
  const events: string[] = []
  await Promise.all([
    appender.sync().then(() => events.push('synced')),
    appender.close().then(() => events.push('closed'))
  ])
  expect(spy).toHaveBeenCalledOnce()
  expect(events).toEqual(['synced', 'closed'])
})
