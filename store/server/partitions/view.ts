/**
 * Derives a partition's view of a configuration from the agreed state, and finds the partitions that concern a store.
 *
 * Pure.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import type { PartitionIndex, Placement } from '../../../ring/index.ts'
import type { AgreedState, ForcedRecovery } from '../../protocol/agreed-state.ts'
import { eraOf, type Group, NO_BALLOT } from '../log/entries.ts'
import type { PartitionView } from '../replication/state/replica-state.ts'

/** The fourth argument is the same for all partitions. */
export function partitionView(
  state: AgreedState,
  placement: Placement,
  partition: PartitionIndex,
  {
    epoch,
    live,
    departed,
    leaving,
    splitEpoch
  }: Pick<PartitionView, 'epoch' | 'live' | 'departed' | 'leaving' | 'splitEpoch'>,
  loans?: PartitionView['loans']
): PartitionView {
  const genesis = genesisGroup(state, partition)
  const [slots, slotEpochs] = [unfrozen(placement.seats(partition)), placement.seatEpochs(partition)]
  // No spread here: V8 gives each object literal that starts with a spread its own hidden class, which makes field
  // access slow.
  return {
    partition,
    epoch,
    live,
    departed,
    loans,
    leaving,
    slots,
    slotEpochs,
    zones: placement,
    digest: placement.digest,
    genesis,
    forced: state.forced.get(partition) ?? restartOf(genesis),
    splitEpoch
  }
}

/** By partition, the chains of its lent slots. */
export function loansByPartition({ ownership }: AgreedState): ReadonlyMap<number, PartitionView['loans']> {
  const loans = new Map<number, PartitionView['loans']>()
  for (const { partition, chain } of ownership?.loans ?? []) {
    const { placement } = ownership!
    const isActive = (store: StoreId): boolean => placement.weightOf(store) > 0
    // If no substitute is left, a draining store may keep the slot (rule R2), even without having its data.
    const keepers = isActive(chain.at(-1)!)
      ? []
      : placement.seats(partition as PartitionIndex).filter(store => !isActive(store) && !chain.includes(store))
    loans.set(partition, [...(loans.get(partition) ?? []), chain, ...keepers.map(store => [...chain, store])])
  }
  return loans
}

/**
 * The first group of the partition's history. After a restore, it has the form of a forced group with all its members.
 */
function genesisGroup(state: AgreedState, partition: PartitionIndex): Group {
  const [members, epoch] = [unfrozen(state.genesisMembers(partition)), state.genesisEpoch]
  const base = state.controls.restore?.base ?? 0
  return base === 0
    ? { generation: 0, members, base, previous: { ballot: NO_BALLOT, seq: 0 }, epoch }
    : { generation: epoch, members, base, previous: { ballot: NO_BALLOT, seq: base - 1 }, epoch, forced: epoch }
}

/** A placement freezes its slots, and V8 has no fast path for `filter` on a frozen array. */
const unfrozen = (stores: readonly StoreId[]): readonly StoreId[] => [...stores]

/** A restore ends the earlier history of a partition like a forced recovery that keeps no data. */
const restartOf = ({ forced, base, members }: Group): ForcedRecovery | undefined =>
  forced === undefined ? undefined : { epoch: forced, era: eraOf(base), store: members[0]!, empty: true }

/** The partitions in which a store has a slot, had one in the first placement, or was chosen by a force. */
export function partitionsConcerning(store: StoreId, state: AgreedState, placement: Placement): ReadonlySet<number> {
  const concerned = new Set<number>(placement.partitionsOf(store))
  for (let partition = 0; partition < placement.partitions; partition++) {
    if (state.genesisMembers(partition as PartitionIndex).includes(store)) concerned.add(partition)
  }
  for (const [partition, recovery] of state.forced) if (recovery.store === store) concerned.add(partition)
  return concerned
}
