/**
 * Loads the user's server-side commands for `coterie start --commands ./commands.mjs`.
 *
 * The module's default export (`module.exports` in CommonJS) maps names to commands. If there is no default export,
 * each named export is a command.
 */
import { resolve } from 'node:path'
import { checkCommands, type Commands } from '../../server/commands/command.ts'
import { messageOf, UsageError } from './command.ts'
import { isObject } from '../../base/module-exports.ts'
import { loadUserModule } from './user-module.ts'

const EXPECTED_EXPORTS =
  'export functions, such as export async function transfer(store, input) { … }, or a default object that contains them'

/**
 * Imports the module at `path` and validates its exports.
 * @throws {UsageError} if the file is missing, fails to load, or exports anything other than commands
 */
export async function loadCommands(path: string): Promise<Commands> {
  const file = resolve(path)
  const commands = await loadUserModule(file, { option: 'commands', contents: 'commands' })
  if (!isObject(commands) || Array.isArray(commands)) {
    const kind = Array.isArray(commands)
      ? 'an array'
      : commands === null
        ? 'null'
        : typeof commands === 'function'
          ? 'a single function'
          : typeof commands
    throw new UsageError(
      `the default export of ${file} must be an object that maps names to functions, not ${kind}`,
      EXPECTED_EXPORTS
    )
  }
  const names = Object.keys(commands)
  if (names.length === 0) throw new UsageError(`no commands found in ${file}: it exports nothing`, EXPECTED_EXPORTS)
  const invalid = names.find(name => typeof commands[name] !== 'function')
  if (invalid !== undefined) {
    throw new UsageError(
      `the command '${invalid}' in ${file} must be a function, not ${typeof commands[invalid]}`,
      'if the module has other exports, list the commands in its default export: export default { transfer }'
    )
  }
  try {
    checkCommands(commands as Commands)
  } catch (error) {
    throw new UsageError(`${messageOf(error)}, in ${file}`, 'rename the command')
  }
  return commands as Commands
}
