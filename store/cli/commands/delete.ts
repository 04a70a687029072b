/** `coterie del`: deletes one key, or all keys with a prefix after a confirmation. */
import { count } from '../../../membership/base/index.ts'
import { StoreError } from '../../base/errors.ts'
import {
  type Arguments,
  CLIENT_OPTIONS,
  type CliCommand,
  EXIT,
  type Terminal,
  UsageError,
  withAdvice
} from '../base/command.ts'
import { parseTarget, withClient } from '../cluster/connection.ts'
import { jsonLine } from '../base/text.ts'
import { IF_VERSION, versionCondition } from './data.ts'

/** Asks the user, unless `--yes` is set. @throws {UsageError} without a terminal; {StoreError} STORE_ABORTED */
export async function confirmDeletion(given: Arguments, { confirm }: Terminal, what: string): Promise<void> {
  if (given.flag('yes')) return
  if (confirm === undefined) {
    throw new UsageError(`this would delete ${what}, and there is no terminal to confirm it`, 'add --yes to delete')
  }
  if (!(await confirm(`Delete ${what}? This cannot be undone.`))) {
    throw withAdvice(new StoreError('STORE_ABORTED', 'nothing was deleted'), 'answer y, or add --yes')
  }
}

async function deleteKey(given: Arguments, terminal: Terminal, key: string): Promise<void> {
  await withClient(parseTarget(given, terminal), client => client.del(key, versionCondition(given)))
  if (given.flag('json')) terminal.out(jsonLine({ key, deleted: true }))
}

async function deletePrefix(given: Arguments, terminal: Terminal, prefix: string): Promise<void> {
  const keys = await withClient(parseTarget(given, terminal), async client => {
    const keys = await client.count({ prefix })
    if (keys === 0) return keys
    const all = keys === 1 ? 'the only key' : `all ${count(keys, 'key')}`
    const what = prefix === '' ? all : `${count(keys, 'key')} with the prefix '${prefix}'`
    await confirmDeletion(given, terminal, what)
    await client.clear({ prefix })
    return keys
  })
  terminal.out(given.flag('json') ? jsonLine({ prefix, deleted: true, count: keys }) : `deleted ${count(keys, 'key')}`)
}

export const delCommand: CliCommand = {
  name: 'del',
  usage: '[key]',
  summary: 'delete a key, or all keys with a prefix',
  positionals: [0, 1],
  options: {
    ...CLIENT_OPTIONS,
    ...IF_VERSION,
    prefix: { type: 'string', value: 'text', help: 'count the keys with this prefix, ask, and delete them' },
    all: { type: 'boolean', help: 'like --prefix, for every key' },
    yes: { type: 'boolean', help: 'do not ask; required without a terminal' }
  },
  examples: ['coterie del greeting', 'coterie del --prefix session:'],
  async run(given, terminal) {
    const [key] = given.positionals
    const prefix = given.text('prefix')
    if ([key !== undefined, prefix !== undefined, given.flag('all')].filter(Boolean).length !== 1) {
      throw new UsageError('expected exactly one of a key, --prefix and --all', 'for example: coterie del greeting')
    }
    // An unset shell variable must not delete everything.
    if (prefix === '') throw new UsageError('--prefix is empty', 'to delete every key, use --all')
    if (key === undefined && given.text('if-version') !== undefined) {
      throw new UsageError('--if-version applies to a single key', 'omit it, or name one key')
    }
    await (key === undefined ? deletePrefix(given, terminal, prefix ?? '') : deleteKey(given, terminal, key))
    return EXIT.ok
  }
}
