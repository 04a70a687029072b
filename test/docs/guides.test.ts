/** Checks the defaults and limits that the guides state against the constants in the source. */
import { expect, test } from 'vitest'
import { paths, read } from '../unit/repository.ts'

const MIB = 2 ** 20

/** Reads a constant or a property that is a product of numbers. Most of them are not exported. */
function constant(path: string, name: string): number {
  const [, product] =
    new RegExp(`\\b${name}(?: =|:) (\\d[\\d_]*(?: \\* \\d[\\d_]*)*)`).exec(read(`store/${path}`)) ?? []
  if (product === undefined) throw new Error(`store/${path} has no constant ${name}`)
  return product.split(' * ').reduce((result, factor) => result * Number(factor.replaceAll('_', '')), 1)
}

const LEASES_PER_SECOND = 1000 / constant('service/options.ts', 'leaseMs')

/** A phrase with `#` for the number, the file and name of the constant, and the unit of the number. */
type Fact = readonly [phrase: string, path: string, name: string, unit?: number]

const FACTS: Readonly<Record<string, readonly Fact[]>> = {
  adapters: [['exceed # KiB', 'protocol/records/wire-limits.ts', 'keyBytesMax', 1024]],
  embedding: [['stuck for # s', 'thread/node-thread.ts', 'STUCK_SECONDS']],
  locks: [
    ['heartbeat every # seconds', 'client/sessions/ephemeral-keys.ts', 'HEARTBEAT_MS', 1000],
    ['`ttlMs`, # seconds by default', 'client/locks/lock.ts', 'TTL_MS', 1000]
  ],
  queues: [
    ['`leaseMs`, # seconds by default', 'client/queue/worker.ts', 'LEASE_MS', 1000],
    ['about # ms before', 'client/queue/lookahead.ts', 'LOOKAHEAD_MS'],
    ["queue's # *shards*", 'protocol/records/wire-limits.ts', 'QUEUE_SHARDS']
  ],
  'reading-and-writing': [['at most # MiB', 'client/ranges/scan.ts', 'SCAN_BYTES_MAX', MIB]],
  services: [
    ['`leaseMs` (# seconds by default)', 'service/options.ts', 'leaseMs', 1000],
    ['each other for # seconds', 'service/ownership-protocol.ts', 'SILENT_LEASES', LEASES_PER_SECOND],
    ['# seconds if the owner is closing', 'service/ownership-protocol.ts', 'SILENT_LEASES_CLOSING', LEASES_PER_SECOND],
    ['still runs # seconds later', 'service/activation.ts', 'ABANDON_AFTER_LEASES', LEASES_PER_SECOND],
    ['signals after # second', 'service/service.ts', 'NODE_CLOSE_GRACE_MS', 1000],
    ['waits for at most # seconds', 'server/node/services/service-router.ts', 'CLOSE_MS_MAX', 1000],
    ['may take # minutes', 'service/activation.ts', 'DRAIN_RELEASE_MS', 60_000]
  ],
  'storage-engines': [['adds up to # bytes', 'server/storage/directory/self-test.ts', 'PREFIX_BYTES']],
  watches: [['about # MiB per watch', 'client/watch/create-source.ts', 'WINDOW_BYTES', MIB]]
}

