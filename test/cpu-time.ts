/**
 * A Vitest setup file that appends each test file's CPU seconds and path to the file that `CPU_TIMES` names. Unlike
 * durations, these hardly depend on what else the machine runs. Linux only.
 */
import { appendFileSync } from 'node:fs'
import { relative } from 'node:path'
import { afterAll, expect } from 'vitest'
import { cpuTimeMs } from './bench/store/cpu-time.ts'

const cpuSeconds = (): number => (cpuTimeMs(process.pid, { withChildren: true }) ?? NaN) / 1000

const before = cpuSeconds()
afterAll(() => {
  const path = relative('.', expect.getState().testPath!)
  appendFileSync(process.env['CPU_TIMES']!, `${(cpuSeconds() - before).toFixed(1)} ${path}\n`)
})
