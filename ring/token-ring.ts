/**
 * The classic hash ring with virtual nodes, as a strategy.
 *
 * Each store has tokens on the hash circle in proportion to its weight. A partition belongs to the first R stores
 * clockwise from its start, in different zones if there are enough. See Karger et al., STOC '97, and DeCandia et al.,
 * "Dynamo", SOSP '07, section 6. Zones work as in Cassandra's NetworkTopologyStrategy.
 *
 * The assignment of present stores depends only on the configuration. As with any strategy, the rest depends on earlier
 * placements: departed stores that have not been replaced (rule R2), slot epochs, and former holders.
 *
 * Pure.
 */
import { beginStep, emptyTable, finishStep, type Step } from './step.ts'
import { mix } from './hash.ts'
import { completeOptions, type PlacementOptions, type PlacementStrategy, type Roster } from './placement.ts'
import { encodeTable, decodeTable } from './table-codec.ts'
import { isActive, type StoreRecord } from './stores.ts'
import { dataOf, PlacementTable } from './table.ts'

/** The placement type of {@link tokenRing}. */
export type TokenRingState = PlacementTable

/**
 * The number of tokens that {@link tokenRing} gives the heaviest store. Other stores get proportionally fewer, but at
 * least one.
 */
export const TOKENS_PER_STORE = 128

const NAME = 'token-ring'
const VERSION = 1

/**
 * The classic consistent-hash ring with virtual nodes. Its assignment depends only on the current stores, but it is
 * less balanced than {@link foldPlacement}.
 */
export const tokenRing: PlacementStrategy<TokenRingState> = Object.freeze({
  name: NAME,
  version: VERSION,
  first(configuration: Roster, options?: PlacementOptions): TokenRingState {
    const { partitions, replicas } = completeOptions(options)
    return advance(beginStep(emptyTable(NAME, VERSION, partitions, replicas), configuration))
  },
  next: (previous: TokenRingState, configuration: Roster): TokenRingState =>
    advance(beginStep(dataOf(previous), configuration)),
  encode: (state: TokenRingState): Uint8Array => encodeTable(dataOf(state)),
  decode: (bytes: Uint8Array): TokenRingState => new PlacementTable(decodeTable(bytes, NAME, VERSION))
})

/** The tokens' positions on a circle of 2^32, ascending, and their stores. Ties are in store order. */
interface Tokens {
  readonly positions: Uint32Array
  readonly storeIndexes: Int32Array
}

function tokensOf(records: readonly StoreRecord[]): Tokens {
  const heaviest = records.reduce((most, record) => (isActive(record) ? Math.max(most, record.weight) : most), 1)
  const packed: number[] = []
  for (const [storeIndex, record] of records.entries()) {
    if (!isActive(record)) continue
    const scaled = TOKENS_PER_STORE * record.weight
    const tokens = Math.max(1, (scaled - (scaled % heaviest)) / heaviest)
    // Position and store index are packed into one integer below 2^53, so that sorting numbers sorts by both.
    for (let token = 0; token < tokens; token++) packed.push(mix(record.seed, token) * 2 ** 21 + storeIndex)
  }
  const sorted = Float64Array.from(packed).sort()
  return {
    positions: Uint32Array.from(sorted, value => Math.floor(value / 2 ** 21)),
    storeIndexes: Int32Array.from(sorted, value => value % 2 ** 21)
  }
}

function advance(step: Step): TokenRingState {
  const { draft, records } = step
  const { positions, storeIndexes } = tokensOf(records)
  const arc = 2 ** 32 / draft.partitions
  let start = 0
  for (let partition = 0; partition < draft.partitions; partition++) {
    while (start < positions.length && positions[start]! < partition * arc) start++
    for (let token = 0; token < positions.length && draft.held[partition]! < draft.shares.replicas; token++) {
      const storeIndex = storeIndexes[(start + token) % positions.length]!
      if (draft.admits(partition, storeIndex)) draft.add(partition, storeIndex)
    }
  }
  return finishStep(step, (partition, row) => {
    row.set(draft.row(partition))
  })
}
