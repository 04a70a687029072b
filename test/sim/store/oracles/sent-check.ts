/**
 * Checks the messages that a store sends: its promises and reported entries are on its disk, its acks match the
 * leader's log, and it releases a replica only when all members are complete. These are invariants 17, 20, 25 and 30 of
 * store/docs/internals/invariants.md.
 */
import type { StoreId } from '../../../../membership/model/configuration.ts'
import type { Ballot } from '../../../../store/protocol/records/log-position.ts'
import { compareBallots } from '../../../../store/server/log/entries.ts'
import type { GroupMessage } from '../../../../store/server/replication/protocol/messages.ts'
import { majorityOf } from '../../../../membership/model/voters.ts'
import type { Replica } from '../../../../store/server/replication/replica.ts'
import { ballotText, type PartitionMemory } from './partition-memory.ts'
import type { StoreDisks } from '../harness/disks.ts'

export interface SentCheckComponents {
  readonly disks: StoreDisks
  /** Finds a running replica of the partition that satisfies a predicate. */
  readonly find: (partition: number, matching: (replica: Replica) => boolean) => Replica | undefined
  /** Compares a replica's items with the replayed history. */
  readonly checkData: (partition: number, store: StoreId) => void
}

export class SentCheck {
  readonly #components: SentCheckComponents

  constructor(components: SentCheckComponents) {
    this.#components = components
  }

  /** @param isRun true if the message is part of a block or of a block's ack */
  check(partition: number, memory: PartitionMemory, store: StoreId, message: GroupMessage, isRun: boolean): void {
    switch (message.kind) {
      case 'prepare':
        this.#checkPromise(partition, store, message)
        return
      case 'promise':
        this.#checkPromise(partition, store, message)
        this.#checkDurable(partition, store, message.kind, message.last.seq, false)
        this.#promises(memory, store, message)
        return
      case 'appended':
        this.#checkPromise(partition, store, message)
        if (!isRun || !this.#hasMovedOn(partition, store, message))
          this.#checkDurable(partition, store, message.kind, message.seq, message.unsynced === true)
        this.#checkPrefix(partition, store, message)
        this.#promises(memory, store, message)
        return
      case 'transferAck':
        if (!message.complete) return
        this.#checkDurable(partition, store, message.kind, message.position, false)
        this.#checkWhole(partition, store, memory)
        return
      case 'catchUp':
        this.#checkKept(partition, memory, store, message, message.from + message.entries.length)
        return
      case 'chunk':
        this.#checkKept(partition, memory, store, message, message.coversUpTo)
        return
      case 'delta':
        this.#checkKept(partition, memory, store, message, message.from + message.entries.length)
        return
      case 'release':
        this.#checkRelease(partition, memory, message.generation)
        return
      default:
    }
  }

  /**
   * True if a store has promised a higher ballot or left the generation since it appended a run. The block's ack is
   * still sent, although the run's entries may have been replaced (rule S17).
   */
  #hasMovedOn(partition: number, store: StoreId, { generation, ballot }: GroupMessage & { kind: 'appended' }): boolean {
    const hasMovedOn = ({ self, group, promised }: Replica): boolean =>
      self === store && (group?.generation !== generation || compareBallots(promised, ballot) > 0)
    return this.#components.find(partition, hasMovedOn) !== undefined
  }

  /** Invariants 20 and 21: a ballot is durably promised before it is sent. */
  #checkPromise(
    partition: number,
    store: StoreId,
    { kind, generation, ballot }: GroupMessage & { kind: 'prepare' | 'promise' | 'appended' }
  ): void {
    if (this.#components.disks.hasPromised(partition, store, generation, ballot)) return
    throw new Error(
      `invariant 20: partition ${partition} at ${store} sent '${kind}' with ballot ${ballotText(ballot)}, which its disk has not promised`
    )
  }

  /** Invariant 25: a store reports only entries that are on its disk, and synced unless it reports otherwise. */
  #checkDurable(partition: number, store: StoreId, kind: string, seq: number, unsynced: boolean): void {
    const { disks } = this.#components
    if (seq <= 0 || (unsynced ? disks.holds(partition, store, seq) : disks.keeps(partition, store, seq))) return
    throw new Error(
      `invariant 25: partition ${partition} at ${store} sent '${kind}' for ${seq}, which its disk does not have`
    )
  }

  /** Invariant 25: a receiver gets only entries that the leader or a majority has synced. */
  #checkKept(
    partition: number,
    { chain }: PartitionMemory,
    store: StoreId,
    { kind, generation }: GroupMessage & { generation: number },
    seq: number
  ): void {
    const { disks } = this.#components
    const keeps = (member: StoreId): boolean => disks.keeps(partition, member, seq)
    const { members } = chain[generation]!
    if (seq <= 0 || keeps(store) || members.filter(keeps).length >= majorityOf(members.length)) return
    throw new Error(
      `invariant 25: partition ${partition} at ${store} sent '${kind}' with ${seq}, which no majority has synced`
    )
  }

  /** Checks a replica's items once, when it first reports being complete. */
  #checkWhole(partition: number, store: StoreId, { whole }: PartitionMemory): void {
    const { disks, checkData } = this.#components
    const name = `${store}/${disks.state(partition, store)?.dataId}`
    if (whole.has(name)) return
    whole.add(name)
    checkData(partition, store)
  }

  /** Invariant 17: the entries that a follower acknowledges match the leader's log. */
  #checkPrefix(
    partition: number,
    store: StoreId,
    { generation, ballot, seq }: GroupMessage & { kind: 'appended' }
  ): void {
    const { find } = this.#components
    const same = (replica: Replica): boolean => replica.group?.generation === generation
    const now = (own: Ballot | undefined): boolean => own !== undefined && compareBallots(own, ballot) === 0
    const leader = find(partition, replica => same(replica) && now(replica.leader?.ballot))
    const follower = find(partition, replica => same(replica) && replica.self === store && now(replica.promised))
    if (leader?.data === undefined || follower?.data === undefined) return
    for (
      let next = Math.max(leader.data.log.compactedIndex, follower.data.commit) + 1;
      next <= Math.min(seq, leader.data.log.last);
      next++
    ) {
      const [ours, theirs] = [leader.data.log.entry(next), follower.data.log.entry(next)]
      if (ours === undefined || theirs === undefined || compareBallots(ours.ballot, theirs.ballot) === 0) continue
      throw new Error(`invariant 17: ${store} acknowledged ${seq} to ${leader.self}, but has another entry at ${next}`)
    }
  }

  #promises(
    { promised }: PartitionMemory,
    store: StoreId,
    { generation, ballot }: GroupMessage & { kind: 'promise' | 'appended' }
  ): void {
    let generations = promised.get(store)
    if (generations === undefined) promised.set(store, (generations = new Map()))
    const before = generations.get(generation)
    if (before === undefined || compareBallots(ballot, before) > 0) generations.set(generation, ballot)
  }

  /** Invariant 30. */
  #checkRelease(partition: number, { chain }: PartitionMemory, generation: number): void {
    const group = chain[generation]!
    const missing = group.members.find(member => !this.#components.disks.keeps(partition, member, group.base - 1))
    if (missing !== undefined)
      throw new Error(
        `invariant 30: a copy may go, but ${missing} has not reached the base of generation ${generation}`
      )
  }
}
