/**
 * Runs a benchmark: `npm run bench -- NAME [--json]`. `--help` lists them. Each row of the output is a flat object,
 * with units in the field names.
 */
import { spawnSync } from 'node:child_process'
import { cpus, totalmem } from 'node:os'
import { parseArgs } from 'node:util'
import { getHeapStatistics } from 'node:v8'
import { positiveInteger, positiveNumber, runProgram, UsageError } from '../program.ts'
import { AGING_PARTS, agingBench } from './aging/aging.ts'
import { compareBench } from './compare/compare.ts'
import { WORKLOAD_NAMES } from './compare/workloads.ts'
import { costBench } from './cost/cost.ts'
import { WORKLOAD_NAMES as COST_WORKLOADS } from './cost/workloads.ts'
import { growthBench } from './large/growth.ts'
import { startupBench } from './store/startup.ts'
import { MOVE_PARTS, movesBench } from './large/moves.ts'
import { partitionsBench } from './large/partitions.ts'
import { KEY_BYTES, VALUE_BYTES } from './large/records.ts'
import { SCALE_PHASES, scaleBench } from './large/scale.ts'
import { SCAN_PARTS, scansBench } from './large/scans.ts'
import { PARTS, ycsbBench } from './large/ycsb.ts'
import { KEY_SHAPES } from './matrix/keys.ts'
import { matrixBench } from './matrix/matrix.ts'
import { membershipBench } from './membership/bench.ts'
import { outageBench } from './namespaces/outage.ts'
import { namespaceBench } from './namespaces/scenarios.ts'
import { NETWORK_PARTS, networkBench } from './network/network.ts'
import { PARTITIONS } from './partition-count.ts'
import { QUEUE_PARTS, queueBench } from './peers/queue.ts'
import { TRANSACTION_PARTS, transactionsBench } from './peers/transactions.ts'
import { placementBench } from './placement.ts'
import { formationBench } from './processes/formation.ts'
import { medianRows } from './samples.ts'
import { exitOnSignals, inScratchDirectory } from './scratch.ts'
import { backupBench } from './store/backup.ts'
import { embeddingBench } from './store/embedding.ts'
import { enginesBench } from './store/engines.ts'
import { failoverBench } from './store/failover.ts'
import { sessionsBench } from './store/sessions.ts'
import { handoverBench } from './store/handover.ts'
import { declaredIndexesBench } from './declared/declared-indexes.ts'
import { indexesBench } from './store/indexes.ts'
import { largeValuesBench } from './store/large-values.ts'
import { SCALE_OUT_PARTS, scaleOutBench } from './store/scale-out.ts'
import { snapshotBench } from './store/snapshot.ts'
import { WATCH_PARTS, watchesBench } from './store/watches.ts'

const OPTIONS = {
  help: { type: 'boolean', short: 'h', default: false },
  json: { type: 'boolean', default: false },
  n: { type: 'string' },
  file: { type: 'string' },
  seeds: { type: 'string' },
  runs: { type: 'string' },
  seconds: { type: 'string' },
  'put-seconds': { type: 'string' },
  gigabytes: { type: 'string' },
  'value-bytes': { type: 'string' },
  directory: { type: 'string' },
  until: { type: 'string' },
  full: { type: 'boolean', default: false },
  only: { type: 'string' },
  keys: { type: 'string' },
  detector: { type: 'string' },
  figures: { type: 'string' },
  against: { type: 'string', multiple: true },
  etcd: { type: 'boolean', default: false },
  postgres: { type: 'string' },
  counts: { type: 'boolean', default: false },
  cpu: { type: 'boolean', default: false },
  check: { type: 'boolean', default: false },
  record: { type: 'boolean', default: false },
  functions: { type: 'string' },
  nodes: { type: 'string' },
  partitions: { type: 'string' },
  durability: { type: 'string' },
  secret: { type: 'boolean', default: false },
  concurrency: { type: 'string' },
  clients: { type: 'string' },
  'key-bytes': { type: 'string' },
  'batch-keys': { type: 'string' },
  quick: { type: 'boolean', default: false },
  'warm-up': { type: 'string' },
  'warm-up-limit': { type: 'string' }
} as const

