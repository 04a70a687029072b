/** `coterie scan`, `count` and `watch`: print a range of keys, its size, or the changes to it. */
import type { Client } from '../../client/client.ts'
import type { ScanItem } from '../../client/ranges/scan.ts'
import type { SyncEvent } from '../../client/watch/events.ts'
import { StoreError } from '../../base/errors.ts'
import { jsonField } from '../../../membership/base/index.ts'
import { type Arguments, CLIENT_OPTIONS, type CliCommand, EXIT, type Terminal, UsageError } from '../base/command.ts'
import { parseTarget, withBytesClient } from '../cluster/connection.ts'
import { jsonLine, printableLine } from '../base/text.ts'

const BOUNDS = ['gt', 'gte', 'lt', 'lte'] as const
const RAW = {
  type: 'boolean',
  help: 'print keys and values unescaped. By default, control characters, newlines and invalid UTF-8 are escaped as \\x1b, \\n or \\xff'
} as const

const RANGE_OPTIONS = {
  prefix: { type: 'string', value: 'text', help: 'only keys with this prefix' },
  gt: { type: 'string', value: 'key', help: 'only keys greater than this key' },
  gte: { type: 'string', value: 'key', help: 'only keys greater than or equal to this key' },
  lt: { type: 'string', value: 'key', help: 'only keys less than this key' },
  lte: { type: 'string', value: 'key', help: 'only keys less than or equal to this key' }
} as const

/** Number of entries that `scan` reads per batch. */
const ENTRIES_AT_ONCE = 1000

function rangeOf(given: Arguments): Partial<Record<(typeof BOUNDS)[number] | 'prefix', Buffer>> {
  const prefix = given.text('prefix')
  const bounds = BOUNDS.flatMap(name => {
    const bound = given.text(name)
    return bound === undefined ? [] : [[name, Buffer.from(bound)] as const]
  })
  if (prefix === undefined) return Object.fromEntries(bounds)
  if (bounds.length > 0)
    throw new UsageError(
      '--prefix cannot be combined with range bounds',
      'use either --prefix, or --gt, --gte, --lt and --lte'
    )
  return { prefix: Buffer.from(prefix) }
}

export const scanCommand: CliCommand = {
  name: 'scan',
  usage: '',
  summary: 'list keys and values, sorted by key',
  positionals: [0, 0],
  options: {
    ...CLIENT_OPTIONS,
    json: {
      type: 'boolean',
      help: 'print one JSON object per line, with ttlMs if the key expires; the last line has the key count'
    },
    ...RANGE_OPTIONS,
    limit: { type: 'string', value: 'n', help: 'print at most n keys' },
    reverse: { type: 'boolean', help: 'list keys in descending order' },
    'keys-only': { type: 'boolean', help: 'omit the values' },
    raw: RAW
  },
  examples: ['coterie scan --prefix user: --limit 10', 'coterie scan --keys-only'],
  async run(given, terminal) {
    const limit = given.integer('limit')
    if (limit !== undefined && limit < 0)
      throw new UsageError('--limit must not be negative', 'omit it to list all keys')
    const options = {
      ...rangeOf(given),
      reverse: given.flag('reverse'),
      limit: limit ?? -1,
      values: !given.flag('keys-only'),
      withTtls: given.flag('json') && !given.flag('keys-only')
    }
    const target = parseTarget(given, terminal)
    let count = 0
    await withBytesClient(target, async client => {
      const iterator = client.iterator(options)
      for (;;) {
        const entries = await iterator.nextv(ENTRIES_AT_ONCE)
        if (entries.length === 0) break
        count += entries.length
        for (const entry of entries) print(given, terminal, entry)
        await terminal.drained?.()
      }
      await iterator.close()
    })
    if (given.flag('json')) terminal.out(jsonLine({ count }))
    return EXIT.ok
  }
}

export const countCommand: CliCommand = {
  name: 'count',
  usage: '',
  summary: 'print the number of keys in the cluster or in a range',
  positionals: [0, 0],
  options: { ...CLIENT_OPTIONS, ...RANGE_OPTIONS },
  examples: ['coterie count --prefix user:'],
  async run(given, terminal) {
    const range = rangeOf(given)
    const count = await withBytesClient(parseTarget(given, terminal), client => client.count(range))
    terminal.out(given.flag('json') ? jsonLine({ count }) : String(count))
    return EXIT.ok
  }
}

