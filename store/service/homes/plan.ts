/**
 * Plans the moves of a service with data (rule T14). A plan starts from the homes that have been reached, so it has the
 * fewest moves even if an earlier plan is half done.
 *
 * A store that is away keeps its place in the plan, so a restart changes nothing.
 *
 * Pure.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import { reassign, type WeightedStore } from '../../../ring/internal.ts'
import type { Instance } from '../assignment.ts'
import { abandonMoves, type HomeRecord, type HomeTable, isClaimed, type Move } from './table.ts'

/** What a plan needs to know about a configuration. */
export interface Nodes {
  readonly epoch: number
  /** The weight of every member. During an announcement, it is the weight that the member had before. */
  readonly weights: ReadonlyMap<StoreId, number>
  /** The instances of the service that are not closing. */
  readonly instances: ReadonlyMap<StoreId, Pick<Instance, 'id' | 'address'>>
}

type Homes = HomeTable['homes']

/** The stores that run the service and may get partitions. */
export function presentStores(table: HomeTable, { weights, instances }: Nodes): WeightedStore[] {
  return table.stores.flatMap(({ storeId, strays }) => {
    const instance = instances.get(storeId)?.id
    const isPresent = instance !== undefined && isClaimed(table, { storeId, instance }) && strays.length === 0
    return isPresent ? { storeId, weight: weights.get(storeId)! } : []
  })
}

/**
 * Why the table needs a plan: `placement` if partitions have no home, `growth` if a store has started to take
 * partitions, and `change` for any other reason.
 */
export function needForPlan(table: HomeTable, nodes: Nodes): 'placement' | 'growth' | 'change' | undefined {
  const { homes, targets, stores, plan } = table
  const present = new Map(presentStores(table, nodes).map(({ storeId, weight }) => [storeId, weight]))
  const isStale = nodes.epoch < Math.max(plan?.epoch ?? 0, ...stores.map(({ epoch }) => epoch))
  if (present.size === 0 || isStale) return undefined
  if (homes.includes(undefined)) return 'placement'
  const changed = stores.filter(({ storeId, weight }) => {
    const wanted = present.get(storeId)
    return wanted !== undefined && wanted !== weight && (weight !== null || wanted > 0 || homes.includes(storeId))
  })
  if (changed.some(({ weight }) => (weight ?? 0) === 0)) return 'growth'
  // A drain must not wait for a target that is away.
  const isDrainStalled = homes.some((home, partition) => present.get(home!) === 0 && !present.has(targets[partition]!))
  return changed.length > 0 || isDrainStalled || plan === undefined ? 'change' : undefined
}

/** Returns the table with a new plan, if it needs one. Unplaced partitions get their homes at once. */
export function withPlan(table: HomeTable, nodes: Nodes): HomeTable {
  if (needForPlan(table, nodes) === undefined) return table
  const present = presentStores(table, nodes)
  const away = table.stores.flatMap(({ storeId, weight }) =>
    weight !== null && !present.some(store => store.storeId === storeId) ? { storeId, weight } : []
  )
  let planned = [...present, ...away]
  let targets = targetsFor(table, planned)
  // A store that is away may give partitions when it returns. It gets none, because it may never return.
  if (targets.some((target, at) => target !== table.homes[at] && away.some(({ storeId }) => storeId === target))) {
    planned = present
    targets = targetsFor(table, planned)
  }
  const homes = table.homes.map((home, partition) => home ?? targets[partition])
  const next = abandonMoves(table, ({ partition, to }) => targets[partition] !== to)
  const isNeeded = ({ storeId, leftovers, strays, state }: HomeRecord): boolean =>
    nodes.instances.has(storeId) ||
    homes.includes(storeId) ||
    leftovers.length + strays.length > 0 ||
    state !== 'active'
  return {
    ...next,
    stores: next.stores.filter(isNeeded).map(record => ({
      ...record,
      weight: planned.find(({ storeId }) => storeId === record.storeId)?.weight ?? null
    })),
    homes,
    targets,
    plan: { epoch: nodes.epoch, moves: targets.filter((target, partition) => target !== homes[partition]).length }
  }
}

/** Balances the partitions of `stores`, and the unplaced ones. All others stay where they are. */
function targetsFor({ homes, moves }: HomeTable, stores: readonly WeightedStore[]): Homes {
  // Moving data between stores that are all draining would gain nothing.
  const givers = new Set(stores.some(({ weight }) => weight > 0) ? stores.map(({ storeId }) => storeId) : [])
  const movable = [...homes.keys()].filter(partition => homes[partition] === undefined || givers.has(homes[partition]))
  const moving = new Set(moves.map(({ partition }) => partition))
  const holders = movable.map(partition => homes[partition])
  const targets = [...homes]
  for (const [index, target] of reassign(holders, stores, index => !moving.has(movable[index]!)).entries())
    targets[movable[index]!] = target
  return keepingMoves(homes, targets, moves)
}

/** Exchanges targets, so that the moves under way continue if their stores still give and receive. */
function keepingMoves(homes: Homes, targets: (StoreId | undefined)[], moves: readonly Move[]): Homes {
  const isKept = (partition: number): boolean =>
    moves.some(move => move.partition === partition && move.to === targets[partition])
  for (const { partition, to } of moves) {
    if (targets[partition] === homes[partition] || targets[partition] === to) continue
    const other = targets.findIndex((target, at) => target === to && homes[at] !== to && !isKept(at))
    if (other < 0) continue
    targets[other] = targets[partition]
    targets[partition] = to
  }
  return targets
}
