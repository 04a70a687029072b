import { expect, test } from 'vitest'
import type { Mutant } from './mutant.ts'
import { judge, type Outcome } from './verdicts.ts'

const PASSED: Outcome = { kind: 'passed', ms: 1000 }
const failed = (error: string): Outcome => ({ kind: 'failed', by: 'a.test.ts', error })

/** Judges one mutant per outcome. Returns the verdicts, and the time limit of each run of a mutant. */
async function judged(control: Outcome, outcomes: readonly Outcome[]) {
  const mutants = outcomes.map(
    (_, index): Mutant => ({ name: `${index}`, rule: '', file: '', find: '', replace: '', test: '' })
  )
  const [verdicts, limitsMs] = [[] as string[], [] as number[]]
  const run = (mutant: Mutant | undefined, limitMs: number): Promise<Outcome> => {
    if (mutant !== undefined) limitsMs.push(limitMs)
    return Promise.resolve(mutant === undefined ? control : outcomes[mutants.indexOf(mutant)]!)
  }
  for await (const { verdict } of judge(mutants, run)) verdicts.push(verdict)
  return { verdicts, limitsMs }
}

test.each<[Outcome, string]>([
  [failed('AssertionError: expected 1 to be 2'), 'caught'],
  [PASSED, 'SURVIVED'],
  [failed('ReferenceError: gone is not defined'), 'STALE'],
  [failed('Error: Test timed out in 300000ms.'), 'timed out'],
  [{ kind: 'timed out', by: 'a.test.ts', error: 'still running' }, 'timed out']
])('%o is judged as %s', async (outcome, verdict) => {
  expect((await judged(PASSED, [outcome])).verdicts).toEqual([verdict])
})

test('a test that fails without a mutant catches none', async () => {
  const broken = failed('Error: Cannot find module')
  expect(await judged(broken, [broken, broken])).toEqual({ verdicts: ['UNTESTED', 'UNTESTED'], limitsMs: [] })
})

test('a slow test gives its mutants more time than it took itself', async () => {
  const { limitsMs } = await judged({ kind: 'passed', ms: 400_000 }, [PASSED])
  expect(limitsMs[0]).toBeGreaterThan(800_000)
})
