/** Sets up the log of `coterie start`: JSON lines or plain text on standard error. */
import type { Filled } from '../../../membership/base/index.ts'
import {
  createJsonLog,
  type JsonLogOptions,
  type Log,
  type LogLevel,
  silentLog
} from '../../../membership/environment/index.ts'
import { type Arguments, type OptionSpecs, type Terminal, UsageError } from './command.ts'

const FORMATS = ['text', 'json', 'off']
const LEVELS = ['debug', 'info', 'warn', 'error']

export const LOG_OPTIONS = Object.freeze({
  log: {
    type: 'string',
    value: 'format',
    choices: FORMATS,
    help: 'log format on standard error: text, json or off. Logs every membership change, rebalance and problem (default: text on a terminal; otherwise json if --log-level, an environment variable or a configuration file sets an option; otherwise only warnings, as text)'
  },
  'log-level': {
    type: 'string',
    value: 'level',
    choices: LEVELS,
    help: 'minimum log level: debug, info, warn or error (default info)'
  }
} satisfies OptionSpecs)

function text(value: unknown): string {
  if (typeof value === 'string') return value
  if (typeof value !== 'object' || value === null) return String(value)
  const { message, code } = value as { message?: unknown; code?: unknown }
  if (typeof message !== 'string') return JSON.stringify(value)
  return typeof code === 'string' ? `${code}: ${message}` : message
}

/**
 * Logs one line of text per event, `level: message (name=value ...)`, with the same options and fields as the JSON log.
 */
function createLineLog(options: Filled<Pick<JsonLogOptions, 'level' | 'write'>>): Log {
  return createJsonLog({
    ...options,
    write: line => {
      const { level, message, time: _, ...fields } = JSON.parse(line) as Record<string, unknown>
      const details = Object.entries(fields)
        .map(([name, value]) => `${name}=${text(value)}`)
        .join(' ')
      options.write(
        details === '' ? `${text(level)}: ${text(message)}` : `${text(level)}: ${text(message)} (${details})`
      )
    }
  })
}

/**
 * Logs for human readers. Adds the local time, prints `summary` instead of the fields if present, and appends the
 * `next` advice.
 */
function createReadableLog(options: Filled<Pick<JsonLogOptions, 'level' | 'write'>>): Log {
  const withTime = (line: string): void => {
    options.write(`${new Date().toLocaleString('sv-SE')} ${line}`)
  }
  const lines = createLineLog({ ...options, write: withTime })
  const at =
    (level: LogLevel): Log['info'] =>
    ({ summary, next, ...fields }, message) => {
      const what = summary === undefined ? message : `${message}: ${text(summary)}`
      lines[level](summary === undefined ? fields : {}, next === undefined ? what : `${what}. Next: ${text(next)}`)
    }
  return { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') }
}

function choice(given: Arguments, name: string, values: readonly string[]): string | undefined {
  const value = given.text(name)
  if (value !== undefined && !values.includes(value))
    throw new UsageError(
      `--${name} must be ${values.slice(0, -1).join(', ')} or ${values.at(-1)!}, not '${value}'`,
      `for example: --${name} ${values[0]!}`
    )
  return value
}

/**
 * Creates the log selected by the options.
 *
 * Without a TTY the default is warnings only, as text, because existing scripts parse that output. Those scripts
 * predate `--log-level`, environment variables and configuration files, so using any of them switches the default to
 * JSON.
 * @returns the log, and whether to also log lifecycle events (see `NodeLog`)
 */
export function createLog(
  given: Arguments,
  terminal: Pick<Terminal, 'error' | 'interactiveErrors'>
): { readonly log: Log; readonly logsLifecycle: boolean } {
  const level = choice(given, 'log-level', LEVELS) as LogLevel | undefined
  const format = choice(given, 'log', FORMATS) ?? (terminal.interactiveErrors === true ? 'text' : undefined)
  const write = (line: string): void => {
    terminal.error(line)
  }
  if (format === 'off') return { log: silentLog, logsLifecycle: false }
  const isConfigured = given.settings.some(
    ({ name, source, isOff }) => source !== 'command line' && name !== 'config' && isOff !== true
  )
  if (format === undefined && level === undefined && !isConfigured)
    return { log: createLineLog({ level: 'warn', write }), logsLifecycle: false }
  const create = format === 'text' ? createReadableLog : createJsonLog
  return { log: create({ level: level ?? 'info', write }), logsLifecycle: true }
}

/** Drops membership's own view change lines, which `NodeLog` replaces with more detailed ones. */
export function withoutViewChanges(log: Log): Log {
  return {
    ...log,
    info: (fields, message) => {
      if (!('epoch' in fields && 'joined' in fields)) log.info(fields, message)
    }
  }
}
