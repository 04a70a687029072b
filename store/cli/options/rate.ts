/**
 * Parses the `--rate` of every command.
 *
 * Pure.
 */
import type { Warn } from './values.ts'

const RATE = /^(\d+(?:\.\d+)?) ?(?:([kmg])(i)?)?(b)?(?:\/s)?$/i

/**
 * Parses a rate such as `20MB`, `1.5 GiB/s` or `500k`, in any case. The caller checks its range.
 * @returns bytes per second, or NaN if the text is not a rate
 */
export function parseBytesPerSecond(text: string, warn?: Warn): number {
  const [, amount, prefix = '', binary, unit] = RATE.exec(text) ?? []
  if (unit === 'b' && /[KMG]/.test(prefix)) warn?.(`--rate ${text} counts bytes, not bits`)
  const power = ['', 'k', 'm', 'g'].indexOf(prefix.toLowerCase())
  return Math.round(Number(amount) * (binary === undefined ? 1000 : 1024) ** power)
}
