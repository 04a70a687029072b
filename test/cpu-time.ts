/**
 * A Vitest setup file that appends each test file's CPU seconds and path to the file that `CPU_TIMES` names. Unlike
 * durations, these hardly depend on what else the machine runs. Linux only.
 */
import { appendFileSync, readFileSync } from 'node:fs'
import { relative } from 'node:path'
import { afterAll, expect } from 'vitest'

const TICKS_PER_SECOND = 100

/** The CPU time of this process and of its children that have exited: fields 14 to 17 in proc_pid_stat(5). */
function cpuSeconds(): number {
  const stat = readFileSync('/proc/self/stat', 'utf8')
  const fromThirdField = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  return fromThirdField.slice(11, 15).reduce((sum, ticks) => sum + Number(ticks), 0) / TICKS_PER_SECOND
}

const before = cpuSeconds()
afterAll(() => {
  const path = relative('.', expect.getState().testPath!)
  appendFileSync(process.env['CPU_TIMES']!, `${(cpuSeconds() - before).toFixed(1)} ${path}\n`)
})
