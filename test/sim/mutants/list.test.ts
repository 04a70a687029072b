/** Mutants quote the source. These tests report a stale mutant at once, not in the middle of `npm run mutants`. */
import { readFileSync } from 'node:fs'
import { posix } from 'node:path'
import { expect, test } from 'vitest'
import { EXTENDED_FILES } from '../../long-files.ts'
import { paths, read } from '../../unit/repository.ts'
import { MUTANTS } from './list.ts'
import { applyMutant } from './mutant.ts'

test('each mutant matches its file in exactly one place', () => {
  for (const mutant of MUTANTS) expect.soft(() => applyMutant(mutant, readFileSync(mutant.file, 'utf8'))).not.toThrow()
})

test('each mutant names a test file that CI runs', () => {
  const isExtended = (file: string): boolean => EXTENDED_FILES.some(pattern => posix.matchesGlob(file, pattern))
  const inCi = new Set(paths.filter(path => /^test\/.*\.test\.ts$/.test(path) && !isExtended(path)))
  expect(MUTANTS.filter(mutant => !inCi.has(mutant.test))).toEqual([])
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
