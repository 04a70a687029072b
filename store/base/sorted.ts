/** Searches sorted arrays. Pure. */

/** Counts the items that satisfy `isBelow`, which must all come before the others. */
export function countBelow<Item>(sorted: readonly Item[], isBelow: (item: Item) => boolean): number {
  let [low, high] = [0, sorted.length]
  while (low < high) {
    const middle = (low + high) >>> 1
    if (isBelow(sorted[middle]!)) low = middle + 1
    else high = middle
  }
  return low
}
