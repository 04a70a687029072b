/** Checks the defaults, limits, codes, routes and names in the operations and reference pages against the code. */
import { runInNewContext } from 'node:vm'
import { TIMING } from '../../store/server/liveness/base/timing.ts'
import ts from 'typescript'
import { describe, expect, test } from 'vitest'
import { HTTP_ROUTES } from '../../store/server/access/authorize.ts'
import { pendingHandovers } from '../../store/server/admin/rebalance-progress.ts'
import { EXIT } from '../../store/cli/base/command.ts'
import { clientVariables } from '../../store/cli/options/variables.ts'
import { statusCommand } from '../../store/cli/commands/status.ts'
import { CLIENT_DEFAULTS, CLIENT_LIMITS } from '../../store/client/base/options.ts'
import { STORE_ERROR_CODES, StoreError } from '../../store/base/errors.ts'
import { errorResponse } from '../../store/http/base/responses.ts'
import { defaultLogEntries } from '../../store/server/log/log.ts'
import { REPLICATION_DEFAULTS, resolveNodeOptions } from '../../store/server/node/setup/options.ts'
import { ANNOUNCEMENT_LIMITS } from '../../store/protocol/cluster/announcement.ts'
import { LEVELS } from '../../store/protocol/cluster/levels.ts'
import { QUEUE_LIMITS } from '../../store/protocol/queue/queue-records.ts'
import { SERVICE_LIMITS } from '../../store/protocol/service/service-limits.ts'
import { SNAPSHOT_LIMITS } from '../../store/protocol/snapshot-messages.ts'
import { FORMAT_VERSIONS } from '../../store/protocol/cluster/versions.ts'
import { WIRE_LIMITS } from '../../store/protocol/records/wire-limits.ts'
import { parse, paths, read } from '../unit/repository.ts'

const pageOf = (name: string): string => read(name === 'SECURITY' ? 'SECURITY.md' : `store/docs/${name}.md`)

/** The cells of the tables of a page whose header starts with `header`. */
const rowsOf = (page: string, header: string): string[][] =>
  pageOf(page)
    .split('\n\n')
    .filter(block => block.startsWith(`| ${header} |`))
    .flatMap(table => table.trim().split('\n').slice(2))
    .map(row => row.split(/ ?\| ?/).slice(1, -1))

