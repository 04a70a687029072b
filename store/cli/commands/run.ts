/** `coterie run`: runs a server-side command and prints its result. */
import { jsonResult } from '../../http/base/json-values.ts'
import { WIRE_LIMITS } from '../../protocol/client-messages.ts'
import { type Arguments, CLIENT_OPTIONS, type CliCommand, EXIT, type Terminal, UsageError } from '../base/command.ts'
import { parseTarget, withClient } from '../cluster/connection.ts'
import { inputText, parseJson } from '../base/json-values.ts'
import { jsonLine } from '../base/text.ts'

const EXAMPLE = 'coterie run transfer \'{"from":"ada","to":"ben","amount":30}\' --tag bank'

/** Allows for JSON being larger than its msgpack encoding. */
const INPUT_BYTES_MAX = 2 * WIRE_LIMITS.commandInputBytesMax

/** Reads the JSON in the second argument, or with `--stdin` in standard input. @throws {UsageError} */
export async function readInput(given: Arguments, terminal: Terminal, what: string, example: string): Promise<unknown> {
  const argument = given.positionals[1]
  if (argument !== undefined && given.flag('stdin'))
    throw new UsageError('pass the input either as an argument or with --stdin', 'use only one of them')
  const text = given.flag('stdin') ? inputText(await terminal.input(INPUT_BYTES_MAX)) : (argument ?? 'null')
  return parseJson(text, what, example)
}

export const runCommand: CliCommand = {
  name: 'run',
  usage: '<command> [input]',
  summary: 'atomically run a server-side command (see coterie start --commands)',
  positionals: [1, 2],
  options: {
    ...CLIENT_OPTIONS,
    tag: {
      type: 'string',
      value: 'text',
      help:
        'the tag shared by the keys that the command uses: ' +
        'the tag bank covers the key bank and every key whose first tag is {bank}; required'
    },
    stdin: { type: 'boolean', help: 'read the input from standard input' }
  },
  examples: [EXAMPLE, 'coterie run import --tag stock --stdin < stock.json'],
  async run(given, terminal) {
    const [command] = given.positionals as [string]
    const tag = given.text('tag')
    if (tag === undefined)
      throw new UsageError(
        '--tag is required: a command can only use keys that contain {tag}',
        `for example: ${EXAMPLE}`
      )
    const target = parseTarget(given, terminal)
    const input = await readInput(given, terminal, 'the command input', EXAMPLE)
    const { value, version } = await withClient(target, client => client.runEntry(command, input, { tag }))
    terminal.out(jsonLine(given.flag('json') ? { command, value: jsonResult(value), version } : jsonResult(value)))
    return EXIT.ok
  }
}
