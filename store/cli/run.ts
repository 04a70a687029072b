/**
 * Runs one command line: looks up the command, parses its arguments, and turns errors into messages and an exit code.
 *
 * All I/O goes through the `Terminal`.
 */
import { RELEASE_VERSION } from '../../membership/base/index.ts'
import { hideCredentials } from '../../membership/transport/index.ts'
import { checkRuntime } from '../base/runtime.ts'
import { type CommandError, hasUserCause } from '../protocol/command-outcome.ts'
import {
  type Arguments,
  type CliCommand,
  codeOf,
  DEFAULT_ADDRESS,
  formatError,
  EXIT,
  exitCodeOf,
  messageOf,
  type Terminal,
  UsageError
} from './base/command.ts'
import { revokeCommand, secretCommand, tokenCommand } from './commands/access.ts'
import { membersCommand, ringCommand } from './commands/cluster.ts'
import { completionCommand } from './commands/completion.ts'
import { getCommand, putCommand } from './commands/data.ts'
import { delCommand } from './commands/delete.ts'
import { configCommand } from './commands/config.ts'
import { configuredArguments } from './options/configuration.ts'
import { nodesInEnvironment } from './options/variables.ts'
import { checkCommand } from './commands/check.ts'
import { drainCommand } from './commands/drain.ts'
import { explainCommand } from './commands/explain.ts'
import { findCommand } from './commands/find.ts'
import { indexCommand } from './commands/declared-index.ts'
import { exportCommand } from './commands/export.ts'
import { importCommand } from './commands/import.ts'
import { leaveCommand } from './commands/leave.ts'
import { parseTarget } from './cluster/connection.ts'
import { nextStep } from './base/advice.ts'
import { ReaderGone } from './base/output.ts'
import { planCommand } from './commands/plan.ts'
import { queryCommand, reindexCommand } from './commands/indexes.ts'
import { queueCommand } from './commands/queue.ts'
import { countCommand, scanCommand, watchCommand } from './commands/range.ts'
import { announceCommand } from './commands/announce.ts'
import { rebalanceCommand } from './commands/rebalance.ts'
import { replicasCommand } from './commands/replicas.ts'
import { runCommand } from './commands/run.ts'
import { forceCommand } from './commands/force.ts'
import { slowCommand } from './commands/slow.ts'
import { startCommand } from './commands/start.ts'
import { adviceIfUnavailable, statusCommand } from './commands/status.ts'
import { type CommandGroup, commandHelp, generalHelp } from './base/help.ts'
import { jsonLine, suggestWord, printableLine } from './base/text.ts'
import { updateCommand } from './commands/update.ts'
import { upgradeCommand } from './commands/upgrade.ts'
import { verifyCommand } from './commands/verify.ts'
import { backupCommand, restoreCommand } from './commands/backup.ts'

/** The commands by task, in the order of the help and of the reference. */
export const COMMAND_GROUPS: readonly CommandGroup[] = [
  {
    title: 'Run and inspect a cluster',
    commands: [startCommand, configCommand, statusCommand, slowCommand, membersCommand, ringCommand, explainCommand]
  },
  {
    title: 'Read and write data',
    commands: [
      getCommand,
      putCommand,
      delCommand,
      scanCommand,
      countCommand,
      watchCommand,
      indexCommand,
      findCommand,
      runCommand,
      queryCommand,
      queueCommand
    ]
  },
  {
    title: 'Change the cluster',
    commands: [
      planCommand,
      announceCommand,
      drainCommand,
      leaveCommand,
      updateCommand,
      replicasCommand,
      rebalanceCommand,
      upgradeCommand
    ]
  },
  { title: 'Back up, import and export', commands: [backupCommand, restoreCommand, importCommand, exportCommand] },
  { title: 'Test and repair', commands: [verifyCommand, checkCommand, reindexCommand, forceCommand] },
  { title: 'Control access', commands: [secretCommand, tokenCommand, revokeCommand] },
  { title: 'Set up your shell', commands: [completionCommand(() => COMMANDS)] }
]

