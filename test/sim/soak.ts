/**
 * Runs many seeds of the scenarios, on all cores: `npm run soak -- --minutes 30`. It prints what happened, the marks
 * that no seed has reached, and the command that replays each failure.
 *
 *     --minutes M     starts new seeds for this long, and then finishes the runs that have begun
 *     --seeds N       how many seeds (100, or no limit with --minutes)
 *     --first S       the first one (1, or a random one with --minutes)
 *     --seed S        one seed alone, with its whole trace if it fails
 *     --duration MS   virtual time under faults, per seed (20000)
 *     --workers W     processes (one per core)
 *     --durability D  sync, or os: acknowledges before it syncs, and loses power. With os, `all` leaves out the
 *                     scenarios that it does not affect (sync)
 *     --scenario S    store, transactions, both of those, queues, links, restarts, clocks, liveness, indexes,
 *                     declared, recoveries, repairs, downtime, directed, or all (all)
 *     --json          the result as one JSON line
 *
 * For `--scenario liveness`:
 *
 *     --fault F,G     skips the random faults, and causes each of these lasting faults in turn, or `all`
 *     --nodes N       the size of the cluster, at least 3 (3 or 9 with --fault, otherwise 3, 5 or 12)
 *     --settle MS     virtual time until operations must be fast again (45000)
 *     --control       gives the sick nodes weight 0, so that they do not lead
 *     --brief         fewer operations, as in liveness.test.ts
 */
import { type ChildProcess, fork } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { availableParallelism } from 'node:os'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { createSystemClock } from '../../membership/environment/system.ts'
import type { Durability } from '../../store/server/replication/protocol/effects.ts'
import { type Mark, MARKS } from '../../store/server/replication/protocol/marks.ts'
import { MarkRecorder } from '../marks.ts'
import { positiveInteger, positiveNumber, runProgram, UsageError } from '../program.ts'
import { runDeclaredScenario } from './indexes/declared/scenario.ts'
import { runIndexScenario } from './indexes/scenario.ts'
import { runSeededTests } from './seeded-tests.ts'
import { runClockScenario } from './store/scenarios/clock-scenario.ts'
import { GROUP_CUTS, LASTING_FAULTS } from './store/scenarios/lasting-faults.ts'
import { type LinkScenarioResult, runLinkScenario } from './store/scenarios/link-scenario.ts'
import { type LivenessOptions, runLivenessScenario } from './store/scenarios/liveness-scenario.ts'
import { type QueueScenarioResult, runQueueScenario } from './store/scenarios/queue-scenario.ts'
import { runRestartScenario } from './store/scenarios/restart-scenario.ts'
import { runStoreScenario, type ScenarioResult } from './store/scenarios/scenario.ts'
import { soakCommand } from './store/scenarios/soak-command.ts'
import { runTransactionScenario, type TransactionScenarioResult } from './store/scenarios/transaction-scenario.ts'

const SUMMED = [
  'operations',
  'failedDefinite',
  'failedIndefinite',
  'slow',
  'generations',
  'leasedReads',
  'localReads',
  'longMessages',
  'watched',
  'transfers',
  'transactions',
  'locks',
  'expired',
  'expiredPuts',
  'completed',
  'effects',
  'redelivered',
  'fencedWrites',
  'reaped',
  'payloadBytes',
  'repeatedBytes',
  'viewChanges',
  'virtualMs',
  'events'
] as const

/** The range of a random first seed. It lies above the seeds that tests pin. */
const RANDOM_SEEDS = [1_000_000, 1_000_000_000] as const

/** A simulation allocates quickly and keeps little, so a large young generation saves most garbage collections. */
const WORKER_FLAGS = ['--max-semi-space-size=64', ...process.execArgv]

const SCENARIOS = {
  store: (seed: number, durationMs: number, durability?: Durability) => runStoreScenario(seed, durationMs, durability),
  transactions: runTransactionScenario,
  queues: runQueueScenario,
  links: (seed: number, _durationMs: number, durability?: Durability) => runLinkScenario(seed, durability),
  restarts: runRestartScenario,
  clocks: runClockScenario,
  indexes: runIndexScenario,
  declared: (seed: number, durationMs: number) => runDeclaredScenario(seed, durationMs),
  recoveries: (seed: number) =>
    runSeededTests(seed, ['failures/force', 'failures/lost-quorum', 'failures/file-snapshots', 'data/restore']),
  repairs: (seed: number) => runSeededTests(seed, ['failures/scrub']),
  downtime: (seed: number) => runSeededTests(seed, ['failures/downtime', 'data/expired-conditions']),
  directed: (seed: number) => runSeededTests(seed, ['failures/rare-branches', 'rebalance/space']),
  liveness: (seed: number, durationMs: number, durability: Durability = 'sync', options?: LivenessOptions) =>
    runLivenessScenario(seed, { durationMs, durability, ...options })
}
type Scenario = keyof typeof SCENARIOS

