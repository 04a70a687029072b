/**
 * The phi accrual detector (Hayashibara et al., SRDS 2004, section 4) and its normal distribution.
 * `detector-conformance.test.ts` covers the behaviour common to all detectors.
 *
 * Mutations caught: a failure's silence or an extra probe's interval is sampled; silence has no upper limit; the
 * threshold is 20 % too low; a response does not withdraw the verdict; the minimum deviation, the default pause or the
 * first response's grace period is missing; the series or continued fraction is truncated or has a wrong divisor.
 */
import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import type { Detector } from '../../../../membership/detection/detector.ts'
import { PhiAccrual, phiAccrual, type PhiAccrualOptions } from '../../../../membership/detection/phi-accrual.ts'
import { deviationsOf, surprise } from '../../../../membership/detection/normal-distribution.ts'
import { WindowedPing } from '../../../../membership/detection/windowed-ping.ts'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { LAN, TEST, WAN } from '../../../../membership/model/options.ts'

const HOUR_MS = 3_600_000
/** Membership wakes at least this often while a response is outstanding. */
const TICK_MS = 50

describe('the upper tail of the normal distribution', () => {
  test('agrees with tables', () => {
    // Abramowitz and Stegun, tables 26.1 and 26.2.
    expect(10 ** -surprise(0)).toBeCloseTo(0.5, 12)
    expect(10 ** -surprise(1)).toBeCloseTo(0.158655253931457, 12)
    expect(10 ** -surprise(-1)).toBeCloseTo(1 - 0.158655253931457, 12)
    expect(10 ** -surprise(2)).toBeCloseTo(0.022750131948179, 12)
    expect(surprise(5)).toBeCloseTo(6.54265, 5)
    expect(surprise(10)).toBeCloseTo(23.11805, 5)
    expect(surprise(50)).toBeCloseTo(544.96634, 4)
  })

  test('grows with its argument, and is finite however far out', async () => {
    await fc.assert(
      fc.property(
        fc.double({ min: -1e6, max: 1e6, noNaN: true }),
        fc.double({ min: 0, max: 1e3, noNaN: true }),
        (low, step) => {
          const [before, after] = [surprise(low), surprise(low + step)]
          expect(Number.isFinite(after)).toBe(true)
          expect(after).toBeGreaterThanOrEqual(before * (1 - 1e-12))
        }
      )
    )
  })

  test('deviationsOf is its inverse', async () => {
    await fc.assert(
      fc.property(fc.double({ min: 0.1, max: 300, noNaN: true }), level => {
        expect(surprise(deviationsOf(level))).toBeCloseTo(level, 6)
      })
    )
  })
})

/**
 * Responds to each probe after `latencyMs`, or drops it if that is undefined. Polls every TICK_MS and returns the final
 * time.
 */
function respondToProbes(
  detector: Detector,
  fromMs: number,
  untilMs: number,
  latencyMs: (index: number) => number | undefined
): number {
  const answers: { readonly atMs: number; readonly sequence: number }[] = []
  let index = 0
  for (let now = fromMs; now <= untilMs; now += TICK_MS) {
    answers.sort((a, b) => a.atMs - b.atMs)
    while (answers.length > 0 && answers[0]!.atMs <= now) {
      const { atMs, sequence } = answers.shift()!
      detector.replied(atMs, sequence)
    }
    const sequence = detector.poll(now)
    if (sequence === undefined) continue
    const latency = latencyMs(index++)
    if (latency !== undefined) answers.push({ atMs: now + latency, sequence })
  }
  return untilMs
}

/** The time from `fromMs` until silence produces a verdict. */
function verdictAfterMs(detector: Detector, fromMs: number): number {
  for (let now = fromMs; now < fromMs + 120_000; now += 10) {
    detector.poll(now)
    if (detector.faulty) return now - fromMs
  }
  return Infinity
}

/** The time from a response until silence produces a verdict. */
function patienceMs(detector: Detector, fromMs: number): number {
  for (let now = fromMs; ; now += 10) {
    const sequence = detector.poll(now)
    if (sequence === undefined) continue
    detector.replied(now, sequence)
    return verdictAfterMs(detector, now)
  }
}

function opened(options: PhiAccrualOptions = {}, tuning = LAN): PhiAccrual {
  const detector = new PhiAccrual(0, tuning, options)
  detector.link(0, 'opened')
  return detector
}

