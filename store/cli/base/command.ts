/**
 * The `CliCommand` interface and the argument parser. Each command declares its options once, for both the parser and
 * the help text.
 *
 * Pure.
 */
import type { Readable } from 'node:stream'
import { parseArgs } from 'node:util'
import { parseDuration, type DEFAULT_UNIT_MS } from '../../../membership/base/index.ts'
import { suggestWord } from './text.ts'

/** Process exit codes. Scripts rely on these values. */
export const EXIT = Object.freeze({
  ok: 0,
  /** The command failed. Standard error has `CODE: message`. */
  failed: 1,
  /** The command line is invalid or requests an unsupported feature. Retrying will not help. */
  usage: 2,
  /** `get` found no value, or `queue` no such job or queue. */
  absent: 3,
  /** `status --exit-code`: all keys are available, but the cluster needs attention. */
  degraded: 4,
  /** `status --exit-code`: some or all keys are unavailable. */
  unavailable: 5,
  /** `restore --skip-damaged` or `query --partial` has finished, but left out partitions. */
  incomplete: 6
})

/** A command's view of the process: its streams, environment and signals. Tests supply a fake. */
export interface Terminal {
  /** Environment variables. @default none */
  readonly environment?: NodeJS.ProcessEnv
  /** Writes one line to standard output. Newlines in it are escaped, so that user data cannot forge a line. */
  out(line: string): void
  /** Writes raw bytes to standard output. */
  write(bytes: Uint8Array): void
  /** Like `out`, for standard error. */
  error(line: string): void
  /** Reads all of standard input. @throws {StoreError} STORE_INVALID_VALUE if it exceeds `bytesMax` */
  input(bytesMax: number): Promise<Uint8Array>
  /**
   * Returns a signal that is aborted on SIGINT, SIGTERM or SIGHUP. After this call those signals no longer kill the
   * process, so the command can clean up.
   */
  interruption(): AbortSignal
  /** Returns a signal that is aborted by the second such signal, which would otherwise end the process at once. */
  secondInterruption?(): AbortSignal
  /** Asks a yes-or-no question. Only present on a TTY. */
  readonly confirm?: ((question: string) => Promise<boolean>) | undefined
  /** Width of the terminal in columns; absent for a file or a pipe. */
  readonly columns?: number | undefined
  /** Whether standard output is a TTY, where control characters must be escaped. @default false */
  readonly interactive?: boolean
  /** The file descriptor of standard output, if it has one. */
  readonly outputDescriptor?: number
  /** Whether standard error is a TTY. @default false */
  readonly interactiveErrors?: boolean
  /**
   * Keeps the process running if its output is closed, and stops it from blocking on a slow reader. Used by servers.
   */
  outliveReaders?(): void
  /** Adds to the umask, so that no new file has more permissions than `mode`. */
  restrictFiles?(mode: number): void
  /**
   * Tunes the garbage collector for a node, which a library must not do. Call it after loading the code: V8 rejects
   * cached code, including that of Node.js itself, once a flag has changed.
   */
  tuneHeap?(): void
  /**
   * Waits for the writes to standard output so far, and rejects if one failed or the reader is gone. A command with
   * unbounded output calls it for backpressure, and to stop early. Other commands finish their work regardless.
   */
  drained?(): Promise<void>
  /** Like `drained`, but also waits until a file is on disk. `run` calls it after every command. */
  flushed?(): Promise<void>
  /** Standard input as a stream, with its size in bytes if it is a file. Returns undefined for a TTY. */
  inputStream?(): { readonly stream: Readable; readonly size: number | undefined } | undefined
  /** Redraws the last line of standard error with `text(width)`. An empty string erases it. Only present on a TTY. */
  readonly statusLine?: ((text: (columns: number) => string) => void) | undefined
}

export interface OptionSpec {
  readonly type: 'string' | 'boolean'
  /** Whether the option may be repeated. */
  readonly multiple?: boolean
  /** The placeholder for the option's value in the help text. */
  readonly value?: string
  /** The values that shell completion offers. */
  readonly choices?: readonly string[]
  /** For a duration: the unit that applies when the value has none. */
  readonly time?: keyof typeof DEFAULT_UNIT_MS
  readonly help: string
}

export type OptionSpecs = Readonly<Record<string, OptionSpec>>

type SettingSource = 'command line' | 'environment' | 'file'

export interface Setting {
  /** The option's name, without the leading dashes. */
  readonly name: string
  /** One value per occurrence of the option. Empty for a boolean flag. */
  readonly values: readonly string[]
  /** True for a boolean flag that is explicitly set to false. @default false */
  readonly isOff?: boolean
  readonly source: SettingSource
  /** The environment variable, or the key and file, to name in messages. Absent for the command line. */
  readonly origin?: string
}

const asArguments = (settings: readonly Setting[]): string[] =>
  settings.flatMap(({ name, values, isOff }) =>
    isOff === true ? [] : values.length === 0 ? [`--${name}`] : values.map(value => `--${name}=${value}`)
  )

