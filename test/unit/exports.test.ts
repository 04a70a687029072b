/**
 * Pins the public surface: test/fixtures/exports.txt lists every name that the entry points of package.json export
 * today. Add a line for each new export. To remove one, delete its line and give the upgrade step in CHANGELOG.md.
 */
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import ts from 'typescript'
import { expect, test } from 'vitest'
import { read, ROOT } from './repository.ts'

type Conditions = Record<'types' | 'default' | 'require', string>

const ENTRY_POINTS = Object.entries(JSON.parse(read('package.json')).exports as Record<string, string | Conditions>)
  .filter((entry): entry is [string, Conditions] => typeof entry[1] !== 'string')
  .map(([subpath, conditions]) => ({ specifier: `coterie${subpath.slice(1)}`, ...conditions }))

/** Lines such as `coterie/ring value partitionOf`. A class is both a value and a type. */
const RECORDED = read('test/fixtures/exports.txt').trimEnd().split('\n')

const isValue = (line: string): boolean => line.includes(' value ')

function expectSame(actual: readonly string[], recorded: readonly string[]): void {
  const without = (lines: readonly string[], others: readonly string[]): string[] =>
    lines.filter(line => !others.includes(line))
  expect(
    without(recorded, actual),
    'removed names: delete them from test/fixtures/exports.txt, and give the upgrade step in CHANGELOG.md'
  ).toEqual([])
  expect(without(actual, recorded), 'new names: add them to test/fixtures/exports.txt').toEqual([])
}

test('the declarations export the recorded types', () => {
  const files = ENTRY_POINTS.map(({ types }) => join(ROOT, types))
  const program = ts.createProgram(files, { module: ts.ModuleKind.NodeNext, noLib: true, types: [] })
  const checker = program.getTypeChecker()
  const isType = (symbol: ts.Symbol): boolean =>
    ((symbol.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol).flags & ts.SymbolFlags.Type) > 0
  const types = ENTRY_POINTS.flatMap(({ specifier }, index) =>
    checker
      .getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(files[index]!)!)!)
      .filter(isType)
      .map(({ name }) => `${specifier} type ${name}`)
  )
  expectSame(
    types,
    RECORDED.filter(line => !isValue(line))
  )
})

test.each([
  ['default', 'await import'],
  ['require', 'require']
] as const)('the modules of the condition "%s" export the recorded values', (condition, load) => {
  const program = ENTRY_POINTS.map(
    entry =>
      `for (const name of Object.keys(${load}('${entry[condition]}'))) console.log('${entry.specifier} value ' + name)`
  )
  const args = ['--input-type', condition === 'require' ? 'commonjs' : 'module', '--eval', program.join('\n')]
  const values = execFileSync(process.execPath, args, { cwd: ROOT, encoding: 'utf8' }).trimEnd().split('\n')
  expectSame(values, RECORDED.filter(isValue))
})