describe('phi (section 4)', () => {
  test('never decreases during silence, and eventually exceeds any threshold', async () => {
    const history = fc.array(fc.option(fc.integer({ min: 0, max: 900 }), { nil: undefined }), {
      minLength: 1,
      maxLength: 60
    })
    await fc.assert(
      fc.property(history, fc.array(fc.integer({ min: 0, max: 5000 }), { maxLength: 50 }), (latencies, steps) => {
        const detector = opened({ threshold: 300 })
        let now = respondToProbes(detector, 0, latencies.length * 1000, index => latencies[index])
        let phi = detector.phi(now)
        for (const step of steps) {
          now += step
          detector.poll(now)
          expect(detector.phi(now)).toBeGreaterThanOrEqual(phi * (1 - 1e-12))
          phi = detector.phi(now)
        }
        expect(detector.phi(now + HOUR_MS)).toBeGreaterThan(300)
      })
    )
  })

  test('the subject is faulty when phi reaches the threshold', () => {
    for (const threshold of [1, 4, 8, 16]) {
      const detector = opened({ threshold })
      const last = respondToProbes(detector, 0, 200_000, () => 3)
      let now = last
      while (!detector.faulty) {
        expect(detector.phi(now)).toBeLessThan(threshold)
        now += 10
        detector.poll(now)
      }
      expect(detector.phi(now)).toBeGreaterThanOrEqual(threshold)
      expect(detector.phi(now)).toBeLessThan(threshold + 2)
    }
  })

  test('a response withdraws the verdict', () => {
    const detector = opened()
    respondToProbes(detector, 0, 60_000, () => 3)
    const sequences: number[] = []
    for (let now = 60_010; now < 70_000; now += 10) {
      const sequence = detector.poll(now)
      if (sequence !== undefined) sequences.push(sequence)
    }
    expect(detector.faulty).toBe(true)
    detector.replied(70_000, sequences.at(-1)!)
    expect([detector.faulty, detector.failing]).toEqual([false, false])
  })

  test('a failure does not slow the detection of the next', () => {
    const [fresh, recovered] = [opened(), opened()]
    respondToProbes(fresh, 0, 200_000, () => 3)
    respondToProbes(recovered, 0, 200_000, index => (index >= 150 && index < 180 ? undefined : 3))
    expect(patienceMs(recovered, 200_010)).toBe(patienceMs(fresh, 200_010))
  })

  test('intervals around the extra probes after a close are not sampled', () => {
    const [calm, flapping] = [opened(), opened()]
    const lastMs = respondToProbes(calm, 0, 200_000, () => 3)
    let now = 0
    while (now < lastMs) {
      now = respondToProbes(flapping, now, now + 2300, () => 3)
      flapping.link(now, 'closed')
      flapping.replied(now + 5, flapping.poll(now)!)
    }
    expect(Math.abs(patienceMs(flapping, now + 10) - patienceMs(calm, lastMs + 10))).toBeLessThanOrEqual(20)
  })

  test('a subject that was never reached gets extra time to connect', () => {
    const { probeTimeoutMs } = LAN
    const [unreached, reached] = [new PhiAccrual(0, LAN), opened()]
    expect(verdictAfterMs(unreached, 0)).toBeGreaterThan(20 * probeTimeoutMs)
    expect(verdictAfterMs(reached, 0)).toBeGreaterThan(8 * probeTimeoutMs + LAN.probeIntervalMs)
    const refused = new PhiAccrual(0, LAN)
    refused.poll(0)
    refused.link(1, 'refused')
    expect(verdictAfterMs(refused, 10)).toBeLessThan(6000)
  })
})

describe('adapting', () => {
  test('a slow, irregular link gets more time than a regular link', () => {
    const random = new SeededRandom(1)
    const [regular, irregular] = [opened(), opened()]
    respondToProbes(regular, 0, 200_000, () => 3)
    respondToProbes(irregular, 0, 200_000, () => 100 + 700 * random.next())
    const [soon, late] = [verdictAfterMs(regular, 200_000), verdictAfterMs(irregular, 200_000)]
    expect(late).toBeGreaterThan(soon + 500)
  })

  test('consistently late responses are not a failure, unlike with the windowed ping', () => {
    const [phi, ping] = [opened(), new WindowedPing(0, LAN)]
    ping.link(0, 'opened')
    for (const detector of [phi, ping])
      respondToProbes(detector, 0, 60_000, index => (index < 5 ? 3 : 3 * LAN.probeTimeoutMs))
    expect([phi.faulty, ping.faulty]).toEqual([false, true])
  })

  test('silenceMaxMs applies however irregular the link is', async () => {
    await fc.assert(
      fc.property(fc.array(fc.integer({ min: 0, max: 3000 }), { minLength: 1, maxLength: 200 }), latencies => {
        const detector = opened()
        // The last response arrives no later than the end of the run.
        const last = respondToProbes(detector, 0, latencies.length * 1000 + 3000, index => latencies[index])
        expect(verdictAfterMs(detector, last)).toBeLessThanOrEqual(2.5 * (1000 + 3000) + 10)
      })
    )
  })
})

