/**
 * `npm run mutants`: applies each mutant in turn and checks that a test that CI runs catches it.
 *
 *     --only TEXT    mutants whose name, file or test contains this text, or that break this rule, such as M15
 *     --since REF    mutants of the files that differ from this git commit in more than their imports
 *     --workers W    test files run in parallel (one per core)
 *
 * Prints one line per mutant, with its verdict (verdicts.ts). A mutant that survives shows that its rule is not tested:
 * sharpen the scenario or the oracle, or write a test and name it in the mutant. Run it in the root of the repository,
 * after a build.
 */
import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { availableParallelism, tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { positiveInteger, runProgram, UsageError } from '../../program.ts'
import { MUTANTS } from './list.ts'
import { Sandbox } from './sandbox.ts'
import { judge, VERDICTS } from './verdicts.ts'

function filesChangedSince(commit: string): Set<string> {
  const args = ['diff', '--numstat', '--no-renames', '-I^import ', '-I^} from ', '--end-of-options', commit, '--']
  const { status, stdout, stderr, error } = spawnSync('git', args, { encoding: 'utf8' })
  if (status !== 0) throw new UsageError(`--since: ${error?.message ?? stderr.trim()}`)
  return new Set(stdout.match(/[^\t\n]+$/gm))
}

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      only: { type: 'string', default: '' },
      since: { type: 'string' },
      workers: { type: 'string', default: String(availableParallelism()) }
    }
  })
  const { only, since } = values
  const workers = positiveInteger('workers', values.workers)
  const named = MUTANTS.filter(
    ({ name, file, test, rule }) => rule === only || [name, file, test].some(text => text.includes(only))
  )
  if (named.length === 0)
    throw new UsageError(`--only: no mutant has '${only}' in its name, file or test, or as its rule`)
  const changed = since === undefined ? undefined : filesChangedSince(since)
  const chosen = named.filter(({ file }) => changed?.has(file) ?? true)
  const queue = [...new Set(chosen.map(({ test }) => test))]

  const counts = new Map(VERDICTS.map(verdict => [verdict, 0]))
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
    for (let file; (file = queue.shift()) !== undefined;) {
      const mutants = chosen.filter(({ test }) => test === file)
      for await (const { mutant, verdict, reason } of judge(mutants, sandbox.run.bind(sandbox, file))) {
        counts.set(verdict, counts.get(verdict)! + 1)
        process.stdout.write(`${mutant.rule.padEnd(4)} ${mutant.name}, ${verdict}${reason ? ` (${reason})` : ''}\n`)
      }
    }
  }
  await Promise.all(Array.from({ length: Math.min(workers, queue.length) }, (_, worker) => work(worker)))
  const totals = [...counts].map(([verdict, count]) => `${count} ${verdict.toLowerCase()}`)
  process.stdout.write(`${chosen.length} mutants: ${totals.join(', ')}\n`)
  return counts.get('caught')! + counts.get('timed out')! === chosen.length ? 0 : 1
}

await runProgram(main)
