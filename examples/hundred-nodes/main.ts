/**
 * Runs a 100-node cluster on one machine. It forms the cluster and loads data. Then 20 nodes join and 10 crash while
 * clients read and write. Every response is checked, and all data is read back after each step.
 *
 * Run it: npm start (or npm start -- --help for the options)
 *
 * For code to copy, see node-host.ts, which starts and observes nodes, and load.ts, which writes and reads in bulk.
 *
 * Exit codes: 0 if all checks passed, 1 if any failed, 2 for an invalid command line or input file or too low a limit
 * on open files, and 128 + n if interrupted by signal n. In every case it cleans up its processes and files.
 */
import './scaled-clock.ts'
import { once, setMaxListeners } from 'node:events'
import { availableParallelism } from 'node:os'
import { resolve } from 'node:path'
import { inspect } from 'node:util'
import { Cluster } from './cluster.ts'
import { Dataset } from './dataset.ts'
import { Hosts } from './hosts.ts'
import { Journal } from './journal.ts'
import { DashboardProxy } from './dashboard-proxy.ts'
import { Play } from './play.ts'
import { freeDescriptors, processesFor, refusal } from './open-files.ts'
import { HELP, type InputFile, type Options, parseOptions, UsageError } from './options.ts'
import { change, form, type DemoContext, inSeconds, load, openClient } from './phases.ts'
import { Progress } from './progress.ts'
import { stdout } from './stdout.ts'
import { formatSummary, type Metered, sameConfigurations, type Summary, summarize, WHERE_NEXT } from './summary.ts'
import { Traffic } from './traffic.ts'

/** The POSIX signal numbers. Windows has no SIGPIPE, but a closed pipe is reported the same way here. */
const SIGNAL_NUMBERS = Object.freeze({ SIGHUP: 1, SIGINT: 2, SIGPIPE: 13, SIGTERM: 15 })

/** How often `npm start` checks that its parent is alive. */
const PARENT_POLL_MS = 500

/** The demo was interrupted by a signal. */
class Interrupted extends Error {
  readonly exitCode: number

  constructor(signal: keyof typeof SIGNAL_NUMBERS) {
    super(`interrupted by ${signal}`)
    this.exitCode = 128 + SIGNAL_NUMBERS[signal]
  }
}

function readOptions(): Options | undefined {
  try {
    const options = parseOptions(process.argv.slice(2))
    if (options === undefined) stdout.write(HELP)
    return options
  } catch (error) {
    if (!(error instanceof UsageError)) throw error
    process.stderr.write(`${error.message}\n\n${HELP}`)
    process.exitCode = 2
    return undefined
  }
}

/** Validates the `--input` file before any node starts. On failure, prints the reason and returns undefined. */
async function readDataset(input: InputFile, { json }: Options): Promise<Dataset | undefined> {
  // npm runs scripts in the package's directory and passes the user's directory in INIT_CWD.
  const path = resolve(process.env.npm_lifecycle_event === 'start' ? (process.env.INIT_CWD ?? '') : '', input.path)
  try {
    return await Dataset.read({ ...input, path }, note => {
      process.stderr.write(`note: ${note}\n`)
    })
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    if (code === undefined) throw error
    const problem = `${code}: ${input.path}: ${message.replace(`${code}: `, '')}`
    process.stderr.write(`${problem}\nNo node was started, and 0 records were imported.\n`)
    if (json) stdout.write(`${JSON.stringify({ ok: false, problems: [problem] })}\n`)
    process.exitCode = 2
    return undefined
  }
}

/** Decides how many processes the nodes share. If they cannot fit, prints the reason and returns undefined. */
function countProcesses(options: Options): number | undefined {
  const cores = availableParallelism()
  const machine = { cores, descriptors: freeDescriptors(options, cores) }
  const processes = processesFor(options, machine)
  if (processes !== undefined) return processes
  const problem = refusal(options, machine)
  process.stderr.write(`${problem}\n`)
  if (options.json) stdout.write(`${JSON.stringify({ ok: false, problems: [problem] })}\n`)
  process.exitCode = 2
  return undefined
}

async function run(context: DemoContext): Promise<Summary> {
  const { options, cluster } = context
  const startMs = performance.now()
  const metered = async <Result>(phase: () => Promise<Result>): Promise<Metered<Result>> => {
    const beforeMs = await cluster.cpuMs()
    const result = await phase()
    return { ...result, cpuSeconds: inSeconds((await cluster.cpuMs()) - beforeMs) }
  }
  const formation = await metered(() => form(context))
  const client = await openClient(context)
  const closeClient = (): void => {
    void client.close()
  }
  context.signal.addEventListener('abort', closeClient, { once: true })
  try {
    const loaded = await metered(() => load(context, client))
    const join = await metered(() => change(context, client, 'join', options.join))
    const crash = await metered(() => change(context, client, 'crash', options.crash))
    return summarize({
      nodes: options.nodes,
      speed: options.speed,
      formation,
      load: loaded,
      join,
      crash,
      sameConfigurationsEverywhere: sameConfigurations(cluster),
      totalMs: Math.round(performance.now() - startMs)
    })
  } finally {
    await client.close()
  }
}

