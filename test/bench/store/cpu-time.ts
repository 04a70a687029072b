/** CPU time of other processes, from the proc file system of Linux. */
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'

/** Fields of /proc/PID/stat after the name in parentheses: user and system time, in clock ticks. */
const OWN_FIELDS = [11, 12]
/** The same for the children that have exited. */
const CHILD_FIELDS = [13, 14]

let ticksPerSecond: number | undefined

/** Returns the CPU time that a process has used so far, or undefined outside Linux. */
export function cpuTimeMs(pid: number, { withChildren = false } = {}): number | undefined {
  if (process.platform !== 'linux') return undefined
  return timeMsIn(`/proc/${pid}/stat`, withChildren ? [...OWN_FIELDS, ...CHILD_FIELDS] : OWN_FIELDS)
}

/** Returns the CPU time of each process, which is NaN outside Linux. */
export const cpuTimesMs = (pids: readonly number[]): number[] => pids.map(pid => cpuTimeMs(pid) ?? NaN)

/** Returns the CPU time of a process and its children, whether they still run or not. Linux only. */
export function familyCpuMs(pid: number): number {
  const children = (): string => readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8')
  // A child's time moves to its parent when it is reaped. If that happens meanwhile, the sum has it twice or not at all.
  for (;;) {
    const before = children()
    try {
      const times = cpuTimesMs(before.split(' ').filter(Boolean).map(Number))
      const totalMs = times.reduce((sum, ms) => sum + ms, cpuTimeMs(pid, { withChildren: true })!)
      if (children() === before) return totalMs
    } catch (error) {
      if (children() === before) throw error
    }
  }
}

/** Returns the CPU time of one thread of a process. Linux only. */
export const threadCpuMs = (pid: number, thread: number): number =>
  timeMsIn(`/proc/${pid}/task/${thread}/stat`, OWN_FIELDS)

/** Returns the CPU time of the thread that runs a process's event loop. Linux only. */
export const mainThreadCpuMs = (pid: number): number => threadCpuMs(pid, pid)

/** Returns the CPU time of a process's children that have exited. Linux only. */
export const exitedChildrenCpuMs = (pid: number): number => timeMsIn(`/proc/${pid}/stat`, CHILD_FIELDS)

function timeMsIn(path: string, counted: readonly number[]): number {
  ticksPerSecond ??= Number(execFileSync('getconf', ['CLK_TCK'], { encoding: 'utf8' }))
  const stat = readFileSync(path, 'utf8')
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  return (counted.reduce((ticks, field) => ticks + Number(fields[field]), 0) / ticksPerSecond) * 1000
}
