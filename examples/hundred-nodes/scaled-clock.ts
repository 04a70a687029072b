/**
 * Implements `--speed`: slows all clocks and timers of this process by a factor, so that the machine seems that many
 * times as fast. Every entry point imports this module first, because Coterie captures the timers when it loads.
 *
 * The main process passes the factor and a common origin to its children in an environment variable.
 */
import { syncBuiltinESMExports } from 'node:module'
import timers from 'node:timers/promises'
import { parseOptions } from './options.ts'

const VARIABLE = 'HUNDRED_NODES_CLOCK'
const DELAY_MS_MAX = 2 ** 31 - 1

function speedOption(): number {
  try {
    return parseOptions(process.argv.slice(2))?.speed ?? 1
  } catch {
    // main.ts reports an invalid command line.
    return 1
  }
}

function scale(speed: number, originMs: number): void {
  const [now, wallNow, setTimer, sleep] = [performance.now.bind(performance), Date.now, setTimeout, timers.setTimeout]
  const real = (ms = 0): number => Math.min(ms * speed, DELAY_MS_MAX)
  performance.now = () => now() / speed
  Date.now = () => Math.floor(originMs + (wallNow() - originMs) / speed)
  const scaledTimer = (callback: (...rest: unknown[]) => void, ms?: number, ...rest: unknown[]): NodeJS.Timeout =>
    setTimer(callback, real(ms), ...rest)
  globalThis.setTimeout = scaledTimer as typeof setTimeout
  timers.setTimeout = (ms, value, options) => sleep(real(ms), value, options)
  syncBuiltinESMExports()
}

process.env[VARIABLE] ??= `${speedOption()} ${Date.now()}`
const [speed, originMs] = process.env[VARIABLE].split(' ').map(Number) as [number, number]
if (speed !== 1) scale(speed, originMs)
