/**
 * The table of homes of a service with data, and its changes other than plans (plan.ts). It is one record in the store,
 * and changes only by conditional writes (table-store.ts). store/docs/internals/homes.md has the rules.
 *
 *     unplaced ──plan──> at A ──startMove──> moving from A to B ──switchHome──> at B, leftover at A ──dropped──> at B
 *        ^                │ ^                      │
 *        └──given up──────┘ └──abandonMoves────────┘ (leftover at B)
 *
 * Each change returns the same table if it does not apply or is already in effect, so it can be repeated after a write
 * whose outcome is unknown.
 *
 * Pure.
 */
import type { Address } from '../../../membership/environment/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'

/** What the table knows about a store that runs the service, or has run it. */
export interface HomeRecord {
  readonly storeId: StoreId
  /** The address, instance, epoch and lease of the store's latest claim. */
  readonly address: Address
  readonly instance: string
  readonly epoch: number
  readonly leaseMs: number
  /**
   * `outdated`: the table has gone back in time, so it may be wrong about this store's data. `givenUp`: the store loses
   * its partitions once its lease has expired.
   */
  readonly state: 'active' | 'outdated' | 'givenUp'
  /** The weight that the latest plan gave the store; null if it was left out. */
  readonly weight: number | null
  /** The partitions that the store must drop: it has given them away, or an import was abandoned. */
  readonly leftovers: readonly number[]
  /** The partitions that the store may have had when it was given up. Only an operator turns them into leftovers. */
  readonly strays: readonly number[]
}

export interface Move {
  /** The revision in which the move was recorded. */
  readonly id: number
  readonly partition: number
  readonly to: StoreId
}

/** Identifies a history of the replicated store. A restore starts a new one, with a higher `base` (rule B8). */
export interface History {
  readonly clusterId: string
  readonly base: number
}

export interface HomeTable {
  /** Increases with each write. */
  readonly revision: number
  readonly history: History
  readonly stores: readonly HomeRecord[]
  /** By partition. Undefined until the first plan. */
  readonly homes: readonly (StoreId | undefined)[]
  /** By partition, the home that the latest plan wants. */
  readonly targets: readonly (StoreId | undefined)[]
  /** The partitions that were given up, and that no `acquire` has rebuilt yet. */
  readonly lost: readonly number[]
  /** Invariant: at most one from each store; `to` is the partition's target, and has no leftover of it. */
  readonly moves: readonly Move[]
  /** The latest plan, unless a new one is needed in any case: the epoch that it is for, and how many moves it had. */
  readonly plan: { readonly epoch: number; readonly moves: number } | undefined
}

export type Claim = Pick<HomeRecord, 'storeId' | 'address' | 'instance' | 'epoch' | 'leaseMs'>

/** The number of moves that a store receives at a time. Each holds up to two frames in its memory. */
const MOVES_PER_TARGET_MAX = 4

export function emptyTable(partitions: number, history: History): HomeTable {
  const homes = Array.from({ length: partitions }, () => undefined)
  return { revision: 0, history, stores: [], homes, targets: homes, lost: [], moves: [], plan: undefined }
}

export const recordOf = ({ stores }: HomeTable, store: StoreId | undefined): HomeRecord | undefined =>
  stores.find(({ storeId }) => storeId === store)

export const partitionsAt = ({ homes }: HomeTable, store: StoreId): number[] =>
  homes.flatMap((home, partition) => (home === store ? partition : []))

export const hasMove = ({ moves }: HomeTable, { id }: Pick<Move, 'id'>): boolean => moves.some(move => move.id === id)

export function withRecord(table: HomeTable, store: StoreId, change: Partial<HomeRecord>): HomeTable {
  return {
    ...table,
    stores: table.stores.map(record => (record.storeId === store ? { ...record, ...change } : record))
  }
}

const withLeftover = (table: HomeTable, store: StoreId, partition: number): HomeTable =>
  withRecord(table, store, { leftovers: [...recordOf(table, store)!.leftovers, partition] })

/** True if the instance may act on what the table says about its store. */
export function isClaimed(table: HomeTable, { storeId, instance }: Pick<Claim, 'storeId' | 'instance'>): boolean {
  const record = recordOf(table, storeId)
  return record?.instance === instance && record.state === 'active'
}

/**
 * Rule T11: records a new instance of a store. The write makes every delayed write of an earlier instance fail, and
 * keeps an operator from giving the store up on the evidence of an earlier absence.
 */
export function claim(table: HomeTable, claimed: Claim): HomeTable {
  const { storeId, instance, epoch } = claimed
  const record = recordOf(table, storeId)
  if (record === undefined) {
    const added: HomeRecord = { ...claimed, state: 'active', weight: null, leftovers: [], strays: [] }
    return { ...table, stores: [...table.stores, added] }
  }
  if (record.state !== 'active' || record.instance === instance || record.epoch > epoch) return table
  return withRecord(abandonMovesOf(table, storeId), storeId, claimed)
}

