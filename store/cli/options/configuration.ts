/**
 * Merges a node's options from the command line, `COTERIE_<NAME>` environment variables and a JSON file, in that order
 * of precedence.
 *
 * Lists such as the seeds are not merged: the first source that sets one wins. A flag set to false overrides later
 * sources like any other value. Client commands read only their connection options from the environment.
 *
 * Pure, except for reading the file system.
 */
import { existsSync, readFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { Arguments, type CliCommand, type OptionSpecs, type Setting, UsageError } from '../base/command.ts'
import { fileSettings } from './file.ts'
import { cleanSetting, type ValueContext, type Warn } from './values.ts'
import { clientVariables, nodeVariables, readsVariables, refuseNearMisses } from './variables.ts'

/** Whether a higher-precedence setting overrides the option `other`, which may be a related option. */
function overrides({ name, isOff = false }: Setting, other: string): boolean {
  return name === other || (isOff && name === 'stand-in' && other === 'stand-in-port')
}

/**
 * Collects and normalizes a node's settings from all sources.
 * @throws {UsageError} for a misspelt name, a value of the wrong type, or an unreadable file
 */
function nodeSettings(
  specs: OptionSpecs,
  typed: readonly Setting[],
  environment: NodeJS.ProcessEnv,
  context: ValueContext
): Setting[] {
  const settings: Setting[] = []
  const add = (source: readonly Setting[]): void => {
    const added = source.filter(({ name }) => !settings.some(earlier => overrides(earlier, name)))
    settings.push(...added.map(setting => cleanSetting(setting, specs[setting.name]!, context)))
  }
  add(typed)
  add(nodeVariables(specs, environment, context.warn))
  const path = settings.find(({ name }) => name === 'config')?.values[0]
  if (path !== undefined) add(fileSettings(specs, path, file => readFileSync(file), context.warn))
  return settings
}

/**
 * Parses a command's arguments and adds the settings from the environment and the configuration file.
 * @param nodeSpecs the options of a node, whose variables other commands must recognize too
 * @throws {UsageError}
 */
export function configuredArguments(
  command: CliCommand,
  args: readonly string[],
  environment: NodeJS.ProcessEnv,
  nodeSpecs: OptionSpecs
): Arguments {
  const typed = new Arguments(command, args)
  if (typed.flag('help')) return typed
  const warnings: string[] = []
  const warn: Warn = message => {
    warnings.push(message)
  }
  const context = { home: homedir, exists: existsSync, warn }
  const specs = command.options
  const given = typed.settings.filter(({ name }) => name !== 'help')
  if (readsVariables(command)) refuseNearMisses(nodeSpecs, environment)
  if (command.configurable === true)
    return new Arguments(command, [], nodeSettings(specs, given, environment, context), warnings)
  const names = given.map(({ name }) => name)
  const settings = clientVariables(specs, names, environment, warn).map(setting =>
    cleanSetting(setting, specs[setting.name]!, context)
  )
  // The variable usually lists nodes to choose from. `coterie leave` must not take all of them out of the cluster.
  if (command.changesNodes === true && settings.some(({ name, values }) => name === 'node' && values.length > 1)) {
    throw new UsageError('COTERIE_NODE lists several nodes', `name the node to ${command.name} with --node`)
  }
  return new Arguments(command, args, settings, warnings)
}
