/** The rate limit of backups and restores against its promise, with many workers and pages of any size. */
import { describe, expect, test } from 'vitest'
import { delay } from '../../../../membership/environment/index.ts'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { inParallel, RateLimit } from '../../../../store/backup/work.ts'
import { WIRE_LIMITS } from '../../../../store/protocol/records/wire-limits.ts'
import { Simulation } from '../../../../store/testing/world/simulation.ts'
import { seedsToRun } from '../../../effort.ts'
import { logUniform, type Sent, worstExcess } from '../../rate-model.ts'

const WORKERS = 12

describe.each(['a backup', 'a restore'])('%s', kind => {
  test.each(seedsToRun(20))('seed %i: exceeds its rate by at most 1.1 s and a page, and uses it', async seed => {
    const random = new SeededRandom(seed)
    const simulation = new Simulation({ seed })
    const { clock } = simulation
    const rate = logUniform(random, 1e5, 1e8)
    const bytes = seed % 3 === 0 ? WIRE_LIMITS.valueBytesMax : logUniform(random, 1e4, WIRE_LIMITS.valueBytesMax)
    const pages = Array.from({ length: 60 }, () => bytes)
    const limit = new RateLimit(clock, rate)
    const sent: Sent[] = []
    const request = async (): Promise<void> => {
      await delay(clock, logUniform(random, 1, 20))
      sent.push({ atMs: clock.now(), bytes })
    }
    const work = inParallel(pages, WORKERS, new AbortController().signal, (_, signal) =>
      kind === 'a backup' ? limit.read(request, () => bytes, signal) : limit.spend(bytes, signal).then(request)
    )
    await simulation.settle(work, 100_000_000)
    expect(worstExcess(sent, rate)).toBeLessThanOrEqual(1.1 * rate + bytes)
    expect(sent.at(-1)!.atMs - sent[0]!.atMs).toBeLessThan((1000 * pages.length * bytes) / rate + 200)
  })
})
