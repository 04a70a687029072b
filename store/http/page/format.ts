/** The dashboard's number formats: those of the CLI, plus rates, latencies and clock times. */
// Imported directly, because the folder's index pulls in Node.js modules.
import { binarySize, count, duration, list, number } from '../../../membership/base/words.ts'

export { binarySize, count, duration, list, number }

/** A rate, with one decimal below 10: `0.4`, `12`. */
export const rate = (value: number): string => number(value < 10 ? Math.round(value * 10) / 10 : Math.round(value))

/** Like `duration`, but precise down to microseconds. */
export function latency(ms: number): string {
  if (ms === 0) return '0'
  if (ms < 1) return `${Math.round(ms * 1000)} µs`
  if (ms < 10) return `${ms.toFixed(1)} ms`
  if (ms < 1000) return `${Math.round(ms)} ms`
  return ms < 10_000 ? `${(ms / 1000).toFixed(1)} s` : duration(ms)
}

export const timeOfDay = (ms: number): string => new Date(ms).toLocaleTimeString('en-GB')

/** Lists `names`, which are the first few of `total` names: `a, b and 3 more`. */
export const truncatedList = (names: readonly string[], total: number): string =>
  list(total > names.length ? [...names, `${number(total - names.length)} more`] : names, Infinity)

/** Turns an error message into a sentence. */
export const sentence = (text: string): string =>
  text.charAt(0).toUpperCase() + text.slice(1) + (/[.!?]$/.test(text) ? '' : '.')

export const sum = <T>(items: readonly T[], read: (item: T) => number): number =>
  items.reduce((total, item) => total + read(item), 0)

/** Shown in place of a value that is unknown. */
export const UNKNOWN = '–'
