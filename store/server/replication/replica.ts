/**
 * The state machine of one replica: one store's part in one partition. It follows, leads, receives transfers, and moves
 * from one generation to the next.
 *
 * Within a generation, this is Raft's log (Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm",
 * USENIX ATC '14) with the ballots of Paxos and no election timeouts. The agreed configuration and each group's order
 * choose the leader (rule S4), so one membership decision replaces thousands of competing elections. A generation ends
 * with a stop sign that names the next group (rule S5), as in Lamport, Malkhi and Zhou's reconfiguration.
 *
 * This class routes inputs to the replica's modules, and implements `ReplicaCallbacks`, through which they call each
 * other. Their shared state is in state/replica-state.ts.
 *
 * Pure: `apply(now, input)` returns effects. No clock, randomness or I/O.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import { ReplicaData } from '../log/replica-data.ts'
import { type Durability, type Effect, EffectQueue, type Ticket } from './protocol/effects.ts'
import type { StoredValues } from '../log/item-block.ts'
import type { StoreWrite } from '../log/store-writes.ts'
import type { Ballot } from '../../protocol/records/log-position.ts'
import { compareBallots, type Group, NO_BALLOT } from '../log/entries.ts'
import type { RunHeader } from '../log/entry-block.ts'
import type { GroupMessage } from './protocol/messages.ts'
import { Election } from './election.ts'
import { Follower } from './follower.ts'
import { Generations } from './generations.ts'
import { Leader } from './leader/leader.ts'
import { FollowerReads } from './follower-reads.ts'
import { type ClosingStores, NONE_CLOSING } from '../liveness/evidence/roster.ts'
import { ReplicaDisk } from './state/disk.ts'
import type { ReplicaCallbacks, ReplicaInput, Request } from './state/inputs.ts'
import { NO_LEASES, type ReplicaLeases } from './state/leases.ts'
import type { FollowerLane } from '../plane/follower-lane.ts'
import { redirect } from './state/rejections.ts'
import {
  type PartitionView,
  type Peers,
  type ReplicaOptions,
  ReplicaState,
  type StoredReplica,
  type Intake,
  type Transfers
} from './state/replica-state.ts'
import type { SlowStores } from '../liveness/evidence/who-may-lead.ts'
import { NO_SLOWDOWN, type Slowdown } from '../liveness/evidence/slowdown.ts'
import { type DiskQuotas, NO_QUOTAS } from './state/disk-quotas.ts'
import type { ClusterLevel } from '../../protocol/cluster/levels.ts'
import type { ReplicaClocks } from './state/store-clocks.ts'
import { SurplusReplica } from './transfer/replica-release.ts'
import { TransferReceiver } from './transfer/receiver.ts'
import { ReplicaSlot } from './transfer/replica-slot.ts'

export interface ReplicaComponents {
  readonly self: StoreId
  /**
   * What an earlier process left on disk.
   * @default nothing
   */
  readonly durable?: StoredReplica
  /** A random number up to 2^48, used to recognize responses that were meant for an earlier process. */
  readonly nonce: number
  readonly transfers: Transfers
  /** @default no transfer is deferred */
  readonly intake?: Intake
  /** @default this is the node's only replica */
  readonly peers?: Peers
  /** @default no leases, so every read needs a leadership check */
  readonly leases?: ReplicaLeases
  /** @default downtime does not count toward TTLs */
  readonly clocks?: ReplicaClocks
  /** The cluster's current level. @default the first */
  readonly cluster?: ClusterLevel
  /** @default no slowdown */
  readonly slowdown?: Slowdown
  /** The stores that have crashed. @default none */
  readonly crashed?: ReadonlySet<StoreId>
  /** The stores that are about to close. @default none */
  readonly closing?: ClosingStores
  /** The stores that should not lead because they are slow. @default none */
  readonly slow?: SlowStores
  /** The pending requests whose clients have given up. @default none */
  readonly cancelled?: ReadonlySet<Ticket>
  /** @default unlimited */
  readonly quotas?: DiskQuotas
  /** @default 'sync' */
  readonly durability?: Durability
}

