/** Summary statistics for benchmark samples. Pure. */

const DECIMALS = 1000

/** Rounds to three decimals. */
export const rounded = (value: number): number => Math.round(value * DECIMALS) / DECIMALS

/** Returns NaN if there are no samples. */
export function median(values: readonly number[]): number {
  if (values.length === 0) return NaN
  const sorted = [...values].sort((a, b) => a - b)
  const middle = sorted.length >> 1
  return sorted.length % 2 === 1 ? sorted[middle]! : (sorted[middle - 1]! + sorted[middle]!) / 2
}

/** Returns a quantile of sorted values, or 0 if there are none. */
export function quantile(ascending: ArrayLike<number>, share: number): number {
  return ascending[Math.min(ascending.length - 1, Math.floor(ascending.length * share))] ?? 0
}

export function mean(values: Float64Array): number {
  return values.length === 0 ? 0 : values.reduce((sum, value) => sum + value, 0) / values.length
}

/** The ratio to three decimals; undefined if either value is unknown or the divisor is 0. */
export function ratio(value: number | undefined, divisor: number | undefined): number | undefined {
  return value === undefined || divisor === undefined || divisor === 0 ? undefined : rounded(value / divisor)
}

/**
 * Merges runs that produced the same rows in the same order. Each number becomes its median, except for counts of
 * errors and of wrong removals, which are added up so that no failure is hidden. Texts that differ between runs are
 * joined. Fields without a value are left out.
 */
export function medianRows<Row extends object>(runs: readonly (readonly Row[])[]): Row[] {
  return runs[0]!.map((_, index) => {
    const entries = runs.flatMap(rows => Object.entries(rows[index]!)).filter(([, value]) => value !== undefined)
    return Object.fromEntries(
      [...new Set(entries.map(([name]) => name))].map(name => {
        const values = entries.filter(([other]) => other === name).map(([, value]) => value as unknown)
        if (!values.every(value => typeof value === 'number')) return [name, [...new Set(values)].join('; ')]
        return [
          name,
          /(errors|healthyRemovals)$/i.test(name) ? values.reduce((sum, value) => sum + value) : rounded(median(values))
        ]
      })
    ) as Row
  })
}
