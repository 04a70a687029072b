/** The coarse timers of Windows do not look like load, and do not hide it. move-pace.test.ts has their effect on moves. */
import { expect, onTestFinished, test, vi } from 'vitest'
import { DelayMeter } from '../../../../store/server/liveness/fitness/delay-meter.ts'
import { createTestWorld } from '../../../../store/testing/index.ts'
import { coarsenTimers, WINDOWS_TICK_MS } from '../../coarse-timers.ts'

test.each([10, WINDOWS_TICK_MS, 18])('a node with ticks of %d ms is not late until it is starved', async tickMs => {
  const world = createTestWorld(1)
  await world.run(async () => {
    coarsenTimers(world.environment('a'), tickMs)
    const [node] = await world.startCluster(['a', 'b', 'c'], { partitions: 8 })
    await world.sleep(20_000)
    const samples = vi.spyOn(DelayMeter.prototype, 'add')
    onTestFinished(() => samples.mockRestore())
    const { lateMs } = node!.membership.counters
    await world.sleep(120_000)
    expect(Math.max(...samples.mock.calls.map(([{ loopMs }]) => loopMs))).toBeCloseTo(0)
    expect(node!.membership.counters.lateMs).toBe(lateMs)
    expect(node!.status().partitions.leading).toBeGreaterThan(0)

    for (let round = 0; round < 600 && node!.status().slow === undefined; round++) {
      world.pause('a')
      await world.sleep(80)
      world.resume('a')
      await world.sleep(20)
    }
    expect(node!.status().slow).toMatchObject({ state: 'slow', cause: 'cpu' })
  })
})
