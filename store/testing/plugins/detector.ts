/**
 * The conformance suite for failure `Detector` plugins.
 *
 * Rapid (ATC '18), section 4.1, leaves the choice of detector to the user, and rule M10 defines hard evidence of a
 * crash. A detector may interpret silence in any way that stays within the bounds in its `DetectorExpectations`.
 */
import type { Detector, DetectorFactory, LinkEvidence } from '../../../membership/index.ts'
import { SeededRandom } from '../../../membership/environment/index.ts'
import { LAN, type MembershipTuning } from '../../../membership/model/index.ts'
import { type Filled, plainCount, withDefaults } from '../../../membership/base/index.ts'
import { optionChecks } from '../../base/validation.ts'
import { type Check, runChecks } from './check.ts'
import { DetectorDriver, prompt, silent, SUBJECT, type ReplySchedule } from './detector-driver.ts'
import { expect } from './expect.ts'
import { heapBytes } from './heap.ts'
import { Supervisor } from './supervisor.ts'

/** Tells `checkDetector` what behaviour to expect from a failure detector. */
export interface DetectorExpectations {
  /** The longest time, in milliseconds, from a subject's last reply until the detector reports it faulty. */
  readonly silenceVerdictMs: number
  /**
   * The longest time, in milliseconds, from connecting to a subject that never replies until the detector reports it
   * faulty.
   */
  readonly firstContactVerdictMs: number
  /**
   * Whether the detector treats a closed connection followed by repeated refusals as a crash. Set it to false for a
   * detector that ignores connection events.
   * @default true
   */
  readonly hardEvidence?: boolean | undefined
  /**
   * The tuning that the suite passes to the detector.
   * @default LAN
   */
  readonly tuning?: MembershipTuning | undefined
  /**
   * How many random seeds each randomized rule runs with.
   * @default 2
   */
  readonly seeds?: number | undefined
}

interface DetectorSetting extends Filled<DetectorExpectations> {
  readonly factory: DetectorFactory
}

/** The tolerance for verdict times, which is the poll interval while a probe is outstanding. */
const TOLERANCE_MS = 50
const MEMORY_PROBES = 40_000
const MEMORY_GROWTH_BYTES_MAX = 1_000_000

/** Returns a driver whose connection is open. */
function connected({ factory, tuning }: DetectorSetting, startMs = 0): DetectorDriver {
  const driver = new DetectorDriver(factory, tuning, startMs)
  driver.link('opened')
  return driver
}

/** Returns a driver whose subject has replied to `probes` probes. */
function afterReplies(setting: DetectorSetting, probes: number): DetectorDriver {
  const driver = connected(setting)
  driver.run(Infinity, prompt, () => driver.probes.length === probes)
  driver.run(driver.now + 1, prompt)
  return driver
}

function expectNoVerdict(driver: DetectorDriver, untilMs: number, replySchedule: ReplySchedule): void {
  expect(
    driver.run(untilMs, replySchedule, () => driver.detector.faulty),
    `a verdict at ${driver.now} ms`
  ).toBe(false)
}

function expectVerdict(driver: DetectorDriver, withinMs: number, replySchedule: ReplySchedule = silent): void {
  expect(
    driver.run(driver.now + withinMs + TOLERANCE_MS, replySchedule, () => driver.detector.faulty),
    `a verdict within ${withinMs} ms`
  ).toBe(true)
}

/** Makes random calls of every kind, and returns the detector's outputs after each. */
function script(detector: Detector, seed: number, startMs: number, tuning: MembershipTuning): unknown[] {
  const random = new SeededRandom(seed)
  const outputs: unknown[] = []
  const evidence: LinkEvidence[] = ['opened', 'closed', 'refused', 'unreachable']
  let elapsedMs = 0
  let last = 0
  for (let step = 0; step < 2000; step++) {
    const now = startMs + elapsedMs
    const choice = random.next()
    if (choice < 0.1) detector.link(now, evidence[Math.floor(random.next() * 4)]!)
    else if (choice < 0.4) detector.replied(now, last - Math.floor(random.next() * 3))
    else if (choice > 0.999) detector.succeeded(now)
    const sequence = detector.poll(now)
    last = sequence ?? last
    // Round, because the last digits depend on the time origin.
    outputs.push([sequence, Math.round((detector.nextAtMs - startMs) * 1000) / 1000, detector.failing, detector.faulty])
    elapsedMs += Math.floor((random.next() * tuning.probeIntervalMs) / 2)
  }
  return outputs
}

