/** Shows that the model test finds the fault that rule S39 prevents, with no key or step that was chosen for it. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { loadRelease } from '../../../store/testing/verify/installed-release.ts'
import { FULL_RUN_MEGABYTES, runModel } from './run.ts'
import { buildUnguarded } from './unguarded.ts'

/** Most seeds find the fault, but LevelDB's timing decides which. */
const SEEDS_MAX = 8
const TIMEOUT_MS = 1_800_000
/** A wrong read, or a node that stops because an old record has misled it about its segments. */
const SYMPTOM = /returned .* instead of|a count of keys|ENOENT.*\.(?:wal|values)|than the segment table records/

async function firstFailure(directory: string): Promise<string> {
  const { cli } = await loadRelease(directory)
  for (let seed = 1; seed <= SEEDS_MAX; seed++) {
    const { failure } = await runModel({ engine: 'level', nodes: 1, seed, megabytes: FULL_RUN_MEGABYTES }, cli)
    if (failure !== undefined) return failure
  }
  return `${SEEDS_MAX} seeds have passed`
}

test(
  'finds undone writes in this build with the guard turned off',
  async () => {
    const directory = await mkdtemp(join(tmpdir(), 'coterie-unguarded-'))
    onTestFinished(() => rm(directory, { recursive: true, force: true }))
    buildUnguarded(directory)
    expect(await firstFailure(directory)).toMatch(SYMPTOM)
  },
  TIMEOUT_MS
)
