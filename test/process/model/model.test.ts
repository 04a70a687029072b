/**
 * The short version of the model test (model/run.ts): real processes on each engine, compared with a map. `npm run
 * model` is the long version.
 *
 * Mutation caught: a snapshot that is registered in LevelDB outlives writes (model-unguarded.test.ts).
 */
import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { seedsToRun } from '../../effort.ts'
import { extendedTest } from '../../extended.ts'
import { applyMutant } from '../../sim/mutants/mutant.ts'
import { FULL_RUN_MEGABYTES, MEGABYTES_MIN, replayCommand, runModel, type RunOptions, type RunReport } from './run.ts'
import { UNGUARDED } from './unguarded.ts'

const TIMEOUT_MS = 900_000

async function agrees(options: RunOptions): Promise<RunReport> {
  const report = await runModel(options)
  if (report.failure !== undefined) throw new Error(`${report.failure}\nReplay: ${replayCommand(options)}`)
  expect(report.collectedSegments).toBeGreaterThan(0)
  return report
}

extendedTest.each(seedsToRun(1))(
  'level, 1 node, seed %i: agrees with a map across compactions, as does a snapshot that outlasts 128 MiB of writes',
  async seed => {
    const { levels, outlastedMegabytes } = await agrees({
      engine: 'level',
      nodes: 1,
      seed,
      megabytes: FULL_RUN_MEGABYTES
    })
    expect(levels).toBeGreaterThan(1)
    expect(outlastedMegabytes * 1e6).toBeGreaterThan(128 * 1024 * 1024)
  },
  TIMEOUT_MS
)

/** Each engine and each cluster size occurs. Only the long version has the time for all six combinations. */
const SMALL_RUNS = [
  ['level', 1],
  ['sqlite', 1],
  ['lmdb', 1],
  ['level', 3]
] as const

extendedTest.each(
  SMALL_RUNS.flatMap(([engine, nodes], at) => seedsToRun(1, 2 + at).map(seed => ({ engine, nodes, seed })))
)(
  'engine $engine, cluster of $nodes, seed $seed: agrees with a map',
  async options => {
    await agrees({ ...options, megabytes: MEGABYTES_MIN })
  },
  TIMEOUT_MS
)

test('the edits that turn the guard off still match the source', () => {
  for (const edit of UNGUARDED) expect(() => applyMutant(edit, readFileSync(edit.file, 'utf8'))).not.toThrow()
})
