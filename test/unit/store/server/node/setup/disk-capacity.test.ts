/** The size of a file system whose preferred transfer size may differ from its block size. */
import { mkdtemp, rm, statfs } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test } from 'vitest'
import { type BlockCounts, capacityMeter } from '../../../../../../store/server/node/setup/disk-capacity.ts'
import { LINUX } from '../../../../../platform.ts'

const KIB = 2 ** 10
const MIB = 2 ** 20
/** `df` fails for this path, so a measurement that succeeds has not used it. */
const MISSING = join(tmpdir(), 'coterie-missing', 'directory')

test.each([
  ['frsize, if Node.js returns it', { bsize: MIB, frsize: 4 * KIB }, 4 * KIB],
  ['a large frsize too', { bsize: MIB, frsize: MIB }, MIB],
  ['a small bsize otherwise', { bsize: 64 * KIB }, 64 * KIB],
  ['bsize if frsize is 0', { bsize: 4 * KIB, frsize: 0 }, 4 * KIB]
])('the block size is %s', async (_, sizes, blockBytes) => {
  const measure = capacityMeter(MISSING, async () => ({ ...sizes, blocks: 1000, bavail: 300 }))
  expect(await measure()).toEqual({ totalBytes: 1000 * blockBytes, freeBytes: 300 * blockBytes })
})

test('a file system without blocks has no size', async () => {
  const measure = capacityMeter(MISSING, async () => ({ bsize: MIB, blocks: 0, bavail: 0 }))
  expect(await measure()).toEqual({ totalBytes: 0, freeBytes: 0 })
})

describe.runIf(LINUX)('with a large bsize and no frsize', () => {
  /** Returns a directory, and the counts that its file system would have with this block size. */
  async function disk(blockBytes: number): Promise<{ path: string; blocks: number }> {
    const path = await mkdtemp(join(tmpdir(), 'coterie capacity '))
    onTestFinished(() => rm(path, { recursive: true, force: true }))
    const { blocks, bsize, frsize = bsize }: BlockCounts = await statfs(path)
    return { path, blocks: Math.floor((blocks * frsize) / blockBytes) }
  }

  test.each([
    ['virtiofs', MIB, 4 * KIB],
    ['ZFS', 128 * KIB, 128 * KIB],
    ['NFS', MIB, MIB]
  ])('df finds the block size of %s, and runs once', async (_, bsize, blockBytes) => {
    const { path, blocks } = await disk(blockBytes)
    let bavail = 7
    const measure = capacityMeter(path, async () => ({ bsize, blocks, bavail }))
    expect(await measure()).toEqual({ totalBytes: blocks * blockBytes, freeBytes: 7 * blockBytes })
    await rm(path, { recursive: true })
    bavail = 3
    expect(await measure()).toEqual({ totalBytes: blocks * blockBytes, freeBytes: 3 * blockBytes })
  })

  test('df runs again if bsize changes, as with a new record size of ZFS', async () => {
    const { path, blocks } = await disk(MIB)
    let counts: BlockCounts = { bsize: MIB, blocks, bavail: 1 }
    const measure = capacityMeter(path, async () => counts)
    const before = await measure()
    counts = { bsize: MIB / 8, blocks: 8 * blocks, bavail: 8 }
    expect(await measure()).toEqual(before)
  })

  test('the size is unknown if df fails', async () => {
    const measure = capacityMeter(MISSING, async () => ({ bsize: MIB, blocks: 1000, bavail: 300 }))
    await expect(measure()).rejects.toThrow(/block size of .* is unknown, because df failed/)
  })
})