/** These ignore `--durability`, so a second run of their seeds would only repeat the first. */
const ONE_DURABILITY: readonly Scenario[] = ['declared', 'recoveries', 'repairs', 'downtime', 'directed']

/** The mutants give no `scenario` and no `durability`, which means 'store' and 'sync'. */
interface Order {
  readonly scenario?: Scenario
  readonly seed: number
  readonly durationMs: number
  readonly durability?: Durability | undefined
  readonly liveness?: LivenessOptions
}

type Result = Partial<
  ScenarioResult & TransactionScenarioResult & QueueScenarioResult & LinkScenarioResult & { slow: number }
>
type Report = { marks: readonly Mark[] } & ({ result: Result } | { error: string })

async function runOne({ scenario = 'store', seed, durationMs, durability, liveness }: Order): Promise<Report> {
  using marks = new MarkRecorder()
  try {
    const result = await SCENARIOS[scenario](seed, durationMs, durability, liveness)
    return { result, marks: [...marks.reached] }
  } catch (error) {
    return { error: (error as Error).stack ?? String(error), marks: [...marks.reached] }
  }
}

/** A worker: takes seeds from its parent, one at a time. */
function work(): void {
  process.on('message', (order: Order) => {
    void runOne(order).then(report => process.send!(report))
  })
  process.on('disconnect', () => process.exit())
}

/** Runs orders in a worker process until none is left. If the worker dies, its order fails, and another one starts. */
async function runOrders(
  orders: Iterator<Order, void>,
  onReport: (order: Order, report: Report) => void
): Promise<void> {
  let child: ChildProcess | undefined
  for (let next = orders.next(); next.done !== true; next = orders.next()) {
    const worker = (child ??= fork(fileURLToPath(import.meta.url), ['--worker'], { execArgv: WORKER_FLAGS }))
    const { promise, resolve } = Promise.withResolvers<Report>()
    const onExit = (code: number | null, signal: string | null): void => {
      child = undefined
      resolve({ error: `the worker ended with ${signal ?? `code ${code}`}`, marks: [] })
    }
    worker.once('message', resolve).once('exit', onExit).send(next.value)
    onReport(next.value, await promise)
    worker.off('exit', onExit)
  }
  child?.disconnect()
}

function replayCommand({ scenario, seed, durationMs: duration, durability, liveness = {} }: Order): string {
  const { settleMs: settle, ...rest } = liveness
  return soakCommand({ scenario, seed, duration, durability, settle, ...rest })
}

const FAULTS = [...LASTING_FAULTS, ...GROUP_CUTS]

function parseFault(name: string): (typeof FAULTS)[number] {
  const fault = FAULTS.find(known => known === name)
  if (fault === undefined) throw new UsageError(`--fault must be ${FAULTS.join(', ')} or all, not '${name}'`)
  return fault
}

/** Returns the options of each run that a seed gets. */
function livenessRuns(flags: {
  scenario: string
  fault?: string
  nodes?: string
  settle?: string
  control?: boolean
  brief?: boolean
}): LivenessOptions[] {
  const { scenario, fault, nodes, settle, control, brief } = flags
  if (scenario !== 'liveness' && (fault ?? nodes ?? settle ?? control ?? brief) !== undefined)
    throw new UsageError('--fault, --nodes, --settle, --control and --brief need --scenario liveness')
  const options = {
    ...(nodes !== undefined && { nodes: positiveInteger('nodes', nodes) }),
    ...(settle !== undefined && { settleMs: positiveInteger('settle', settle) }),
    control: control ?? false,
    brief: brief ?? false
  }
  if (Number(nodes) < 3) throw new UsageError(`--nodes must be at least 3, not '${nodes}'`)
  if (fault === undefined) return [options]
  return (fault === 'all' ? FAULTS : fault.split(',').map(parseFault)).map(one => ({ ...options, fault: one }))
}