/** Prints the fields as one tab-separated line. */
function printLine(given: Arguments, terminal: Terminal, fields: readonly (string | Buffer | undefined)[]): void {
  const present = fields.filter(field => field !== undefined)
  if (given.flag('raw'))
    terminal.write(
      Buffer.concat(
        present
          .flatMap((field, index) => [Buffer.from(index === 0 ? '' : '\t'), Buffer.from(field)])
          .concat(Buffer.from('\n'))
      )
    )
  else terminal.out(present.map(printableLine).join('\t'))
}

function print(given: Arguments, terminal: Terminal, [key, value, ttlMs]: ScanItem): void {
  if (given.flag('json'))
    terminal.out(
      jsonLine({ ...jsonField('key', key), ...(value === undefined ? {} : jsonField('value', value)), ttlMs })
    )
  else printLine(given, terminal, [key, value])
}

export const watchCommand: CliCommand = {
  name: 'watch',
  usage: '<prefix>',
  summary: 'stream changes to the keys with a prefix until interrupted',
  positionals: [1, 1],
  options: {
    ...CLIENT_OPTIONS,
    json: {
      type: 'boolean',
      help: 'print one JSON object per line, with a cursor for --since; the last line has the change count and the final cursor'
    },
    since: {
      type: 'string',
      value: 'cursor',
      help: 'resume from a cursor printed by an earlier watch --json (default: start from now)'
    },
    initial: {
      type: 'boolean',
      help: "print the current keys first, between a 'reset' and a 'synced' line, and print them again if the watch falls too far behind"
    },
    count: { type: 'string', value: 'n', help: 'exit after n keys have been printed, including those of --initial' },
    'cursor-every': {
      type: 'string',
      value: 'n',
      help: 'with --json: print the cursor, which can be long, only with every nth change; 0 prints it only on the last line (default 1)'
    },
    raw: RAW
  },
  examples: ['coterie watch user:', 'coterie watch config/ --initial', 'coterie watch "" --json --cursor-every 100'],
  async run(given, terminal) {
    const count = given.integer('count') ?? Infinity
    if (count < 1) throw new UsageError('--count must be at least 1', 'omit it to watch until interrupted')
    if ((given.integer('cursor-every') ?? 1) < 0)
      throw new UsageError('--cursor-every must not be negative', 'use 0 to print the cursor only on the last line')
    const target = parseTarget(given, terminal)
    // Until the client has connected there is no cursor to print, so let a signal kill the process.
    const cursor = await withBytesClient(target, client =>
      follow(client, given, terminal, count, terminal.interruption())
    )
    if (given.flag('json')) terminal.out(jsonLine(cursor))
    return EXIT.ok
  }
}

async function follow(
  client: Client<Buffer, Buffer>,
  given: Arguments,
  terminal: Terminal,
  countMax: number,
  signal: AbortSignal
): Promise<{ count: number; cursor: string }> {
  const options = { signal, since: given.text('since'), initial: given.flag('initial') }
  const watch = client.watch(Buffer.from(given.positionals[0]!), options)
  let count = 0
  try {
    await watch.ready()
    if (!given.flag('json')) terminal.error('watching')
    while (count < countMax) {
      const next = await watch.next()
      if (next.done === true) break
      if ('key' in next.value) count++
      printEvent(given, terminal, next.value, count)
      await terminal.drained?.()
    }
  } catch (error) {
    // An interrupt is the normal way to stop a watch.
    if (!(error instanceof StoreError) || error.code !== 'STORE_ABORTED') throw error
  }
  const cursor = watch.cursor ?? ''
  await watch.return()
  return { count, cursor }
}

function printEvent(given: Arguments, terminal: Terminal, event: SyncEvent<Buffer, Buffer>, count: number): void {
  if (event.type === 'reset' || event.type === 'synced') {
    terminal.out(given.flag('json') ? jsonLine({ ...event }) : event.type)
    return
  }
  const { type, key, value, reason, version } = event
  if (given.flag('json')) {
    const every = given.integer('cursor-every') ?? 1
    // `event.cursor` is computed on access, so read it only when it is printed.
    const cursor = every > 0 && count % every === 0 ? { cursor: event.cursor } : {}
    terminal.out(
      jsonLine({
        type,
        ...jsonField('key', key),
        ...(value === undefined ? { reason } : jsonField('value', value)),
        version,
        ...cursor
      })
    )
  } else {
    printLine(given, terminal, [value !== undefined ? 'put' : reason === 'expired' ? 'expired' : 'del', key, value])
  }
}
