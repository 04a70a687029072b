/** `coterie find`: lists, counts or sums the records of a declared index. */
import type { IndexHandle } from '../../client/indexes/handle.ts'
import type { IndexFilter } from '../../client/indexes/types.ts'
import { entryJson } from '../../http/base/json-values.ts'
import { INDEX_LIMITS } from '../../protocol/indexes/limits.ts'
import { IndexPrefix } from '../../protocol/indexes/prefix.ts'
import { type Arguments, CLIENT_OPTIONS, type CliCommand, EXIT, type Terminal, UsageError } from '../base/command.ts'
import { table } from '../base/table.ts'
import { jsonLine, jsonTextLine, printableLine } from '../base/text.ts'
import { parseTarget, withClient } from '../cluster/connection.ts'
import { indexNameOf } from '../options/indexes.ts'
import { parseWhere } from '../options/where.ts'
import { openDeclared } from './declared-index.ts'

/** Bounds the memory for one page of large values. */
const PAGE_LENGTH_MAX = 16 * 1024 * 1024
const LISTING_OPTIONS = Object.freeze(['order-by', 'limit', 'after'])

export const findCommand: CliCommand = {
  name: 'find',
  usage: '<index>',
  summary: 'list, count or sum the records of a declared index (see coterie index)',
  positionals: [1, 1],
  options: {
    ...CLIENT_OPTIONS,
    json: { type: 'boolean', help: 'print one JSON object per line; the last line has the count and any cursor' },
    tag: { type: 'string', value: 'text', help: 'only keys with this tag, if the prefix of the index has {*}' },
    'all-tags': { type: 'boolean', help: 'the keys of all tags, if the prefix of the index has {*}' },
    where: {
      type: 'string',
      multiple: true,
      value: 'condition',
      help: "only records that meet it, such as 'size>=5', 'status in open,done' or 'owner is null'; repeatable"
    },
    search: { type: 'string', value: 'text', help: 'only records that have all these words, the best match first' },
    'order-by': {
      type: 'string',
      multiple: true,
      value: 'field',
      help: 'sort by this field, or in reverse with --order-by=-field; repeatable (default: the key)'
    },
    limit: { type: 'string', value: 'n', help: 'print at most n records, and a cursor if there are more' },
    after: { type: 'string', value: 'cursor', help: 'continue after a cursor that --limit has printed' },
    count: { type: 'boolean', help: 'print only the number of records' },
    'group-by': { type: 'string', multiple: true, value: 'field', help: 'count for each value of a field; repeatable' },
    sum: { type: 'string', multiple: true, value: 'field', help: 'add up a number; repeatable' },
    stale: { type: 'boolean', help: 'do not wait for the index to catch up with recent writes' }
  },
  examples: [
    "coterie find issues --tag acme --where 'size>=5' --order-by=-updated --limit 20",
    "coterie find issues --tag acme --search 'login page' --count",
    'coterie find issues --all-tags --group-by status --sum size'
  ],
  async run(given, terminal) {
    const name = indexNameOf(given.positionals[0])
    const print = printerOf(given)
    await withClient(parseTarget(given, terminal), async client => {
      const index = await openDeclared(client, name)
      await print(index, filterOf(given, index), given, terminal)
    })
    return EXIT.ok
  }
}

type Printer = (index: IndexHandle, filter: IndexFilter, given: Arguments, terminal: Terminal) => Promise<void>

/** @throws {UsageError} for options that do not go together */
function printerOf(given: Arguments): Printer {
  const isGrouped = given.texts('group-by').length + given.texts('sum').length > 0
  if (!isGrouped && !given.flag('count')) {
    if ((given.integer('limit') ?? 1) < 1) throw new UsageError('--limit must be at least 1', 'omit it to list all')
    return printEntries
  }
  const stray = given.settings.find(({ name }) => LISTING_OPTIONS.includes(name))
  if (stray !== undefined) throw new UsageError(`--${stray.name} does not apply to --count, --group-by or --sum`)
  return isGrouped ? printGroups : printCount
}

function filterOf(given: Arguments, { name, declaration }: IndexHandle): IndexFilter {
  const [tag, allTags] = [given.text('tag'), given.flag('all-tags')]
  const { isPerTag, text } = new IndexPrefix(declaration.prefix)
  if (Number(tag !== undefined) + Number(allTags) !== Number(isPerTag))
    throw new UsageError(
      `the index '${name}' has the prefix '${text}', ${isPerTag ? 'with' : 'without'} {*}`,
      isPerTag ? 'pass either --tag or --all-tags' : 'pass neither --tag nor --all-tags'
    )
  return {
    ...(tag !== undefined && { tag }),
    ...(allTags && { allTags }),
    where: parseWhere(given.texts('where'), declaration),
    search: given.text('search'),
    consistency: given.flag('stale') ? 'stale' : undefined
  }
}

const printEntries: Printer = async (index, filter, given, terminal) => {
  const countMax = given.integer('limit') ?? Infinity
  let cursor = given.text('after')
  let [count, examined] = [0, 0]
  do {
    const limit = Math.min(countMax - count, INDEX_LIMITS.pageEntriesMax)
    const options = { ...filter, orderBy: given.texts('order-by'), limit, after: cursor }
    const page = await index.findText(options, PAGE_LENGTH_MAX)
    for (const entry of page.entries)
      terminal.out(
        given.flag('json') ? jsonTextLine(entryJson(entry)) : `${printableLine(entry.key)}\t${jsonTextLine(entry.text)}`
      )
    await terminal.drained?.()
    count += page.entries.length
    examined += page.examined
    cursor = page.cursor
  } while (cursor !== undefined && count < countMax)
  if (given.flag('json')) terminal.out(jsonLine({ count, examined, cursor }))
  else if (cursor !== undefined) terminal.error(`there are more records: add --after=${cursor}`)
  else if (count === 0) terminal.error('no record matches')
}

const printCount: Printer = async (index, filter, given, terminal) => {
  const count = await index.count(filter)
  terminal.out(given.flag('json') ? jsonLine({ count }) : String(count))
}

const printGroups: Printer = async (index, filter, given, terminal) => {
  const [groupBy, sums] = [given.texts('group-by'), given.texts('sum')]
  const groups = await index.aggregate({ ...filter, groupBy, sum: sums })
  if (given.flag('json')) return terminal.out(jsonLine({ groups }))
  const rows = groups.map(({ group, count, sum }) => [
    ...groupBy.map(field => String(group[field] ?? '(missing)')),
    String(count),
    ...sums.map(field => String(sum[field]))
  ])
  const head = [...groupBy, 'count', ...sums.map(field => `sum of ${field}`)].map(printableLine)
  for (const line of table(head, rows, terminal.columns)) terminal.out(line)
}
