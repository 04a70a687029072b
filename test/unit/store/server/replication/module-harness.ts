/**
 * Runs one module of a replica in isolation, with a real `ReplicaState` and `ReplicaDisk`, and callbacks and a term
 * that only record calls.
 */
import type { StoreId } from '../../../../../membership/model/configuration.ts'
import { ReplicaData } from '../../../../../store/server/log/replica-data.ts'
import { type Effect, EffectQueue } from '../../../../../store/server/replication/protocol/effects.ts'
import type { StoreWrite } from '../../../../../store/server/log/store-writes.ts'
import type { Ballot } from '../../../../../store/protocol/records/log-position.ts'
import { type EntryBody, type Group, inheritedBallot, NO_BALLOT } from '../../../../../store/server/log/entries.ts'
import { LeaderLane } from '../../../../../store/server/plane/leader-lane.ts'
import type { GroupMessage } from '../../../../../store/server/replication/protocol/messages.ts'
import { ReplicaDisk } from '../../../../../store/server/replication/state/disk.ts'
import type { ReplicaCallbacks, Request } from '../../../../../store/server/replication/state/inputs.ts'
import { NONE_CLOSING } from '../../../../../store/server/liveness/evidence/roster.ts'
import { NO_LEASES } from '../../../../../store/server/replication/state/leases.ts'
import { type PartitionView, ReplicaState } from '../../../../../store/server/replication/state/replica-state.ts'
import { NO_SLOWDOWN } from '../../../../../store/server/liveness/evidence/slowdown.ts'
import { NO_QUOTAS } from '../../../../../store/server/replication/state/disk-quotas.ts'
import type { ReplicaClocks } from '../../../../../store/server/replication/state/store-clocks.ts'
import type { MemberProgress, Phase, Term } from '../../../../../store/server/replication/state/term.ts'
import { id, OPTIONS } from './replica-harness.ts'

/** The module's generation: A, B and C have held the partition since epoch 1. */
export const GROUP: Group = {
  generation: 0,
  members: ['A', 'B', 'C'].map(id),
  base: 0,
  previous: { ballot: NO_BALLOT, seq: 0 },
  epoch: 1
}

export const viewOf = (live: string, epoch = 1): PartitionView => ({
  partition: 0,
  epoch,
  live: new Map(live.split('').map(store => [id(store), 1])),
  slots: GROUP.members,
  slotEpochs: [1, 1, 1],
  digest: '',
  departed: new Map(),
  genesis: GROUP
})

/** The environment of one module. */
export class FakeHost implements ReplicaCallbacks {
  readonly state: ReplicaState
  readonly out = new EffectQueue()
  readonly disk: ReplicaDisk
  /** The module's calls to its callbacks, in order. */
  readonly asked: string[] = []
  isLeading = false
  readonly isSending = false
  readonly neededAfter = undefined

  constructor(self: string, live = 'ABC', clocks?: ReplicaClocks) {
    const transfers = {
      isPaused: () => false,
      replicasBeforeRaise: () => Infinity,
      mayPush: () => false,
      acquire: () => true,
      release: () => {},
      ready: () => true,
      admit: () => true,
      spend: () => {},
      advanced: () => {},
      worked: () => {}
    }
    this.state = new ReplicaState({
      self: id(self),
      options: OPTIONS,
      transfers,
      leases: NO_LEASES,
      slowdown: NO_SLOWDOWN,
      closing: NONE_CLOSING,
      quotas: NO_QUOTAS,
      clocks
    })
    this.state.changeView(viewOf(live))
    this.state.enterGeneration(GROUP)
    this.state.replaceData(new ReplicaData(this.state.takeDataId(), 0, 0, [], OPTIONS))
    this.disk = new ReplicaDisk(this.state, this.out, this, 'sync', undefined)
  }

  observeBallot(_now: number, ballot: Ballot): void {
    this.state.observeBallot(ballot)
  }
  heardFromLeader(): void {
    this.asked.push('heard from the leader')
  }
  startLeading(_now: number, { epoch, attempt }: Ballot, inherited: boolean): void {
    this.isLeading = true
    this.asked.push(`lead with ${epoch}/${attempt}${inherited ? ', inherited' : ''}`)
  }

  stepDown(): void {
    this.asked.push('step down')
  }
  adoptGroup(_now: number, { generation }: Group): void {
    this.asked.push(`adopt generation ${generation}`)
  }
  enterGeneration(_now: number, { generation }: Group, _known: Ballot, _writes: readonly StoreWrite[]): void {
    this.asked.push(`enter generation ${generation}`)
  }

  /** Returns the effects since the last call. Completes their batches, and includes the effects that this causes. */
  effects(): Effect[] {
    const effects: Effect[] = []
    for (let next = this.out.take(); next.length > 0; next = this.out.take()) {
      effects.push(...next)
      for (const effect of next) if (effect.kind === 'persist') this.out.persisted(effect.token)
    }
    return effects
  }

  /** The messages among the effects since the last call. */
  sent(): { readonly to: StoreId; readonly message: GroupMessage }[] {
    return this.effects().filter(effect => effect.kind === 'send')
  }
}

/** A serving term without a leader's other modules. */
export class FakeTerm implements Term {
  readonly ballot = inheritedBallot(GROUP)
  readonly startedAt = 0
  phase: Phase = 'serving'
  readonly ended = false
  readonly confirmedEpoch = 1
  readonly settledEpoch = 1
  readonly members: MemberProgress = {
    stableIndex: Infinity,
    isStable: () => true,
    matchIndex: () => 0,
    syncedIndex: () => Infinity,
    isLagging: () => false,
    isCatchingUp: () => false,
    caughtUp: () => {}
  }

  readonly group: Group
  readonly lane: LeaderLane
  readonly waiting: Request[] = []
  readonly #state: ReplicaState

  constructor(state: ReplicaState, group = state.group!) {
    this.group = group
    const disk = { log: () => {}, logRun: () => {} }
    this.#state = state
    const resent = (bytes: number): void => state.peers.resent(bytes)
    this.lane = new LeaderLane({ partition: 0, group, ballot: this.ballot, disk, resent }, state.options)
    this.lane.open(this.data)
  }

  get serving(): boolean {
    return this.phase === 'serving' || this.phase === 'pausing'
  }
  get view(): PartitionView {
    return this.#state.view!
  }
  get data(): ReplicaData {
    return this.#state.data!
  }
  sendsTo(): boolean {
    return false
  }
  missing(): undefined {
    return undefined
  }
  append(body: EntryBody): number {
    return this.lane.append(this.#state.now, body)
  }
  whenCommitted(seq: number, committed: () => void, abandoned?: () => void): void {
    this.lane.whenCommitted(seq, committed, abandoned)
  }

  flush(): void {}
  hurry(): void {}
  sync(then: () => void): void {
    then()
  }
  confirm(then: () => void): void {
    then()
  }
  wait(request: Request): void {
    this.waiting.push(request)
  }
  retry(request: Request): void {
    this.waiting.push(request)
  }
  pause(): void {
    this.phase = 'pausing'
  }
  resume(): void {
    this.phase = 'serving'
  }
  proposeNext(): void {
    this.phase = 'stopping'
  }
}
