/**
 * Measures a workload in processes of their own: exact counts for one build, or the CPU time of several.
 *
 * Owns: those processes and their directories.
 */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { THIS_CHECKOUT } from '../compare/checkout.ts'
import { PARTITIONS } from '../partition-count.ts'
import type { Assignment, Counts, CpuTimes, Report } from './messages.ts'
import type { WorkloadName } from './workloads.ts'

const PROGRAM = join(THIS_CHECKOUT, 'dist/test/bench/cost/meter-process.js')

const V8_FLAGS: Readonly<Record<Assignment['mode'], readonly string[]>> = {
  // Optimized code does not count the calls that it has inlined.
  counts: ['--no-opt', '--no-maglev'],
  // The collector's time belongs to the main thread. Three nodes share the young generation, so it is thrice as large.
  cpu: ['--single-threaded-gc', '--min-semi-space-size=48', '--max-semi-space-size=48']
}

class MeterProcess {
  readonly #assignment: Assignment
  readonly #child: ChildProcess
  readonly #exited: Promise<unknown>
  #waiting: { resolve(report: Report): void; reject(error: Error): void } | undefined

  constructor(assignment: Omit<Assignment, 'partitions' | 'directory'>) {
    this.#assignment = {
      ...assignment,
      partitions: PARTITIONS,
      directory: mkdtempSync(join(tmpdir(), 'coterie-cost-'))
    }
    this.#child = fork(PROGRAM, [JSON.stringify(this.#assignment)], {
      execArgv: [...V8_FLAGS[assignment.mode]],
      // See lockstep.ts. With io_uring, file operations would bypass the pool.
      env: { ...process.env, UV_THREADPOOL_SIZE: '1', UV_USE_IO_URING: '0' }
    })
    this.#child.on('message', report => this.#waiting?.resolve(report as Report))
    this.#exited = once(this.#child, 'exit').then(([code, signal]) => {
      this.#waiting?.reject(new Error(`${assignment.workload} in ${assignment.root} ended with ${code ?? signal}`))
    })
  }

  /** @throws if the process exits first */
  nextReport(): Promise<Report> {
    return new Promise((resolve, reject) => (this.#waiting = { resolve, reject }))
  }

  resume(): Promise<Report> {
    this.#child.send('resume')
    return this.nextReport()
  }

  async stop(): Promise<void> {
    this.#child.kill('SIGKILL')
    await this.#exited
    rmSync(this.#assignment.directory, { recursive: true, force: true })
  }
}

export async function countWork(root: string, workload: WorkloadName, size: number): Promise<Counts> {
  const meter = new MeterProcess({ mode: 'counts', root, workload, size })
  try {
    return (await meter.nextReport()) as Counts
  } finally {
    await meter.stop()
  }
}

/** The build that is furthest behind in virtual time runs next, so all do the same work at the same real time. */
export async function timeWork(roots: readonly string[], workload: WorkloadName, size: number): Promise<CpuTimes[]> {
  const meters = roots.map(root => new MeterProcess({ mode: 'cpu', root, workload, size }))
  try {
    const reports = await Promise.all(meters.map(meter => meter.nextReport()))
    while (reports.some(({ kind }) => kind === 'pause')) {
      const times = reports.map(report => (report.kind === 'pause' ? report.elapsedMs : Infinity))
      const next = times.indexOf(Math.min(...times))
      reports[next] = await meters[next]!.resume()
    }
    return reports as CpuTimes[]
  } finally {
    await Promise.all(meters.map(meter => meter.stop()))
  }
}