/** Numbers for which the guides link to the reference or the internals. */
const LINKED_FACTS: Readonly<Record<string, readonly Fact[]>> = {
  'internals/transactions': [
    ['grows by # ms', 'client/writes/batch-queue.ts', 'msPerWeight'],
    ['beyond the first #.', 'client/writes/batch-queue.ts', 'freeWeight']
  ],
  'reference/api/nodes': [
    ['# log lines', 'thread/notice-window.ts', 'logLines'],
    ['# events', 'thread/notice-window.ts', 'events']
  ],
  'reference/api/backups': [
    ['first # million distinct keys', 'bulk/seen-keys.ts', 'SEEN_KEYS_MAX', 1_000_000],
    ['up to # records', 'bulk/importer.ts', 'BATCH_RECORDS_MAX'],
    ['records or # MiB', 'bulk/importer.ts', 'BATCH_BYTES_MAX', MIB]
  ],
  'reference/api/queues': [
    ['to 1,000,000.\\ *Default:* #', 'protocol/queue/job-options.ts', 'attempts'],
    ['up to an hour.\\ *Default:* #', 'protocol/queue/job-options.ts', 'backoffMs']
  ],
  'reference/api/watches': [['when idle.\\ *Default:* #', 'client/watch/source.ts', 'HEARTBEAT_MS']],
  'reference/api/services': [
    ['up to # calls in flight', 'service/call-all.ts', 'CONCURRENCY'],
    ['at least 10 seconds.\\ *Default:* #', 'service/options.ts', 'deadlineMs'],
    ['longer than both # leases', 'service/activation.ts', 'ABANDON_AFTER_LEASES'],
    ['failed within # ms', 'service/activation.ts', 'QUICK_FAILURE_MS']
  ],
  'reference/api/testing': [['stalls for # seconds', 'testing/plugins/supervisor.ts', 'STALL_MS', 1000]],
  'reference/cli-commands': [['each batch (default #s)', 'cli/commands/import.ts', 'BATCH_DEADLINE_MS', 1000]],
  'reference/cli': [
    ['first # KiB of its input', 'bulk/reader.ts', 'HEAD_BYTES', 1024],
    ['first # rows', 'bulk/csv-layout.ts', 'SAMPLE_ROWS']
  ],
  'internals/services': [
    ['given up after # leases', 'service/ownership-protocol.ts', 'SILENT_LEASES'],
    ['after # while the owner is closing', 'service/ownership-protocol.ts', 'SILENT_LEASES_CLOSING']
  ],
  'reference/limits': [
    ['and # s for each call of the index', 'server/indexes/runtime.ts', 'CALL_MS_MAX', 1000],
    ['An input of # MiB', 'protocol/records/wire-limits.ts', 'queryInputBytesMax', MIB],
    ['a result of # MiB from each node', 'protocol/records/wire-limits.ts', 'queryResultBytesMax', MIB],
    ['a value of # MiB', 'protocol/queue/queue-records.ts', 'valueBytesMax', MIB],
    ['# writes, checks and read keys', 'protocol/records/wire-limits.ts', 'transactionStepsMax'],
    ['read keys, and # MiB', 'protocol/records/wire-limits.ts', 'transactionBytesMax', MIB],
    ['expires after # s', 'protocol/snapshot-messages.ts', 'pinIdleMs', 1000],
    ['at most # characters', 'client/watch/cursor.ts', 'CURSOR_LENGTH_MAX'],
    ['Open snapshots, per node | #,', 'protocol/snapshot-messages.ts', 'pinsMax'],
    ['with # MiB of memory', 'server/storage/reads/pins.ts', 'PINS_BYTES_MAX', MIB]
  ]
}

test.each([
  ...Object.entries(FACTS).map(([guide, facts]) => [`guides/${guide}`, facts] as const),
  ...Object.entries(LINKED_FACTS)
])('%s.md states the numbers of the source', (page, facts) => {
  const text = read(`store/docs/${page}.md`).replace(/\s+/g, ' ')
  // The API reference prints defaults as they are written in code.
  const phrases = facts.map(([phrase, path, name, unit = 1]) =>
    phrase.replace(
      '#',
      (constant(path, name) / unit).toLocaleString('en-US', { useGrouping: !phrase.includes('*Default:*') })
    )
  )
  expect(phrases.filter(phrase => !text.includes(phrase))).toEqual([])
})

test('of the guides and operations pages, only the one on upgrades names releases', () => {
  const pages = paths.filter(path => /^store\/docs\/(guides|operations)\/.*\.md$/.test(path))
  expect(pages.filter(path => /\s0\.\d+\.\d+(?!\.?\d)/.test(read(path)))).toEqual(['store/docs/operations/upgrade.md'])
})

test('the tutorial shows the current version', () => {
  const { version } = JSON.parse(read('package.json')) as { version: string }
  const shown = read('store/docs/getting-started.md').match(/(?<= )\d+\.\d+\.\d+$/gm)
  expect(new Set(shown)).toEqual(new Set([version]))
})
