/** Runs a command whose first argument chooses an action, as in `coterie queue show`. */
import { list } from '../../../membership/base/index.ts'
import { type Arguments, type OptionSpecs, type Terminal, UsageError } from './command.ts'

export interface Action<Option extends string = string> {
  /** The arguments after the action. Those in angle brackets are required. */
  readonly usage: string
  readonly options: readonly Option[]
  /** Returns the exit code. */
  run(given: Arguments, terminal: Terminal, name: string, argument: string | undefined): Promise<number>
}

interface ActionCommand {
  readonly name: string
  /** The first is the default. */
  readonly actions: ReadonlyMap<string, Action>
  /** The options that only some of the actions take. */
  readonly options: OptionSpecs
}

/** @throws {UsageError} */
export async function runAction(command: ActionCommand, given: Arguments, terminal: Terminal): Promise<number> {
  const verbs = [...command.actions.keys()]
  const [verb = verbs[0]!, ...rest] = given.positionals
  const action = command.actions.get(verb)
  if (action === undefined)
    throw new UsageError(
      `unknown action '${verb}'`,
      `the actions are ${list(verbs, Infinity)}, as in coterie ${command.name} ${verbs[0]!} <name>`
    )
  const words = action.usage.split(' ')
  if (rest.length > words.length || rest.length < words.filter(word => word.startsWith('<')).length)
    throw new UsageError(`expected: coterie ${command.name} ${verb} ${action.usage}`)
  const stray = given.settings.find(
    ({ name }) => Object.hasOwn(command.options, name) && !action.options.includes(name)
  )
  if (stray !== undefined) throw new UsageError(`--${stray.name} does not apply to coterie ${command.name} ${verb}`)
  return await action.run(given, terminal, rest[0] ?? '', rest[1])
}