export interface CliCommand {
  readonly name: string
  /** The positional arguments as shown in the help text. */
  readonly usage: string
  readonly summary: string
  readonly positionals: readonly [minimum: number, maximum: number]
  /** The values of the first argument that shell completion offers. */
  readonly choices?: readonly string[]
  readonly options: OptionSpecs
  /** Whether options are also read from environment variables and the `--config` file. @default false */
  readonly configurable?: boolean
  /** Whether the command changes every node that `--node` names, instead of using any of them. @default false */
  readonly changesNodes?: boolean
  /** Complete command lines, for the help text. */
  readonly examples?: readonly string[]
  /** Returns the exit code. Expected failures are thrown as errors with a `code`. */
  run(given: Arguments, terminal: Terminal): Promise<number>
}

/** An invalid command line. `next` is the advice to print; by default the user is pointed to `--help`. */
export class UsageError extends Error {
  readonly next: string | undefined

  constructor(message: string, next?: string) {
    super(message)
    this.next = next
  }
}

/** Attaches advice to an error, overriding the default advice for its code. */
export const withAdvice = <E extends Error>(error: E, next: string): E => Object.assign(error, { next })

type OptionToken = Extract<NonNullable<ReturnType<typeof parseArgs>['tokens']>[number], { kind: 'option' }>

/** A command's options and positional arguments, validated against its declaration. */
export class Arguments {
  readonly positionals: readonly string[]
  /** Every option that is set, with its source. */
  readonly settings: readonly Setting[]
  /** Warnings about settings that are ignored or look like mistakes. */
  readonly warnings: readonly string[]
  readonly #command: CliCommand
  readonly #values: Readonly<Record<string, unknown>>

  /** @param settings options in addition to those in `args` @throws {UsageError} */
  constructor(
    command: CliCommand,
    args: readonly string[],
    settings: readonly Setting[] = [],
    warnings: readonly string[] = []
  ) {
    this.#command = command
    this.warnings = warnings
    const specs: OptionSpecs = { ...command.options, ...COMMON_OPTIONS }
    const options = Object.fromEntries(
      Object.entries(specs).map(([name, { type, multiple = false }]) => [
        name,
        { type, multiple, ...(name === 'help' ? { short: 'h' } : {}) }
      ])
    )
    // Strict mode is off because `checkOption` gives better error messages than `parseArgs`.
    const { values, positionals, tokens } = parseArgs({
      args: [...asArguments(settings), ...args],
      options,
      allowPositionals: true,
      strict: false,
      tokens: true
    })
    this.#values = values
    this.positionals = positionals
    const typed = Object.entries(values).filter(([name]) => settings.every(setting => setting.name !== name))
    const settingOf = ([name, value]: [string, unknown]): Setting =>
      specs[name]?.type === 'boolean'
        ? { name, values: [], isOff: !this.flag(name), source: 'command line' }
        : { name, values: [value].flat().map(String), source: 'command line' }
    this.settings = [...typed.map(settingOf), ...settings]
    if (this.flag('help')) return
    for (const token of tokens) if (token.kind === 'option') checkOption(command, specs, token)
    const [minimum, maximum] = command.positionals
    if (positionals.length >= minimum && positionals.length <= maximum) return
    const given = positionals.length === 1 ? '1 argument was given' : `${positionals.length} arguments were given`
    const [example] = command.examples ?? []
    const tooMany =
      command.usage === '[file]'
        ? 'pass one file at a time, and quote its path if it contains spaces'
        : 'quote a key or value that contains spaces'
    const next =
      maximum > 0 && positionals.length > maximum
        ? tooMany
        : example === undefined
          ? undefined
          : `for example: ${example}`
    throw new UsageError(`expected: coterie ${command.name} ${command.usage}`.trimEnd() + `; ${given}`, next)
  }

