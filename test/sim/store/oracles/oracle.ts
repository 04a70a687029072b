/**
 * The oracle of the store's simulation. It inspects the replicas after each event, records everything that was
 * committed or promised, and throws at the first contradiction.
 *
 * It checks the invariants of store/docs/internals/invariants.md:
 * - here: 16 (one group per generation), 20 (promises never decrease), 21 (a ballot starts once), 22 (a generation's
 *   base is synced on a majority), 23 and 34 (leases), 25 (committed entries are on a majority of disks) and 32 (groups
 *   do not shrink);
 * - in committed-history.ts: 18 (committed entries never change), 26 (operations commit once) and 36 (expiry);
 * - in sent-check.ts, for each message: 17, 20, 25 and 30 (release of replicas).
 *
 * Linearizability, the transfer counters (29) and the comparison of items (19) are checked at the end of a run. 19 is
 * also checked when a replica first reports that it is complete.
 */
import type { StoreId } from '../../../../membership/model/configuration.ts'
import type { Clock } from '../../../../membership/environment/environment.ts'
import { compareBallots, type Entry, type Group } from '../../../../store/server/log/entries.ts'
import { majorityOf } from '../../../../membership/model/voters.ts'
import type { GroupMessage } from '../../../../store/server/replication/protocol/messages.ts'
import type { Replica } from '../../../../store/server/replication/replica.ts'
import { Leases } from '../../../../store/server/replication/state/leases.ts'
import type { StoreNode } from '../../../../store/server/node/node.ts'
import type { CommittedHistory } from './committed-history.ts'
import { ballotText, PartitionMemory } from './partition-memory.ts'
import { SentCheck } from './sent-check.ts'
import type { SortedMap } from '../../../../store/testing/world/sorted-map.ts'
import { type DiskContents, StoreDisks } from '../harness/disks.ts'

/** What the oracle inspects besides messages. */
export interface OracleComponents extends DiskContents {
  /** The running nodes. */
  readonly nodes: () => Iterable<StoreNode>
  /** The clock that a node reads. */
  readonly clock: (node: StoreNode) => Clock
}

/** A replica that is a leader or a candidate. */
interface Leading {
  readonly partition: number
  readonly memory: PartitionMemory
  readonly replica: Replica
}

const failureAt = ({ address, storeId }: StoreNode, partition: number, cause: unknown): Error =>
  new Error(`partition ${partition} at ${address} (${storeId.slice(0, 6)}): ${(cause as Error).message}`, { cause })

export class StoreOracle {
  readonly #partitions = new Map<number, PartitionMemory>()
  /** The leaders of each node that has not run since it was last checked. */
  readonly #idleLeaders = new WeakMap<StoreNode, readonly Leading[]>()
  readonly #components: OracleComponents
  readonly #disks: StoreDisks
  readonly #sent: SentCheck
  /** Number of reads served under a lease. */
  leasedReads = 0
  /** By partition, the surviving stores of a forced recovery. The test declares them in advance. */
  readonly givenUp = new Map<number, { readonly others: readonly StoreId[] }>()
  /** The configured number of replicas in each epoch. */
  readonly replicasByEpoch = new Map<number, number>()
  /** The first log indexes of the histories that restores have started. */
  readonly #restoreBases = new Set<number>()
  /** Number of committed entries lost to forced recoveries or total power losses. */
  lost = 0
  /** Set by a test in which a receiver may get wrong items. Its replica is then checked only at the end. */
  copiesDamage = false

