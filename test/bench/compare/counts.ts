/**
 * Counts the work per operation in a cluster of one checkout, through probe.ts. The probe slows the nodes down, so the
 * cluster is never used for timing.
 *
 * - `replicaInputs`, `replicaEffects`: calls of `Replica.apply`, and the effects that replicas queue.
 * - `peerMessages`: messages that a node hands to its `PeerChannel`, before they are packed.
 * - `transportMessages`, `socketFrames`: what the nodes send, including to the client.
 * - `walRecords`, `walFrames`, `walBytes`: records by the `FrameBuilder` method that adds them, group commits, and
 *   bytes.
 * - `heapBytes`, `clientHeapBytes`: allocation on the JavaScript heap, without the contents of buffers.
 *
 * A faster machine puts fewer operations into each turn, so the counts of messages, frames and system calls vary.
 */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { json, text } from 'node:stream/consumers'
import { setTimeout as delay } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { killOnExit } from '../peers/server.ts'
import { rounded } from '../samples.ts'
import { builtModule } from './checkout.ts'
import type { Window } from './contender.ts'
import { CoterieContender } from './coterie-contender.ts'
import type { Counts, ProbeCommand } from './probe.ts'
import type { Settings } from './settings.ts'
import { inputsOf, type WorkloadName } from './workloads.ts'

const TOTALS = [
  'replicaInputs',
  'replicaEffects',
  'peerMessages',
  'transportMessages',
  'socketFrames',
  'walRecords',
  'walFrames',
  'walBytes',
  'systemCalls',
  'heapBytes'
] as const

/** Counts per operation, summed over the nodes. A count that cannot be taken is null. `name.kind` is a part of `name`. */
export type CountRow = Readonly<Record<(typeof TOTALS)[number], number | null>> & {
  readonly table: 'counts'
  readonly workload: WorkloadName
  readonly system: string
  readonly operations: number
  readonly clientHeapBytes: number
  /** The source files that an operation runs through, in the nodes and the client. */
  readonly files: number | null
  readonly serverFiles: number | null
  readonly [part: `${string}.${string}`]: number
}

/** Counting starts and ends this many window lengths after the load, so that deferred work is counted once. */
const REST_WINDOWS = 1.5
const COUNTED_WINDOWS = 2.5
/** A file counts if one of its functions runs this often per operation. */
const CALLS_PER_OPERATION_MIN = 0.5
const PERF_STAT = ['stat', '--field-separator', ',', '--event', 'raw_syscalls:sys_enter']

/** Returns a function that returns the system calls since. It needs `perf`, and permission to read tracepoints. */
function trackSystemCalls(pids: readonly number[]): () => Promise<Counts> {
  if (spawnSync('perf', [...PERF_STAT, 'true'], { stdio: 'ignore' }).status !== 0) return () => Promise.resolve({})
  // perf counts until `cat` reaches the end of its input.
  const perf = spawn('perf', [...PERF_STAT, '--pid', pids.join(), 'cat'], { stdio: ['pipe', 'ignore', 'pipe'] })
  killOnExit(perf)
  const ended = Promise.all([text(perf.stderr), once(perf, 'close')])
  return async () => {
    perf.stdin.end()
    const count = /^(\d+),/m.exec((await ended)[0])?.[1]
    return count === undefined ? {} : { systemCalls: Number(count) }
  }
}

/** Sends a command to the probes of some processes, and adds up their results. */
async function ask(directory: string, pids: readonly number[], command: ProbeCommand): Promise<Counts> {
  const results = pids.map(pid => {
    const socket = connect(join(directory, String(pid)))
    socket.write(command)
    return json(socket) as Promise<Counts>
  })
  const total: Counts = {}
  for (const counts of await Promise.all(results))
    for (const [name, count] of Object.entries(counts)) total[name] = (total[name] ?? 0) + count
  return total
}

/** @throws {Error} if an operation failed, since its work would be charged to the others */
function operationsOf({ operations, errors }: Window): number {
  if (Object.keys(errors).length > 0) throw new Error(`operations failed: ${JSON.stringify(errors)}`)
  return operations
}

