/**
 * Says which members of a group may lead it (rules S4 and S27). Only a member that is in the configuration may, and the
 * group's order breaks ties. What else counts depends on the occasion, and `whoMayLead` gives the reasons:
 *
 *     occasion    who asks                                closing  crashed  unfit  also
 *     preference  a leader: should another store lead?    never    -        last
 *     request     a store without a leader: whom to ask?  last     -        last
 *     crash       a follower whose leader has crashed     never    never    last
 *     relief      can the group do without this store?    never    never    never  only if the rest are a majority
 *     stranded    a store that reaches no majority        never    -        last   only those that it cannot reach
 *     damage      a leader that knows of damaged data     never    -        last   only intact stores
 *     transfer    a leader that is about to yield         never    -        -      not soon after a silence
 *
 * Pure.
 */
import { majorityOf, type StoreId } from '../../../../membership/model/index.ts'
import { TIMING } from '../base/timing.ts'

/** The part of a replica's state that decides who may lead. */
export interface LeaderFacts {
  readonly group: { readonly epoch: number; readonly members: readonly StoreId[] } | undefined
  readonly view: { readonly epoch: number; readonly live: ReadonlyMap<StoreId, number> } | undefined
  readonly closing: { readonly stores: ReadonlySet<StoreId> }
  readonly crashed: ReadonlySet<StoreId>
  readonly slow: { readonly stores: ReadonlySet<StoreId>; readonly acute?: ReadonlySet<StoreId> }
}

export type Occasion =
  | { readonly kind: 'preference' | 'request' | 'crash' }
  | { readonly kind: 'relief'; readonly of: StoreId }
  | { readonly kind: 'stranded'; readonly self: StoreId; readonly unreachable: readonly StoreId[] }
  | { readonly kind: 'damage'; readonly intact: readonly StoreId[] }
  | { readonly kind: 'transfer'; readonly to: StoreId; readonly sinceSilenceMs: number }

/** Returns the stores that may lead, the best first. */
export function whoMayLead(facts: LeaderFacts, occasion: Occasion): readonly StoreId[] {
  const { group, view, closing, crashed } = facts
  if (group === undefined || view === undefined) return []
  const unfit = unfitStores(facts)
  const stays = (store: StoreId): boolean => view.live.has(store) && !closing.stores.has(store)
  const ranked = (stores: readonly StoreId[]): StoreId[] =>
    stores.filter(stays).sort((a, b) => Number(unfit.has(a)) - Number(unfit.has(b)))
  switch (occasion.kind) {
    case 'preference': // Crashes do not count: each store finds them by itself, and all should expect the same leader.
      return ranked(group.members)
    case 'request': // A closing store does not become a candidate, but it may know of a later leader or group.
      return [...ranked(group.members), ...group.members.filter(store => view.live.has(store) && !stays(store))]
    case 'crash': // A slow leader is better than none.
      return ranked(group.members.filter(store => !crashed.has(store)))
    case 'relief': {
      // The group still has its leader, so it only trades it for a fit one that can be elected without it.
      const rest = group.members.filter(store => store !== occasion.of && !crashed.has(store))
      // A view that is older than the group may lack members that have joined.
      const voters = rest.filter(view.epoch < group.epoch ? store => !closing.stores.has(store) : stays)
      return voters.length < majorityOf(group.members.length) ? [] : ranked(rest).filter(store => !unfit.has(store))
    }
    case 'stranded': {
      // The members that it still reaches may be stranded with it. It keeps trying if the others are no majority.
      const others = group.members.filter(store => store !== occasion.self && view.live.has(store))
      const majority = majorityOf(group.members.length)
      const reached = 1 + others.filter(store => !occasion.unreachable.includes(store)).length
      return reached >= majority || others.length < majority ? [] : ranked(occasion.unreachable)
    }
    case 'damage': // Only the leader knows of damage. A slow but intact store beats a damaged one (rule D3).
      return ranked(occasion.intact)
    case 'transfer': // A silence only delays the transfer. Choosing another store would move the leadership twice.
      return occasion.sinceSilenceMs < TIMING.check.afterSilenceMs ? [] : ranked([occasion.to])
  }
}

/** The stores that should not lead. If that would be all members, those on probation may. */
export function unfitStores({ group, view, closing, slow }: LeaderFacts): ReadonlySet<StoreId> {
  const { stores, acute = stores } = slow
  if (stores.size === 0 || view === undefined) return stores
  const isFit = (store: StoreId): boolean => view.live.has(store) && !closing.stores.has(store) && !stores.has(store)
  return group?.members.some(isFit) === true ? stores : acute
}

/**
 * The stores that are much slower than their peers, and should lead only if no other store can. See
 * ../../liveness/fitness/slow-node-detector.ts.
 */
export interface SlowStores {
  /** The set is replaced on every change, also of `acute`. */
  readonly stores: ReadonlySet<StoreId>
  /** The stores that are still slow, and not merely on probation. @default all */
  readonly acute?: ReadonlySet<StoreId>
  /** True if this store is in the set because of its disk. @default false */
  readonly hasSlowDisk?: boolean
}
