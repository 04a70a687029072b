/**
 * The default strategy, which computes each placement from the previous one: a fold over the sequence of
 * configurations.
 *
 * It achieves both balance to within one replica and minimal movement, which no stateless hash of the current stores
 * can. That is possible because membership gives every process the same configurations in the same order.
 *
 * Pure.
 */
import { beginStep, emptyTable, finishStep, type Order, type Step } from './step.ts'
import type { Draft } from './draft.ts'
import { encodeTable, decodeTable } from './table-codec.ts'
import { fill, freeCrowdedSlots, slotsToReturn } from './fill.ts'
import { mix } from './hash.ts'
import { chooseLeaders } from './leaders.ts'
import { completeOptions, type PlacementOptions, type PlacementStrategy, type Roster } from './placement.ts'
import { chooseTargets } from './shares.ts'
import { isActive } from './stores.ts'
import { EMPTY } from './table-data.ts'
import { dataOf, PlacementTable } from './table.ts'

/** The placement type of {@link foldPlacement}. */
export type FoldState = PlacementTable

const NAME = 'fold'
/** Increase this whenever the algorithm changes its result for the same input. */
const VERSION = 1

/**
 * The default placement strategy. It gives every store its weighted share to within one replica, keeps a partition's
 * replicas in different zones, and moves as few replicas as possible.
 */
export const foldPlacement: PlacementStrategy<FoldState> = Object.freeze({
  name: NAME,
  version: VERSION,
  first(configuration: Roster, options?: PlacementOptions): FoldState {
    const { partitions, replicas } = completeOptions(options)
    return advance(beginStep(emptyTable(NAME, VERSION, partitions, replicas), configuration))
  },
  next: (previous: FoldState, configuration: Roster): FoldState => advance(beginStep(dataOf(previous), configuration)),
  encode: (state: FoldState): Uint8Array => encodeTable(dataOf(state)),
  decode: (bytes: Uint8Array): FoldState => new PlacementTable(decodeTable(bytes, NAME, VERSION))
})

function advance(step: Step): FoldState {
  const { draft, records, before, former, epoch } = step
  const active = records.map(isActive)
  for (let slot = 0; slot < before.length; slot++) {
    const storeIndex = before[slot]!
    if (storeIndex !== EMPTY && active[storeIndex]!) draft.add(draft.partitionOfCell(slot), storeIndex)
  }
  const targets = chooseTargets(
    draft.shares,
    draft.counts,
    slotsToReturn(draft, former),
    draft.zones,
    draft.seeds,
    epoch
  )
  freeCrowdedSlots(draft, targets)
  fill(draft, targets, former)
  return finishStep(step, orderOf(draft, chooseLeaders(draft)))
}

/**
 * Orders a partition's stores: the leader, then the previous holders in their old order (they already have the data),
 * then new stores by hash.
 */
export function orderOf(draft: Draft, leaders: Int32Array): Order {
  const ranks = new Float64Array(draft.replicas)
  return (partition, row) => {
    const start = partition * draft.replicas
    for (let index = 0; index < draft.held[partition]!; index++) {
      const storeIndex = draft.cells[start + index]!
      const slot = draft.seatBefore(partition, storeIndex)
      const rank =
        storeIndex === leaders[partition]
          ? -1
          : slot === EMPTY
            ? draft.cells.length + mix(draft.seeds[storeIndex]!, partition)
            : slot
      // Rows are short, so insertion sort is fastest.
      let place = index
      while (place > 0 && (ranks[place - 1]! > rank || (ranks[place - 1] === rank && row[place - 1]! > storeIndex))) {
        ranks[place] = ranks[place - 1]!
        row[place] = row[place - 1]!
        place--
      }
      ranks[place] = rank
      row[place] = storeIndex
    }
  }
}
