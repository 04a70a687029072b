/**
 * Declares the tests of a file that CI omits. `npm run test:extended` runs them, and so does `npx vitest run PATH`.
 *
 * An omitted test is not registered at all, because CI treats a skipped test as a failure. `npm run mutants` omits these
 * tests too, so a mutant that only they catch survives.
 */
import { describe, test } from 'vitest'

const IS_OMITTED = process.env['OMIT_EXTENDED'] === '1'

/** Accepts any chain of calls, such as `.runIf(POSIX).each(rows)(title, body)`, and does nothing. */
const nothing: unknown = new Proxy(() => {}, { get: () => nothing, apply: () => nothing })

export const extendedTest = IS_OMITTED ? (nothing as typeof test) : test

export const extendedDescribe = IS_OMITTED ? (nothing as typeof describe) : describe

/** For single rows of a table: `test.each([3, ...extendedCases(5, 7)])`. */
export const extendedCases = <const Cases extends readonly unknown[]>(...cases: Cases): Cases[number][] =>
  IS_OMITTED ? [] : [...cases]

/** For a test that CI runs in part, such as the first of its seeds: `seedsToRun(ifExtended(8, 1))`. */
export const ifExtended = <Value>(whole: Value, inCi: Value): Value => (IS_OMITTED ? inCi : whole)