interface HourOfProbing {
  /** The times of false verdicts against the live subject. */
  readonly falseVerdictsMs: readonly number[]
  /** The time to detect a silent crash at the end of the hour. */
  readonly crashVerdictMs: number
}

/**
 * Simulates one observer for an hour. Some responses are lost, and the rest take 20 ms plus exponential jitter with a
 * mean of 40 ms.
 */
function hourOfProbing(detector: Detector, random: SeededRandom, loss: number): HourOfProbing {
  detector.link(0, 'opened')
  const falseVerdictsMs: number[] = []
  let faulty = false
  const answers: { readonly atMs: number; readonly sequence: number }[] = []
  for (let now = 0; now <= HOUR_MS; now += TICK_MS) {
    answers.sort((a, b) => a.atMs - b.atMs)
    while (answers.length > 0 && answers[0]!.atMs <= now) detector.replied(now, answers.shift()!.sequence)
    const sequence = detector.poll(now)
    if (detector.faulty && !faulty) falseVerdictsMs.push(now)
    faulty = detector.faulty
    if (sequence === undefined || random.next() < loss) continue
    answers.push({ atMs: now + 20 - 40 * Math.log(1 - random.next()), sequence })
  }
  return { falseVerdictsMs, crashVerdictMs: verdictAfterMs(detector, HOUR_MS) }
}

describe('an hour of probing with 5 % loss and jitter, with default options', () => {
  // Fewer than L = 3 of the 10 observers cannot remove a member, so one false verdict is harmless. Both detectors get
  // the same seeds.
  const observers = 10
  const hours = (make: () => Detector): HourOfProbing[] =>
    Array.from({ length: observers }, (_, seed) => hourOfProbing(make(), new SeededRandom(seed + 1), 0.05))

  test('phi accrual has no false verdicts among ten observers, and all detect the crash within 6 s', () => {
    const results = hours(() => new PhiAccrual(0, LAN))
    expect(results.flatMap(({ falseVerdictsMs }) => falseVerdictsMs)).toEqual([])
    for (const { crashVerdictMs } of results) expect(crashVerdictMs).toBeLessThan(6000)
  })

  test('windowed ping has some false verdicts, but fewer than L before lone reports lapse', () => {
    const verdicts = hours(() => new WindowedPing(0, LAN)).map(({ falseVerdictsMs }) => falseVerdictsMs)
    expect(verdicts.flat().length).toBeGreaterThan(0)
    const lapseMs = 10 * LAN.unstableTimeoutMs
    const together = verdicts
      .flat()
      .map(from => verdicts.filter(times => times.some(at => at >= from && at < from + lapseMs)).length)
    expect(Math.max(...together)).toBeLessThan(LAN.lowWatermark)
  })
})

describe('crash detection with the presets', () => {
  test.each([
    ['lan', LAN],
    ['wan', WAN],
    ['test', TEST]
  ] as const)('%s: takes about as long as with the windowed ping', (_name, tuning) => {
    const { probeIntervalMs } = tuning
    const [phi, ping] = [opened({}, tuning), new WindowedPing(0, tuning)]
    ping.link(0, 'opened')
    const [phiMs, pingMs] = [phi, ping].map(detector => {
      const last = respondToProbes(detector, 0, 200 * probeIntervalMs, () => 1)
      return verdictAfterMs(detector, last + 1)
    }) as [number, number]
    expect(Math.abs(phiMs - pingMs)).toBeLessThan(probeIntervalMs)
  })
})

describe('options', () => {
  test.each<[PhiAccrualOptions, RegExp]>([
    [{ threshold: 0 }, /threshold/],
    [{ threshold: Number.NaN }, /threshold/],
    [{ sampleWindow: 2.5 }, /sampleWindow must be an integer/],
    [{ minStandardDeviationMs: 0 }, /minStandardDeviationMs/],
    [{ treshold: 8 } as PhiAccrualOptions, /unknown option 'phiAccrual.treshold' \(did you mean 'phiAccrual.threshold'/]
  ])('%o is refused', (options, message) => {
    expect(() => phiAccrual(options)).toThrow(
      expect.objectContaining({ code: 'MEMBERSHIP_INVALID_OPTIONS', message: expect.stringMatching(message) })
    )
  })
})