const progress = (text: string): void => {
  process.stderr.write(`${text}\n`)
}

type Values = ReturnType<typeof parseArgs<{ options: typeof OPTIONS; allowPositionals: true }>>['values']

/** The names of the options that take one value. */
type TextOption = { [Name in keyof Values]-?: Values[Name] extends string | undefined ? Name : never }[keyof Values]

interface Benchmark {
  /** The partition count of its clusters, for the output. A row may state another. */
  readonly partitions?: number
  /** One line of help: what the benchmark measures, and its options. */
  readonly summary: string
  readonly run: (values: Values) => Promise<readonly object[]>
}

/** Parses an integer option, or returns `otherwise` if it is absent. */
const integerOption = <Default extends number | undefined>(
  values: Values,
  name: TextOption,
  otherwise: Default
): number | Default => {
  const text = values[name]
  return text === undefined ? otherwise : positiveInteger(name, text)
}

/** Parses an option in seconds, which may be fractional, and returns milliseconds. */
function durationOption(values: Values, name: TextOption): number | undefined {
  const text = values[name]
  return text === undefined ? undefined : positiveNumber(name, text) * 1000
}

/** The comma-separated numbers of `--n`. */
const listOption = ({ n }: Values): number[] | undefined => n?.split(',').map(text => positiveInteger('n', text))

/** The comma-separated names of `--only`. @throws {UsageError} for a name that is not among the choices */
function choicesOption<Name extends string>({ only }: Values, choices: readonly Name[]): Name[] | undefined {
  return only?.split(',').map(text => {
    const name = choices.find(choice => choice === text)
    if (name === undefined) throw new UsageError(`--only must be a list of ${choices.join(', ')}, not '${text}'`)
    return name
  })
}

/** Repeats a benchmark `--runs` times, and returns the medians of its rows. */
async function medianOfRuns(values: Values, run: () => Promise<readonly object[]>): Promise<object[]> {
  const runs: (readonly object[])[] = []
  for (let left = integerOption(values, 'runs', 1); left > 0; left--) runs.push(await run())
  return medianRows(runs)
}

async function rebalance(values: Values): Promise<readonly object[]> {
  const bytes = positiveNumber('gigabytes', values.gigabytes ?? '1') * 1e9
  return await inScratchDirectory(() =>
    growthBench({
      bytes,
      runs: integerOption(values, 'runs', undefined),
      waitMs: durationOption(values, 'seconds'),
      progress
    })
  )
}

async function scale(values: Values): Promise<readonly object[]> {
  if (values.n !== undefined && values.gigabytes !== undefined)
    throw new UsageError('--n and --gigabytes both set the size: give one of them')
  const valueBytes = integerOption(values, 'value-bytes', VALUE_BYTES)
  const bytes = positiveNumber('gigabytes', values.gigabytes ?? '1') * 1e9
  const records = integerOption(values, 'n', Math.round(bytes / (KEY_BYTES + valueBytes)))
  const windowMs = durationOption(values, 'seconds')
  const until = SCALE_PHASES.find(phase => phase === values.until)
  if (until !== values.until)
    throw new UsageError(`--until must be one of ${SCALE_PHASES.join(', ')}, not '${values.until}'`)
  const { directory } = values
  return await inScratchDirectory(() => scaleBench({ records, valueBytes, windowMs, directory, until, progress }))
}

