/**
 * Formats the help texts from the declarations of the commands.
 *
 * Pure.
 */
import { type CliCommand, COMMON_OPTIONS, EXIT, type OptionSpecs } from './command.ts'
import { definitionList, wrap } from './table.ts'

/** The commands that serve one task. */
export interface CommandGroup {
  readonly title: string
  readonly commands: readonly CliCommand[]
}

/** The width of help that goes to a file or a pipe. */
const COLUMNS_DEFAULT = 80
/** Longer lines are hard to read, however wide the terminal is. */
const COLUMNS_MAX = 120

const EXIT_HELP =
  `Exit codes: ${EXIT.ok} success, ${EXIT.failed} failure (CODE: message on standard error), ` +
  `${EXIT.usage} usage error, ${EXIT.absent} key or job not found.`

const synopsisOf = ({ name, usage }: CliCommand): string => `${name} ${usage}`.trimEnd()

/** @param terminalColumns undefined if the output is not a terminal */
export function generalHelp(groups: readonly CommandGroup[], terminalColumns = COLUMNS_DEFAULT): string[] {
  const columns = Math.min(terminalColumns, COLUMNS_MAX)
  const nameWidth = Math.max(...groups.flatMap(({ commands }) => commands.map(command => synopsisOf(command).length)))
  return [
    'Usage: coterie <command> [options]',
    ...groups.flatMap(({ title, commands }) => {
      const rows = commands.map(command => [synopsisOf(command), command.summary] as const)
      return ['', `${title}:`, ...definitionList(rows, columns, nameWidth)]
    }),
    '',
    ...paragraph('To get started, run a single-node cluster in one terminal:', columns),
    ...exampleLines(['coterie start --dev --directory data'], columns),
    'and use it from another:',
    ...exampleLines(['coterie put greeting hello', 'coterie get greeting', 'coterie status'], columns),
    '',
    ...paragraph('Run coterie <command> --help for the options of a command.', columns, '  '),
    ...paragraph(EXIT_HELP, columns, '  ')
  ]
}

/** @param terminalColumns undefined if the output is not a terminal */
export function commandHelp(command: CliCommand, terminalColumns = COLUMNS_DEFAULT): string[] {
  const columns = Math.min(terminalColumns, COLUMNS_MAX)
  const { summary, options, examples = [] } = command
  return [
    ...paragraph(`Usage: coterie ${synopsisOf(command)} [options]`, columns, ' '.repeat('Usage: '.length)),
    '',
    ...paragraph(`${summary[0]!.toUpperCase()}${summary.slice(1)}.`, columns),
    '',
    'Options:',
    ...definitionList(optionRows({ ...options, ...COMMON_OPTIONS }), columns),
    ...(examples.length === 0 ? [] : ['', examples.length === 1 ? 'Example:' : 'Examples:']),
    ...exampleLines(examples, columns)
  ]
}

function optionRows(options: OptionSpecs): (readonly [string, string])[] {
  return Object.entries(options).map(([name, { value, time, help }]) => [
    value === undefined ? `--${name}` : `--${name} <${value}>`,
    time === undefined ? help : `${help}; a plain number means ${time}`
  ])
}

const paragraph = (text: string, columns: number, indent = ''): string[] => wrap(text.split(' '), columns, indent)

/** Continues a long command line with backslashes, and never inside quotes, so that it can be pasted into a shell. */
function exampleLines(examples: readonly string[], columns: number): string[] {
  return examples.flatMap(example => {
    if (example.length + 2 <= columns) return [`  ${example}`]
    // A flag stays on one line with its value.
    const words = example.match(/(?:--\S+ (?=[^-|<>]))?(?:'[^']*'|"[^"]*"|\S)+/g)!
    const lines = wrap(words, columns - 4, '  ')
    return lines.map((line, index) => (index < lines.length - 1 ? `  ${line} \\` : `  ${line}`))
  })
}
