/** Checks the index of rules, and the facts of store/docs/internals/ that the code also states. */
import { describe, expect, test } from 'vitest'
import { LEVELS } from '../../store/protocol/cluster/levels.ts'
import { MUTANTS } from '../sim/mutants/list.ts'
import { read } from '../unit/repository.ts'
import { ruleIndex, rulesOf } from './rule-index.ts'

describe('the index of rules', () => {
  const index = read('store/docs/reference/rules.md')

  test('is current', () => {
    expect(index.slice(index.indexOf('# Rules'))).toBe(`${ruleIndex()}\n`)
  })

  // The mutants are an independent list, which test/sim/mutants/list.test.ts compares with the manual.
  test('lists every rule once', () => {
    const listed = [...index.matchAll(/^- \[([A-Z]\d+)\]/gm)].map(([, id]) => id!)
    const rules = new Set(MUTANTS.map(({ rule }) => rule).filter(rule => /^[A-Z]\d+$/.test(rule)))
    expect(listed.sort()).toEqual([...rules].sort())
  })

  test('takes titles from bold text and from headings', () => {
    const markdown = '## Rules\n\n**S1. A long\ntitle,** and more.\n\n## Once (C1)\n\nSee **S1** and (C1).\n'
    expect(rulesOf('page.md', markdown)).toEqual([
      { id: 'S1', title: 'A long title', page: 'page.md', anchor: 'rules' },
      { id: 'C1', title: 'Once', page: 'page.md', anchor: 'once-c1' }
    ])
  })
})

test('the internals state the supported levels', () => {
  expect(read('store/docs/internals/levels.md')).toMatch(new RegExp(`levels\\s${LEVELS.min}\\sto\\s${LEVELS.max}\\b`))
})