async function compare(values: Values): Promise<readonly object[]> {
  if (values.quick && values.counts) throw new UsageError('--quick and --counts exclude each other: give one of them')
  const durability = (['sync', 'os'] as const).find(choice => choice === values.durability)
  if (durability !== values.durability)
    throw new UsageError(`--durability must be sync or os, not '${values.durability}'`)
  return await inScratchDirectory(() =>
    compareBench({
      mode: (['quick', 'counts'] as const).find(name => values[name]),
      against: values.against,
      etcd: values.etcd,
      postgres: values.postgres,
      workloads: choicesOption(values, WORKLOAD_NAMES),
      nodes: integerOption(values, 'nodes', undefined),
      partitions: integerOption(values, 'partitions', undefined),
      durability,
      secret: values.secret,
      concurrency: integerOption(values, 'concurrency', undefined),
      clients: integerOption(values, 'clients', undefined),
      keyBytes: integerOption(values, 'key-bytes', undefined),
      valueBytes: integerOption(values, 'value-bytes', undefined),
      batchKeys: integerOption(values, 'batch-keys', undefined),
      records: integerOption(values, 'n', undefined),
      windows: integerOption(values, 'runs', undefined),
      windowMs: durationOption(values, 'seconds'),
      warmUpLimitMs: durationOption(values, 'warm-up-limit'),
      progress
    })
  )
}

async function cost(values: Values): Promise<readonly object[]> {
  const [mode = 'counts', other] = (['cpu', 'check', 'record'] as const).filter(name => values[name])
  if (other !== undefined) throw new UsageError(`--${mode} and --${other} exclude each other: give one of them`)
  return await inScratchDirectory(() =>
    costBench({
      mode,
      against: values.against,
      workloads: choicesOption(values, COST_WORKLOADS),
      functions: integerOption(values, 'functions', undefined),
      runs: integerOption(values, 'runs', undefined),
      progress
    })
  )
}

async function matrix(values: Values): Promise<readonly object[]> {
  const keyShape = KEY_SHAPES.find(shape => shape === values.keys)
  if (keyShape !== values.keys)
    throw new UsageError(`--keys must be one of ${KEY_SHAPES.join(', ')}, not '${values.keys}'`)
  return await inScratchDirectory(() =>
    matrixBench({
      against: values.against,
      only: values.only?.split(','),
      records: integerOption(values, 'n', undefined),
      keyShape,
      valueBytes: integerOption(values, 'value-bytes', undefined),
      turns: integerOption(values, 'runs', undefined),
      turnMs: durationOption(values, 'seconds'),
      progress
    })
  )
}

