/**
 * `coterie completion`: prints a shell completion script, generated from the declarations of the commands.
 *
 * Pure.
 */
import { type CliCommand, COMMON_OPTIONS, EXIT, type OptionSpec, UsageError } from '../base/command.ts'

type Script = (commands: readonly CliCommand[]) => string[]

const optionsOf = ({ options }: CliCommand): [string, OptionSpec][] => Object.entries({ ...options, ...COMMON_OPTIONS })

/** The first sentence or clause of a help text. */
const brief = (help: string): string => help.split(/[.;:] /)[0]!

/** Falls back to file names wherever the script has no suggestion. */
const bash: Script = commands => [
  '_coterie() {',
  '  local words=',
  '  case "$COMP_CWORD ${COMP_WORDS[1]} ${COMP_WORDS[COMP_CWORD-1]} ${COMP_WORDS[COMP_CWORD]}" in',
  `    '1 '* | '2 help '*) words='${commands.map(({ name }) => name).join(' ')} help' ;;`,
  ...commands.flatMap(command => {
    const options = optionsOf(command)
    const cases: [pattern: string, words: readonly string[]][] = [
      ...options.map(([name, { choices = [] }]): [string, readonly string[]] => [`' --${name} '*`, choices]),
      [`' '*' -'*`, options.map(([name]) => `--${name}`)],
      [`' ${command.name} '*`, command.choices ?? []]
    ]
    return cases
      .filter(([, words]) => words.length > 0)
      .map(([pattern, words]) => `    *' ${command.name}'${pattern}) words='${words.join(' ')}' ;;`)
  }),
  '  esac',
  '  COMPREPLY=($(compgen -W "$words" -- "${COMP_WORDS[COMP_CWORD]}"))',
  '}',
  'complete -o default -F _coterie coterie'
]

const zsh: Script = commands => [
  '(( $+functions[compdef] )) || { autoload -U compinit && compinit }',
  'autoload -U bashcompinit && bashcompinit',
  ...bash(commands)
]

const fishQuoted = (text: string): string => `'${text.replace(/['\\]/g, '\\$&')}'`

const fish: Script = commands =>
  commands.flatMap(command => {
    const within = `complete -c coterie -n '__fish_seen_subcommand_from ${command.name}'`
    const offer = (choices: readonly string[]): string => (choices.length === 0 ? '' : ` -f -a '${choices.join(' ')}'`)
    return [
      `complete -c coterie -f -n __fish_use_subcommand -a ${command.name} -d ${fishQuoted(brief(command.summary))}`,
      ...(command.choices === undefined ? [] : [within + offer(command.choices)]),
      ...optionsOf(command).map(
        ([name, { type, choices = [], help }]) =>
          `${within} -l ${name}${type === 'string' ? ' -r' : ''}${offer(choices)} -d ${fishQuoted(brief(help))}`
      )
    ]
  })

const SCRIPTS: ReadonlyMap<string, Script> = new Map(Object.entries({ bash, zsh, fish }))

/** @param commands returns all commands, including this one */
export const completionCommand = (commands: () => readonly CliCommand[]): CliCommand => ({
  name: 'completion',
  usage: '<bash|zsh|fish>',
  summary: 'print a script that completes commands and options in your shell',
  positionals: [1, 1],
  choices: [...SCRIPTS.keys()],
  options: {},
  examples: ['source <(coterie completion bash)', 'coterie completion fish | source'],
  run(given, terminal) {
    const shell = given.positionals[0]!
    const script = SCRIPTS.get(shell)
    if (script === undefined) throw new UsageError(`there is no completion for '${shell}'`, 'choose bash, zsh or fish')
    for (const line of script(commands())) terminal.out(line)
    return Promise.resolve(EXIT.ok)
  }
})