/** Keeps the cluster running under light traffic until the program is interrupted. */
async function keep(context: DemoContext, play: Play, { url }: DashboardProxy): Promise<void> {
  const { progress, signal } = context
  const client = await openClient(context)
  const traffic = new Traffic({ ...context, client }, 'play', { probers: 8, writers: 4, readers: 8, pauseMs: 50 })
  await traffic.start()
  play.begin(traffic)
  progress.print(`The cluster is still running: add and stop nodes at ${url}\nPress Ctrl-C to stop it.\n`)
  if (!signal.aborted) await once(signal, 'abort')
  // Closing the client aborts the requests in flight.
  await client.close()
  await traffic.stop()
}

async function main(options: Options): Promise<void> {
  const processes = countProcesses(options)
  if (processes === undefined) return
  const dataset = options.input === undefined ? undefined : await readDataset(options.input, options)
  if (options.input !== undefined && dataset === undefined) return
  const progress = new Progress(options.json ? process.stderr : stdout)
  const abort = new AbortController()
  // Every node listens to this signal, and Node.js warns about more than ten listeners.
  setMaxListeners(0, abort.signal)
  let interruption: Interrupted | undefined
  // Further signals change nothing, because cleaning up is quick. With `npm start`, one Ctrl-C can arrive twice.
  for (const signal of ['SIGHUP', 'SIGINT', 'SIGTERM'] as const)
    process.on(signal, () => {
      abort.abort((interruption ??= new Interrupted(signal)))
    })
  // npm forwards a signal only to its shell, which exits and leaves this process running.
  if (process.env.npm_lifecycle_event === 'start') {
    const parent = process.ppid
    setInterval(() => {
      if (process.ppid !== parent) abort.abort((interruption ??= new Interrupted('SIGHUP')))
    }, PARENT_POLL_MS).unref()
  }
  for (const stream of [stdout, process.stderr]) {
    // A reader may close the pipe, as in `npm start | head`. Node.js reports that as EPIPE instead of SIGPIPE.
    stream.on('error', (error: NodeJS.ErrnoException) => {
      if (error.code !== 'EPIPE') abort.abort(error)
      if (abort.signal.aborted) return
      const interrupted = new Interrupted('SIGPIPE')
      process.exitCode = interrupted.exitCode
      abort.abort(interrupted)
    })
  }

  const hosts = new Hosts(text => progress.log(text), { processes, verbose: options.verbose })
  const cluster = await Cluster.prepare({ hosts, signal: abort.signal }, options)
  const lastResort = (): void => {
    cluster.abandon()
  }
  process.on('exit', lastResort)
  const play = options.keep
    ? new Play({ cluster, progress }, Math.max(1, Math.floor(options.nodes / options.zones)))
    : undefined
  const page = await DashboardProxy.open(cluster, play)
  progress.log(`dashboard at ${page.url}`)
  let result: Summary | { readonly ok: false; readonly problems: readonly string[] }
  try {
    abort.signal.throwIfAborted()
    const interrupted = new Promise<never>((_resolve, reject) => {
      abort.signal.addEventListener(
        'abort',
        () => {
          reject(abort.signal.reason as Error)
        },
        { once: true }
      )
    })
    const context = { options, cluster, journal: new Journal(), dataset, progress, signal: abort.signal }
    const summary = await Promise.race([run(context), interrupted])
    progress.print(formatSummary(summary, cluster.live.length))
    progress.print(WHERE_NEXT)
    process.exitCode = summary.ok ? 0 : 1
    result = summary
    if (play !== undefined) await keep(context, play, page)
  } catch (error) {
    // Stop everything that is still running, such as the client.
    abort.abort(error)
    await cluster.close()
    // Ctrl-C also ends a process that is still loading, and its exit may be reported before the signal.
    const problem = interruption ?? (abort.signal.reason as unknown)
    const text = problem instanceof Interrupted ? problem.message : inspect(problem)
    progress.log(text)
    process.exitCode = problem instanceof Interrupted ? problem.exitCode : 1
    result = { ok: false, problems: [text] }
  }
  await Promise.all([page.close(), cluster.close()])
  process.off('exit', lastResort)
  progress.close()
  if (options.json) stdout.write(`${JSON.stringify(result)}\n`)
}

stdout.on('error', ({ code, message }: NodeJS.ErrnoException) => {
  if (code === 'EPIPE') return
  process.stderr.write(`cannot write to standard output: ${message}\n`)
  // `main` may still set an exit code of its own.
  process.once('exit', () => {
    process.exitCode = 1
  })
})

const options = readOptions()
if (options !== undefined) await main(options)
