/**
 * Prefetching of segments: only after enough slow reads, one segment at a time, and not again while it is likely to be
 * cached.
 */
import { expect, test } from 'vitest'
import { Prefetcher } from '../../../../../../store/server/storage/reads/prefetcher.ts'
import type { SegmentStore } from '../../../../../../store/server/storage/segments/segment-store.ts'

const MIB = 2 ** 20

function prefetching(
  sizes: Map<number, number>,
  liveBytes = 0
): {
  missed: (now: number, segment: number, count: number) => Promise<void>
  reads: string[]
} {
  const reads: string[] = []
  const read = (segment: number, offset: number): Promise<number> =>
    Promise.resolve(reads.push(`${segment}@${offset / MIB}`))
  const prefetcher = new Prefetcher({ read } as unknown as SegmentStore, {
    sizeOf: segment => sizes.get(segment),
    liveBytes: () => liveBytes
  })
  const missed = async (now: number, segment: number, count: number): Promise<void> => {
    await Promise.all(
      Array.from({ length: count }, async () => {
        await prefetcher.missed(now, segment)
      })
    )
  }
  return { missed, reads }
}

test('prefetches a segment after one slow read per 128 KiB, and again only much later', async () => {
  const { missed, reads } = prefetching(new Map([[1, 16 * MIB]]))
  await missed(0, 1, 127)
  expect(reads).toEqual([])
  await missed(0, 1, 1)
  await missed(1000, 1, 1000)
  expect(reads).toEqual(['1@0', '1@8'])
  await missed(3_600_000, 1, 128)
  expect(reads).toHaveLength(4)
})

test('a segment that does not stay cached needs four times as many slow reads each time', async () => {
  const { missed, reads } = prefetching(new Map([[1, 8 * MIB]]))
  for (const [earlier, needed] of [64, 256, 1024, 4096].entries()) {
    await missed(60_000 * earlier, 1, needed - 1)
    expect(reads).toHaveLength(earlier)
    await missed(60_000 * earlier, 1, 1)
    expect(reads).toHaveLength(earlier + 1)
  }
})

test('prefetches one segment at a time, and skips small and collected segments', async () => {
  const { missed, reads } = prefetching(
    new Map([
      [1, 16 * MIB],
      [2, 16 * MIB],
      [3, 1000]
    ])
  )
  await Promise.all([1, 2, 3, 4].map(segment => missed(0, segment, 128)))
  expect(reads).toEqual(['1@0', '1@8', '2@0', '2@8'])
})

test.each([
  [2048, 1],
  [2049, 0]
])('with %i MiB of live data, prefetches %i segments', async (liveMib, prefetches) => {
  const { missed, reads } = prefetching(new Map([[1, 8 * MIB]]), liveMib * MIB)
  await missed(0, 1, 10_000)
  expect(reads).toHaveLength(prefetches)
})
