/**
 * A leader's run, from when it is added to a block until the members have logged it (rule S17).
 *
 * Each member reports a run, but only the report that completes a majority has any effect. The others just move an
 * index, so they are recorded here, without an input to the replica. A run refers to the objects of its own term, so a
 * late report cannot count in a later term.
 *
 * Pure.
 */
import type { Ballot } from '../../../protocol/records/log-position.ts'
import type { ReplicaData } from '../../log/replica-data.ts'
import type { PendingRun, RunAck } from '../protocol/open-block.ts'
import type { Term } from '../state/term.ts'
import type { FollowerProgress } from './follower-progress.ts'

/** The leader of a run. */
export interface RunLeader extends Pick<Term, 'ballot' | 'group' | 'view' | 'data' | 'settledEpoch'> {
  /** True while nothing but the commit index depends on the members' progress. */
  readonly isSteady: boolean
  readonly members: { ownDurable(seq: number): void; committed(): number }
}

export class LeaderRun implements PendingRun<FollowerProgress> {
  readonly partition: number
  readonly generation: number
  readonly ballot: Ballot
  readonly settled: number
  readonly commit: number
  readonly first: number
  readonly last: number
  readonly #leader: RunLeader
  readonly #data: ReplicaData

  /** The run has the entries from `first` to the end of the log. */
  constructor(leader: RunLeader, first: number) {
    const { data } = leader
    this.partition = leader.view.partition
    this.generation = leader.group.generation
    this.ballot = leader.ballot
    this.settled = leader.settledEpoch
    this.commit = data.commit
    this.first = first
    this.last = data.log.last
    this.#leader = leader
    this.#data = data
  }

  logged(): boolean {
    this.#leader.members.ownDurable(this.last)
    return !this.#leader.isSteady || this.#mayCommit
  }

  acknowledged(now: number, follower: FollowerProgress, ack: RunAck): 'nothing' | 'advance' | 'message' {
    if (!this.#leader.isSteady || !follower.expects(ack)) return 'message'
    // The log reached `last` in this run's term. A later term may have truncated it since.
    follower.acknowledged(now, this.last, this.commit, this.settled, !ack.unsynced, this.last)
    return this.#mayCommit ? 'advance' : 'nothing'
  }

  get #mayCommit(): boolean {
    const { commit } = this.#data
    return this.last > commit && this.#leader.members.committed() > commit
  }
}
