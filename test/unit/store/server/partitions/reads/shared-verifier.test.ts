/** The shared verifier, over rounds whose results the test supplies. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { VerificationListener } from '../../../../../../store/server/partitions/reads/leader-verifier.ts'
import { SharedVerifier } from '../../../../../../store/server/partitions/reads/shared-verifier.ts'
import { ManualClock } from '../../../client/fixture.ts'

function setUp() {
  const clock = new ManualClock()
  const rounds: { partitions: number[]; report: VerificationListener }[] = []
  const verifier = new SharedVerifier(clock, {
    verify: (partitions, report) => void rounds.push({ partitions: [...partitions], report })
  })
  /** Returns the reports so far, as "confirmed/failed". */
  const verify = (...partitions: number[]): string[] => {
    const reports: string[] = []
    verifier.verify(partitions, (confirmed, failed) => reports.push(`${confirmed.join()}/${failed.join()}`))
    return reports
  }
  return { clock, rounds, verifier, verify }
}

test('requests that arrive during a round share the next, and each gets one report when it is complete', () => {
  const { clock, rounds, verify } = setUp()
  const [first, second, third] = [verify(0, 1), verify(1), verify(1, 2)]
  rounds[0]!.report([1], [])
  rounds[0]!.report([], [0])
  expect([first, second, third]).toEqual([['1/0'], [], []])
  expect(rounds.map(({ partitions }) => partitions.join())).toEqual(['0,1', '1,2'])
  rounds[1]!.report([1], [])
  expect([second, third]).toEqual([['1/'], []])
  rounds[1]!.report([2], [])
  expect([third, rounds.length, clock.timers]).toEqual([['1,2/'], 2, 0])
})

test('a partition without a result delays other results and the next round by 50 ms', async () => {
  const { clock, rounds, verify } = setUp()
  const [first] = [verify(0, 1), verify(2)]
  rounds[0]!.report([0], [])
  await clock.advance(50)
  expect([first, rounds.length]).toEqual([['0/'], 2])
  // The end of the probes is reported, so that the client does not take the node for dead.
  rounds[0]!.report([], [])
  verify(3)
  rounds[0]!.report([], [1])
  expect([first, rounds.length]).toEqual([['0/', '/', '/1'], 2])
})

test('starts no round after it has stopped', () => {
  const { clock, rounds, verifier, verify } = setUp()
  verify(0, 1)
  verify(2)
  rounds[0]!.report([0], [])
  verifier.stop()
  expect([rounds.length, clock.timers]).toEqual([1, 0])
})

test('each partition of a request gets one result, from the first round that began after the request', async () => {
  const step = fc.oneof(
    fc.record({ request: fc.subarray([0, 1, 2, 3], { minLength: 1 }) }),
    fc.record({ round: fc.nat(), isConfirmed: fc.boolean() }),
    fc.record({ waitMs: fc.nat(60) })
  )
  const property = fc.property(fc.array(step, { minLength: 10, maxLength: 30 }), async steps => {
    const { clock, rounds, verifier } = setUp()
    const outcomes = new Map<string, boolean>()
    const requests: { partitions: number[]; round: number; results: [number, boolean][] }[] = []
    const settle = (round: number, isConfirmed: boolean): void => {
      const partition = rounds[round]?.partitions.pop()
      if (partition === undefined) return
      outcomes.set(`${round} ${partition}`, isConfirmed)
      rounds[round]!.report(isConfirmed ? [partition] : [], isConfirmed ? [] : [partition])
    }
    for (const next of steps) {
      if ('waitMs' in next) await clock.advance(next.waitMs)
      else if ('round' in next) settle(next.round % Math.max(1, rounds.length), next.isConfirmed)
      else {
        const results: [number, boolean][] = []
        requests.push({ partitions: next.request, round: rounds.length, results })
        verifier.verify(next.request, (confirmed, failed) => {
          for (const partition of [...confirmed, ...failed]) results.push([partition, confirmed.includes(partition)])
        })
      }
    }
    for (const [round, { partitions }] of rounds.entries()) while (partitions.length > 0) settle(round, round % 2 === 0)
    for (const { partitions, round, results } of requests)
      expect(results.sort()).toEqual(partitions.map(partition => [partition, outcomes.get(`${round} ${partition}`)]))
    expect(clock.timers).toBe(0)
  })
  await fc.assert(property, { seed: 1 })
})
