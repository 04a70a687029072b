/**
 * Judges the mutants of one test file.
 *
 * A failure only says something about a mutant if the same run passes without it. So the control, a run of the
 * unmutated code in the same sandbox, comes first. Its duration also bounds the runs of the mutants.
 */
import type { Mutant } from './mutant.ts'

/** How a run of a test file ended. `by` names the file. */
export type Outcome =
  | { readonly kind: 'passed'; readonly ms: number }
  | { readonly kind: 'failed' | 'timed out'; readonly by: string; readonly error: string }

/** Runs the tests with a mutant applied, or with none, for at most `limitMs`. */
export type Run = (mutant: Mutant | undefined, limitMs: number) => Promise<Outcome>

/**
 * - `caught`: the tests fail with the mutant, and pass without it.
 * - `timed out`: they do not end with the mutant. That is the effect of an endless loop, but no test states the rule.
 * - `SURVIVED`: they pass with the mutant.
 * - `STALE`: the mutant uses a name that does not exist, so its failure says nothing about its rule.
 * - `UNTESTED`: the tests fail without the mutant.
 */
export const VERDICTS = ['caught', 'timed out', 'SURVIVED', 'STALE', 'UNTESTED'] as const

export interface Judgement {
  readonly mutant: Mutant
  readonly verdict: (typeof VERDICTS)[number]
  readonly reason?: string
}

const CONTROL_MS_MAX = 1_800_000
/** A mutant may take this many times as long as its control, plus `GRACE_MS`, which covers a change of load. */
const SLOWDOWN_MAX = 5
const GRACE_MS = 60_000

const STALE = /ReferenceError|SyntaxError|is not a function/
/** Vitest's own limits. The simulator's limits are in virtual time, so they are ordinary failures. */
const VITEST_TIMEOUT = /(?:Test|Hook) timed out in/

function verdictOn(outcome: Outcome): Omit<Judgement, 'mutant'> {
  if (outcome.kind === 'passed') return { verdict: 'SURVIVED' }
  const error = outcome.error.split('\n')[0]!
  const reason = `${outcome.by}: ${error.slice(0, 140)}`
  if (outcome.kind === 'timed out' || VITEST_TIMEOUT.test(error)) return { verdict: 'timed out', reason }
  return { verdict: STALE.test(error) ? 'STALE' : 'caught', reason }
}

/** @param mutants all of which name the same test file */
export async function* judge(mutants: readonly Mutant[], run: Run): AsyncGenerator<Judgement> {
  const control = await run(undefined, CONTROL_MS_MAX)
  for (const mutant of mutants) {
    yield control.kind === 'passed'
      ? { mutant, ...verdictOn(await run(mutant, SLOWDOWN_MAX * control.ms + GRACE_MS)) }
      : { mutant, ...verdictOn(control), verdict: 'UNTESTED' }
  }
}