const namesIn = (text: string): string[] => Array.from(text.matchAll(/`([^`]+)`/g), ([, name]) => name!)
const firstColumn = (page: string, header: string): string[] => rowsOf(page, header).flatMap(([cell]) => namesIn(cell!))

/** Evaluates a constant that a module keeps to itself, or a field of one, such as `DUE.keys`. It must be literal. */
function constant<Value = number>(module: string, expression: string): Value {
  const [name] = expression.split('.')
  const file = parse(`${module}.ts`)
  const declaration = file.statements
    .filter(ts.isVariableStatement)
    .flatMap(({ declarationList }) => declarationList.declarations)
    .find(candidate => candidate.name.getText(file) === name)
  if (declaration === undefined) throw new Error(`${module}.ts has no constant ${name}`)
  const literal = declaration.initializer!.getText(file).replace(/ as const$/, '')
  return runInNewContext(`const ${name} = ${literal}; ${expression}`) as Value
}

const store = (module: string, expression: string): number => constant(`store/${module}`, expression)
const transport = (module: string, expression: string): number => constant(`membership/transport/${module}`, expression)

const count = (value: number): string => value.toLocaleString('en-US')
const seconds = (ms: number): number => ms / 1000
const hours = (ms: number): number => ms / 3_600_000
const years = (ms: number): number => hours(ms) / 24 / 365

function size(bytes: number): string {
  const power = Math.floor(Math.log2(bytes) / 10)
  return `${bytes / 1024 ** power} ${['bytes', 'KiB', 'MiB', 'GiB'][power]}`
}

/** Phrases that each page must contain, with the numbers that the code has. */
const PHRASES: Readonly<Record<string, () => string[]>> = {
  'reference/limits': () => [
    `Key | ${count(WIRE_LIMITS.keyBytesMax)} bytes`,
    `Value, command input | ${size(WIRE_LIMITS.valueBytesMax)}`,
    `command input | ${size(WIRE_LIMITS.commandInputBytesMax)}`,
    `${count(WIRE_LIMITS.transactionStepsMax)} writes, checks and read keys, and ${size(WIRE_LIMITS.transactionBytesMax)}`,
    `${count(WIRE_LIMITS.operationsPerWriteMax)} operations and ${size(WIRE_LIMITS.writeBytesMax)}`,
    `1 ms to ${years(WIRE_LIMITS.ttlMsMax)} years`,
    `${count(WIRE_LIMITS.commandKeysMax)} keys, ${size(WIRE_LIMITS.commandWriteBytesMax)} of writes`,
    `${size(store('server/commands/run', 'RANGE_BYTES_MAX'))} read from ranges`,
    `a result of ${size(WIRE_LIMITS.commandOutcomeBytesMax)}`,
    `Service message with its key, or response | ${size(SERVICE_LIMITS.callBytesMax)} less 1 KiB`,
    `Service state, per partition | ${size(SERVICE_LIMITS.stateBytesMax)}`,
    `up to ${count(SERVICE_LIMITS.partitionsMax)}; ${store('service/options', 'SERVICE_DEFAULTS.partitions')} by default`,
    `100 ms to ${hours(store('protocol/records/lock-records', 'LOCK_TTL_MS_MAX'))} hour`,
    `${count(store('server/commands/built-in/lock', 'QUEUE_LENGTH_MAX'))} waiters`,
    `${count(store('client/locks/waiter-group', 'ADMITTED_MAX'))} per client`,
    `Queue name | 1 to ${QUEUE_LIMITS.nameLengthMax} characters`,
    `An ID of 1 to ${QUEUE_LIMITS.idLengthMax} characters`,
    `a value of ${size(QUEUE_LIMITS.valueBytesMax)}, a delay of ${years(QUEUE_LIMITS.delayMsMax)} years`,
    `${count(QUEUE_LIMITS.attemptsMax)} attempts`,
    `${count(store('protocol/records/wire-limits', 'QUEUE_SHARDS') * QUEUE_LIMITS.batchMax)}, and ${QUEUE_LIMITS.batchMax} for`,
    `Token | ${count(transport('access/tokens', 'TOKEN_LENGTH_MAX'))} characters`,
    `At least ${transport('access/secrets', 'SECRET_LENGTH_MIN')} characters`,
    `abandons | ${store('protocol/cluster/force-order', 'STORES_MAX')}`,
    `${count(store('protocol/cluster/force-order', 'RECOVERY_STORES_MAX'))} without a quorum`,
    `${SNAPSHOT_LIMITS.pinsMax}, with ${size(store('server/storage/reads/pins', 'PINS_BYTES_MAX'))} of memory`,
    `expires after ${seconds(SNAPSHOT_LIMITS.pinIdleMs)} s`,
    `${SNAPSHOT_LIMITS.holdMs} ms at a time (${seconds(SNAPSHOT_LIMITS.holdMsMax)} s on`,
    `${count(defaultLogEntries(128))} with up to 128 partitions`,
    ...[256, 512].map(partitions => `${count(defaultLogEntries(partitions))} with ${partitions},`),
    `${count(defaultLogEntries(1024))} with more`,
    `results over ${store('server/log/entries', 'OUTCOME_KEPT_BYTES_MAX')} bytes`,
    `latest ${size(store('server/storage/reads/log-reader', 'OUTCOMES_BYTES_MAX'))} of results`,
    `${size(store('server/node/calls/response-budget', 'CONNECTION_BYTES_MAX'))} per client`,
    `${count(transport('framing/message-codec', 'VALUES_MAX'))} values, including property names`,
    `more than ${count(transport('websocket/delivery', 'INVALID_MESSAGES_MAX'))} invalid messages`,
    `messages within ${seconds(transport('websocket/delivery', 'INVALID_WINDOW_MS'))} s`,
    `${store('server/commands/runner', 'RERUN_MS')} ms from the client's`,
    `${store('server/storage/leveldb/level-storage', 'DESCRIPTORS_MIN')} free file descriptors`,
    `plus ${size(store('launch/start', 'OUTBOUND_MARGIN_BYTES'))}`,
    `more than ${size(store('protocol/records/wire-limits', 'CLIENT_HEAP_BYTES_MAX'))} once decoded`,
    `${store('server/log/log', 'RETENTION_FACTOR')} times that during catch-up`,
    `Delta | ${size(store('server/replication/transfer/sender', 'DELTA_CHUNKS_MAX') * REPLICATION_DEFAULTS.chunkBytes)}`,
    `${count(store('server/log/delta', 'DELTA_KEYS_MAX'))} keys, ${store('server/log/entries', 'CHANGED_KEYS_BYTES_MAX')} bytes of keys`,
    `Up to ${store('backup/backup', 'WORKERS.max')} by a backup`,
    `${store('backup/restore-writer', 'PACE.cluster.workersMax')} by a restore`,
    `run of a backup | ${store('backup/backup', 'SNAPSHOTS_MAX')} |`,
    `up to ${count(store('server/storage/database/store-index', 'DUE.keys') * store('server/storage/database/store-index', 'BACKLOG.factor'))} keys`,
    `or ${size(store('server/storage/database/store-index', 'DUE.bytes') * store('server/storage/database/store-index', 'BACKLOG.factor'))} awaiting`,
    `write buffers of ${size(store('server/storage/base/batch-chain', 'LOG_BYTES'))}`,
    `segment of up to ${size(store('server/storage/segments/retention', 'SEGMENT_BYTES_MAX'))}`
  ],
  'reference/http': () => [
    `(${store('http/data/key-browser', 'LIMIT_DEFAULT')} by default, at most ${count(store('http/data/entry-lists', 'ENTRIES_MAX'))})`,
    `or ${size(store('http/data/entry-lists', 'PAGE_BYTES'))}. While`,
    `\`limit\` is at most ${store('http/data/key-browser', 'LIMIT_MAX')}`,
    `first ${size(store('http/data/key-browser', 'PREVIEW_BYTES'))} as base64`,
    `The ${store('server/meters/hot-keys', 'HOT_KEYS_MAX')} [hottest]`,
    `over ${count(WIRE_LIMITS.transactionStepsMax)} operations`,
    `${count(store('http/data/call-scanner', 'JSON_VALUES_MAX'))} JSON values`,
    `${store('protocol/records/user-values', 'DEPTH_MAX')} levels of nesting`,
    `every ${seconds(store('http/data/event-stream', 'HEARTBEAT_MS'))} seconds`,
    `One body | ${size(WIRE_LIMITS.valueBytesMax)}`,
    `${size(store('http/data/event-stream', 'WINDOW_BYTES'))} per stream`,
    `${store('http/base/byte-budget', 'WAITING_MAX')}, for ${seconds(store('http/base/byte-budget', 'WAIT_MS_MAX'))} s each`,
    `Event streams | ${store('http/data/changes', 'STREAMS_MAX')} |`,
    `Pipelined requests | ${count(transport('websocket/http-requests', 'PIPELINED_MAX'))} |`,
    `disconnected after ${transport('websocket/listener', 'REQUEST_IDLE_MS') / 60_000} minutes`,
    `after ${seconds(store('http/base/byte-budget', 'STALLED_MS'))} seconds without`
  ],
  'reference/metrics': () => [
    `progress for ${seconds(store('server/admin/rebalance-progress', 'STALL_MS'))} seconds`,
    `first ${store('http/reports/queue-report', 'QUEUES_MAX')} queues`,
    `for ${seconds(store('http/reports/queue-report', 'PAUSE_MS_MIN'))} seconds`,
    `${store('http/reports/queue-report', 'PAUSE_MS_PER_QUEUE')} ms per queue`,
    `last ${count(store('server/partitions/transfers/rebalance-stats', 'PAGES_MAX'))} rebalances`
  ],
  'reference/cli-commands': () => [`(1s to ${hours(ANNOUNCEMENT_LIMITS.timeoutMsMax)}h,`],
  'reference/options': () => [
    `up to ${count(CLIENT_LIMITS.seedsMax)} \`seeds\``,
    `takes over ${seconds(constant('membership/environment/seeds', 'SEEDS_TIMEOUT_MS'))} seconds`
  ],
  'reference/backup-format': () => [
    `writes format ${FORMAT_VERSIONS.backup}.`,
    `Up to ${store('backup/manifest', 'FILES_MAX')} data files`,
    `at most ${size(store('backup/data-file', 'BLOCK_BYTES_MAX'))}`
  ],
  'internals/liveness': () => [
    `for ${hours(store('server/admin/former-members', 'DEAD_MS'))} hours`,
    `at least ${TIMING.history.lateMs} ms`,
    `of ${seconds(TIMING.fitness.probationMs)} seconds at normal speed`,
    `${seconds(REPLICATION_DEFAULTS.takeoverMs)} s (\`takeoverMs\`)`,
    `Until ${seconds(TIMING.check.calmMs)} s after`,
    `${seconds(TIMING.path.limitMs)} s of lease probes`,
    `${seconds(TIMING.fitness.probationMs)} s to 1 h`
  ],
  'operations/monitor': () => [
    `After ${seconds(store('health/findings', 'LOCK_STUCK_MS'))} seconds it counts as stuck`,
    `of ${seconds(TIMING.fitness.probationMs)} seconds at normal speed`,
    `${100 * store('protocol/cluster/disk-reserve', 'RESERVE_SHARE')}% of its file system`,
    `at least ${size(store('protocol/cluster/disk-reserve', 'RESERVE_BYTES_MIN'))}`,
    `at most ${size(store('protocol/cluster/disk-reserve', 'RESERVE_BYTES_MAX'))}`,
    `${store('protocol/cluster/disk-reserve', 'RECOVERY_FACTOR')} times the reserve`,
    `up to ${store('protocol/cluster/disk-reserve', 'MARGIN_RESERVES_MAX')} times the reserve`,
    `Within ${size(store('server/replication/state/disk-quotas', 'AMPLE_HEADROOM_BYTES'))}`
  ],
  'operations/backup': () => [`exits with ${EXIT.incomplete}`],
  guarantees: () => [
    `After ${seconds(REPLICATION_DEFAULTS.rereplicateAfterMs)} seconds`,
    `deadline, ${seconds(CLIENT_DEFAULTS.deadlineMs)} seconds by default`,
    `at most ${seconds(REPLICATION_DEFAULTS.takeoverMs)} s (\`takeoverMs\`)`,
    `to within ${REPLICATION_DEFAULTS.leaseDriftPercent}%`,
    `crash of the leader by up to ${seconds(REPLICATION_DEFAULTS.expiryStampMs)} seconds`
  ],
  'operations/scale': () => [
    `${store('cli/commands/announce', 'TIMEOUT_MS') / 60_000} minutes by default`,
    `after ${store('health/wait', 'WAIT_MS') / 60_000} minutes by default`
  ],
  'operations/recover': () => [
    `every ${hours(REPLICATION_DEFAULTS.scrubIntervalMs)} hours`,
    `${store('server/scrub/scrubber', 'BACKGROUND_BYTES_PER_MS') / 1024} MiB/s`
  ],
  'operations/security': () => [
    `may hold ${transport('access/secrets', 'SECRETS_MAX')} secrets`,
    `there can be ${count(store('protocol/cluster/cluster-change', 'REVOKED_MAX'))}`
  ],
  'operations/upgrade': () => [`back to disk layout ${FORMAT_VERSIONS.layoutOldest},`],
  SECURITY: () => [
    `may send ${size(transport('access/handshake', 'HANDSHAKE_BYTES_MAX'))}`,
    `at most ${transport('websocket/listener', 'UNAUTHENTICATED_MAX')} unauthenticated`
  ]
}