export const COMMANDS: readonly CliCommand[] = COMMAND_GROUPS.flatMap(({ commands }) => commands)

/** Command names from similar programs, used for "did you mean" suggestions. */
const OTHER_NAMES: Readonly<Record<string, string>> = Object.freeze({
  set: 'put',
  write: 'put',
  read: 'get',
  delete: 'del',
  remove: 'del',
  rm: 'del',
  clear: 'del',
  list: 'scan',
  ls: 'scan',
  keys: 'scan',
  range: 'scan',
  subscribe: 'watch',
  follow: 'watch',
  call: 'run',
  exec: 'run',
  invoke: 'run',
  indexes: 'index',
  search: 'find',
  select: 'find',
  jobs: 'queue',
  enqueue: 'queue',
  serve: 'start',
  server: 'start',
  join: 'start',
  decommission: 'leave',
  forget: 'rebalance forget',
  health: 'status',
  info: 'status',
  nodes: 'members',
  peers: 'members',
  locate: 'ring',
  why: 'explain',
  test: 'verify',
  load: 'import',
  dump: 'export'
})

/** Commands that users may try in order to stop a node. */
const STOP_NAMES: readonly string[] = ['stop', 'shutdown', 'kill', 'quit', 'exit', 'restart']

function printHelp(command: CliCommand | undefined, terminal: Terminal): void {
  const { columns } = terminal
  const lines = command === undefined ? generalHelp(COMMAND_GROUPS, columns) : commandHelp(command, columns)
  for (const line of lines) terminal.out(line)
}

/** @throws {UsageError} */
function commandOf(name: string): CliCommand {
  const command = COMMANDS.find(known => known.name === name)
  if (command !== undefined) return command
  if (name.startsWith('-'))
    throw new UsageError(
      `expected a command before '${name}'`,
      'coterie <command> [options]; coterie --help lists the commands'
    )
  if (STOP_NAMES.includes(name)) {
    throw new UsageError(
      `unknown command '${name}'`,
      'stop a node with Ctrl-C or SIGTERM, and it rejoins when restarted; to remove it permanently, use coterie leave'
    )
  }
  const meant =
    (Object.hasOwn(OTHER_NAMES, name) ? OTHER_NAMES[name] : undefined) ??
    suggestWord(
      name,
      COMMANDS.map(known => known.name)
    )
  throw new UsageError(
    `unknown command '${name}'${meant === undefined ? '' : `; did you mean coterie ${meant}?`}`,
    `coterie --help lists the commands: ${COMMANDS.map(known => known.name).join(', ')}`
  )
}

/** @returns the exit code. Never throws. */
export async function run(args: readonly string[], terminal: Terminal): Promise<number> {
  const [name, ...rest] = args
  if (name === undefined) {
    for (const line of generalHelp(COMMAND_GROUPS, terminal.columns)) terminal.error(line)
    return EXIT.usage
  }
  let command: CliCommand | undefined
  // Parsing may fail, and that error must honour `--json` too, so check the raw arguments first.
  let json = rest
    .slice(0, rest.includes('--') ? rest.indexOf('--') : undefined)
    .some(arg => arg === '--json' || arg === '--json=true')
  try {
    if (name === '--version' || name === '-v' || name === '-V' || name === 'version') {
      terminal.out(RELEASE_VERSION)
      return await afterOutput(EXIT.ok, terminal)
    }
    if (name === '--help' || name === '-h' || name === 'help') {
      const [about] = rest.filter(word => !word.startsWith('-'))
      printHelp(about === undefined ? undefined : commandOf(about), terminal)
      return await afterOutput(EXIT.ok, terminal)
    }
    command = commandOf(name)
    const given = configuredArguments(command, rest, terminal.environment ?? {}, startCommand.options)
    if (given.flag('help')) {
      printHelp(command, terminal)
      return await afterOutput(EXIT.ok, terminal)
    }
    json = given.flag('json')
    // A node writes its warnings to its log.
    if (command !== startCommand) for (const warning of given.warnings) terminal.error(`warning: ${warning}`)
    return await afterOutput(await runWithAdvice(command, given, terminal), terminal)
  } catch (error) {
    if (error instanceof ReaderGone) return EXIT.ok
    // A message may quote a misplaced argument, such as a `--token=...` before the command.
    report(error, command, rest, json, {
      environment: terminal.environment ?? {},
      out: line => terminal.out(hideCredentials(line)),
      error: line => terminal.error(hideCredentials(line))
    })
    return exitCodeOf(error)
  }
}

