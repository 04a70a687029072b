/** Tests the layout of the help texts: the groups of commands, and wrapping. */
import { execFileSync } from 'node:child_process'
import { readdirSync } from 'node:fs'
import { expect, test } from 'vitest'
import type { CliCommand } from '../../../../../store/cli/base/command.ts'
import { commandHelp } from '../../../../../store/cli/base/help.ts'
import { COMMAND_GROUPS, COMMANDS } from '../../../../../store/cli/run.ts'
import { POSIX } from '../../../../platform.ts'
import { runInTerminal } from '../terminal.ts'

async function help(columns: number | undefined, ...args: string[]): Promise<string[]> {
  const { code, out, errors } = await runInTerminal([...args, '--help'], { columns })
  expect({ code, errors }).toEqual({ code: 0, errors: [] })
  return out
}

const ALL_PAGES = [[], ...COMMANDS.map(({ name }) => [name])]

test('lists every command in exactly one group', async () => {
  const folder = new URL('../../../../../store/cli/commands/', import.meta.url)
  const declared = ['completion']
  for (const file of readdirSync(folder)) {
    const exported = Object.values((await import(new URL(file, folder).href)) as Record<string, Partial<CliCommand>>)
    declared.push(...exported.filter(({ summary }) => summary !== undefined).map(({ name }) => name!))
  }
  const sections = (await help(undefined)).join('\n').split('\n\n')
  const listed = COMMAND_GROUPS.flatMap(({ title }) =>
    sections.find(section => section.startsWith(`${title}:\n`))!.match(/(?<=^ {2})\S+/gm)
  )
  expect(listed.sort()).toEqual(declared.sort())
})

test.each([
  { columns: undefined, widthMax: 80 },
  { columns: 50, widthMax: 50 },
  { columns: 60, widthMax: 60 },
  { columns: 80, widthMax: 80 },
  { columns: 100, widthMax: 100 },
  { columns: 300, widthMax: 120 }
])('fills at most $widthMax columns of a terminal with $columns', async ({ columns, widthMax }) => {
  const lines = (await Promise.all(ALL_PAGES.map(args => help(columns, ...args)))).flat()
  expect(lines.filter(line => line.length > widthMax)).toEqual([])
  expect(Math.max(...lines.map(line => line.length))).toBe(widthMax)
})

test('keeps every word, however narrow the terminal is', async () => {
  const words = (lines: string[]): string[] => lines.flatMap(line => line.replace(/ \\$/, '').match(/\S+/g) ?? [])
  for (const args of ALL_PAGES) expect(words(await help(1, ...args))).toEqual(words(await help(120, ...args)))
})

const SAMPLE: CliCommand = {
  name: 'sample',
  usage: '<first> [second]',
  summary: 'show how each part of the help is wrapped on a narrow terminal',
  positionals: [1, 2],
  options: { limit: { type: 'string', value: 'n', help: 'stop after this many keys, or at the end of the range' } },
  examples: ["coterie sample first-argument 'with three words' --limit 1000000000 --json"],
  run: () => Promise.resolve(0)
}

test('indents the continuation of a line', () => {
  expect(commandHelp(SAMPLE, 40)).toEqual([
    'Usage: coterie sample <first> [second]',
    '       [options]',
    '',
    'Show how each part of the help is',
    'wrapped on a narrow terminal.',
    '',
    'Options:',
    '  --limit <n>  stop after this many',
    '               keys, or at the end of',
    '               the range',
    '  --help       show this help',
    '',
    'Example:',
    '  coterie sample first-argument \\',
    "    'with three words' \\",
    '    --limit 1000000000 --json'
  ])
})

test('puts a description below its name if there is little room beside it', () => {
  expect(commandHelp(SAMPLE, 36).join('\n')).toContain('\n  --limit <n>\n      stop after this many keys, or\n')
})

test.runIf(POSIX)('a wrapped example can be pasted into a shell', () => {
  const lines = commandHelp(SAMPLE, 1)
  const script = ['coterie() { printf "%s|" "$@"; }', ...lines.slice(lines.indexOf('Example:') + 1)].join('\n')
  expect(execFileSync('bash', ['-c', script], { encoding: 'utf8' })).toBe(
    'sample|first-argument|with three words|--limit|1000000000|--json|'
  )
})
