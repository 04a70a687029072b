/**
 * Runs the membership benchmark at a small size, to check that its driver is deterministic and that each scenario
 * matches the paper.
 *
 * The tests catch the following mutations: no limit on the configurations that a member pushes; no delta compression;
 * gossip that forwards everything immediately; a recovery that waits for its timeout although the fast quorum is
 * unreachable; the windowed ping among three members with message loss; no quiet windows before a proposal, or at most
 * one for pure joins; observers that redirect a joiner that already contacted the right observers.
 */
import { describe, expect, test } from 'vitest'
import { conflictRates } from '../../bench/membership/conflicts.ts'
import { modeCost } from '../../bench/membership/centralized.ts'
import { broadcastCost } from '../../bench/membership/broadcasts.ts'
import { type FaultName, inflict } from '../../bench/membership/faults.ts'
import { form } from '../../bench/membership/formation.ts'
import { join } from '../../bench/membership/joins.ts'
import { summary } from '../../bench/membership/rows.ts'
import { detectionMs, removalsInAnHour } from '../../bench/membership/small.ts'
import { chart } from '../../bench/membership/svg.ts'
import { mean, median, quantile } from '../../bench/samples.ts'
import { phiAccrual } from '../../../membership/detection/phi-accrual.ts'
import type { MembershipMessage } from '../../../membership/protocol/messages.ts'
import { scaled, seedsToRun } from '../../effort.ts'

const NODES = 60
/** Fewer than L, so that no healthy member can have L faulty observers. */
const FAULTY = 2
const IDLE_S = 20
const FRAME_HEADER_BYTES = 6

describe('the driver', () => {
  test('is deterministic for a seed, with or without byte counting, and differs between seeds', () => {
    const run = (seed: number, countBytes: boolean): readonly [number, string] => {
      const { driver } = inflict('flipFlop', { seed, nodes: NODES, countBytes }, FAULTY)
      return [driver.eventCount, driver.digest]
    }
    const first = run(1, false)
    expect(run(1, true)).toEqual(first)
    expect(run(2, false)).not.toEqual(first)
  })

  test('counts as many bytes received as sent when nothing is lost', () => {
    const { driver, processes } = form({ seed: 1, nodes: NODES, countBytes: true }, true)
    driver.run(driver.nowMs + 2500)
    const total = (direction: 'sent' | 'received'): number => {
      return driver.traffic
        .perSecond(
          direction,
          0,
          driver.nowMs,
          processes.map(({ index }) => index)
        )
        .reduce((sum, bytes) => sum + bytes, 0)
    }
    expect(total('sent')).toBeGreaterThan(10_000)
    // Messages in flight at the end of a second are received in the next second.
    expect(Math.abs(total('sent') / total('received') - 1)).toBeLessThan(0.02)
  })
})

describe('formation (Figures 5 to 7, Table 1)', () => {
  test('with the join gate, all members see one size and configuration traffic is bounded (rule M11)', () => {
    for (const [seed, nodes] of [
      [1, NODES],
      [2, NODES],
      [3, 600]
    ] satisfies (readonly [number, number])[]) {
      const { driver, distinctSizes, steps } = form({ seed, nodes, countBytes: true }, true)
      expect(distinctSizes).toEqual([1, nodes])
      expect(steps).toHaveLength(2)
      const { messages, bytes } = driver.traffic.kinds.get('snapshot')!
      // One snapshot each, plus a few that crossed an offer.
      expect(messages).toBeLessThan(nodes * 1.5)
      const most = driver.traffic
        .perSecond(
          'sent',
          0,
          driver.nowMs + 1000,
          driver.processes.map(({ index }) => index)
        )
        .at(-1)!
      // The first member sends at most 16 MiB of snapshots, plus small messages to every member.
      expect(most).toBeLessThan(18 * 2 ** 20)
      if (nodes > NODES) expect(most).toBeLessThan(bytes / 2)
    }
  })

  test('without the gate, formation takes a few steps, as in the paper', () => {
    const { distinctSizes } = form({ seed: 1, nodes: NODES }, false)
    expect(distinctSizes[0]).toBe(1)
    expect(distinctSizes.at(-1)).toBe(NODES)
    expect(distinctSizes.length).toBeLessThanOrEqual(8)
  })
})

test('many simultaneous joiners are admitted in one or two view changes, without removals', () => {
  for (const seed of seedsToRun(2)) {
    const { steps, falseRemovals, ms } = join({ seed, nodes: NODES }, 200)
    expect(steps.flatMap(({ joined }) => joined)).toHaveLength(200)
    expect(steps.length).toBeLessThanOrEqual(2)
    expect(falseRemovals).toBe(0)
    expect(ms).toBeLessThan(5000)
  }
})

test('1,000 joiners of a 100-member cluster are admitted in one fast-path view change, without retries', () => {
  const { driver, steps, falseRemovals, ms } = join({ seed: 1, nodes: 100 }, 1000)
  // A proposal before the wave is over would split the votes and force a classic ballot.
  expect(steps.map(({ joined, reason: { fast } }) => [joined.length, fast])).toEqual([[1000, true]])
  expect(falseRemovals).toBe(0)
  const perJoiner = (kind: MembershipMessage['kind']): number => driver.traffic.kinds.get(kind)!.messages / 1000
  // Each joiner learns its ten observers from its seed, contacts them, and receives the configuration. Few receive it
  // twice.
  expect([perJoiner('join-observers'), perJoiner('join-request')]).toEqual([1, 10])
  expect(perJoiner('snapshot')).toBeLessThan(1.5)
  expect(ms).toBeLessThan(5000)
})