const BENCHMARKS: Readonly<Record<string, Benchmark>> = {
  matrix: {
    partitions: PARTITIONS,
    summary: `the cost of every feature at two sizes (--against DIRECTORY, --only ROW,PREFIX*,..., --n RECORDS, --keys ${KEY_SHAPES.join('|')}, --value-bytes N, --runs TURNS, --seconds S)`,
    run: matrix
  },
  compare: {
    summary:
      'this checkout beside other built checkouts, etcd and PostgreSQL (--against DIRECTORY, --etcd, --postgres DIRECTORY_OF_PROGRAMS, --only WORKLOAD,..., --quick, --counts, --runs WINDOWS, --seconds S, --warm-up-limit S, --nodes N, --partitions N, --secret, --durability sync|os, --concurrency N, --clients N, --key-bytes N, --value-bytes N, --batch-keys N, --n RECORDS)',
    run: compare
  },
  cost: {
    partitions: PARTITIONS,
    summary:
      'exact counts of the work per operation, or its CPU time (--against DIRECTORY, --only WORKLOAD,..., --functions N, --check, --record, --cpu, --runs N)',
    run: cost
  },
  ycsb: {
    partitions: PARTITIONS,
    summary:
      'YCSB A to F, bulk load, large puts, disk use and restarts compared with etcd (--n RECORDS,..., --only PART,..., --seconds S, --put-seconds S, --runs N)',
    run: values =>
      inScratchDirectory(() =>
        ycsbBench({
          sizes: listOption(values),
          parts: choicesOption(values, PARTS),
          windowMs: durationOption(values, 'seconds'),
          putMs: durationOption(values, 'put-seconds'),
          runs: integerOption(values, 'runs', undefined),
          progress
        })
      )
  },
  transactions: {
    partitions: PARTITIONS,
    summary:
      'atomic batches, and transfers between accounts beside etcd (--only single|batch|transfers|contended, --runs WINDOWS, --seconds S)',
    run: values =>
      inScratchDirectory(() =>
        transactionsBench({
          parts: choicesOption(values, TRANSACTION_PARTS),
          windows: integerOption(values, 'runs', undefined),
          windowMs: durationOption(values, 'seconds'),
          progress
        })
      )
  },
  queue: {
    partitions: PARTITIONS,
    summary:
      'a job queue beside BullMQ, if Redis is installed (--only workers|empty|latency|backlog, --n BACKLOG, --runs N, --seconds S)',
    run: values =>
      inScratchDirectory(() =>
        queueBench({
          parts: choicesOption(values, QUEUE_PARTS),
          backlog: integerOption(values, 'n', undefined),
          runs: integerOption(values, 'runs', undefined),
          windowMs: durationOption(values, 'seconds'),
          progress
        })
      )
  },
  watches: {
    partitions: PARTITIONS,
    summary:
      '100 watchers of all keys compared with etcd, and watchers in larger clusters (--only watchers|nodes, --n NODES,..., --seconds S, --runs N)',
    run: values =>
      medianOfRuns(values, () =>
        inScratchDirectory(() =>
          watchesBench({
            parts: choicesOption(values, WATCH_PARTS),
            sizes: listOption(values),
            windowMs: durationOption(values, 'seconds')
          })
        )
      )
  },
  scans: {
    partitions: PARTITIONS,
    summary:
      'short and full scans compared with etcd, quadstore compared with level, and larger clusters (--n RECORDS, --only PART,..., --seconds S, --runs N)',
    run: values =>
      inScratchDirectory(() =>
        scansBench({
          records: integerOption(values, 'n', undefined),
          parts: choicesOption(values, SCAN_PARTS),
          windowMs: durationOption(values, 'seconds'),
          runs: integerOption(values, 'runs', undefined),
          progress
        })
      )
  },
  backup: {
    partitions: PARTITIONS,
    summary:
      'backup compared with a scan, restore compared with a bulk load, client latency and incremental size (--gigabytes SIZE, --n VALUE_BYTES, --runs N)',
    run: values =>
      medianOfRuns(values, () =>
        inScratchDirectory(() =>
          backupBench({
            bytes: values.gigabytes === undefined ? undefined : positiveNumber('gigabytes', values.gigabytes) * 1e9,
            valueBytes: integerOption(values, 'n', undefined),
            progress
          })
        )
      )
  },
  startup: {
    summary: 'CPU time of imports, short commands and first programs (--against DIRECTORY, --runs N)',
    run: values => startupBench({ against: values.against, runs: integerOption(values, 'runs', undefined), progress })
  },
  aging: {
    partitions: PARTITIONS,
    summary:
      'bytes written for trickles of work, the cost of an idle cluster, and the growth of files and heap (--against DIRECTORY, --only PART,..., --n MEGABYTES, --seconds S, --runs N)',
    run: values =>
      inScratchDirectory(() =>
        medianOfRuns(values, () =>
          agingBench({
            against: values.against,
            parts: choicesOption(values, AGING_PARTS),
            megabytes: integerOption(values, 'n', undefined),
            durationMs: durationOption(values, 'seconds'),
            progress
          })
        )
      )
  },
  embedding: {
    partitions: PARTITIONS,
    summary:
      'event-loop delay and memory of a host with a node in a thread, on its main thread, or none (--n RECORDS, --runs N)',
    run: values =>
      medianOfRuns(values, () => inScratchDirectory(() => embeddingBench(integerOption(values, 'n', undefined))))
  },
  indexes: {
    partitions: PARTITIONS,
    summary:
      'an FTS5 index beside the same store in one process (--n DOCUMENTS, or --file with a document on each line)',
    run: values => indexesBench(values.file, integerOption(values, 'n', undefined))
  },
  'declared-indexes': {
    partitions: PARTITIONS,
    summary:
      'CPU, wait and memory of a declared index, beside PostgreSQL (--n RECORDS, or --file with the output of apt-cache dumpavail, --postgres DIRECTORY_OF_PROGRAMS)',
    run: ({ file, postgres, ...values }) => {
      exitOnSignals()
      return declaredIndexesBench({ file, postgres, count: integerOption(values, 'n', undefined), progress })
    }
  },
  engines: {
    partitions: PARTITIONS,
    summary: 'puts, gets and scans on LevelDB, SQLite, LMDB and RocksDB (--runs N)',
    run: values => enginesBench({ rounds: integerOption(values, 'runs', undefined), progress })
  },
  failover: {
    partitions: PARTITIONS,
    summary: 'how long clients wait while nodes fail, drain, join or restart (--only SCENARIO, --runs N)',
    run: values => {
      // An interrupted run must not leave a file system frozen.
      exitOnSignals()
      return failoverBench({ only: values.only, runs: integerOption(values, 'runs', undefined) })
    }
  },
  sessions: {
    partitions: PARTITIONS,
    summary: 'whether many clients keep their ephemeral keys through a leader change (--n CLIENTS, --only SCENARIO)',
    run: values => sessionsBench(integerOption(values, 'n', undefined), values.only)
  },
  rebalance: {
    partitions: PARTITIONS,
    summary: 'how long data takes to move when nodes join (--gigabytes PER_NODE, --seconds S, --runs N)',
    run: rebalance
  },
  scale: {
    partitions: PARTITIONS,
    summary:
      'time, CPU, memory and disk of a cluster from its load to its restore (--gigabytes N or --n RECORDS, --value-bytes N, --seconds S, --directory DIRECTORY, --until PHASE)',
    run: scale
  },
  'scale-out': {
    partitions: PARTITIONS,
    summary:
      'CPU and frames per operation on 3 to 24 nodes, beside separate clusters of three (--n NODES,..., --only put|get|transfer, --nodes SIZE_OF_VARIANTS, --warm-up OPERATIONS_PER_NODE, --runs ROUNDS, --seconds S)',
    run: values =>
      inScratchDirectory(() =>
        scaleOutBench({
          sizes: listOption(values),
          parts: choicesOption(values, SCALE_OUT_PARTS),
          variantNodes: integerOption(values, 'nodes', undefined),
          warmUp: integerOption(values, 'warm-up', undefined),
          rounds: integerOption(values, 'runs', undefined),
          windowMs: durationOption(values, 'seconds'),
          progress
        })
      )
  },
  moves: {
    partitions: PARTITIONS,
    summary:
      'two nodes join three, beside other built checkouts (--against DIRECTORY, --only empty|1kb|100b, --n RECORDS_MAX, --runs N)',
    run: values =>
      inScratchDirectory(() =>
        movesBench({
          against: values.against,
          parts: choicesOption(values, MOVE_PARTS),
          recordsMax: integerOption(values, 'n', undefined),
          runs: integerOption(values, 'runs', undefined),
          progress
        })
      )
  },
  partitions: {
    summary: 'moves, a bulk load and restarts with 256 and with 1,024 partitions (--n RECORDS, --runs N)',
    run: values =>
      inScratchDirectory(() =>
        partitionsBench({
          records: integerOption(values, 'n', undefined),
          runs: integerOption(values, 'runs', undefined),
          progress
        })
      )
  },
  handover: {
    summary: 'memory use while one large partition moves (--n MEBIBYTES)',
    run: values => handoverBench(integerOption(values, 'n', undefined))
  },
  'large-values': {
    partitions: PARTITIONS,
    summary: 'how 8 MiB values affect the latency of small operations (--n ROUNDS)',
    run: values => largeValuesBench(integerOption(values, 'n', undefined))
  },
  snapshot: {
    summary: 'the longest wait of a write while a snapshot is taken (--n NODES,..., --runs SNAPSHOTS)',
    run: values => snapshotBench(listOption(values), integerOption(values, 'runs', undefined))
  },
  placement: { summary: 'balance and data movement of the placement strategies', run: placementBench },
  membership: {
    summary:
      'the evaluation of the Rapid paper, in virtual time (--n NODES, --seeds N, --only TEXT, --full, --figures DIRECTORY)',
    run: async values => {
      const { full, only, figures } = values
      const [nodes, seeds] = [integerOption(values, 'n', undefined), integerOption(values, 'seeds', undefined)]
      return await membershipBench({
        full,
        progress,
        ...(nodes === undefined ? {} : { nodes }),
        ...(seeds === undefined ? {} : { seeds }),
        ...(only === undefined ? {} : { only }),
        ...(figures === undefined ? {} : { figures })
      })
    }
  },
  formation: {
    summary:
      'how soon processes form a cluster, and agree on crashes (--n PROCESSES, --only vote to bootstrap by vote, --runs N)',
    run: values => medianOfRuns(values, () => formationBench(integerOption(values, 'n', 100), values.only === 'vote'))
  },
  network: {
    summary: `bytes, time and round trips between simulated sites (--only ${NETWORK_PARTS.join(',')}, --runs N)`,
    run: values => {
      let seed = 0
      return medianOfRuns(values, () => networkBench(++seed, choicesOption(values, NETWORK_PARTS)))
    }
  },
  namespaces: {
    summary: 'membership under real network faults; needs root (--n PROCESSES, --only TEXT, --detector NAME, --runs N)',
    run: values =>
      medianOfRuns(values, () => namespaceBench(integerOption(values, 'n', 50), values.only, values.detector))
  },
  outage: {
    partitions: PARTITIONS,
    summary: 'how soon keys are writable after a network outage; needs root (--n NODES, --seconds S, --runs N)',
    run: async values =>
      outageBench({
        nodes: integerOption(values, 'n', 5),
        runs: integerOption(values, 'runs', 3),
        cutSeconds: integerOption(values, 'seconds', 13)
      })
  }
}