/** Records a move if the plan wants it, and both stores are free for it. */
export function startMove(table: HomeTable, partition: number, from: StoreId, to: StoreId): HomeTable {
  if (!mayStartMove(table, partition, from, to)) return table
  return { ...table, moves: [...table.moves, { id: table.revision + 1, partition, to }] }
}

export function mayStartMove(table: HomeTable, partition: number, from: StoreId, to: StoreId): boolean {
  const { homes, targets, moves } = table
  const isFree = (store: StoreId): boolean => {
    const record = recordOf(table, store)
    return record?.state === 'active' && !record.leftovers.includes(partition)
  }
  if (from === to || homes[partition] !== from || targets[partition] !== to || !isFree(from) || !isFree(to))
    return false
  if (moves.some(move => homes[move.partition] === from)) return false
  return moves.filter(move => move.to === to).length < MOVES_PER_TARGET_MAX
}

/** Rule T12: makes the target the home, unless the move was abandoned first. */
export function switchHome(table: HomeTable, move: Move): HomeTable {
  if (!hasMove(table, move)) return table
  const { id, partition, to } = move
  return {
    ...withLeftover(table, table.homes[partition]!, partition),
    homes: table.homes.with(partition, to),
    moves: table.moves.filter(other => other.id !== id)
  }
}

/** Ends moves without a switch. Their targets have to drop what they have imported. */
export function abandonMoves(table: HomeTable, matches: (move: Move) => boolean): HomeTable {
  const abandoned = table.moves.filter(matches)
  if (abandoned.length === 0) return table
  const rest: HomeTable = { ...table, moves: table.moves.filter(move => !abandoned.includes(move)) }
  return abandoned.reduce((next, { to, partition }) => withLeftover(next, to, partition), rest)
}

const abandonMovesOf = (table: HomeTable, store: StoreId): HomeTable =>
  abandonMoves(table, ({ partition, to }) => to === store || table.homes[partition] === store)

export function dropped(table: HomeTable, store: StoreId, partition: number): HomeTable {
  const leftovers = recordOf(table, store)?.leftovers ?? []
  if (!leftovers.includes(partition)) return table
  return withRecord(table, store, { leftovers: leftovers.filter(other => other !== partition) })
}

export const rebuilt = (table: HomeTable, partition: number): HomeTable =>
  table.lost.includes(partition) ? { ...table, lost: table.lost.filter(other => other !== partition) } : table

/** Rule T15: the first step of giving a store up. From now on it cannot claim its partitions, and drops nothing. */
export function giveUp(table: HomeTable, store: StoreId): HomeTable {
  if (recordOf(table, store)!.state === 'givenUp') return table
  const next = abandonMovesOf(table, store)
  const { state, leftovers, strays } = recordOf(next, store)!
  // An outdated table does not show which partitions the store has.
  const held = state === 'outdated' ? [...next.homes.keys()] : [...partitionsAt(next, store), ...leftovers, ...strays]
  // The revision takes the place of the instance, so that `vacate` can tell this decision from an earlier one.
  const instance = String(table.revision)
  return withRecord(next, store, { state: 'givenUp', instance, leftovers: [], strays: [...new Set(held)] })
}

/** The second step, once the store's lease has expired: its partitions become unplaced. */
export function vacate(table: HomeTable, { storeId, instance }: HomeRecord): HomeTable {
  const record = recordOf(table, storeId)
  if (record?.state !== 'givenUp' || record.instance !== instance) return table
  const homes = table.homes.map(home => (home === storeId ? undefined : home))
  return {
    // A restored table may have the epochs of another cluster.
    ...withRecord(table, storeId, { state: 'active', instance: '', epoch: 0, weight: null }),
    homes,
    targets: table.targets.map((target, partition) =>
      target === storeId || homes[partition] === undefined ? homes[partition] : target
    ),
    lost: [...new Set([...table.lost, ...partitionsAt(table, storeId)])],
    plan: undefined
  }
}

/** Lets a store that was given up drop its old data. */
export function discardStrays(table: HomeTable, store: StoreId): HomeTable {
  const { leftovers, strays } = recordOf(table, store)!
  return strays.length === 0 ? table : withRecord(table, store, { leftovers: [...leftovers, ...strays], strays: [] })
}

/**
 * Rule T16: returns the table to continue from. If the stored one is from an earlier history, or older than one that
 * this process has seen, partitions may have moved since it was written, so none of its stores is trusted.
 */
export function trusted(stored: HomeTable, seen: HomeTable | undefined, history: History): HomeTable {
  const hasGoneBack = seen !== undefined && stored.revision < seen.revision
  // A higher base shows that this process has yet to learn of a restore.
  if (!hasGoneBack && stored.history.clusterId === history.clusterId && stored.history.base >= history.base)
    return stored
  const table = abandonMoves(hasGoneBack ? seen : stored, () => true)
  const stores = table.stores.map(
    (record): HomeRecord => ({ ...record, epoch: 0, state: record.state === 'active' ? 'outdated' : record.state })
  )
  return { ...table, history, stores, plan: undefined }
}
