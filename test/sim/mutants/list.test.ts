/** Mutants quote the source. These tests report a stale mutant at once, not in the middle of `npm run mutants`. */
import { existsSync, readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { paths, read } from '../../unit/repository.ts'
import { MUTANTS } from './list.ts'
import { applyMutant } from './mutant.ts'

test('each mutant matches its file in exactly one place', () => {
  for (const mutant of MUTANTS) expect.soft(() => applyMutant(mutant, readFileSync(mutant.file, 'utf8'))).not.toThrow()
})

test('the test files that mutants name exist', () => {
  expect(MUTANTS.filter(mutant => mutant.test !== undefined && !existsSync(mutant.test))).toEqual([])
})

test('every numbered rule of the manual has a mutant, and every numbered rule of a mutant is in the manual', () => {
  // A rule is defined by a paragraph that starts with its number in bold, or by a heading that ends with it.
  const definition = /^(?:[-*] |\d+\. )?\*\*([A-Z]\d+)[.:]|^#+ .*\(([A-Z]\d+)\)$/gm
  const documented = paths
    .filter(path => path.endsWith('.md'))
    .flatMap(path => [...read(path).matchAll(definition)].map(match => match[1] ?? match[2]))
  const broken = MUTANTS.map(({ rule }) => rule).filter(rule => /^[A-Z]\d+$/.test(rule))
  expect(new Set(broken)).toEqual(new Set(documented))
})