export const DETECTOR_CHECKS: readonly Check<DetectorSetting>[] = [
  {
    name: 'never reports a subject as failing if it replies to every probe in time',
    run: setting => {
      for (let seed = 0; seed < setting.seeds; seed++) {
        const random = new SeededRandom(seed)
        const driver = connected(setting)
        const inTime: ReplySchedule = () => [random.next() * setting.tuning.probeTimeoutMs * 0.9]
        expect(
          driver.run(500 * setting.tuning.probeIntervalMs, inTime, () => driver.detector.failing),
          `failing at ${driver.now} ms`
        ).toBe(false)
      }
    }
  },
  {
    name: 'tolerates an occasional lost reply',
    run: setting => {
      expectNoVerdict(connected(setting), 500 * setting.tuning.probeIntervalMs, ({ index }) =>
        index % 20 === 0 ? [] : [1]
      )
    }
  },
  {
    name: 'reports a subject that goes silent as failing, then as faulty within silenceVerdictMs',
    run: setting => {
      for (const probes of [1, 2, 3, 10, 11, 50, 300]) {
        const driver = afterReplies(setting, probes)
        let failedFirst = false
        const until = driver.now + setting.silenceVerdictMs + TOLERANCE_MS
        const verdict = driver.run(until, silent, () => {
          failedFirst ||= driver.detector.failing && !driver.detector.faulty
          return driver.detector.faulty
        })
        expect(
          verdict,
          `a verdict within ${setting.silenceVerdictMs} ms of silence after ${plainCount(probes, 'reply', 'replies')}`
        ).toBe(true)
        expect(failedFirst, 'failing before the verdict').toBe(true)
        expect(
          driver.run(driver.now + 20 * setting.tuning.probeIntervalMs, silent, () => !driver.detector.faulty),
          'the verdict was withdrawn while the subject stayed silent'
        ).toBe(false)
      }
    }
  },
  {
    name: 'reports a subject that never replies as faulty within firstContactVerdictMs',
    run: setting => {
      expectVerdict(connected(setting), setting.firstContactVerdictMs)
    }
  },
  {
    name: 'sends the first probe at the requested time and then once per interval, even while the subject is silent',
    run: ({ factory, tuning }) => {
      const { probeIntervalMs, probeTimeoutMs } = tuning
      const firstMs = 10_000 + Math.floor(0.7 * probeIntervalMs)
      for (const [replySchedule, gapMaxMs] of [
        [prompt, 1.5 * probeIntervalMs],
        [silent, probeIntervalMs + probeTimeoutMs]
      ] as const) {
        const driver = new DetectorDriver(factory, tuning, 10_000, firstMs)
        driver.run(firstMs, prompt)
        driver.link('opened')
        expect(driver.probes.map(({ atMs }) => atMs)).toEqual([firstMs])
        driver.run(driver.now + 1, prompt)
        driver.run(firstMs + 100 * probeIntervalMs, replySchedule)
        for (const [index, { atMs }] of driver.probes.entries()) {
          if (index === 0) continue
          const gapMs = atMs - driver.probes[index - 1]!.atMs
          expect(gapMs).toBeAtLeast(0.5 * probeIntervalMs)
          expect(gapMs).toBeAtMost(gapMaxMs)
        }
        expect(firstMs + 100 * probeIntervalMs - driver.probes.at(-1)!.atMs).toBeAtMost(gapMaxMs)
      }
    }
  },
  {
    name: 'uses unique positive integers as sequence numbers',
    run: setting => {
      const driver = connected(setting)
      driver.run(200 * setting.tuning.probeIntervalMs, ({ index }) => (index % 3 === 0 ? [] : [1]))
      const sequences = driver.probes.map(({ sequence }) => sequence)
      for (const sequence of sequences)
        expect(Number.isSafeInteger(sequence) && sequence > 0, `${sequence} is a sequence number`).toBe(true)
      expect(new Set(sequences).size).toBe(sequences.length)
    }
  },
  {
    name: 'reports a subject as faulty promptly after a close and refusalSpanMs of refusals, but not earlier (rule M10)',
    run: setting => {
      if (!setting.hardEvidence) return
      const { refusalSpanMs, refusalProbeMs } = setting.tuning
      const driver = afterReplies(setting, 5)
      driver.onProbe = () => {
        driver.link('refused')
      }
      driver.link('closed')
      expect(driver.detector.faulty, 'a verdict at the close').toBe(false)
      expectNoVerdict(driver, driver.now + refusalSpanMs - 1, silent)
      expectVerdict(driver, 3 * refusalProbeMs)
    }
  },
  {
    name: 'tolerates a connection reset if the subject reconnects and replies (rule M10)',
    run: setting => {
      const { probeIntervalMs } = setting.tuning
      const driver = afterReplies(setting, 5)
      for (let round = 0; round < 50; round++) {
        driver.link('closed')
        expectNoVerdict(driver, driver.now + 5, silent)
        driver.link('opened')
        expectNoVerdict(driver, driver.now + 3 * probeIntervalMs, prompt)
      }
    }
  },
  {
    name: 'forgets a refusal once the connection reopens (rule M10)',
    run: setting => {
      const driver = afterReplies(setting, 5)
      driver.link('closed')
      driver.link('refused')
      driver.run(driver.now + 20, silent)
      driver.link('opened')
      expectNoVerdict(driver, driver.now + setting.tuning.refusalSpanMs, prompt)
      driver.link('refused')
      expectNoVerdict(driver, driver.now + 20 * setting.tuning.probeIntervalMs, prompt)
    }
  },
  {
    name: 'ignores refusals of additional connections while the subject replies (rule M10)',
    run: setting => {
      const { probeIntervalMs } = setting.tuning
      const driver = afterReplies(setting, 5)
      for (let round = 0; round < 200; round++) {
        driver.run(driver.now + probeIntervalMs / 10, prompt, () => driver.detector.faulty)
        driver.run(driver.now + 2, prompt)
        driver.link('refused')
        expect(driver.detector.faulty, `a verdict at ${driver.now} ms`).toBe(false)
      }
    }
  },
  {
    name: 'reports a subject as faulty immediately when a newer process takes over its store ID (rule M10)',
    run: setting => {
      for (const probes of [1, 5, 50]) {
        const driver = afterReplies(setting, probes)
        driver.detector.succeeded(driver.now)
        expect(driver.detector.faulty).toBe(true)
      }
      const fresh = connected(setting)
      fresh.detector.succeeded(0)
      expect(fresh.detector.faulty).toBe(true)
    }
  },
  {
    name: 'tolerates an occasional late reply',
    run: setting => {
      const lateMs = 2.2 * setting.tuning.probeTimeoutMs
      expectNoVerdict(connected(setting), 500 * setting.tuning.probeIntervalMs, ({ index }) => [
        index % 15 === 7 ? lateMs : 1
      ])
    }
  },
  {
    name: 'tolerates reordered and duplicated replies',
    run: setting => {
      const { probeIntervalMs } = setting.tuning
      const overtaken: ReplySchedule = ({ index }) => (index % 15 === 7 ? [probeIntervalMs + 3] : [1])
      expectNoVerdict(connected(setting), 500 * probeIntervalMs, overtaken)
      expectNoVerdict(connected(setting), 500 * probeIntervalMs, () => [1, 1, 2, 3 * probeIntervalMs])
    }
  },
  {
    name: 'does not treat a repeated reply, or a reply to a probe that was never sent, as a sign of life',
    run: setting => {
      const known = afterReplies(setting, 20)
      const unknown = afterReplies(setting, 20)
      const last = known.probes.at(-1)!.sequence
      const invalid = [0, -1, -last, 0.5, last + 1000, 2 ** 53 - 1, Number.NaN]
      const deadlineMs = known.now + setting.silenceVerdictMs + 2 * TOLERANCE_MS
      for (let nextMs = known.now; nextMs < deadlineMs; nextMs += TOLERANCE_MS / 2) {
        for (const driver of [known, unknown]) driver.run(nextMs, silent)
        known.reply(last)
        for (const sequence of invalid) unknown.reply(sequence)
      }
      expect(
        [known.detector.faulty, unknown.detector.faulty],
        'verdicts after repeated and after invalid replies'
      ).toEqual([true, true])
    }
  },
  {
    name: 'keeps nextAtMs finite and in the future after every poll',
    run: ({ factory, tuning, seeds }) => {
      const outputs = Array.from({ length: seeds }, (_, seed) =>
        script(factory(SUBJECT, 0, tuning), seed, 0, tuning)
      ).flat() as [unknown, number][]
      expect(
        outputs.every(([, nextAtMs]) => Number.isFinite(nextAtMs)),
        'nextAtMs is finite'
      ).toBe(true)
      for (let seed = 0; seed < seeds; seed++) {
        const random = new SeededRandom(seed)
        const driver = new DetectorDriver(factory, tuning)
        const evidence: LinkEvidence[] = ['opened', 'closed', 'refused', 'unreachable']
        for (let step = 0; step < 500; step++) {
          driver.run(driver.now + random.next() * tuning.probeIntervalMs, () =>
            random.next() < 0.5 ? [] : [random.next() * 2000]
          )
          if (random.next() < 0.3) driver.link(evidence[Math.floor(random.next() * 4)]!)
        }
      }
    }
  },
  {
    name: 'is deterministic, and independent of the time origin and of other detectors',
    run: ({ factory, tuning, seeds }) => {
      for (let seed = 0; seed < seeds; seed++) {
        const first = script(factory(SUBJECT, 0, tuning), seed, 0, tuning)
        script(factory(SUBJECT, 0, tuning), seed + 1000, 0, tuning)
        expect(script(factory(SUBJECT, 0, tuning), seed, 0, tuning)).toEqual(first)
        for (const originMs of [1_000_003, -86_400_000])
          expect(script(factory(SUBJECT, originMs, tuning), seed, originMs, tuning)).toEqual(first)
      }
    }
  },
  {
    name: 'uses bounded memory, whether or not the subject replies',
    run: ({ factory, tuning }) => {
      for (const replies of [true, false]) {
        const detector = factory(SUBJECT, 0, tuning)
        detector.link(0, 'opened')
        let now = 0
        const probe = (count: number): void => {
          for (let index = 0; index < count; index++, now += tuning.probeIntervalMs) {
            const sequence = detector.poll(now)
            if (replies && sequence !== undefined) detector.replied(now + 1, sequence)
          }
        }
        probe(MEMORY_PROBES / 4)
        const before = heapBytes()
        probe(MEMORY_PROBES)
        const growth = heapBytes() - before
        expect(growth, `heap growth in bytes after ${MEMORY_PROBES} more probes`).toBeLessThan(MEMORY_GROWTH_BYTES_MAX)
        // Use the detector after the measurement, so that it cannot be garbage-collected earlier.
        expect(Number.isFinite(detector.nextAtMs)).toBe(true)
      }
    }
  }
]