test('each of 100 idle members sends and receives at most 0.7 KB/s, including frame headers', () => {
  const nodes = 100
  const { driver, processes } = form({ seed: 1, nodes, detector: phiAccrual(), countBytes: true }, true)
  driver.run(driver.nowMs + 10_000)
  const [fromMs, sent] = [driver.nowMs, driver.traffic.messages]
  driver.run(fromMs + IDLE_S * 1000)
  // Assumes one message per frame. Client frames are masked, so they have the longer header.
  const headers = (FRAME_HEADER_BYTES * (driver.traffic.messages - sent)) / nodes / IDLE_S
  for (const direction of ['sent', 'received'] as const) {
    const perMember = processes.map(({ index }) =>
      mean(driver.traffic.perSecond(direction, fromMs, driver.nowMs, [index]))
    )
    expect(Math.min(...perMember)).toBeGreaterThan(20)
    expect(Math.max(...perMember) + headers).toBeLessThan(700)
  }
})

describe('faults (Figures 1, 8, 9 and 10)', () => {
  const names: readonly FaultName[] = ['crash', 'ingressLoss', 'flipFlop', 'egressLoss', 'powerLoss']
  test.each(names)('%s: removes the faulty members and no others', name => {
    for (const seed of seedsToRun(2)) {
      const { steps, falseRemovals, remaining, ms, distinctSizes } = inflict(name, { seed, nodes: NODES }, FAULTY)
      expect({ seed, falseRemovals, remaining }).toEqual({ seed, falseRemovals: 0, remaining: 0 })
      expect(ms).toBeLessThan(20_000)
      // A crash is detected promptly, but the time to detect random loss varies.
      if (name === 'crash' || name === 'powerLoss' || name === 'flipFlop') {
        expect({ seed, steps: steps.length, distinctSizes }).toEqual({ seed, steps: 1, distinctSizes: 2 })
      }
    }
  })
})

describe('conflicts (Figure 11)', () => {
  test('conflicts get rarer as H - L grows and as more processes fail', () => {
    const rates = conflictRates({ seed: 1, nodes: 200, witnesses: 20, repetitions: scaled(10) })
    const rate = (high: number, low: number, failures: number): number => {
      return rates.find(one => one.high === high && one.low === low && one.failures === failures)!.percent
    }
    expect(rates).toHaveLength(64)
    expect(rate(6, 4, 2)).toBe(
      Math.max(...rates.filter(({ failures }) => failures === 2).map(({ percent }) => percent))
    )
    expect(rate(6, 4, 2)).toBeGreaterThan(rate(6, 4, 16))
    expect(rate(9, 4, 2)).toBeLessThan(rate(7, 4, 2))
    expect(rate(9, 3, 2)).toBeLessThanOrEqual(3)
    expect(rate(9, 3, 16)).toBe(0)
  })
})

test('gossip costs about ten messages per overlay edge at any size, and unicast one per pair', () => {
  for (const nodes of [NODES, 2 * NODES]) {
    const perEdge = broadcastCost('gossip', nodes, 1).messages / (nodes * 10)
    expect({ nodes, perEdge, isFew: perEdge < 15 }).toMatchObject({ nodes, isFew: true })
  }
  expect(broadcastCost('unicastToAll', NODES, 1).messages / NODES ** 2).toBeGreaterThan(1)
})

describe("three members, each other's only observers (rule M5)", () => {
  test('a process that crashes is removed within a second', () => {
    for (const seed of seedsToRun(20)) expect(detectionMs('crash', seed)).toBeLessThan(1000)
  })

  test('an hour of 5% message loss removes no member', () => {
    expect(removalsInAnHour(0.05, 1)).toBe(0)
  })
})

test('with three voters, a view change costs a fraction of the messages (rule M13)', () => {
  const nodes = NODES
  const [few, all] = [modeCost('centralized', nodes, FAULTY, 1), modeCost('allVote', nodes, FAULTY, 1)]
  expect([few.viewChanges, few.falseRemovals, all.viewChanges, all.falseRemovals]).toEqual([1, 0, 1, 0])
  expect(few.messages).toBeLessThan(all.messages / 3)
})

describe('reporting', () => {
  test('computes medians, quantiles and maxima', () => {
    expect(median([3, 1, 2])).toBe(2)
    expect(median([4, 1, 2, 3])).toBe(2.5)
    expect(summary([1, 5, 2])).toEqual({ ours: 2, worst: 5, runs: 3 })
    expect(quantile(Float64Array.of(1, 2, 3, 4), 0.5)).toBe(3)
    expect(quantile(Float64Array.of(1, 2, 3, 4), 1)).toBe(4)
  })

  test('a chart keeps its points within its axes, and handles an empty series', () => {
    const panel = { title: 'a < b', x: { label: 'x' }, y: { label: 'y', logarithmic: true } }
    const svg = chart([
      {
        ...panel,
        series: [
          {
            name: 's',
            style: 'dots',
            points: [
              [0, 1],
              [10, 1000]
            ]
          }
        ]
      }
    ])
    expect(svg).toContain('a &lt; b')
    expect([...svg.matchAll(/cx="([\d.]+)" cy="([\d.]+)"/g)].map(([, x, y]) => [Number(x), Number(y)])).toEqual([
      [68, 274],
      [444, 34]
    ])
    expect(chart([{ ...panel, series: [] }])).not.toContain('NaN')
  })
})