/**
 * Responses from an earlier generation get no group update. The next group was announced to their senders, which poll
 * if they have missed it.
 */
const LATE_RESPONSES: ReadonlySet<GroupMessage['kind']> = new Set(['release', 'appended', 'confirmed'])

export class Replica implements ReplicaCallbacks {
  readonly state: ReplicaState
  readonly out = new EffectQueue()
  readonly disk: ReplicaDisk
  readonly receiver: TransferReceiver
  readonly #slot: ReplicaSlot
  readonly #surplus: SurplusReplica
  readonly #election: Election
  readonly #follower: Follower
  readonly #followerReads: FollowerReads
  readonly #generations: Generations
  #leader: Leader | undefined

  constructor(components: ReplicaComponents, options: ReplicaOptions) {
    const {
      self,
      durable,
      transfers,
      nonce,
      leases = NO_LEASES,
      slowdown = NO_SLOWDOWN,
      closing = NONE_CLOSING,
      durability = 'sync'
    } = components
    const { intake, peers, clocks, cluster, crashed, slow, cancelled, quotas = NO_QUOTAS } = components
    const { out } = this
    const state = (this.state = new ReplicaState(
      {
        self,
        options,
        transfers,
        intake,
        peers,
        leases,
        clocks,
        cluster,
        slowdown,
        crashed,
        closing,
        slow,
        cancelled,
        quotas
      },
      durable
    ))
    const disk = (this.disk = new ReplicaDisk(state, out, this, durability, durable?.state))
    this.#slot = new ReplicaSlot(state, disk, out)
    this.#surplus = new SurplusReplica(state, disk, nonce)
    this.receiver = new TransferReceiver(state, disk, out, this, this.#slot, this.#surplus)
    this.#election = new Election(state, out, this, this.#surplus)
    this.#follower = new Follower(state, disk, out, this, this.#slot)
    this.#followerReads = new FollowerReads(state, out)
    this.#generations = new Generations(state, disk, out, this, this.receiver)
  }

  get self(): StoreId {
    return this.state.self
  }
  get leases(): ReplicaLeases {
    return this.state.leases
  }
  get view(): PartitionView | undefined {
    return this.state.view
  }
  get group(): Group | undefined {
    return this.state.group
  }
  get data(): ReplicaData | undefined {
    return this.state.data
  }
  get promised(): Ballot {
    return this.state.promised
  }
  get isMember(): boolean {
    return this.state.isMember
  }
  get hasBase(): boolean {
    return this.state.hasBase
  }
  /** Set while this store is a leader or a candidate. */
  get leader(): Leader | undefined {
    return this.#leader
  }
  get election(): Pick<Election, 'states'> {
    return this.#election
  }

  /** The presumed leader. */
  get expectedLeader(): StoreId | undefined {
    return this.#election.expected()
  }
  /** True if this store gets no responses from a majority of its group (rule S38). */
  get isStranded(): boolean {
    return this.#election.isStranded
  }
  /** True if this store may have to lead if `store` crashes. */
  mayLeadAfter(store: StoreId): boolean {
    return this.#election.mayLeadAfter(store)
  }

  /**
   * True while this store is transferring leadership. That includes sending its promise to the next leader, which
   * otherwise would wait for this store's leases to expire.
   */
  get isTransferringLeadership(): boolean {
    return this.#leader?.handover.isTransferringLeadership ?? !this.disk.promiseDurable
  }

  /** True for a restarted member until it serves as the leader, or has caught up with a leader. */
  get mayBeBehind(): boolean {
    return this.#follower.mayBeBehind && this.#leader?.hasServed !== true
  }

  get isLeading(): boolean {
    return this.#leader !== undefined
  }
  /** True if a `flush` input has something to send or write. */
  get hasUnsent(): boolean {
    return this.#leader?.hasUnsent === true
  }
  /** True if the entries of the latest flush need no ticks, as long as their block is acknowledged. */
  get awaitsOnlyAcks(): boolean {
    return this.#leader?.lane.isSteady === true && this.#leader.expiry.quiescent
  }
  get isSending(): boolean {
    return this.#leader?.handover.isSending === true
  }
  get neededAfter(): number | undefined {
    return this.#leader?.neededAfter()
  }

  /** Called before the disk discards the values of the entries up to `seq`, all of which are applied. */
  dropValues(number: number, seq: number): void {
    for (const data of [this.data, this.receiver.data]) if (data?.id === number) data.log.dropValues(seq)
  }

  /** Handles one input. */
  apply(now: number, input: ReplicaInput): readonly Effect[] {
    const { out } = this
    this.state.beginInput(now)
    // A replica that leads has had the input that began its term.
    if (this.#leader === undefined) this.#follower.lane.close()
    switch (input.kind) {
      case 'view':
        this.#changeView(now, input.view)
        break
      case 'crashed':
        this.#election.onCrashes(now)
        this.#leader?.onCrashes()
        break
      case 'message':
        this.#receive(now, input.from, input.message)
        break
      case 'persisted':
        out.persisted(input.token)
        this.#leader?.progress(now)
        break
      case 'keysRead':
        this.#keysRead(now, input.token, input.values)
        return out.take()
      case 'chunkRead':
        this.#leader?.handover.onChunkRead(input.token, input.chunk)
        this.#leader?.progress(now)
        break
      case 'logRead':
        out.logRead(input.token, input.entries)
        break
      case 'called':
        input.call.settle(input.response)
        return out.take()
      case 'pageRead':
        this.#leader?.commandReads.pageRead(input.token, input.page)
        break
      case 'expiryIndexRead':
        this.#leader?.expiry.found(input.token, input.records)
        break
      case 'write':
      case 'commandRead':
      case 'transaction':
      case 'validate':
      case 'reserve':
      case 'twoPhase':
      case 'read':
        this.#request(now, input)
        return out.take()
      case 'markDamaged':
        if (this.data?.id !== input.dataId) break
        this.state.markDamaged()
        this.disk.persist([])
        this.#leader?.handover.tick(now)
        break
      case 'compared':
        if (this.#leader?.ballot !== input.ballot) break
        this.#leader.handover.compared(now, input.damaged, input.isLeaderGood)
        break
      case 'verified':
        if (this.#leader?.ballot !== input.ballot) break
        this.#leader.handover.verified(now, input.findings, input.copiesDiffer)
        this.#leader.progress(now)
        break
      case 'transferDue':
        this.receiver.due()
        break
      case 'transferRefused':
        this.receiver.refuse()
        break
      case 'announceCommit':
        this.#leader?.members.announceCommit(now)
        break
      case 'stampRound':
        this.#leader?.expiry.joinRound(now)
        break
      case 'flush':
        this.#leader?.flush(now)
        return out.take()
      case 'advance':
        if (this.#leader !== undefined) this.#leader.advance(now)
        else if (this.data !== undefined) this.disk.applyIfDue()
        return out.take()
      case 'tick':
        this.#tick(now)
        break
    }
    // The inputs that return early belong to requests, and change nothing that the plane depends on.
    this.#leader?.updateLane()
    return out.take()
  }

  /** The lane through which the plane appends the runs of other leaders. */
  get followerLane(): FollowerLane {
    return this.#follower.lane
  }

  /** See `Follower.openFor`. */
  openFor(now: number, run: RunHeader): boolean {
    return this.#follower.openFor(now, run)
  }

  #changeView(now: number, view: PartitionView): void {
    const { state, disk } = this
    const before = state.view
    const restarted = before === undefined && state.isMember
    state.changeView(view)
    let changed = false
    // The group of generation 0 is part of the agreed state (rule S1). A member without a state record has that
    // generation's whole history, which is empty.
    const isGenesis =
      state.group === undefined && view.forced === undefined && view.genesis.members.includes(state.self)
    if (isGenesis) {
      state.enterGeneration(view.genesis)
      if (state.data === undefined) state.replaceData(new ReplicaData(state.takeDataId(), 0, 0, [], state.options))
      changed = true
    }
    if (this.#slot.changeView(view)) changed = true
    if (this.#slot.dataChanged()) changed = true
    if (state.superseded) this.#generations.applyForce(now, view.forced!, view.genesis)
    this.receiver.viewChanged(view)
    if (changed || disk.hasDeletions) disk.persist([])
    this.#election.leaderChanged()
    if (isGenesis) this.#election.inherit(now)
    this.#election.lead(now)
    this.#leader?.viewChanged(now, before)
    this.#election.viewChanged(now)
    // The leader may have learned of this process before its first configuration arrived here, in which case its
    // appends were dropped.
    if (restarted && !this.isLeading && this.#election.expected() !== state.self) this.#election.askForLeader(now)
  }

  stepDown(now: number, again = false): void {
    const leader = this.#leader
    leader?.lane.flush()
    this.#dropLeader()
    if (again) this.#election.lead(now, true)
    this.#endTerm(now, leader)
  }

  /** Ends a term, and routes its retryable requests again. */
  #endTerm(now: number, leader: Leader | undefined): void {
    if (leader !== undefined) for (const request of leader.stop()) this.#request(now, request)
  }

  observeBallot(now: number, ballot: Ballot): void {
    if (!this.state.observeBallot(ballot)) return
    this.#election.leaderChanged()
    if (this.#leader !== undefined) this.stepDown(now)
  }

  #dropLeader(): void {
    // A replica that has served is up to date. Otherwise a transfer of leadership would make its node unready.
    this.#follower.mayBeBehind = this.mayBeBehind
    this.#leader = undefined
  }

  heardFromLeader(): void {
    this.#election.heardFromLeader()
  }

  startLeading(now: number, ballot: Ballot, inherited: boolean): void {
    const { state, disk, out } = this
    state.promise(ballot)
    const leader = (this.#leader = new Leader(state, disk, out, this, this.#slot, ballot, now))
    // No other store may learn of the ballot before it is durable. That ensures that each ballot is started only once
    // (rule S4).
    disk.persist([], () => {
      if (this.#leader === leader) leader.start(now, inherited)
    })
  }

  adoptGroup(now: number, group: Group, known: Ballot = NO_BALLOT): void {
    this.#generations.adopt(now, group, known)
  }

  enterGeneration(now: number, group: Group, known: Ballot, writes: readonly StoreWrite[]): void {
    const leader = this.#leader
    this.#dropLeader()
    this.state.enterGeneration(group, known)
    this.#surplus.keep()
    this.#election.leaderChanged()
    this.#slot.dataChanged()
    this.disk.persist(writes)
    this.#election.inherit(now)
    this.#election.lead(now)
    this.#election.sendRequest(now)
    this.#endTerm(now, leader)
  }

  #receive(now: number, from: StoreId, message: GroupMessage): void {
    const { state, out } = this
    const { group } = state
    switch (message.kind) {
      case 'groupUpdate':
        this.#generations.adopt(now, message.group, NO_BALLOT)
        return
      case 'groupRequest':
        if (group === undefined || group.generation <= message.generation) return
        out.send(from, { kind: 'groupUpdate', group })
        this.#leader?.onIntroduced(now, from)
        return
      case 'transferStart':
      case 'chunk':
      case 'delta':
      case 'catchUp':
        this.#election.sawLeader(now, message)
        this.receiver.receive(now, from, message)
        return
      default:
    }
    const generation = group?.generation ?? -1
    if (state.superseded && message.generation <= generation) return
    if (message.generation > generation) {
      out.send(from, { kind: 'groupRequest', generation })
      return
    }
    if (message.generation < generation) {
      if (!LATE_RESPONSES.has(message.kind)) out.send(from, { kind: 'groupUpdate', group: group! })
      return
    }
    switch (message.kind) {
      case 'prepare':
        this.#follower.promise(now, from, message.ballot)
        return
      case 'append':
        this.#follower.append(now, from, message)
        return
      case 'confirm':
        this.#election.sawLeader(now, message)
        this.#follower.confirm(from, message)
        return
      case 'refused':
        this.#onRejected(now, message.promised)
        this.#leader?.onRefused(now, from, message.promised)
        return
      case 'transferLeader':
        if (this.#leader?.onTransferLeader(now, from, message) !== true)
          this.#election.onTransferLeader(now, from, message.seen)
        return
      case 'leading':
        this.#election.sawLeader(now, message)
        this.#election.onLeading(now, message.ballot)
        return
      case 'release':
        this.#election.heardFromLeader()
        this.#surplus.released(message.releaseId)
        return
      default:
        this.#leader?.receive(now, from, message)
    }
  }

  /** Handles a rejection: the sender knows a higher ballot than this store's message had. */
  #onRejected(now: number, promised: Ballot): void {
    const isNew = compareBallots(promised, this.state.highestBallot) > 0
    this.observeBallot(now, promised)
    this.#election.lead(now)
    // Only a new ballot triggers another request. Otherwise a store rejected with a ballot that it already knows would
    // retry in a tight loop.
    if (isNew) this.#election.onRedirect(now)
  }

  /** True if, as far as this store knows, its log, items and replicas will not change without a new input. */
  get quiescent(): boolean {
    const { state, disk, out, receiver } = this
    if (
      state.data?.hasUnapplied === true ||
      disk.hasDeletions ||
      out.hasPendingWrites ||
      receiver.active ||
      out.readingLog
    )
      return false
    return this.#leader?.quiescent ?? this.#election.idle
  }

  /** True if ticks have nothing to do until the next input. */
  get idle(): boolean {
    return this.state.data?.hasUnapplied !== true && !this.state.isDamaged && (this.#leader ?? this.#election).idle
  }

  /** True if a tick would only do work that can wait: applying entries, sending the commit index, or polling. */
  get canDeferTick(): boolean {
    return this.#leader?.canDeferTick ?? this.#election.canDeferTick
  }

  #tick(now: number): void {
    if (this.#leader !== undefined && this.#election.isStranded) {
      this.stepDown(now)
      this.#election.askForLeader(now)
    }
    this.#leader?.tick(now)
    this.#follower.tick(now)
    this.disk.tick(now)
    this.receiver.tick()
    this.#election.tick(now)
  }

  /** Handles a client's request, either new or handed back by a term that has ended. */
  #request(now: number, request: Request): void {
    // Only the leader's own reads withhold the keys that it doubts.
    if (request.kind === 'read' && this.#leader?.clock.doubt === undefined && this.#followerReads.request(request))
      return
    if (this.#leader !== undefined) {
      this.#leader.request(now, request)
      return
    }
    const { state } = this
    const expected = this.#election.expected()
    // A client often tries a follower because the leader was silent, so check that there is a leader.
    if (state.isMember && expected !== state.self && state.missingMajority() === undefined)
      this.#election.askForLeader(now)
    this.out.respond(request.ticket, redirect(state, expected))
  }

  #keysRead(now: number, token: number, values: StoredValues): void {
    if (this.#leader?.keysRead(now, token, values) === true) return
    this.#followerReads.keysRead(token, values, request => this.#request(now, request))
  }

  /** Throws if an invariant is broken. Tests and the simulator call this after every step. */
  invariants(): void {
    const leader = this.#leader
    this.state.invariants()
    this.#election.invariants()
    leader?.members.invariants()
    if (leader !== undefined && compareBallots(leader.ballot, this.state.highestBallot) !== 0)
      throw new Error('invariant: a leader must hold the highest known ballot')
    if (leader !== undefined && !this.isMember) throw new Error('invariant: only a member may lead')
    leader?.handover.invariants()
  }
}
