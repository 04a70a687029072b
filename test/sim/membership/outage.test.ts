/**
 * Rule M14: after an outage of the whole network, only the members that died are removed. See `outage-scenario.ts`.
 *
 * Without the rule, 2 or 3 of 5 members are removed after nearly every outage longer than four seconds. Mutations
 * caught: silence is reported without majority contact; verdicts outlive the outage; a subject gets no grace period
 * when the transport keeps old connections.
 */
import { describe, expect, test } from 'vitest'
import { phiAccrual } from '../../../membership/detection/phi-accrual.ts'
import { windowedPing } from '../../../membership/detection/windowed-ping.ts'
import { seedsToRun } from '../../effort.ts'
import { extendedCases, extendedTest, ifExtended } from '../../extended.ts'
import { type Outage, runOutage } from './outage-scenario.ts'

/** The allowance for alerts and votes, on top of the detection time and the grace period. */
const MARGIN_MS = 12_000
/** The maximum time between the first and the last link recovering. */
const SPREAD_MS = 3000

/**
 * The time from the end of an outage until the dead are reported. If old connections are kept, contact returns with
 * TCP's next retransmission, whose delay doubles from 200 ms. The survivors then wait until the silence has doubled.
 */
function reportedAfterMs({ durationMs, renewsConnections = true }: Outage): number {
  const lastsMs = durationMs + SPREAD_MS
  const silenceMs = renewsConnections ? lastsMs : 200 * (2 ** Math.ceil(Math.log2(lastsMs / 200 + 1)) - 1)
  return 2 * silenceMs - lastsMs
}

/** Expects that exactly the dead members were removed. */
async function expectOnlyDeadRemoved(outage: Outage): Promise<void> {
  const hasDeaths = (outage.deaths ?? 0) > 0
  const boundMs = reportedAfterMs(outage) + MARGIN_MS
  const watchMs = Math.max(30_000 + 2 * outage.durationMs, hasDeaths ? boundMs : 0)
  const outcome = await runOutage({ spreadMs: SPREAD_MS, watchMs, ...outage })
  const { removedAlive, deadLeft, removedAfterMs, cluster } = outcome
  const what = `seed ${outage.seed}, ${outage.size} members, ${outage.durationMs} ms`
  expect(removedAlive, what).toEqual([])
  expect(deadLeft, what).toEqual([])
  if (hasDeaths) expect(removedAfterMs, what).toBeLessThan(boundMs)
  for (const { removals } of cluster.live) expect(removals, what).toBe(0)
  cluster.finish()
}

for (const [name, detector] of [
  ['phiAccrual', phiAccrual()],
  ['windowedPing', windowedPing]
] as const) {
  describe(name, () => {
    for (const durationMs of [1000, 13_000, ...extendedCases(4000, 60_000, 2500, 7000)]) {
      test(`an outage of ${durationMs / 1000} s removes only the dead from clusters of 3, 4, 5 and 8`, async () => {
        const shapes = [3, 4, 5, 8].flatMap(size => [0, 1].map(deaths => ({ size, deaths })))
        for (const [index, shape] of shapes.entries()) {
          for (const seed of seedsToRun(1, index + 1))
            await expectOnlyDeadRemoved({ seed, ...shape, durationMs, detector })
        }
      })
    }

    test('an outage removes no live member when the transport waits for TCP to retransmit', async () => {
      for (const seed of seedsToRun(ifExtended(12, 3), 3)) {
        const deaths = seed % 3 === 0 ? 1 : 0
        await expectOnlyDeadRemoved({
          seed,
          size: 3 + (seed % 4),
          durationMs: 2000 + (seed % 15) * 1500,
          detector,
          renewsConnections: false,
          deaths
        })
      }
    })

    test('repeated outages, one-way recovery and some loss remove no live member', async () => {
      for (const seed of seedsToRun(ifExtended(6, 2))) {
        const renewsConnections = seed % 2 === 0
        await expectOnlyDeadRemoved({
          seed,
          size: 3 + (seed % 3),
          durationMs: 4500,
          detector,
          times: 4,
          renewsConnections
        })
        await expectOnlyDeadRemoved({
          seed,
          size: 3 + (seed % 3),
          durationMs: 5000,
          detector,
          oneWay: true,
          renewsConnections
        })
        await expectOnlyDeadRemoved({
          seed,
          size: 5,
          durationMs: 6000,
          detector,
          lossProbability: 0.01,
          renewsConnections
        })
      }
    })

    test('a partition without a majority removes no member, however long it lasts', async () => {
      for (const [seed, [size, parts]] of [
        [4, 2],
        [9, 3],
        [6, 2],
        [10, 2]
      ].entries()) {
        await expectOnlyDeadRemoved({ seed, size: size!, parts: parts!, durationMs: 20_000, detector })
      }
    })

    test('a minority that dies in the outage is removed as a whole', async () => {
      for (const [size, deaths] of [
        [5, 2],
        [7, 3],
        [10, 4]
      ] as const)
        await expectOnlyDeadRemoved({ seed: size, size, durationMs: 8000, detector, deaths })
    })

    test('an outage removes no live member from a cluster with agents', async () => {
      for (const seed of seedsToRun(ifExtended(4, 1)))
        await expectOnlyDeadRemoved({ seed, size: 8, voters: 3, durationMs: 3000 + (seed % 5) * 2500, detector })
    })
  })
}

test('members that joined a second before the outage stay', async () => {
  for (const seed of seedsToRun(ifExtended(6, 2)))
    await expectOnlyDeadRemoved({ seed, size: 3, joiners: 2, durationMs: 1000 + (seed % 7) * 1500 })
})

test('with gossip: 3 of 30 members crash, or 28 split into two halves', async () => {
  await expectOnlyDeadRemoved({ seed: 1, size: 30, durationMs: 6000, deaths: 3 })
  await expectOnlyDeadRemoved({ seed: 2, size: 28, parts: 2, durationMs: 12_000, watchMs: 20_000 })
})

extendedTest('with gossip: 10 of 100 members crash', async () => {
  await expectOnlyDeadRemoved({ seed: 1, size: 100, durationMs: 5000, deaths: 10, watchMs: 25_000 })
})
