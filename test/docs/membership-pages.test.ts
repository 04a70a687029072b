/** Checks the numbers in the tables of the membership manual against the code. */
import { expect, test } from 'vitest'
import { bootstrapQuorumSize, seedsMissingMax } from '../../membership/bootstrap/quorum.ts'
import { LAN, TEST, WAN } from '../../membership/model/options.ts'
import { read } from '../unit/repository.ts'

/** The cells of every table row of a page. */
const rowsOf = (page: string): string[][] =>
  [...read(page).matchAll(/^\| (.*) \|$/gm)].map(([, row]) => row!.split(' | '))

const numberOf = (cell: string): number => Number(cell.replaceAll(',', ''))

test('the tuning tables show the values of the presets', () => {
  const documented = rowsOf('membership/docs/options.md')
    .filter(([names]) => names!.startsWith('`'))
    .flatMap(([names, ...cells]) => {
      // A row has a value for each preset or one for all, and may describe several options.
      const columns = cells.slice(0, -1).map(cell => cell.split(', ').map(numberOf))
      const presets = columns.length === 1 ? [columns[0]!, columns[0]!, columns[0]!] : columns
      return names!.split(', ').map((name, index) => [name.slice(1, -1), presets.map(values => values[index])] as const)
    })
  const names = Object.keys(LAN) as (keyof typeof LAN)[]
  expect(new Map(documented)).toEqual(new Map(names.map(name => [name, [LAN[name], WAN[name], TEST[name]]])))
})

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
