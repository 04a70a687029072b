/** Simulates a crash in the middle of a write by appending an incomplete frame to the write-ahead log. */
import { appendFile, readdir, readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'

/** Larger than anything a test writes afterwards, so it disappears only if the log is truncated. */
const JUNK = Buffer.alloc(1024 * 1024, 'torn ')

/** The paths of the log's segments that are not empty, oldest first. */
export async function writtenSegments(directory: string): Promise<string[]> {
  const paths = (await readdir(directory))
    .filter(name => name.endsWith('.wal'))
    .sort()
    .map(name => join(directory, name))
  const sizes = await Promise.all(paths.map(async path => (await stat(path)).size))
  return paths.filter((_, index) => sizes[index]! > 0)
}

/** Appends the header of a frame, and junk, to the last segment that was written. Returns its path. */
export async function tearTail(directory: string): Promise<string> {
  const path = (await writtenSegments(directory)).at(-1)!
  await appendFile(path, Buffer.concat([(await readFile(path)).subarray(0, 30), JUNK]))
  return path
}

export const hasTornTail = async (path: string): Promise<boolean> =>
  (await readFile(path)).includes(JUNK.subarray(0, 100))