test.each(Object.entries(PHRASES))('%s has the numbers of the code', (page, phrases) => {
  const text = pageOf(page).replace(/\s+/g, ' ')
  expect(phrases().filter(phrase => !text.includes(phrase))).toEqual([])
})

// The tables are generated from the TSDoc, so this checks its `@default` tags.
test.each([
  ['Node options', resolveNodeOptions({ directory: 'data' })],
  ['Client options', CLIENT_DEFAULTS],
  ['Tuning', REPLICATION_DEFAULTS]
])('the section "%s" has the defaults of the code', (heading, defaults) => {
  const section = pageOf('reference/options').split(`\n## ${heading}\n`)[1]!.split('\n## ')[0]!
  const written = new Map(
    Array.from(section.matchAll(/^\| `(\w+)` \| '?([^\s',]*)/gm), ([, name, text]) => [name, text])
  )
  const plain = Object.entries(defaults).filter(([name, value]) => typeof value !== 'object' && name !== 'directory')
  expect(plain.map(([name]) => [name, written.get(name)])).toEqual(plain.map(([name, value]) => [name, String(value)]))
})

describe('the manual lists exactly', () => {
  test('the error codes that users can see', () => {
    const internal = ['NOT_OWNER', 'NOT_LEADER', 'NOT_READY', 'BASE_REQUIRED']
    const membership = read('membership/base/errors.ts').match(/(?<=^ {2}\| ')[A-Z_]+/gm)!
    expect([...firstColumn('reference/errors', 'Code'), ...internal].sort()).toEqual(
      [...STORE_ERROR_CODES, ...membership].sort()
    )
  })

  test('the exit codes', () => {
    const codes = rowsOf('reference/cli', 'Code').flatMap(([cell]) => cell!.split(', ').map(Number))
    expect(codes).toEqual(Object.values(EXIT))
  })

  test('the variables that client commands read', () => {
    const variables = Object.keys(statusCommand.options).map(
      name => `COTERIE_${name.toUpperCase().replaceAll('-', '_')}`
    )
    const environment = Object.fromEntries(variables.map(name => [name, '1']))
    const used = clientVariables(statusCommand.options, [], environment, () => {}).map(({ origin }) => origin)
    const [sentence] = /Other commands read only[^.]*/.exec(pageOf('reference/cli'))!
    expect(namesIn(sentence).sort()).toEqual(used.sort())
  })

  test('the HTTP routes', () => {
    const routes = namesIn(rowsOf('reference/http', 'Path').flat().join(' ')).filter(name => name.startsWith('/'))
    expect(routes.map(route => route.replace(/[<?].*/, '')).sort()).toEqual(['/', ...Object.keys(HTTP_ROUTES)].sort())
  })

  test('the states of a handover', () => {
    const states = Object.keys(pendingHandovers(0, []).pending)
    expect(firstColumn('reference/metrics', '`for`').sort()).toEqual(states.sort())
  })

  test('the cluster levels', () => {
    const levels = rowsOf('operations/upgrade', 'Level').map(([level]) => Number(level))
    expect(levels).toEqual(Array.from({ length: LEVELS.max - LEVELS.min + 1 }, (_, index) => LEVELS.min + index))
  })
})

test('the page on HTTP has the status of every error code', () => {
  const listed = rowsOf('reference/http', 'Status').flatMap(([cell]) => cell!.split(', ').map(Number))
  const statuses = STORE_ERROR_CODES.map(code => errorResponse(new StoreError(code, '')).status)
  expect(statuses.filter(status => !listed.includes(status))).toEqual([])
})

test('the operations and reference pages name only error codes and flags that exist', () => {
  const written = paths.filter(path => /^store\/docs\/(operations|reference)\/(?!benchmarks)[^/]+$/.test(path))
  const text = [...written, 'SECURITY.md'].map(read).join('\n')
  const source = paths
    .filter(path => /^(store|membership)\/.*\.ts$/.test(path))
    .map(read)
    .join('\n')
  const codes = namesIn(text.replace(/^```[^]*?^```/gm, '')).filter(
    name => /^[A-Z]+(_[A-Z]+)+$/.test(name) && !/^(COTERIE|NODE)_/.test(name)
  )
  expect(codes.length).toBeGreaterThan(50)
  expect(codes.filter(code => !source.includes(`'${code}'`))).toEqual([])

  const known = new Set(pageOf('reference/cli-commands').match(/--[a-z-]+/g))
  // The generated page omits --help. The others belong to curl, Deno, npm, pnpm and Node.js.
  for (const flag of ['--help', '--data', '--allow-all', '--allow-build', '--allow-git']) known.add(flag)
  for (const flag of ['--permission', '--allow-net', '--allow-fs-read']) known.add(flag)
  const flagsIn = (words: string): string[] => words.match(/(?<![\w-])--[a-z][a-z-]*/g) ?? []
  const benchmark = /`npm run bench [^`]*`/g
  expect(flagsIn(text.replace(benchmark, '')).filter(flag => !known.has(flag))).toEqual([])

  const benchmarkOptions = constant<object>('test/bench/main', 'OPTIONS')
  const benchmarkFlags = flagsIn(text.match(benchmark)!.join(' '))
  expect(benchmarkFlags.filter(flag => !Object.hasOwn(benchmarkOptions, flag.slice(2)))).toEqual([])
})