type FileCounts = Pick<CountRow, 'files' | 'serverFiles'>

/** Takes V8's precise coverage of a load, and subtracts the calls that timers and heartbeats make without it. */
async function countFiles(
  contender: CoterieContender,
  directory: string,
  load: () => Promise<number>,
  rest: () => Promise<void>
): Promise<FileCounts> {
  const groups = [contender.pids, [contender.clientPid]]
  const take = (): Promise<Counts[]> => Promise.all(groups.map(pids => ask(directory, pids, 'takeCoverage')))
  await ask(directory, groups.flat(), 'startCoverage')
  const beganMs = performance.now()
  await rest()
  const [idle, restedMs] = [await take(), performance.now()]
  const callsMin = CALLS_PER_OPERATION_MIN * (await load())
  await rest()
  const idleFactor = (performance.now() - restedMs) / (restedMs - beganMs)
  const [inServers, inClient] = (await take()).map((calls, group) =>
    Object.keys(calls)
      .filter(name => calls[name]! - idleFactor * (idle[group]![name] ?? 0) >= callsMin)
      .map(name => name.slice(0, name.lastIndexOf('#')))
  )
  return { files: new Set([...inServers!, ...inClient!]).size, serverFiles: new Set(inServers).size }
}

async function count(
  contender: CoterieContender,
  directory: string,
  workload: WorkloadName,
  settings: Settings
): Promise<CountRow> {
  const { records, warmUpLimitMs, windowMs } = settings
  const [servers, client] = [contender.pids, [contender.clientPid]]
  const run = async (concurrency: number, ms: number): Promise<number> =>
    operationsOf(await contender.run({ concurrency, warmUpMs: 0, windowMs: ms, windows: 1, drain: true }))
  const rest = (): Promise<void> => delay(REST_WINDOWS * windowMs)

  await ask(directory, servers, 'install')
  if (workload !== 'load') {
    const inputs = inputsOf(workload, settings)
    await contender.prepare(workload, inputs)
    await run(inputs.concurrency, warmUpLimitMs)
  }
  await rest()
  const systemCalls = trackSystemCalls(servers)
  await ask(directory, [...servers, ...client], 'startCounts')
  const operations =
    workload === 'load'
      ? operationsOf(await contender.load(records))
      : await run(inputsOf(workload, settings).concurrency, COUNTED_WINDOWS * windowMs)
  await rest()
  const totals = { ...(await systemCalls()), ...(await ask(directory, servers, 'takeCounts')) }
  const clientTotals = await ask(directory, client, 'takeCounts')
  const perOperation = Object.entries(totals).map(([name, total]) => [name, rounded(total / operations)] as const)

  let files: FileCounts = { files: null, serverFiles: null }
  if (workload !== 'load') {
    // One operation at a time, so that the code of a whole turn runs for each.
    files = await countFiles(contender, directory, () => run(1, COUNTED_WINDOWS * windowMs), rest)
    await contender.finish()
  }
  return {
    table: 'counts',
    workload,
    system: contender.name,
    operations,
    ...(Object.fromEntries(TOTALS.map(name => [name, null])) as Record<(typeof TOTALS)[number], null>),
    clientHeapBytes: Math.round(clientTotals.heapBytes! / operations),
    ...files,
    ...Object.fromEntries(perOperation.filter(([name, value]) => value > 0 || !name.includes('.')).sort())
  }
}

/** Starts a cluster of the checkout at `root`, and counts its work. */
export async function countWorkload(
  workload: WorkloadName,
  name: string,
  root: string,
  settings: Settings
): Promise<CountRow> {
  const directory = await mkdtemp(join(tmpdir(), 'probe-'))
  const probe = `${pathToFileURL(builtModule('probe')).href}?${String(new URLSearchParams({ root, directory }))}`
  try {
    const contender = await CoterieContender.start(name, root, settings, ['--import', probe])
    return await count(contender, directory, workload, settings).finally(() => contender.close())
  } finally {
    await rm(directory, { recursive: true })
  }
}
