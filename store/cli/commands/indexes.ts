/** `coterie query` queries an index module, and `coterie reindex` makes nodes build an index again. */
import { count } from '../../../membership/base/index.ts'
import { jsonQueryResult } from '../../http/base/json-values.ts'
import { CLIENT_OPTIONS, type CliCommand, EXIT } from '../base/command.ts'
import { parseTarget, requireStatuses, withClient } from '../cluster/connection.ts'
import { jsonLine } from '../base/text.ts'
import { indexNameOf } from '../options/indexes.ts'
import { readInput } from './run.ts'

const EXAMPLE = `coterie query search '"compiler"'`

export const queryCommand: CliCommand = {
  name: 'query',
  usage: '<index> [input]',
  summary: 'query an index module, and print each part of the result on a line (see coterie start --index)',
  positionals: [1, 2],
  options: {
    ...CLIENT_OPTIONS,
    tag: { type: 'string', value: 'text', help: 'only keys with this tag' },
    'all-tags': { type: 'boolean', help: 'the keys of all tags, if the prefix of the index has {*}' },
    'any-version': { type: 'boolean', help: 'accept parts from different code of the index, as during a deploy' },
    partial: {
      type: 'boolean',
      help: `print the results that have arrived by the deadline, and exit with ${EXIT.incomplete} if some are missing`
    },
    stdin: { type: 'boolean', help: 'read the input from standard input' }
  },
  examples: [EXAMPLE, 'coterie query sales --json --stdin < filter.json'],
  async run(given, terminal) {
    const index = indexNameOf(given.positionals[0])
    const tag = given.text('tag')
    const options = {
      partial: given.flag('partial'),
      anyVersion: given.flag('any-version'),
      ...(tag !== undefined && { tag }),
      ...(given.flag('all-tags') && { allTags: true as const })
    }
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
    const index = indexNameOf(given.positionals[0])
    const statuses = await requireStatuses(parseTarget(given, terminal), { kind: 'reindex', reindex: index })
    const nodes = statuses.map(({ address, storeId }) => ({ node: address, storeId }))
    if (given.flag('json')) terminal.out(jsonLine({ ok: true, index, nodes }))
    else
      for (const { node } of nodes)
        terminal.out(`${node}: building the index '${index}' again; coterie status shows the progress`)
    return EXIT.ok
  }
}
