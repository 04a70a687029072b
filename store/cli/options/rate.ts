/**
 * Parses the `--rate` of every command.
 *
 * Pure.
 */
import { UsageError } from '../base/command.ts'

const RATE = /^(\d+(?:\.\d+)?) ?(?:([kmg])(i)?)?(b)?(?:\/s)?$/i

/**
 * Parses a rate such as `20MB`, `1.5 GiB/s` or `500k`, in any case. The caller checks its range.
 * @returns bytes per second, or NaN if the text is not a rate
 * @throws {UsageError} for a rate such as `20Mb`, which usually means bits
 */
export function parseBytesPerSecond(text: string): number {
  const [, amount, prefix = '', binary, unit] = RATE.exec(text) ?? []
  if (unit === 'b' && /[KMG]/.test(prefix))
    throw new UsageError(
      `--rate must be in bytes per second, but '${text}' could mean bits`,
      `write ${text.replace('b', 'B')} for bytes, or divide the number by 8 as well if you mean bits`
    )
  const power = ['', 'k', 'm', 'g'].indexOf(prefix.toLowerCase())
  return Math.round(Number(amount) * (binary === undefined ? 1000 : 1024) ** power)
}
