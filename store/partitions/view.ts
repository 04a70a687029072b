/**
 * Derives a partition's view of a configuration from the agreed state, and finds the partitions that concern a store.
 *
 * Pure.
 */
import type { StoreId } from '../../membership/model/index.ts'
import type { PartitionIndex, Placement } from '../../ring/index.ts'
import type { AgreedState } from '../protocol/agreed-state.ts'
import { type Group, NO_BALLOT } from '../log/entries.ts'
import type { PartitionView } from '../replication/state/replica-state.ts'

/** The last argument is the same for all partitions. */
export function partitionView(
  state: AgreedState,
  placement: Placement,
  partition: PartitionIndex,
  { epoch, live, departed }: Pick<PartitionView, 'epoch' | 'live' | 'departed'>
): PartitionView {
  const genesis: Group = {
    generation: 0,
    members: state.genesisMembers(partition),
    base: 0,
    previous: { ballot: NO_BALLOT, seq: 0 },
    epoch: state.genesisEpoch
  }
  const [slots, slotEpochs] = [placement.seats(partition), placement.seatEpochs(partition)]
  // No spread here: V8 gives each object literal that starts with a spread its own hidden class, which makes field
  // access slow.
  return {
    partition,
    epoch,
    live,
    departed,
    slots,
    slotEpochs,
    digest: placement.digest,
    genesis,
    forced: state.forced.get(partition)
  }
}

/** The partitions in which a store has a slot, had one in the first placement, or was chosen by a force. */
export function partitionsConcerning(store: StoreId, state: AgreedState, placement: Placement): ReadonlySet<number> {
  const concerned = new Set<number>(placement.partitionsOf(store))
  for (let partition = 0; partition < placement.partitions; partition++) {
    if (state.genesisMembers(partition as PartitionIndex).includes(store)) concerned.add(partition)
  }
  for (const [partition, recovery] of state.forced) if (recovery.store === store) concerned.add(partition)
  return concerned
}
