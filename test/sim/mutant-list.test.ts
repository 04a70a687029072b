/** Mutants quote the source. A change that outdates one is noticed here, and not in the middle of a long run of `npm run mutants`. */
import { existsSync, readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { MUTANTS } from './mutant-list.ts'

const inRoot = (path: string): URL => new URL(`../../${path}`, import.meta.url)

test('each mutant fits its file in exactly one place', () => {
  expect(MUTANTS.filter(({ file, find }) => readFileSync(inRoot(file), 'utf8').split(find).length !== 2)).toEqual([])
})

test('the tests exist that mutants name', () => {
  expect(MUTANTS.filter(mutant => mutant.test !== undefined && !existsSync(inRoot(mutant.test)))).toEqual([])
})