/** Returns the first seed, the number of seeds, and the time after which no run starts. */
function seedPlan(flags: { seed?: string; seeds?: string; first?: string; minutes?: string }): {
  first: number
  count: number
  limitMs: number
} {
  const { seed, seeds, first, minutes } = flags
  if (seed !== undefined) {
    if ((seeds ?? first ?? minutes) !== undefined)
      throw new UsageError('--seed cannot be combined with --seeds, --first or --minutes')
    return { first: positiveInteger('seed', seed), count: 1, limitMs: Infinity }
  }
  const defaults =
    minutes === undefined ? { first: 1, count: 100 } : { first: randomInt(...RANDOM_SEEDS), count: Infinity }
  return {
    first: first === undefined ? defaults.first : positiveInteger('first', first),
    count: seeds === undefined ? defaults.count : positiveInteger('seeds', seeds),
    limitMs: minutes === undefined ? Infinity : positiveNumber('minutes', minutes) * 60_000
  }
}

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      minutes: { type: 'string' },
      seeds: { type: 'string' },
      first: { type: 'string' },
      seed: { type: 'string' },
      duration: { type: 'string', default: '20000' },
      workers: { type: 'string', default: String(availableParallelism()) },
      durability: { type: 'string', default: 'sync' },
      scenario: { type: 'string', default: 'all' },
      fault: { type: 'string' },
      nodes: { type: 'string' },
      settle: { type: 'string' },
      control: { type: 'boolean' },
      brief: { type: 'boolean' },
      json: { type: 'boolean', default: false }
    }
  })
  const { durability } = values
  if (durability !== 'sync' && durability !== 'os')
    throw new UsageError(`--durability must be sync or os, not '${durability}'`)
  const scenarios = (Object.keys(SCENARIOS) as Scenario[]).filter(name => {
    if (values.scenario === 'all') return durability === 'sync' || !ONE_DURABILITY.includes(name)
    return values.scenario === 'both' ? name === 'store' || name === 'transactions' : values.scenario === name
  })
  if (scenarios.length === 0)
    throw new UsageError(`--scenario must be ${Object.keys(SCENARIOS).join(', ')} or all, not '${values.scenario}'`)
  const runs = scenarios.flatMap(scenario => livenessRuns(values).map(liveness => ({ scenario, liveness })))
  const { first, count, limitMs } = seedPlan(values)
  const durationMs = positiveInteger('duration', values.duration)
  const workers = positiveInteger('workers', values.workers)
  const clock = createSystemClock()
  const started = clock.now()
  const sums = Object.fromEntries(SUMMED.map(name => [name, 0])) as Record<(typeof SUMMED)[number], number>
  const totals = { seeds: 0, failed: 0, ...sums }
  const faults: Record<string, number> = {}
  const moves: Record<string, number> = {}
  const copies: Record<string, number> = {}
  const marks: Partial<Record<Mark, number>> = {}
  const replays: string[] = []
  const print = (line: string): void => void (values.json || process.stdout.write(`${line}\n`))
  const onReport = (order: Order, report: Report): void => {
    totals.seeds++
    for (const name of report.marks) marks[name] = (marks[name] ?? 0) + 1
    if ('error' in report) {
      totals.failed++
      replays.push(replayCommand(order))
      const error = values.seed === undefined ? report.error.slice(0, 2000) : report.error
      process.stderr.write(`FAILED: ${replayCommand(order)}\n${error}\n`)
      return
    }
    const { result } = report
    for (const name of SUMMED) totals[name] += result[name] ?? 0
    for (const [name, count] of Object.entries(result.faults ?? {})) faults[name] = (faults[name] ?? 0) + count
    for (const [name, count] of Object.entries(result.moves ?? {})) moves[name] = (moves[name] ?? 0) + count
    for (const [name, count] of Object.entries(result.copies ?? {})) copies[name] = (copies[name] ?? 0) + count
    if (totals.seeds % 10 === 0) print(`${totals.seeds} runs, ${totals.failed} failed`)
  }
  // Each seed runs in all scenarios before the next one starts, so that a time limit leaves none of them out.
  const orders = (function* (): Generator<Order, void> {
    for (let seed = first; seed < first + count; seed++)
      for (const run of runs) {
        if (clock.now() - started >= limitMs) return
        yield { ...run, seed, durationMs, durability }
      }
  })()
  print(`first seed: ${first}`)
  await Promise.all(Array.from({ length: workers }, () => runOrders(orders, onReport)))
  const summary = { first, ...totals, faults, moves, copies, marks, wallMs: Math.round(clock.now() - started) }
  const unreached = MARKS.filter(name => !(name in marks))
  if (values.json) process.stdout.write(`${JSON.stringify({ ...summary, unreached, replays })}\n`)
  print(JSON.stringify(summary, null, 2))
  if (values.seed === undefined)
    print([`${unreached.length} of ${MARKS.length} marks not reached`, ...unreached].join('\n  '))
  print([`${totals.seeds - totals.failed} passed, ${totals.failed} failed`, ...replays].join('\n  '))
  return totals.failed === 0 ? 0 : 1
}

if (process.argv.includes('--worker')) work()
else await runProgram(main)
