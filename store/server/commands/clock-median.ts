/** Lets the clocks of several nodes outvote a wrong one. Pure. */

/** An even number of clocks has two medians, and neither outvotes the other. Returns the one closer to `timeMs`. */
export function medianNear(clocks: readonly number[], timeMs: number): number {
  const sorted = clocks.toSorted((a, b) => a - b)
  const [low, high] = [sorted[(sorted.length - 1) >> 1]!, sorted[sorted.length >> 1]!]
  return Math.floor(timeMs - low <= high - timeMs ? low : high)
}
