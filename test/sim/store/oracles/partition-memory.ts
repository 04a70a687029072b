/** What the simulator's oracle remembers of one partition. */
import type { StoreId } from '../../../../membership/model/configuration.ts'
import type { Ballot } from '../../../../store/protocol/records/log-position.ts'
import type { Group } from '../../../../store/server/log/entries.ts'
import type { Leader } from '../../../../store/server/replication/leader/leader.ts'
import { CommittedHistory } from './committed-history.ts'

export const ballotText = ({ epoch, attempt, store }: Ballot): string => `${epoch}.${attempt}.${store}`

export class PartitionMemory {
  readonly history = new CommittedHistory()
  /** The epoch of the last force. */
  forced = 0
  /** The first log index of the history that the latest restore has started. */
  restoreBase = 0
  /** By generation. */
  readonly chain: Group[] = []
  /** The groups already checked. A replica shows the same object after every event. */
  readonly comparedGroups = new WeakSet<Group>()
  /** The highest promise sent, by store and generation. */
  readonly promised = new Map<StoreId, Map<number, Ballot>>()
  /** The process that started each ballot, by generation and ballot. */
  readonly ballots = new Map<string, Leader>()
  readonly leaders = new WeakSet<Leader>()
  /** The replicas that were checked when they first reported being complete, by store and data id. */
  readonly whole = new Set<string>()
  /** The highest ballot that has committed an entry of its own, in the newest generation in which one has. */
  served: { readonly generation: number; readonly ballot: Ballot } | undefined
  /** Each leader's count of leased reads at the last check. */
  readonly leased = new WeakMap<Leader, number>()
  /** The index up to which each replica's committed entries have been checked. */
  readonly compared = new WeakMap<object, number>()
}
