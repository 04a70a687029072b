/**
 * Chooses each partition's preferred leader among its replicas. Every store leads its share, rounded up or down, and as
 * few leaders as possible change.
 *
 * Changing a leader moves no data, so this runs after the replicas are assigned. It starts by keeping every incumbent
 * that still holds its partition. Elsewhere the replica with the largest leader deficit takes over, or else the next in
 * order. Finally, leadership is passed along shortest augmenting paths until every store is within its bounds.
 *
 * The bounds are always feasible: if every store led an equal fraction of each partition it holds, it would lead
 * exactly its share.
 *
 * Pure.
 */
import type { Draft } from './draft.ts'
import { RingError } from './errors.ts'
import { EMPTY } from './table-data.ts'

interface Bounds {
  readonly low: Int32Array
  readonly high: Int32Array
}

/** The share of leaders of each store, rounded down and up. */
function leaderBounds({ counts }: Draft, shares: Draft['shares']): Bounds {
  const low = new Int32Array(counts.length)
  const high = new Int32Array(counts.length)
  for (let storeIndex = 0; storeIndex < counts.length; storeIndex++) {
    const divisor = shares.denominator[storeIndex]! * Math.max(1, shares.replicas)
    const rest = shares.numerator[storeIndex]! % divisor
    low[storeIndex] = (shares.numerator[storeIndex]! - rest) / divisor
    high[storeIndex] = low[storeIndex]! + (rest > 0 ? 1 : 0)
  }
  return { low, high }
}

/** Returns each partition's leader as a store index, or EMPTY if no active store holds the partition. */
export function chooseLeaders(draft: Draft, shares = draft.shares): Int32Array {
  const leaders = new Int32Array(draft.partitions).fill(EMPTY)
  const led = new Int32Array(draft.counts.length)
  const bounds = leaderBounds(draft, shares)
  const orphans: number[] = []
  for (let partition = 0; partition < draft.partitions; partition++) {
    if (draft.held[partition] === 0) continue
    const incumbent = draft.firstBefore(partition)
    if (incumbent === EMPTY || !draft.holds(partition, incumbent)) {
      orphans.push(partition)
      continue
    }
    leaders[partition] = incumbent
    led[incumbent]!++
  }
  for (const partition of orphans) {
    const leader = chooseReplacement(draft, partition, led, bounds)
    leaders[partition] = leader
    led[leader]!++
  }
  balance(draft, leaders, led, bounds)
  return leaders
}

/**
 * The new leader of a partition that lost its leader: the store with the largest deficit, or else the first that is
 * below its upper bound.
 */
function chooseReplacement(draft: Draft, partition: number, led: Int32Array, { low, high }: Bounds): number {
  const row = draft.row(partition)
  const stayed = draft.rowBefore(partition).filter(storeIndex => storeIndex !== EMPTY && row.includes(storeIndex))
  const isNewHolder = (storeIndex: number): boolean => draft.seatEpoch(partition, storeIndex) === 0
  const inOrder = [...stayed, ...row.filter(isNewHolder)]
  let best = inOrder[0]!
  let need = 0
  for (const storeIndex of inOrder) {
    if (low[storeIndex]! - led[storeIndex]! <= need) continue
    best = storeIndex
    need = low[storeIndex]! - led[storeIndex]!
  }
  return need > 0 ? best : (inOrder.find(storeIndex => led[storeIndex]! < high[storeIndex]!) ?? best)
}

/** The next store on an augmenting path, and the partition whose leadership moves in that step. */
interface PathStep {
  readonly next: number
  readonly partition: number
}

/** Changes leaders until every store is within its bounds. */
function balance(draft: Draft, leaders: Int32Array, led: Int32Array, { low, high }: Bounds): void {
  const move = (from: number, to: number, partition: number): void => {
    leaders[partition] = to
    led[from]!--
    led[to]!++
  }
  /** The stores that can take over a partition which `storeIndex` leads. */
  const successors = (storeIndex: number): PathStep[] =>
    draft.cellsOf(storeIndex).flatMap(cell => {
      const partition = draft.partitionOfCell(cell)
      return leaders[partition] === storeIndex ? [...draft.row(partition)].map(next => ({ next, partition })) : []
    })
  /** The stores that lead a partition which `storeIndex` can take over. */
  const predecessors = (storeIndex: number): PathStep[] =>
    draft.cellsOf(storeIndex).map(cell => {
      const partition = draft.partitionOfCell(cell)
      return { next: leaders[partition]!, partition }
    })
  for (let storeIndex = 0; storeIndex < led.length; storeIndex++) {
    while (led[storeIndex]! > high[storeIndex]!) {
      shiftLeadership(
        storeIndex,
        successors,
        other => (led[other]! < low[other]! ? 2 : led[other]! < high[other]! ? 1 : 0),
        move
      )
    }
  }
  for (let storeIndex = 0; storeIndex < led.length; storeIndex++) {
    while (led[storeIndex]! < low[storeIndex]!) {
      shiftLeadership(
        storeIndex,
        predecessors,
        other => (led[other]! > low[other]! ? 2 : 0),
        (to, from, partition) => {
          move(from, to, partition)
        }
      )
    }
  }
}

/**
 * Finds the shortest path from `start` to a suitable store, and calls `applyStep` for each step.
 * @param preference 2 for a preferred store, 1 for an acceptable store, and 0 otherwise
 */
function shiftLeadership(
  start: number,
  neighbours: (storeIndex: number) => PathStep[],
  preference: (storeIndex: number) => 0 | 1 | 2,
  applyStep: (storeIndex: number, next: number, partition: number) => void
): void {
  const steps = new Map<number, { parent: number; partition: number }>([[start, { parent: start, partition: EMPTY }]])
  let level = [start]
  while (level.length > 0) {
    const nextLevel: number[] = []
    let end = EMPTY
    for (const storeIndex of level) {
      for (const { next, partition } of neighbours(storeIndex)) {
        if (steps.has(next)) continue
        steps.set(next, { parent: storeIndex, partition })
        nextLevel.push(next)
        const fit = preference(next)
        if (fit > (end === EMPTY ? 0 : preference(end))) end = next
      }
    }
    if (end !== EMPTY) {
      for (let node = end; node !== start;) {
        const { parent, partition } = steps.get(node)!
        applyStep(parent, node, partition)
        node = parent
      }
      return
    }
    level = nextLevel
  }
  throw new RingError('RING_INVARIANT', 'no chain of partitions gives every store its share of leaders')
}
