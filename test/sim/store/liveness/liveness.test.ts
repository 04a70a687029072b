/**
 * Progress while a fault lasts (liveness-scenario.ts), in brief runs. `npm run soak -- --scenario liveness` runs more
 * seeds, with more operations.
 */
import { expect, test } from 'vitest'
import { seedsToRun } from '../../../effort.ts'
import { extendedTest, ifExtended } from '../../../extended.ts'
import { LASTING_FAULTS } from '../scenarios/lasting-faults.ts'
import { runLivenessScenario } from '../scenarios/liveness-scenario.ts'

/** Enough for every kind of operation to run twice. */
const OPERATIONS_MIN = 30

const FAULTS = ifExtended(LASTING_FAULTS, ['disk-hung', 'reads-slow', 'freezes-briefly', 'loses-outbound'])

test.each(FAULTS)('two sound nodes serve everything while the third has the fault %s', async fault => {
  for (const seed of seedsToRun(1)) {
    const { operations } = await runLivenessScenario(seed, { fault, brief: true })
    expect(operations).toBeGreaterThanOrEqual(OPERATIONS_MIN)
  }
})

// Odd seeds have zones.
extendedTest.each([
  ['groups-cut', 1],
  ['groups-one-way', 2]
] as const)('every operation is served under the fault %s', async (fault, first) => {
  for (const seed of seedsToRun(1, first)) {
    const { operations } = await runLivenessScenario(seed, { fault, nodes: 6, brief: true })
    expect(operations).toBeGreaterThanOrEqual(OPERATIONS_MIN)
  }
})

// These seeds start with 12, 3 and 5 nodes.
test.each(ifExtended(seedsToRun(3, 2), seedsToRun(1, 3)))(
  'a sound core serves everything after random faults, seed %i',
  async seed => {
    const { operations } = await runLivenessScenario(seed, { durationMs: 8000, brief: true })
    expect(operations).toBeGreaterThanOrEqual(OPERATIONS_MIN)
  }
)
