/** `coterie verify`: runs a local cluster of real processes under a random workload and checks every response. */
import { plainCount } from '../../../membership/base/index.ts'
import { type CliCommand, EXIT, UsageError, withAdvice } from '../base/command.ts'
import { ENGINE_NAMES, loadStorage } from '../base/storage.ts'
import { jsonLine } from '../base/text.ts'

const MINUTE_MS = 60_000
const NODES_MIN = 3
const NODES_MAX = 100
const MINUTES_MAX = 24 * 60

export const verifyCommand: CliCommand = {
  name: 'verify',
  usage: '',
  summary: 'run a local test cluster under a random workload and check every response',
  positionals: [0, 0],
  options: {
    nodes: { type: 'string', value: 'n', help: 'number of node processes, from 3 to 100 (default 5)' },
    minutes: {
      type: 'string',
      value: 'time',
      time: 'minutes',
      help: 'how long to run, such as 90s or 0.5 (default 1)'
    },
    churn: {
      type: 'boolean',
      help: 'kill, pause, add, remove and permanently lose nodes, and kill and pause workers, during the run'
    },
    'upgrade-from': {
      type: 'string',
      value: 'directory',
      help: 'start with the Coterie package in this directory, and upgrade to this release during the run'
    },
    seed: { type: 'string', value: 'n', help: 'random seed for the workload and churn (default 1)' },
    storage: {
      type: 'string',
      value: 'engine',
      choices: ENGINE_NAMES,
      help: 'storage engine of the nodes, as for coterie start (default level)'
    },
    history: {
      type: 'string',
      value: 'file',
      help: 'write the reads, writes and scans (not transactions) to this file as JSON Lines, for external checkers'
    },
    json: { type: 'boolean', help: 'print the report as one JSON object' }
  },
  run: async (given, terminal) => {
    const nodes = given.integer('nodes') ?? 5
    const durationMs = given.time('minutes') ?? MINUTE_MS
    const history = given.text('history')
    if (nodes < NODES_MIN || nodes > NODES_MAX)
      throw new UsageError(`--nodes must be from ${NODES_MIN} to ${NODES_MAX}`, 'for example: --nodes 5')
    if (!(durationMs > 0 && durationMs <= MINUTES_MAX * MINUTE_MS))
      throw new UsageError(`--minutes must be above 0 and at most ${MINUTES_MAX}`, 'for example: --minutes 10')
    const engine = given.text('storage')
    const upgradeFrom = given.text('upgrade-from')
    if (upgradeFrom !== undefined && given.flag('churn'))
      throw new UsageError('--upgrade-from cannot be combined with --churn', 'run them one after the other')
    // Loaded lazily so that the other commands start faster.
    const { verify } = await import('../../testing/verify/verify.ts')
    const signal = terminal.interruption()
    const report = await verify({
      nodes,
      durationMs,
      churn: given.flag('churn'),
      seed: given.integer('seed') ?? 1,
      signal,
      progress: line => {
        terminal.error(line)
      },
      ...(engine === undefined ? {} : { storage: { option: engine, factory: await loadStorage(engine) } }),
      ...(upgradeFrom === undefined ? {} : { upgradeFrom }),
      ...(history === undefined ? {} : { historyFile: history })
    }).catch((error: unknown) => {
      throw signal.aborted
        ? withAdvice(error as Error, 'run the command again: an interrupted run has no result')
        : error
    })
    if (given.flag('json')) {
      terminal.out(jsonLine(report))
    } else {
      const { succeeded, failedDefinite, failedIndefinite, conditionsHeld, conditionsFailed, scans } = report
      const { epochs, moves, duplicates, longestGapMs, events, copies, values, locks, counted, jobs } = report
      terminal.out(
        `${plainCount(succeeded, 'operation')} succeeded; ${failedDefinite} failed without effect, ` +
          `${failedIndefinite} with an unknown outcome`
      )
      terminal.out(
        `${plainCount(conditionsHeld, 'conditional write')} applied and ${conditionsFailed} rejected; ` +
          `${plainCount(scans, 'scan')}; ${plainCount(report.transactions, 'transaction')}; compared ` +
          `${plainCount(values, 'value')} across ${plainCount(copies, 'replica')}`
      )
      terminal.out(
        `clients acquired ${plainCount(locks, 'lock')}, drew ${plainCount(counted, 'number')} from a counter, ` +
          `and ran a job exclusively in ${plainCount(jobs, 'period')}`
      )
      terminal.out(
        `the cluster went through ${plainCount(epochs, 'configuration')} and moved ` +
          `${plainCount(moves, 'replica')}, ${duplicates} of them twice; the longest gap without a successful ` +
          `operation was ${longestGapMs} ms`
      )
      terminal.out(
        `events: ${Object.entries(events)
          .map(([event, count]) => `${event} ${count}`)
          .join(', ')}`
      )
      if (report.workers !== undefined) {
        const { pauses, kills, completed, redelivered, fenced, refused, ephemeral } = report.workers
        terminal.out(
          `through ${plainCount(pauses, 'pause')} and ${plainCount(kills, 'kill')}, workers completed ` +
            `${plainCount(completed, 'queued job')} with ${plainCount(redelivered, 'redelivery', 'redeliveries')}, ` +
            `made ${plainCount(fenced, 'fenced write')} and wrote ${plainCount(ephemeral, 'ephemeral key')}; ` +
            `${plainCount(refused, 'stale write was', 'stale writes were')} refused`
        )
      }
      if (report.index !== undefined) {
        const { queries, failed, writes } = report.index
        terminal.out(
          `checked ${plainCount(queries, 'query', 'queries')} of an index against ${plainCount(writes, 'write')}; ${failed} timed out`
        )
      }
      if (report.upgrade !== undefined) {
        const { from, to, restarts } = report.upgrade
        terminal.out(
          `upgraded from ${from.version} at level ${from.level} to ${to.version} at level ${to.level}, with ` +
            `${plainCount(restarts, 'restart')}`
        )
      }
      for (const problem of report.problems) terminal.out(`PROBLEM: ${problem}`)
      terminal.out(report.ok ? 'All checks passed.' : 'Some checks FAILED.')
    }
    return report.ok ? EXIT.ok : EXIT.failed
  }
}
