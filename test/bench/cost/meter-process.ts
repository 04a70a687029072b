/** The program that measures one workload of one build. It replaces sockets and timers, so it has its own process. */
import { once } from 'node:events'
import { join } from 'node:path'
import { mainThreadCpuMs } from '../store/cpu-time.ts'
import { loadBuild } from './build.ts'
import { countCopies } from './copies.ts'
import { Coverage } from './coverage.ts'
import { Lockstep } from './lockstep.ts'
import { useMemorySockets } from './memory-sockets.ts'
import type { Assignment, Counts, CpuTimes, Report } from './messages.ts'
import { createTally } from './tally.ts'
import { SETTLE_MS, WORKLOADS } from './workloads.ts'

/** The real time for which a build runs before the next gets its turn. It is too short for the machine to drift. */
const TURN_MS = 8

/** Runs a window, which returns its number of operations, and reports on it. */
type Observer<Result> = (window: () => Promise<number>) => Promise<Result>

const { mode, root, workload, size, partitions, directory } = JSON.parse(process.argv[2]!) as Assignment
const lockstep = new Lockstep()
const tally = createTally()
const coverage = new Coverage()
/** Defined while this process takes turns with others. */
let turn: { readonly windowBeganMs: number; endsAtRealMs: number } | undefined

if (mode === 'counts') {
  coverage.start()
  countCopies(tally)
}
useMemorySockets(lockstep, tally)
const build = await loadBuild(root, lockstep)

/** Runs the workload on a new cluster. The window includes the work that the nodes defer. */
async function measure<Result>(name: string, observe: Observer<Result>): Promise<Result> {
  const { prepare, roundMs } = WORKLOADS[workload]
  const setUpRoundMs = lockstep.roundMs
  const prepared = await prepare({ build, lockstep, tally, partitions, directory: join(directory, name) }, size)
  await lockstep.sleep(SETTLE_MS)
  const result = await observe(async () => {
    lockstep.roundMs = roundMs
    const operations = await prepared.run()
    lockstep.roundMs = setUpRoundMs
    await lockstep.sleep(SETTLE_MS)
    return operations
  })
  await prepared.check()
  await prepared.cluster.close()
  return result
}

const count: Observer<Counts> = async window => {
  coverage.take()
  Object.assign(tally, createTally())
  const operations = await window()
  const tallied = { ...tally }
  const functions = coverage.take()
  const sum = (name: 'blocks' | 'calls'): number => functions.reduce((total, counts) => total + counts[name], 0)
  return { kind: 'counts', operations, totals: { blocks: sum('blocks'), calls: sum('calls'), ...tallied }, functions }
}

const time: Observer<CpuTimes> = async window => {
  // The first pause lasts until all builds are ready.
  turn = { windowBeganMs: lockstep.now(), endsAtRealMs: 0 }
  await lockstep.sleep(1)
  const before = { usage: process.cpuUsage(), mainThreadMs: mainThreadCpuMs(process.pid) }
  const operations = await window()
  const { user, system } = process.cpuUsage(before.usage)
  const mainThreadUs = 1000 * (mainThreadCpuMs(process.pid) - before.mainThreadMs)
  turn = undefined
  return { kind: 'cpu', operations, cpuUs: user + system, mainThreadUs }
}

function pauseIfDue(): Promise<void> | undefined {
  const current = turn
  if (current === undefined || performance.now() < current.endsAtRealMs) return undefined
  process.send!({ kind: 'pause', elapsedMs: lockstep.now() - current.windowBeganMs } satisfies Report)
  return once(process, 'message').then(() => {
    current.endsAtRealMs = performance.now() + TURN_MS
  })
}

async function main(): Promise<Report> {
  if (mode === 'counts') return await measure('counted', count)
  await measure('warm-up', window => window())
  return await measure('timed', time)
}

process.once('disconnect', () => process.exit())
process.send!(await lockstep.run(main, pauseIfDue))
