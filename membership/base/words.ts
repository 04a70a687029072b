/**
 * Formats numbers, durations and lists for human-readable messages.
 *
 * Pure.
 */

/** `1,024` */
export const number = (value: number): string => value.toLocaleString('en-US')

/** `1 node`, `3 nodes` */
export const count = (value: number, noun: string, plural = `${noun}s`): string =>
  `${number(value)} ${value === 1 ? noun : plural}`

/** Like `count`, but without separators, for text that scripts may parse: `1 partition`, `1024 partitions`. */
export const plainCount = (value: number, noun: string, plural = `${noun}s`): string =>
  `${value} ${value === 1 ? noun : plural}`

/** `512 B`, `17.1 MB`, `2.4 GB` */
export function size(bytes: number): string {
  const unit = Math.min(4, Math.floor(Math.log10(Math.max(1, bytes)) / 3))
  return unit === 0 ? `${Math.round(bytes)} B` : `${(bytes / 1000 ** unit).toFixed(1)} ${'kMGT'[unit - 1]!}B`
}

/** A duration in a convenient unit: `0.4 s`, `12 s`, `3 min`, `5 h`, `9 days`. */
export function duration(ms: number): string {
  if (ms < 950) return `${(ms / 1000).toFixed(1)} s`
  const seconds = Math.round(ms / 1000)
  if (seconds < 120) return `${seconds} s`
  if (seconds < 120 * 60) return `${Math.round(seconds / 60)} min`
  if (seconds < 48 * 3600) return `${Math.round(seconds / 3600)} h`
  return `${Math.round(seconds / 86_400)} days`
}

const SIZE_UNITS = Object.freeze(['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'])

/** Disk space, in the binary units of `df -h` and of the limits: `512 B`, `1.5 MiB`, `20 GiB`. */
export function binarySize(bytes: number): string {
  let power = 0
  while (power < SIZE_UNITS.length - 1 && Math.round(bytes / 1024 ** power) >= 1024) power++
  const scaled = bytes / 1024 ** power
  return `${power === 0 || scaled >= 9.95 ? Math.round(scaled) : scaled.toFixed(1)} ${SIZE_UNITS[power]!}`
}

/** `a`, `a and b`, `a, b and c`. A long list is truncated, with a count of the remaining names. */
export function list(names: readonly string[], namesMax = 5): string {
  const listed =
    names.length > namesMax ? [...names.slice(0, namesMax - 1), `${names.length - namesMax + 1} more`] : names
  return listed.length < 2 ? listed.join('') : `${listed.slice(0, -1).join(', ')} and ${listed.at(-1)!}`
}
