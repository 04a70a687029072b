/** Guards what light work writes on real nodes, with short runs of the benchmark `aging`. */
import { describe, expect, test } from 'vitest'
import { agingBench, type CostRow, type GrowthRow } from '../../bench/aging/aging.ts'
import { LINUX } from '../../platform.ts'

const BYTES_PER_OPERATION_MAX = 20_000

describe.runIf(LINUX)('an aging cluster', () => {
  test.for(['expiring-key', 'delete', 'renewal', 'job'] as const)(
    'writes at most 20 KB per %s beside 15 MB of other data',
    async part => {
      const rows = (await agingBench({ parts: [part], durationMs: 21_000 })) as CostRow[]
      expect(rows.map(({ pace }) => pace)).toEqual(part === 'renewal' ? ['trickle'] : ['trickle', 'bursts'])
      for (const { writtenBytesPerOperation, syncsPerSecond } of rows) {
        expect(syncsPerSecond).toBeGreaterThan(0)
        expect(writtenBytesPerOperation).toBeLessThanOrEqual(BYTES_PER_OPERATION_MAX)
      }
    }
  )

  test('does not sync while it is idle', async () => {
    const [row] = (await agingBench({ parts: ['idle'], megabytes: 0, durationMs: 3000 })) as CostRow[]
    expect(row).toMatchObject({ operations: 0, syncsPerSecond: 0, manifestKbPerDay: 0 })
  })

  test('keeps no descriptor of its short-lived clients', async () => {
    const rows = (await agingBench({ parts: ['growth'], megabytes: 1, durationMs: 12_000 })) as GrowthRow[]
    const [first, last] = [rows[0]!, rows.at(-1)!]
    expect(last.diskMb).toBeGreaterThan(0)
    expect(last.heapBytes).toBeGreaterThan(0)
    expect(last.descriptors - first.descriptors).toBeLessThan(10)
  })
})
