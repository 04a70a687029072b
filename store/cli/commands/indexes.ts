/** `coterie query` queries an index, and `coterie reindex` makes nodes build one again. */
import { count } from '../../../membership/base/index.ts'
import { jsonQueryResult } from '../../http/base/json-values.ts'
import { INDEX_NAME_RULE, isIndexName } from '../../protocol/index-messages.ts'
import { type Arguments, CLIENT_OPTIONS, type CliCommand, EXIT, UsageError } from '../base/command.ts'
import { parseTarget, requireStatuses, withClient } from '../cluster/connection.ts'
import { jsonLine } from '../base/text.ts'
import { readInput } from './run.ts'

const EXAMPLE = `coterie query search '"compiler"'`

function nameOf({ positionals: [name] }: Arguments): string {
  if (isIndexName(name)) return name
  throw new UsageError(`the name of an index is ${INDEX_NAME_RULE}`, 'coterie status lists the indexes')
}

export const queryCommand: CliCommand = {
  name: 'query',
  usage: '<index> [input]',
  summary: 'query an index, and print each part of the result on a line (see coterie start --index)',
  positionals: [1, 2],
  options: {
    ...CLIENT_OPTIONS,
    tag: { type: 'string', value: 'text', help: 'ask only the partition of the keys that contain {tag}' },
    partial: {
      type: 'boolean',
      help: `print the results that have arrived by the deadline, and exit with ${EXIT.incomplete} if some are missing`
    },
    stdin: { type: 'boolean', help: 'read the input from standard input' }
  },
  examples: [EXAMPLE, 'coterie query sales --json --stdin < filter.json'],
  async run(given, terminal) {
    const index = nameOf(given)
    const tag = given.text('tag')
    const options = { partial: given.flag('partial'), ...(tag === undefined ? {} : { tag }) }
    const target = parseTarget(given, terminal)
    const input = await readInput(given, terminal, 'the input of the query', EXAMPLE)
    const { parts, missing } = jsonQueryResult(await withClient(target, client => client.query(index, input, options)))
    if (given.flag('json')) terminal.out(jsonLine({ index, parts, missing }))
    else for (const { value } of parts) terminal.out(jsonLine(value))
    if (missing.length === 0) return EXIT.ok
    terminal.error(`the result lacks ${count(missing.length, 'partition')}`)
    return EXIT.incomplete
  }
}

export const reindexCommand: CliCommand = {
  name: 'reindex',
  usage: '<index>',
  summary: "delete a node's files of an index, and build it again while other replicas answer",
  positionals: [1, 1],
  changesNodes: true,
  options: CLIENT_OPTIONS,
  examples: ['coterie reindex search --node 10.0.0.2:7000'],
  async run(given, terminal) {
    const index = nameOf(given)
    const statuses = await requireStatuses(parseTarget(given, terminal), { kind: 'reindex', reindex: index })
    const nodes = statuses.map(({ address, storeId }) => ({ node: address, storeId }))
    if (given.flag('json')) terminal.out(jsonLine({ ok: true, index, nodes }))
    else
      for (const { node } of nodes)
        terminal.out(`${node}: building the index '${index}' again; coterie status shows the progress`)
    return EXIT.ok
  }
}
