/**
 * `npm run mutants`: applies each mutant in turn and checks that a test or a simulator seed catches it.
 *
 *     --only TEXT    mutants whose name or file contains this text, or that break this rule, such as M15
 *     --since REF    mutants of the files that differ from this git commit in more than their imports
 *     --limit N      seeds to try for a mutant that names no test (60)
 *     --workers W    mutants tested in parallel (one per core)
 *
 * Prints one line per mutant, with what caught it. A mutant that survives shows that its rule is not tested: sharpen
 * the scenario or the oracle, or write a test and name it in the mutant. Run it in the root of the repository, after a
 * build.
 */
import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { availableParallelism, tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { positiveInteger, runProgram, UsageError } from '../../program.ts'
import { MUTANTS } from './list.ts'
import { type Detection, Sandbox } from './sandbox.ts'

/** A mutant that refers to a name which no longer exists only crashes, and so says nothing about its rule. */
const STALE = /ReferenceError|SyntaxError|is not a function/

function verdictOn(detection: Detection | undefined): string {
  if (detection === undefined) return 'SURVIVED'
  const error = detection.error.split('\n')[0]!.slice(0, 140)
  return STALE.test(error) ? `STALE: ${error}` : `caught by ${detection.by}: ${error}`
}

function filesChangedSince(commit: string): Set<string> {
  const args = ['diff', '--numstat', '--no-renames', '-I^import ', '-I^} from ', '--end-of-options', commit, '--']
  const { status, stdout, stderr, error } = spawnSync('git', args, { encoding: 'utf8' })
  if (status !== 0) throw new UsageError(`--since: ${error?.message ?? stderr.trim()}`)
  return new Set(stdout.match(/[^\t\n]+$/gm))
}

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      limit: { type: 'string', default: '60' },
      only: { type: 'string', default: '' },
      since: { type: 'string' },
      workers: { type: 'string', default: String(availableParallelism()) }
    }
  })
  const { only, since } = values
  const seedsMax = positiveInteger('limit', values.limit)
  const workers = positiveInteger('workers', values.workers)
  const named = MUTANTS.filter(({ name, file, rule }) => name.includes(only) || file.includes(only) || rule === only)
  if (named.length === 0) throw new UsageError(`--only: no mutant has '${only}' in its name or file, or as its rule`)
  const changed = since === undefined ? undefined : filesChangedSince(since)
  const queue = named.filter(({ file }) => changed?.has(file) ?? true)
  const total = queue.length

  let caught = 0
  const base = mkdtempSync(join(tmpdir(), 'coterie-mutants-'))
  const sandboxes: Sandbox[] = []
  // Unlike `finally`, this also runs after a broken pipe.
  process.once('exit', () => {
    for (const sandbox of sandboxes) sandbox.abort()
    rmSync(base, { recursive: true, force: true, maxRetries: 3 })
  })
  const work = async (worker: number): Promise<void> => {
    const sandbox = new Sandbox(join(base, String(worker)))
    sandboxes.push(sandbox)
    for (let mutant = queue.shift(); mutant !== undefined; mutant = queue.shift()) {
      const verdict = verdictOn(await sandbox.test(mutant, seedsMax))
      if (verdict.startsWith('caught')) caught++
      process.stdout.write(`${mutant.rule.padEnd(4)} ${mutant.name}, ${verdict}\n`)
    }
  }
  await Promise.all(Array.from({ length: Math.min(workers, total) }, (_, worker) => work(worker)))
  process.stdout.write(`${caught} of ${total} mutants caught\n`)
  return caught === total ? 0 : 1
}

await runProgram(main)
