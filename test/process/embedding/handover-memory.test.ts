/** Moves a partition that is larger than the processes' memory allowance, while a client writes to it. */
import { expect, test } from 'vitest'
import { LOG_BYTES } from '../../../store/server/storage/base/batch-chain.ts'
import { handoverBench } from '../../bench/store/handover.ts'
import { LINUX } from '../../platform.ts'

/** LevelDB fills one write buffer while it flushes the other. */
const WRITE_BUFFERS_MIB = (2 * LOG_BYTES) / 2 ** 20
/** Garbage from a few snapshot chunks, LevelDB's cache, and newly compiled code. */
const OTHER_MIB_MAX = 56
/** What a process may allocate for a handover. */
const GREW_MIB_MAX = WRITE_BUFFERS_MIB + OTHER_MIB_MAX
/** A process that keeps half of the partition in memory fails the test. */
const MEBIBYTES = 2 * GREW_MIB_MAX

test.runIf(LINUX)("the memory used by a handover does not depend on the partition's size", async () => {
  const [row] = await handoverBench(MEBIBYTES)
  expect(row!.sourceGrewMiB).toBeLessThan(GREW_MIB_MAX)
  expect(row!.targetGrewMiB).toBeLessThan(GREW_MIB_MAX)
  expect(row).toMatchObject({ restarted: 0 })
  expect(row!.written).toBeGreaterThan(0)
})
