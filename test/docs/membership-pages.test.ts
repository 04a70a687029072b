/** Checks the numbers in the tables of the membership manual against the code. */
import { expect, test } from 'vitest'
import { bootstrapQuorumSize, seedsMissingMax } from '../../membership/bootstrap/quorum.ts'
import { read } from '../unit/repository.ts'

/** The cells of every table row of a page. */
const rowsOf = (page: string): string[][] =>
  [...read(page).matchAll(/^\| (.*) \|$/gm)].map(([, row]) => row!.split(' | '))

const numberOf = (cell: string): number => Number(cell.replaceAll(',', ''))

test('the tables of the bootstrap quorum show what the code computes', () => {
  const rows = rowsOf('membership/docs/protocol.md')
  const numbersIn = (label: string): number[] =>
    rows
      .find(([first]) => first!.endsWith(label))!
      .slice(1)
      .map(numberOf)
  expect(numbersIn('Quorum')).toEqual(numbersIn('Processes').map(bootstrapQuorumSize))
  for (const expected of [3, 5, 100]) {
    const missing = numbersIn('Seeds').map(seeds => seedsMissingMax(seeds, expected))
    expect(numbersIn(`\`expect: ${expected}\``)).toEqual(missing)
  }
})
