/**
 * Benchmark: compares the fold placement with a classic ring of virtual nodes.
 *
 * For each strategy and size, it applies single changes to the same formed cluster. It reports the load of the fullest
 * node, the replicas moved compared with the minimum, and the median duration of `next`. A second table shows how
 * the balance of the fold placement depends on the partition count.
 */
import { performance } from 'node:perf_hooks'
import type { StoreId } from '../../membership/model/configuration.ts'
import {
  foldPlacement,
  type Placement,
  type PlacementStrategy,
  plan,
  type RosterEntry,
  tokenRing
} from '../../ring/index.ts'

export interface PlacementRow {
  readonly strategy: string
  readonly nodes: number
  readonly zones: number
  readonly partitions: number
  readonly replicas: number
  readonly change: string
  /** The fullest node's replica count after the change, divided by the mean. */
  readonly maxOverMean: number
  readonly moved: number
  /** The fewest moves from one balanced placement to another. A strategy that gives up balance can move fewer. */
  readonly lowerBound: number
  readonly movedOverLowerBound: number
  readonly leaderChanges: number
  readonly ms: number
}

/** The worst balance of a cluster that grows from three nodes to `nodesMax`, one node at a time. */
export interface BalanceRow {
  readonly table: 'balance'
  readonly partitions: number
  readonly nodesMax: number
  readonly replicasOverMean: number
  readonly leadersOverMean: number
}

interface Size {
  readonly zones: number
  readonly perZone: number
  readonly partitions: number
}

const REPLICAS = 3
const RUNS = 5
const SIZES: readonly Size[] = [
  { zones: 10, perZone: 10, partitions: 1024 },
  { zones: 3, perZone: 10, partitions: 1024 },
  { zones: 20, perZone: 50, partitions: 8192 }
]

const BALANCE = Object.freeze({ partitions: [64, 256, 1024], nodes: [5, 25, 100] })

function racks(zones: number, perZone: number): RosterEntry[] {
  return Array.from({ length: zones * perZone }, (_, index) => {
    const zone = `zone-${Math.floor(index / perZone)}`
    return { storeId: `${zone}-store-${index % perZone}` as StoreId, incarnation: 1, metadata: { zone, weight: 1 } }
  })
}

const changes: readonly { readonly name: string; readonly apply: (size: Size) => RosterEntry[] }[] = [
  { name: 'join 1', apply: ({ zones, perZone }) => racks(zones + 1, perZone).slice(0, zones * perZone + 1) },
  { name: 'leave 1', apply: ({ zones, perZone }) => racks(zones, perZone).slice(1) },
  { name: 'join 2 zones', apply: ({ zones, perZone }) => racks(zones + 2, perZone) },
  { name: 'lose 1 zone', apply: ({ zones, perZone }) => racks(zones, perZone).slice(perZone) }
]

function measure<S extends Placement>(strategy: PlacementStrategy<S>, size: Size): PlacementRow[] {
  const { zones, perZone, partitions } = size
  const members = racks(zones, perZone)
  const initial = strategy.first({ epoch: 1, members: members.slice(0, 1) }, { partitions, replicas: REPLICAS })
  const formed = strategy.next(initial, { epoch: 2, members })
  const boundOf = evenBounds(members, partitions)
  const row = (before: S, change: string, after: RosterEntry[]): PlacementRow => {
    const times: number[] = []
    let state = before
    for (let run = 0; run < RUNS; run++) {
      const start = performance.now()
      state = strategy.next(before, { epoch: before.epoch + 1, members: after })
      times.push(performance.now() - start)
    }
    const { moves, leaderChanges } = plan(before, state)
    const lowerBound = boundOf(before.epoch, after)
    const slots = state.stores.map(store => state.partitionsOf(store).length)
    const mean = slots.reduce((sum, count) => sum + count, 0) / slots.length
    return {
      strategy: strategy.name,
      nodes: zones * perZone,
      zones,
      partitions,
      replicas: REPLICAS,
      change,
      maxOverMean: round(Math.max(...slots) / mean, 3),
      moved: moves.length,
      lowerBound,
      movedOverLowerBound: round(moves.length / Math.max(1, lowerBound), 3),
      leaderChanges,
      ms: round(times.sort((a, b) => a - b)[RUNS >> 1]!, 2)
    }
  }
  return [row(initial, 'form', members), ...changes.map(({ name, apply }) => row(formed, name, apply(size)))]
}

/** Returns a function that computes the lower bound for a change, starting from the balanced placement of an epoch. */
function evenBounds(members: RosterEntry[], partitions: number): (epoch: number, after: RosterEntry[]) => number {
  const initial = foldPlacement.first({ epoch: 1, members: members.slice(0, 1) }, { partitions, replicas: REPLICAS })
  const formed = foldPlacement.next(initial, { epoch: 2, members })
  return (epoch, after) => {
    const before = epoch === 1 ? initial : formed
    return plan(before, foldPlacement.next(before, { epoch: epoch + 1, members: after })).lowerBound
  }
}

function balance(partitions: number): BalanceRow[] {
  const rows: BalanceRow[] = []
  let placement = foldPlacement.first({ epoch: 1, members: racks(REPLICAS, 1) }, { partitions, replicas: REPLICAS })
  let [replicasOverMean, leadersOverMean] = [0, 0]
  for (let nodes = REPLICAS + 1; nodes <= Math.max(...BALANCE.nodes); nodes++) {
    placement = foldPlacement.next(placement, { epoch: placement.epoch + 1, members: racks(nodes, 1) })
    for (const store of placement.stores) {
      const held = placement.partitionsOf(store)
      const led = held.filter(partition => placement.seats(partition)[0] === store)
      replicasOverMean = Math.max(replicasOverMean, round((held.length * nodes) / (REPLICAS * partitions), 2))
      leadersOverMean = Math.max(leadersOverMean, round((led.length * nodes) / partitions, 2))
    }
    if (BALANCE.nodes.includes(nodes))
      rows.push({ table: 'balance', partitions, nodesMax: nodes, replicasOverMean, leadersOverMean })
  }
  return rows
}

const round = (value: number, digits: number): number => Number(value.toFixed(digits))

/** One row per strategy, size and change, and then the table of balance. Takes a few seconds. */
export async function placementBench(): Promise<(PlacementRow | BalanceRow)[]> {
  const rows: PlacementRow[] = []
  for (const size of SIZES) {
    rows.push(...measure(foldPlacement, size), ...measure(tokenRing, size))
    // Yield, so that the process can handle signals.
    await new Promise<void>(resolve => {
      setImmediate(resolve)
    })
  }
  return [...rows, ...BALANCE.partitions.flatMap(balance)]
}