  constructor(components: OracleComponents) {
    this.#components = components
    this.#disks = new StoreDisks(components)
    this.#sent = new SentCheck({
      disks: this.#disks,
      find: (partition, matching) => this.#find(partition, matching),
      checkData: (partition, store) => {
        if (!this.copiesDamage) this.checkData(partition, store)
      }
    })
  }

  #memory(partition: number): PartitionMemory {
    let memory = this.#partitions.get(partition)
    if (memory === undefined) this.#partitions.set(partition, (memory = new PartitionMemory()))
    return memory
  }

  #find(partition: number, matching: (replica: Replica) => boolean): Replica | undefined {
    for (const node of this.#components.nodes()) {
      const replica = node.replicas.get(partition)
      if (replica !== undefined && matching(replica)) return replica
    }
    return undefined
  }

  /** The latest group of a partition that was ever committed. */
  latestGroup(partition: number): Group | undefined {
    return this.#memory(partition).chain.at(-1)
  }

  /** All committed groups of a partition, by generation. */
  groupsOf(partition: number): readonly Group[] {
    return this.#memory(partition).chain
  }

  /** True unless a later leader than this replica has served the partition. */
  isLatestLeader(partition: number, { group, leader }: Replica): boolean {
    const { served } = this.#memory(partition)
    return served?.generation === group!.generation && compareBallots(served.ballot, leader!.ballot) === 0
  }

  /** True if a store's disk has a replica. A transfer that has not finished does not count. */
  hasReplica(partition: number, store: StoreId): boolean {
    return this.#disks.state(partition, store)?.dataId !== undefined
  }

  /** True if a store's disk has a replica that is marked as damaged. */
  isDamaged(partition: number, store: StoreId): boolean {
    return this.#disks.state(partition, store)?.isDamaged === true
  }

  /** Called when a node reads its clock. Replicas take the time as an argument, so they change only after that. */
  runs(node: StoreNode): void {
    this.#idleLeaders.delete(node)
  }

  /** Checks every replica of the nodes that have run, and all leaders, which also depend on disks, time and peers. */
  check(): void {
    for (const node of this.#components.nodes()) {
      if (this.#idleLeaders.has(node)) continue
      for (const [partition, replica] of node.replicas)
        if (replica.leader !== undefined) this.#noteServing(this.#memory(partition), replica)
    }
    for (const node of this.#components.nodes()) {
      if (!this.#idleLeaders.has(node)) this.#idleLeaders.set(node, this.#checkNode(node))
      for (const leading of this.#idleLeaders.get(node)!) {
        try {
          this.#checkBallot(leading)
          this.#checkLease(leading.memory, node, leading.replica)
        } catch (cause) {
          throw failureAt(node, leading.partition, cause)
        }
      }
    }
  }

  /** Checks a node's replicas, and returns those that lead. */
  #checkNode(node: StoreNode): Leading[] {
    const leaders: Leading[] = []
    for (const [partition, replica] of node.replicas) {
      const memory = this.#memory(partition)
      if (replica.leader !== undefined) leaders.push({ partition, memory, replica })
      try {
        replica.invariants()
        this.#checkReplica(partition, memory, replica)
      } catch (cause) {
        throw failureAt(node, partition, cause)
      }
    }
    return leaders
  }

  /** Checks a sent message: what it reports must be on disk, and its promises must never decrease. */
  sent(partition: number, store: StoreId, message: GroupMessage, isRun = false): void {
    this.#sent.check(partition, this.#memory(partition), store, message, isRun)
  }

  #noteServing(memory: PartitionMemory, { group, leader }: Replica): void {
    if (group === undefined || leader === undefined || !leader.serving) return
    const { generation } = group
    const { served } = memory
    if (served !== undefined && (generation - served.generation || compareBallots(leader.ballot, served.ballot)) <= 0)
      return
    memory.served = { generation, ballot: leader.ballot }
  }

  /**
   * Invariants 23 and 34, in real time: whenever a leader has served a leased read, or could if its process ran now, no
   * later leader has committed anything and no later generation has started.
   */
  #checkLease(memory: PartitionMemory, node: StoreNode, { group, leader, leases }: Replica): void {
    if (group === undefined || leader === undefined || !(leases instanceof Leases)) return
    const answered = leader.reads.leased - (memory.leased.get(leader) ?? 0)
    if (answered > 0) memory.leased.set(leader, leader.reads.leased)
    this.leasedReads += answered
    const { served, chain } = memory
    const isEnded = chain.length > group.generation + 1
    const isDeposed = served?.generation === group.generation && compareBallots(served.ballot, leader.ballot) > 0
    if (!isEnded && !isDeposed) return
    const clock = this.#components.clock(node)
    const now = clock.now()
    leases.setClocks(now, clock.wallNow())
    if (answered === 0 && !leader.lease.valid(now)) return
    // A restore does not wait for the leases of the history that it ends. It has stopped the reads instead.
    if (answered === 0 && this.#wasEndedByRestore(memory, group)) return
    const what = answered > 0 ? 'answered under' : 'has'
    const name = `${group.generation}/${ballotText(leader.ballot)}`
    if (isEnded)
      throw new Error(
        `invariant 34: the leader of ${name} ${what} a lease, and generation ${chain.length - 1} has begun`
      )
    throw new Error(
      `invariant 23: the leader of ${name} ${what} a lease, and ${served!.generation}/${ballotText(served!.ballot)} has committed an entry`
    )
  }

  /** Invariant 21. A ballot counts as started once it is durable. No other store can learn of it before then. */
  #checkBallot({ partition, memory, replica: { self, group, leader } }: Leading): void {
    if (group === undefined || leader === undefined || memory.leaders.has(leader)) return
    if ((group.forced ?? 0) < memory.forced) return
    if (!this.#disks.hasPromised(partition, self, group.generation, leader.ballot)) return
    memory.leaders.add(leader)
    const name = `${group.generation}/${ballotText(leader.ballot)}`
    const other = memory.ballots.get(name)
    if (other !== undefined && other !== leader) throw new Error(`invariant 21: ballot ${name} was started twice`)
    memory.ballots.set(name, leader)
  }

  #checkReplica(partition: number, memory: PartitionMemory, replica: Replica): void {
    const { group, data: copy } = replica
    if (replica.view?.genesis.forced !== undefined) this.#restoreBases.add(replica.view.genesis.base)
    // A generation that a force has ended is no longer part of the history.
    if (group === undefined || (group.forced ?? 0) < memory.forced) return
    if (!memory.comparedGroups.has(group)) this.#checkGroup(partition, memory, group)
    const sent = memory.promised.get(replica.self)?.get(group.generation)
    if (sent !== undefined && compareBallots(replica.promised, sent) < 0) {
      throw new Error(
        `invariant 20: promised ${ballotText(sent)} in generation ${group.generation}, and now only ${ballotText(replica.promised)}`
      )
    }
    // A store that was away during a restore keeps the discarded history until it has received the new one.
    if (copy === undefined || copy.commit < memory.restoreBase) return
    const from = Math.max(memory.compared.get(copy) ?? 0, copy.log.compactedIndex)
    if (from >= copy.commit) return
    // A snapshot's dedup records are not in memory, and may still be in flight to the disk.
    if (from < copy.log.archivedIndex && !copy.readable) return
    for (let seq = from + 1; seq <= copy.commit; seq++) {
      this.#checkCommitted(
        partition,
        memory,
        copy.log.entry(seq) ?? this.#disks.entry(partition, replica.self, copy.id, seq),
        seq
      )
    }
    memory.compared.set(copy, copy.commit)
  }

  #checkCommitted(partition: number, memory: PartitionMemory, entry: Entry, seq: number): void {
    if (!memory.history.add(entry, seq)) return
    // A committed stop sign defines the next generation, even if no store has entered it yet.
    if (entry.body.kind === 'stop') this.#checkGroup(partition, memory, entry.body.next)
    // A forced generation is recorded in the configuration, not on a majority of its group.
    if (entry.body.kind === 'stop' && entry.body.next.forced === entry.body.next.generation) return
    this.#checkMajority(partition, memory, seq)
  }

  /** Checks invariant 25 when an entry is first seen as committed, against the group of its generation. */
  #checkMajority(partition: number, { chain, history }: PartitionMemory, seq: number): void {
    const group = chain.findLast(group => group !== undefined && group.base < seq)
    if (group === undefined) return
    const content = history.contentAt(seq)!
    // A store that acknowledged the entry may have lost power since.
    const holders = group.members.filter(member => this.#disks.held(partition, member, seq, content))
    if (holders.length >= majorityOf(group.members.length)) return
    throw new Error(
      `invariant 25: number ${seq} (${content}) is committed and on ${holders.length} disks of generation ${group.generation}`
    )
  }

  /** The lowest number of replicas that was configured from the epoch of one group to the epoch of the next. */
  #fewestReplicas(before: Group, after: Group): number {
    const counts = [...this.replicasByEpoch].filter(([epoch]) => epoch >= before.epoch && epoch <= after.epoch)
    return Math.min(...counts.map(([, replicas]) => replicas))
  }

  #checkGroup(partition: number, memory: PartitionMemory, group: Group): void {
    memory.comparedGroups.add(group)
    const known = memory.chain[group.generation]
    if (known !== undefined) {
      const [one, other] = [JSON.stringify(known), JSON.stringify(group)]
      if (one !== other) throw new Error(`invariant 16: generation ${group.generation} is both ${one} and ${other}`)
      return
    }
    memory.chain[group.generation] = group
    if ((group.forced ?? 0) > memory.forced && this.#isRestoreStart(group)) {
      memory.forced = group.forced!
      memory.restoreBase = group.base
      for (const [seq] of memory.history.inOrder()) memory.history.forget(seq)
      memory.history.recount()
      return
    }
    if ((group.forced ?? 0) > memory.forced) {
      this.#checkForce(partition, memory, group)
      return
    }
    if (group.generation > group.epoch + Number(group.forced !== undefined))
      throw new Error(`invariant 16: a force could reuse generation ${group.generation}, of epoch ${group.epoch}`)
    const before = memory.chain[group.generation - 1]
    if (
      before !== undefined &&
      group.members.length < Math.min(before.members.length, this.#fewestReplicas(before, group))
    ) {
      throw new Error(`invariant 32: generation ${group.generation} has fewer members than the one before`)
    }
    const holders =
      group.base === 0
        ? group.members
        : group.members.filter(member => this.#disks.keeps(partition, member, group.base - 1))
    if (holders.length < majorityOf(group.members.length)) {
      throw new Error(
        `invariant 22: generation ${group.generation} began while only ${holders.length} of its ${group.members.length} members held ${group.base - 1}`
      )
    }
  }

  #wasEndedByRestore({ chain }: PartitionMemory, group: Group | undefined): boolean {
    if (this.#restoreBases.size === 0 || group === undefined) return false
    return chain.slice(group.generation + 1).some(later => later !== undefined && this.#isRestoreStart(later))
  }

  /** True for the first group of a history that a restore has started, which discards the earlier history. */
  #isRestoreStart({ generation, forced, base }: Group): boolean {
    return generation === forced && this.#restoreBases.has(base)
  }

  /**
   * Handles a forced recovery. Committed entries on a surviving store's disk must stay. The rest are forgotten, and
   * their operations may commit again.
   */
  #checkForce(partition: number, memory: PartitionMemory, group: Group): void {
    const [survivor] = group.members as [StoreId]
    const { history } = memory
    const given = this.givenUp.get(partition)
    if (given === undefined || group.members.length !== 1 || group.generation !== group.forced) {
      throw new Error(`generation ${group.generation} was forced, although no loss was accepted there`)
    }
    memory.forced = group.forced
    const kept = this.#lastHeld(partition, survivor, history)
    for (const [seq, { content }] of history.inOrder()) {
      if (seq <= kept) continue
      const holder = given.others.find(store => this.#disks.holds(partition, store, seq, content))
      if (holder !== undefined)
        throw new Error(`number ${seq} is lost, although ${holder} has it, which was not given up`)
      history.forget(seq)
      this.lost++
    }
    // The chosen store's uncommitted entries now count as committed.
    for (const entry of this.#disks.entriesFrom(partition, survivor, kept + 1)) {
      if (entry.body.kind === 'stop') break
      history.accept(entry, entry.seq)
    }
    history.recount()
  }

  /** Called when a test corrupts a record on a store's disk. */
  corrupts(store: StoreId): void {
    this.#disks.corrupted.add(store)
  }

  /** Called when a store loses power. */
  losesPower(store: StoreId, content: SortedMap): void {
    this.#disks.losesPower(store, content)
  }

  /**
   * Handles a power loss at a majority of a group. Entries that no disk has any more are forgotten, and their
   * operations may commit again. An entry left on any disk must stay.
   */
  acceptLoss(): void {
    for (const [partition, { chain, history }] of this.#partitions) {
      const group = chain.at(-1)
      if (group === undefined) continue
      const kept = Math.max(...group.members.map(member => this.#lastHeld(partition, member, history)))
      for (const [seq] of history.inOrder()) {
        if (seq <= kept) continue
        history.forget(seq)
        this.lost++
      }
      history.recount()
    }
  }

  /** The highest committed index up to which a store has all entries on disk. */
  #lastHeld(partition: number, store: StoreId, history: CommittedHistory): number {
    let last = 0
    for (const [seq, { content, entry }] of history.inOrder()) {
      if (!this.#disks.holds(partition, store, seq, content) && entry.body.kind !== 'stop') return last
      last = seq
    }
    return last
  }

  /**
   * Invariant 19: the items and versions on a store's disk equal the history, replayed to the applied index on that
   * disk.
   */
  checkData(partition: number, store: StoreId): void {
    const state = this.#disks.state(partition, store)
    if (state?.dataId === undefined || this.#wasEndedByRestore(this.#memory(partition), state.group)) return
    if (state.applied < this.#memory(partition).restoreBase) return
    const sorted = (map: Map<string, string>): string => JSON.stringify([...map].sort())
    if (
      sorted(this.#disks.data(partition, store, state.dataId)) ===
      sorted(this.#memory(partition).history.replay(state.applied))
    )
      return
    throw new Error(
      `invariant 19: partition ${partition} at ${store} has other data in copy ${state.dataId} than its history gives at ${state.applied}`
    )
  }

  /** Describes the first entry, value or index record on a store's disk that belongs to no live replica, if any. */
  strayOn(store: StoreId): string | undefined {
    return this.#disks.strayOn(store)
  }

  history(partition: number): CommittedHistory {
    return this.#memory(partition).history
  }

  /** A partition's committed entries by index, with their values if any replica has shown them. */
  committed(partition: number): ReadonlyMap<number, Entry> {
    return new Map(
      this.#memory(partition)
        .history.inOrder()
        .map(([seq, { entry }]) => [seq, entry])
    )
  }

  /** The committed writes of a key, in order; deletions have no value. */
  keyHistory(partition: number, key: string): { readonly seq: number; readonly value: string | undefined }[] {
    return this.#memory(partition).history.ofKey(key)
  }

  #sum(of: (memory: PartitionMemory) => number): number {
    return [...this.#partitions.values()].reduce((sum, memory) => sum + of(memory), 0)
  }

  /** Number of existing values with a TTL, in all partitions. */
  get expiring(): number {
    return this.#sum(({ history }) => history.expiring)
  }

  /** Number of values removed by expiry. */
  get expired(): number {
    return this.#sum(({ history }) => history.expired)
  }

  /** The total number of generations in all partitions, which counts the handovers. */
  get generations(): number {
    return this.#sum(({ chain }) => chain.filter(group => group !== undefined).length)
  }
}
