/** Renders the CLI's commands and flags as Markdown, from the definitions that `--help` uses. */
import { CLIENT_OPTIONS, type CliCommand, type OptionSpec } from '../../store/cli/base/command.ts'
import { COMMANDS } from '../../store/cli/run.ts'

type Flag = readonly [name: string, spec: OptionSpec]

const escape = (text: string): string => text.replace(/[|<$*]/g, '\\$&')
const sentence = (text: string): string => escape(text[0]!.toUpperCase() + text.slice(1))

function flagTable(flags: readonly Flag[]): string {
  const rows = flags.map(([name, { value, help }]) => {
    const flag = value === undefined ? `--${name}` : `--${name} <${value.replaceAll('|', '\\|')}>`
    return `| \`${flag}\` | ${sentence(help)} |`
  })
  return ['| Flag | Description |', '| --- | --- |', ...rows].join('\n')
}

function section({ name, usage, summary, options, examples = [] }: CliCommand): string[] {
  const flags = Object.entries(options)
  const isClient = 'node' in options
  const own = flags.filter(([flag, spec]) => !isClient || CLIENT_OPTIONS[flag] !== spec)
  const original = COMMANDS.find(other => own.every(([flag, spec]) => flag === 'json' || other.options[flag] === spec))!
  const isRepeated = own.length > 10 && original.name !== name
  return [
    `## ${name}`,
    `\`${`coterie ${name} ${usage}`.trimEnd()}\``,
    `${sentence(summary)}.${isClient ? ' Takes the [client flags](#client-flags).' : ''}`,
    ...(isRepeated ? [`Takes the flags of [\`${original.name}\`](#${original.name}).`] : []),
    ...(isRepeated || own.length === 0 ? [] : [flagTable(own)]),
    ...(examples.length === 0 ? [] : [['```sh', ...examples, '```'].join('\n')])
  ]
}

export const cliReference = (): string =>
  [
    '# CLI commands',
    'See [Command line](cli.md) for exit codes, durations and JSON output.',
    '## Client flags',
    flagTable(Object.entries(CLIENT_OPTIONS)),
    ...COMMANDS.flatMap(section)
  ].join('\n\n')
