/** `coterie run`: runs a server-side command and prints its result. */
import { decodeText } from '../../../membership/base/index.ts'
import { WIRE_LIMITS } from '../../protocol/client-messages.ts'
import { CLIENT_OPTIONS, type CliCommand, EXIT, UsageError } from '../command.ts'
import { parseTarget, withClient } from '../connection.ts'
import { jsonValue } from './data.ts'
import { jsonLine } from '../text.ts'

const EXAMPLE = 'coterie run transfer \'{"from":"ada","to":"ben","amount":30}\' --tag bank'

/** Allows for JSON being larger than its msgpack encoding. */
const INPUT_BYTES_MAX = 2 * WIRE_LIMITS.commandInputBytesMax

/** @throws {UsageError} */
function parseInput(text: string): unknown {
  try {
    return JSON.parse(text) as unknown
  } catch (error) {
    throw new UsageError(
      `the command input is not valid JSON: ${(error as Error).message}`,
      `wrap it in single quotes, and use double quotes for strings: ${EXAMPLE}`
    )
  }
}

/**
 * Converts a result for JSON output. Bytes become a string if they are valid UTF-8 and `{ base64 }` otherwise. A Map
 * becomes an array of pairs, a Set or typed array an array, a Date or bigint a string, and undefined becomes null.
 */
function printable(value: unknown): unknown {
  if (value instanceof Uint8Array) {
    const { value: text, encoding } = jsonValue(Buffer.from(value))
    return encoding === 'utf8' ? text : { base64: text }
  }
  if (typeof value === 'bigint') return String(value)
  if (typeof value !== 'object' || value === null || value instanceof Date) return value ?? null
  if (value instanceof ArrayBuffer) return printable(new Uint8Array(value))
  if (Symbol.iterator in value) return Array.from(value as Iterable<unknown>, printable)
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, printable(field)]))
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
      help: 'the tag shared by the keys that the command uses: the tag bank covers the key bank and every key containing {bank}; required'
    },
    stdin: { type: 'boolean', help: 'read the input from standard input' }
  },
  examples: [EXAMPLE, 'coterie run import --tag stock --stdin < stock.json'],
  async run(given, terminal) {
    const [command, argument] = given.positionals as [string, string?]
    const tag = given.text('tag')
    if (tag === undefined)
      throw new UsageError(
        '--tag is required: a command can only use keys that contain {tag}',
        `for example: ${EXAMPLE}`
      )
    if (argument !== undefined && given.flag('stdin'))
      throw new UsageError('pass the input either as an argument or with --stdin', 'use only one of them')
    const target = parseTarget(given, terminal)
    const text = given.flag('stdin') ? decodeText(await terminal.input(INPUT_BYTES_MAX)) : argument
    const input = text === undefined ? null : parseInput(text)
    const { value, version } = await withClient(target, client => client.runEntry(command, input, { tag }))
    terminal.out(jsonLine(given.flag('json') ? { command, value: printable(value), version } : printable(value)))
    return EXIT.ok
  }
}
