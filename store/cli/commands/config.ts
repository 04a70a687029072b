/**
 * `coterie config`: validates the options that `coterie start` would use and prints each with its source.
 *
 * An invalid value is an error. Missing or machine-specific options only cause warnings, because a file is often
 * checked on another machine or completed on the command line.
 */
import { existsSync } from 'node:fs'
import { silentLog } from '../../../membership/environment/index.ts'
import {
  type Arguments,
  type CliCommand,
  EXIT,
  exitCodeOf,
  type Setting,
  type Terminal,
  UsageError
} from '../base/command.ts'
import { createLog } from '../base/logs.ts'
import { startCommand } from './start.ts'
import { addressWarnings, checkRepair, withOrigin, type StartOptions, startOptions } from '../options/start.ts'
import { storageModuleOf } from '../base/storage.ts'
import { table } from '../base/table.ts'
import { jsonLine } from '../base/text.ts'
import { parseTls } from '../options/tls.ts'

/**
 * Lists the reasons why `coterie start` would reject these options on this machine, assuming `--directory` is set.
 * Opens no database, binds no port and runs no user code.
 */
async function startProblems(given: Arguments, options: StartOptions): Promise<string[]> {
  const { createNode } = await import('../../launch/start.ts')
  const commands = given.text('commands')
  const storage = storageModuleOf(given.text('storage'))
  const checks = [
    () => {
      checkRepair(given)
    },
    () => createNode({ ...options, directory: '.' }, { log: silentLog, tls: parseTls(given) }),
    () => {
      if (storage !== undefined && !existsSync(storage))
        throw new UsageError(`the storage module does not exist: ${storage}`)
    },
    () => {
      if (commands !== undefined && !existsSync(commands))
        throw new UsageError(`the commands module does not exist: ${commands}`)
    }
  ]
  return checks.flatMap(check => {
    try {
      check()
      return []
    } catch (error) {
      if (exitCodeOf(error) !== EXIT.usage) throw error
      return [`coterie start would fail on this machine: ${(error as Error).message}`]
    }
  })
}

function printTable(settings: readonly Setting[], terminal: Terminal): void {
  if (settings.length === 0) {
    terminal.out('no options are set; see coterie start --help for the defaults')
    return
  }
  const rows = settings.map(({ name, values, isOff, source }) => [
    name,
    values.length > 0 ? values.join(', ') : isOff === true ? 'off' : 'on',
    source
  ])
  for (const line of table(['option', 'value', 'source'], rows)) terminal.out(line)
  terminal.out('all other options use their defaults; see coterie start --help')
}

export const configCommand: CliCommand = {
  name: 'config',
  usage: '',
  summary: 'validate and print the options that coterie start would use, with their sources',
  positionals: [0, 0],
  options: { ...startCommand.options, json: { type: 'boolean', help: 'print the result as one JSON object' } },
  configurable: true,
  examples: ['coterie config --config node.json'],
  async run(given, terminal) {
    withOrigin(given, args => createLog(args, terminal))
    const options = startOptions(given)
    const found = [...addressWarnings(options), ...(await startProblems(given, options))]
    for (const warning of found) terminal.error(`warning: ${warning}`)
    const settings = given.settings.filter(({ name }) => name !== 'json' && name !== 'config')
    if (given.flag('json')) {
      const listed = settings.map(({ name, values, isOff, source }) => ({
        name,
        value: values.length > 0 ? values.join(',') : isOff !== true,
        source
      }))
      const warnings = [...given.warnings, ...found]
      terminal.out(jsonLine({ ok: true, settings: listed, ...(warnings.length === 0 ? {} : { warnings }) }))
    } else {
      printTable(settings, terminal)
    }
    return EXIT.ok
  }
}
