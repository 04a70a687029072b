/**
 * Runs seeded tests with a seed of the soak. They cause the faults that the random scenarios lack, because their oracles
 * would object: lost quorums, damaged replicas and clocks in doubt.
 */
import { execFile } from 'node:child_process'
import { mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { type Mark, mark } from '../../store/server/replication/protocol/marks.ts'

/**
 * Runs those tests of the files whose titles name the seed, and repeats their marks in this process.
 * @param files paths from `test/sim/store/`, without the extension
 * @throws {Error} with Vitest's report, if a test fails
 */
export async function runSeededTests(seed: number, files: readonly string[]): Promise<object> {
  using directory = mkdtempDisposableSync(join(tmpdir(), 'coterie-marks-'))
  const marksFile = join(directory.path, 'marks')
  writeFileSync(marksFile, '')
  const vitest = ['node_modules/vitest/vitest.mjs', 'run', '--mode=built', '--maxWorkers=1', '--no-isolate']
  const selection = [...files.map(file => `test/sim/store/${file}.test.ts`), '-t', `seed ${seed}\\b`]
  const env = { ...process.env, TEST_SEED: String(seed), MARKS_FILE: marksFile, NO_COLOR: '1' }
  try {
    await promisify(execFile)(process.execPath, [...vitest, ...selection], { env, maxBuffer: Infinity })
    return {}
  } finally {
    for (const name of readFileSync(marksFile, 'utf8').match(/.+/g) ?? []) mark(name as Mark)
  }
}
