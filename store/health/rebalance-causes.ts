/**
 * Names the nodes that a rebalance is for, for the dashboard and `coterie explain`.
 *
 * One view change does not tell: an announcement holds back the joins and drains of several epochs, and a pause lets
 * their rebalances overlap. So each node compares successive placements, and reports the differences in its status. A
 * node that joined late has missed some of them, so the statuses of all members are combined.
 *
 * Pure.
 */
import { count, list } from '../../membership/base/index.ts'
import type { ViewChange } from '../../membership/index.ts'
import type { StoreId } from '../../membership/model/index.ts'
import type { PlacementTable } from '../../ring/index.ts'
import type { AgreedState } from '../protocol/agreed-state.ts'
import { burstOf } from './burst.ts'
import type { NodeStatus, RebalanceStatus } from './status.ts'

type Causes = NonNullable<RebalanceStatus['causes']>
type Kind = Exclude<keyof Causes, 'replicas'>
type NodeChange = readonly [kind: Kind, address: string]

/** The causes of all rebalances from the epoch `since` to `epoch`. */
export interface RebalanceCauses extends Causes {
  readonly since: number
  readonly epoch: number
}

const PHRASES: Readonly<Record<Kind, readonly [singular: string, plural?: string]>> = Object.freeze({
  joined: ['joined'],
  draining: ['began to drain'],
  removed: ['went missing'],
  returned: ['returned'],
  reweighted: ['changed weight'],
  rezoned: ['changed zone'],
  setAside: ['was set aside', 'were set aside'],
  takenBack: ['was taken back', 'were taken back']
})
const KINDS = Object.freeze(Object.keys(PHRASES) as Kind[])

function grouped(changes: readonly NodeChange[], replicas?: number): Causes {
  const lists = KINDS.flatMap(kind => {
    const addresses = new Set(changes.flatMap(([own, address]) => (own === kind ? [address] : [])))
    return addresses.size === 0 ? [] : [[kind, [...addresses].sort()] as const]
  })
  return { ...Object.fromEntries(lists), ...(replicas === undefined ? {} : { replicas }) }
}

/**
 * @param weightless the stores whose weight 0 in `before` was their own, and not the effect of an announcement
 * @param aside the stores that are set aside in each of the two placements
 */
export function causesBetween(
  before: PlacementTable,
  after: PlacementTable,
  { configuration, removed }: Pick<ViewChange<unknown>, 'configuration' | 'removed'>,
  weightless: ReadonlySet<StoreId>,
  aside: Readonly<Record<'before' | 'after', readonly StoreId[]>> = { before: [], after: [] }
): Causes {
  const [departed, present] = [before.departures, new Set(after.stores)]
  const kindOf = (store: StoreId): Kind | undefined => {
    const [from, to] = [before.weightOf(store), after.weightOf(store)]
    if (!present.has(store)) return before.partitionsOf(store).length > 0 ? 'removed' : undefined
    if (from === to) return to > 0 && before.zoneOf(store) !== after.zoneOf(store) ? 'rezoned' : undefined
    if (to === 0) return aside.after.includes(store) ? 'setAside' : 'draining'
    if (aside.before.includes(store)) return 'takenBack'
    if (from > 0 || weightless.has(store)) return 'reweighted'
    return departed.has(store) ? 'returned' : 'joined'
  }
  const addresses = new Map([...removed, ...configuration.members].map(({ storeId, address }) => [storeId, address]))
  const changes = [...addresses].flatMap(([store, address]): NodeChange[] => {
    const kind = kindOf(store)
    return kind === undefined ? [] : [[kind, address]]
  })
  return grouped(changes, before.replicas === after.replicas ? undefined : after.replicas)
}

/**
 * Returns the causes of the rebalance that the view change of `epoch` is part of, as far as it had come by then.
 * Undefined if there is no such rebalance, or if its causes are unknown.
 */
export function causesOf(
  epoch: number,
  statuses: readonly Pick<NodeStatus, 'rebalances' | 'burst' | 'uptimeMs'>[],
  { placement, genesisEpoch }: Pick<AgreedState, 'placement' | 'genesisEpoch'>
): RebalanceCauses | undefined {
  if (placement === undefined) return undefined
  // The oldest node can best tell a join from the end of a drain.
  const entries = [...statuses].sort((a, b) => b.uptimeMs - a.uptimeMs).flatMap(({ rebalances }) => rebalances)
  let since = Math.min(epoch, ...entries.flatMap(entry => (entry.epoch === epoch ? (entry.since ?? []) : [])))
  const burst = burstOf(statuses)
  if (burst !== undefined && since <= burst.epoch) since = Math.min(since, burst.since)
  const moving = entries.filter(
    ({ epoch: at, moves, planned }) => since <= at && at <= epoch && at !== genesisEpoch && moves + planned > 0
  )
  const epochs = [...new Set(moving.map(entry => entry.epoch))].sort((a, b) => a - b)
  const all = epochs.flatMap(at => moving.find(entry => entry.epoch === at && entry.causes !== undefined)?.causes ?? [])
  const changes = KINDS.flatMap(kind => all.flatMap(causes => causes[kind] ?? []).map(node => [kind, node] as const))
  const replicas = all.flatMap(causes => causes.replicas ?? []).at(-1)
  if (changes.length === 0 && replicas === undefined) return undefined
  return { since: epochs[0]!, epoch: epochs.at(-1)!, ...grouped(changes, replicas) }
}

/** `a and b joined; c began to drain` */
export function describeCauses(causes: Causes): string {
  const clauses = KINDS.flatMap(kind => {
    const [nodes, [singular, plural = singular]] = [causes[kind], PHRASES[kind]]
    return nodes === undefined ? [] : [`${list(nodes, Infinity)} ${nodes.length === 1 ? singular : plural}`]
  })
  if (causes.replicas !== undefined) clauses.push(`the cluster changed to ${count(causes.replicas, 'replica')}`)
  return clauses.join('; ')
}