const USAGE = [
  'usage: npm run bench -- NAME [options] [--json]',
  '',
  ...Object.entries(BENCHMARKS).map(([name, { summary }]) => `  ${name.padEnd(14)}${summary}`),
  ''
].join('\n')

/** Simulating thousands of members needs more than Node.js's default heap. */
const FULL_HEAP_MIB = 8192

/** Prints one table per `table` field, since each has its own columns. */
function printTables(rows: readonly { readonly table?: string }[], partitions: number | undefined): void {
  if (partitions !== undefined) console.log(`Coterie has ${partitions} partitions, unless a row states another count.`)
  for (const name of new Set(rows.map(({ table }) => table))) console.table(rows.filter(({ table }) => table === name))
}

async function main(): Promise<number> {
  const { values, positionals } = parseArgs({ options: OPTIONS, allowPositionals: true })
  if (values.help) {
    process.stdout.write(USAGE)
    return 0
  }
  const [name, ...others] = positionals
  const benchmark = name !== undefined && Object.hasOwn(BENCHMARKS, name) ? BENCHMARKS[name] : undefined
  if (name === undefined || benchmark === undefined || others.length > 0) {
    const what =
      name === undefined
        ? 'missing benchmark name'
        : benchmark === undefined
          ? `unknown benchmark '${name}'`
          : `unexpected arguments: '${others.join(' ')}'`
    process.stderr.write(`${what}\n${USAGE}`)
    return 2
  }
  if (name === 'membership' && values.full && getHeapStatistics().heap_size_limit < FULL_HEAP_MIB * 2 ** 20) {
    const { status } = spawnSync(
      process.execPath,
      [`--max-old-space-size=${FULL_HEAP_MIB}`, ...process.argv.slice(1)],
      { stdio: 'inherit' }
    )
    return status ?? 1
  }
  const rows = await benchmark.run(values)
  if (rows.length === 0) throw new UsageError(`--only: no scenario of ${name} has '${values.only ?? ''}' in its name`)
  const machine = { cpus: cpus().length, memoryBytes: totalmem(), node: process.version }
  const { partitions } = benchmark
  if (values.json) process.stdout.write(`${JSON.stringify({ name, machine, partitions, rows })}\n`)
  else printTables(rows, partitions)
  return rows.some(row => 'failure' in row) ? 1 : 0
}

await runProgram(main)