/** Returns `exitCode` once standard output has been written whole, or its reader has left. @throws the write error */
async function afterOutput(exitCode: number, terminal: Terminal): Promise<number> {
  try {
    await terminal.flushed?.()
  } catch (error) {
    if (!(error instanceof ReaderGone)) throw error
  }
  return exitCode
}

/** Runs a command. If it fails on an unavailable partition, the health of the whole cluster decides the advice. */
async function runWithAdvice(command: CliCommand, given: Arguments, terminal: Terminal): Promise<number> {
  checkRuntime()
  try {
    return await command.run(given, terminal)
  } catch (error) {
    if (codeOf(error) !== 'PARTITION_UNAVAILABLE' || !('node' in command.options)) throw error
    const next = await adviceIfUnavailable(parseTarget(given, terminal))
    throw next === undefined || 'next' in (error as Error) ? error : Object.assign(error as Error, { next })
  }
}

/**
 * Prints an error and its advice on standard error. With `--json`, also prints the error as the last line of standard
 * output, where scripts expect the result. Reads `--node` from the raw arguments because parsing may have failed.
 */
function report(
  error: unknown,
  command: CliCommand | undefined,
  args: readonly string[],
  json: boolean,
  terminal: Pick<Terminal, 'environment' | 'out' | 'error'>
): void {
  const node = args.flatMap((arg, index) =>
    arg === '--node' ? args.slice(index + 1, index + 2) : arg.startsWith('--node=') ? [arg.slice(7)] : []
  )[0]
  const [fromVariable] = nodesInEnvironment(terminal.environment ?? {})
  const next = nextStep(error, {
    command: command?.name ?? '<command>',
    node: printableLine(node ?? fromVariable ?? DEFAULT_ADDRESS)
  })
  const where = command === undefined ? 'coterie' : `coterie ${command.name}`
  // A message for library users may end with the same advice.
  const text = error instanceof UsageError ? `${where}: ${error.message}` : formatError(error).replace(`: ${next}`, '')
  // Only the frames of a stack trace get lines of their own. A newline in a message may come from a key or a name.
  for (const line of codeOf(error) === 'UNEXPECTED' ? text.split(/\n(?= {4}at )/) : [text]) {
    terminal.error(printableLine(line))
  }
  terminal.error(printableLine(`next: ${next}`))
  if (!json) return
  const {
    definite,
    waitingFor,
    version: found
  } = error as { definite?: unknown; waitingFor?: readonly unknown[]; version?: unknown }
  // Extra fields from the CLI command, such as the number of records imported.
  const { details } = error as { details?: object }
  // The error thrown by a server-side command, so that scripts can check its own code.
  const {
    name: kind,
    message: reason,
    code: reasonCode
  } = (hasUserCause(codeOf(error)) ? (error as Error).cause : {}) as Partial<CommandError>
  terminal.out(
    jsonLine({
      ...(command?.name === 'start' ? { event: 'failed' } : {}),
      ok: false,
      code: codeOf(error),
      message: messageOf(error),
      next,
      ...details,
      ...(definite === undefined ? {} : { definite }),
      ...(waitingFor === undefined || waitingFor.length === 0 ? {} : { waitingFor }),
      ...(found === undefined ? {} : { version: found }),
      ...(kind === undefined ? {} : { cause: { name: kind, message: reason, code: reasonCode } })
    })
  )
}