  /** The same command with `setting` as its only option. */
  only(setting: Setting): Arguments {
    return new Arguments(this.#command, [], [setting])
  }

  flag(name: string): boolean {
    return this.#values[name] === true || this.#values[name] === 'true'
  }

  text(name: string): string | undefined {
    return this.#values[name] as string | undefined
  }

  texts(name: string): readonly string[] {
    return (this.#values[name] as string[] | undefined) ?? []
  }

  /** Parses a decimal integer. The caller checks its range. @throws {UsageError} */
  integer(name: string): number | undefined {
    const text = this.text(name)
    if (text === undefined) return undefined
    if (!/^-?\d{1,15}$/.test(text))
      throw new UsageError(`--${name} must be an integer, not '${text}'`, `use digits only, such as --${name} 3`)
    return Number(text)
  }

  /**
   * Parses a duration into whole milliseconds. A value without a unit uses the unit that the option declares.
   * @throws {UsageError}
   */
  time(name: string): number | undefined {
    const text = this.text(name)
    if (text === undefined) return undefined
    const { time = 'milliseconds' } = this.#command.options[name]!
    const ms = parseDuration(text, time)
    if (ms === undefined) {
      throw new UsageError(
        `--${name} must be a duration, not '${text}'`,
        `use a value such as 500ms, 30s, 10m, 12h or 7d, or a plain number of ${time}`
      )
    }
    return ms
  }
}

/** Says how to write an option's value. Returns an empty string unless the option is a duration. */
export const unitAdvice = (spec: OptionSpec | undefined): string =>
  spec?.time === undefined
    ? ''
    : `; write its value with a unit, such as 500ms or 90s: a plain number means ${spec.time}`

/** @throws {UsageError} */
function checkOption(
  command: CliCommand,
  specs: OptionSpecs,
  { name, rawName, value, inlineValue }: OptionToken
): void {
  const spec = Object.hasOwn(specs, name) ? specs[name] : undefined
  if (spec === undefined) {
    // The library's options end in Ms, but a flag has its unit in the value.
    const meant = suggestWord(name.replace(/-ms$/, ''), Object.keys(specs))
    const key =
      command.positionals[1] > 0
        ? `; put '--' before an argument that starts with '-': coterie ${command.name} -- ${rawName}`
        : ''
    throw new UsageError(
      `unknown option '${rawName}'${meant === undefined ? '' : `; did you mean --${meant}?`}`,
      `see coterie ${command.name} --help${meant === undefined ? '' : unitAdvice(specs[meant])}${key}`
    )
  }
  if (spec.type === 'boolean') {
    if (value === undefined || value === 'true' || value === 'false') return
    throw new UsageError(
      `${rawName} takes no value, but got '${value}'`,
      `use ${rawName} on its own, or ${rawName}=true or ${rawName}=false`
    )
  }
  const example = `--${name} <${spec.value ?? 'value'}>`
  if (value === undefined) {
    const choices = spec.choices === undefined ? '' : `, such as ${spec.choices.join(', ')}`
    throw new UsageError(`${rawName} needs a value`, `use ${example}${choices}`)
  }
  // A negative number counts as a value, not as an option. The caller checks its range.
  if (inlineValue === false && /^-\D/.test(value)) {
    throw new UsageError(
      `${rawName} needs a value, but '${value}' looks like another option`,
      `use ${example}, or ${rawName}=${value} if that is the value`
    )
  }
}

/** Options that every command accepts. */
export const COMMON_OPTIONS: OptionSpecs = Object.freeze({
  help: { type: 'boolean', help: 'show this help' }
})

/** The default for both `--listen` and `--node`. */
export const DEFAULT_ADDRESS = '127.0.0.1:7000'

/** Options of every command that talks to a running cluster. */
export const CLIENT_OPTIONS: OptionSpecs = Object.freeze({
  node: {
    type: 'string',
    multiple: true,
    value: 'host:port',
    help: `address of a node to connect to; repeatable (default COTERIE_NODE, or ${DEFAULT_ADDRESS})`
  },
  json: { type: 'boolean', help: 'print the result or error as one JSON object on the last line' },
  deadline: {
    type: 'string',
    value: 'time',
    time: 'seconds',
    help:
      'timeout for each request, such as 500ms or 30s (default 10s). ' +
      'It includes waiting for a node that is not listening yet'
  },
  token: {
    type: 'string',
    value: 'token',
    help: 'token from coterie token. Other users can see a command line, so prefer COTERIE_TOKEN or --token-file'
  },
  'token-file': { type: 'string', value: 'file', help: 'file that contains the token' },
  'secret-file': {
    type: 'string',
    value: 'file',
    help: 'act as an admin by means of the cluster secret, without a token'
  },
  'tls-ca': { type: 'string', value: 'file', help: 'enable TLS and trust node certificates signed by this CA' },
  'tls-cert': { type: 'string', value: 'file', help: 'client certificate, if the nodes require one' },
  'tls-key': { type: 'string', value: 'file', help: 'private key for --tls-cert' },
  'tls-name': {
    type: 'string',
    value: 'name',
    help: 'server name to expect in node certificates, instead of the address being connected to'
  }
})

/** Returns the first meaningful `code` in an error's chain of causes. */
export function codeOf(error: unknown): string {
  for (let cause: unknown = error; cause instanceof Error; cause = cause.cause) {
    if (cause instanceof UsageError) return 'USAGE'
    const { code } = cause as { code?: unknown }
    if (typeof code === 'string' && code !== 'LEVEL_DATABASE_NOT_OPEN') return code
  }
  return 'UNEXPECTED'
}

/** Returns an error's message. An error without a code is a bug, so its stack trace is returned instead. */
export function messageOf(error: unknown): string {
  if (!(error instanceof Error)) return String(error)
  return codeOf(error) === 'UNEXPECTED' ? (error.stack ?? error.message) : error.message
}

/** Formats an error as `CODE: message`. The messages of system errors already start with their code. */
export function formatError(error: unknown): string {
  const [prefix, message] = [`${codeOf(error)}: `, messageOf(error)]
  return message.startsWith(prefix) ? message : prefix + message
}

const USAGE_CODES = new Set([
  'USAGE',
  'STORE_INVALID_OPTIONS',
  'STORE_NOT_SUPPORTED',
  'MEMBERSHIP_INVALID_OPTIONS',
  'TRANSPORT_ADDRESS_INVALID'
])

export const exitCodeOf = (error: unknown): number => (USAGE_CODES.has(codeOf(error)) ? EXIT.usage : EXIT.failed)