/**
 * Validates the expectations and fills in defaults.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function detectorSetting(factory: DetectorFactory, expectations: DetectorExpectations): DetectorSetting {
  const { boolean, integer, names, number, record } = optionChecks
  names(
    expectations ?? null,
    ['silenceVerdictMs', 'firstContactVerdictMs', 'hardEvidence', 'tuning', 'seeds'],
    'expectation'
  )
  const setting = withDefaults({ factory, hardEvidence: true, tuning: LAN, seeds: 2 }, expectations)
  number(setting.silenceVerdictMs, 'silenceVerdictMs', 0)
  number(setting.firstContactVerdictMs, 'firstContactVerdictMs', 0)
  boolean(setting.hardEvidence, 'hardEvidence')
  for (const name of Object.keys(LAN)) number(record(setting.tuning, 'tuning')[name], `tuning.${name}`, 0)
  integer(setting.seeds, 'seeds', 1, Number.MAX_SAFE_INTEGER)
  return setting
}

/**
 * Runs the conformance suite for a failure detector plugin. The suite uses virtual time and takes a few seconds.
 * @param factory the function that you would pass to `startNode` as the `detector` plugin
 * @param expectations how quickly the detector must report a failure
 * @throws {ConformanceError} listing every rule that the detector violates
 * @throws {StoreError} STORE_INVALID_OPTIONS if `expectations` is invalid
 */
export async function checkDetector(factory: DetectorFactory, expectations: DetectorExpectations): Promise<void> {
  const supervisor = new Supervisor()
  const setting = detectorSetting(supervisor.watchFactory(factory), expectations)
  await runChecks('detector', DETECTOR_CHECKS, setting, supervisor)
}
