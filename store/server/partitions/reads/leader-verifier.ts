/**
 * Verifies that this node still leads a set of partitions, with one message per peer and none per partition.
 *
 * A follower changes the number of its lease for a node whenever it promises another leader in any of that node's
 * partitions (../../replication/state/leases.ts). The verifier probes each peer for its current number. If a quorum
 * reports the numbers that it gave when it last acknowledged a partition's ballot, no other leader had been elected
 * when the verification started. The probe grants no lease, and involves no clock.
 *
 * Partitions that the probes cannot vouch for get a linearizable read, which also refreshes their numbers.
 *
 * Owns: the verifications in progress, a timer for each, and at most one read per partition.
 */
import { type CancelTimer, type Clock, setIoTimeout } from '../../../../membership/environment/index.ts'
import type { StoreId } from '../../../../membership/model/index.ts'
import type { Replica } from '../../replication/replica.ts'

export interface LeaderVerifierComponents {
  readonly clock: Clock
  readonly self: StoreId
  readonly replica: (partition: number) => Replica | undefined
  /** Returns a request number that no earlier process of this node has used. */
  readonly nextRequest: () => number
  readonly sendProbe: (to: StoreId, request: number) => void
  /** Starts a linearizable read of no keys. */
  readonly read: (partition: number, done: (succeeded: boolean) => void) => void
}

/** Receives each partition once, in either list. It is also called when the probes end, even if both are empty. */
export type VerificationListener = (confirmed: readonly number[], failed: readonly number[]) => void

interface LeaderVerification {
  readonly request: number
  readonly pending: Set<number>
  readonly listener: VerificationListener
  readonly peers: Set<StoreId>
  readonly leaseNumbers: Map<StoreId, number>
  cancelTimer: CancelTimer
}

const PROBE_TIMEOUT_MS = 250
const READ_TIMEOUT_MS = 2000

export class LeaderVerifier {
  readonly #components: LeaderVerifierComponents
  readonly #active = new Set<LeaderVerification>()
  /** The verifications that wait for probe responses, by request number. */
  readonly #probing = new Map<number, LeaderVerification>()
  /**
   * By partition with a read in flight: the verifications that wait for the next read. A read cannot confirm a
   * verification that started after it.
   */
  readonly #reads = new Map<number, Set<LeaderVerification>>()

  constructor(components: LeaderVerifierComponents) {
    this.#components = components
  }

  /** The listener may be called before this returns. */
  verify(partitions: readonly number[], listener: VerificationListener): void {
    const { clock, self, replica, nextRequest, sendProbe } = this.#components
    const peers = new Set<StoreId>()
    for (const partition of partitions) {
      const leader = replica(partition)?.leader
      if (leader?.serving !== true) continue
      for (const member of leader.group.members) if (leader.view.live.has(member)) peers.add(member)
    }
    peers.delete(self)
    const verification: LeaderVerification = {
      request: nextRequest(),
      pending: new Set(partitions),
      listener,
      peers,
      leaseNumbers: new Map(),
      cancelTimer: setIoTimeout(clock, PROBE_TIMEOUT_MS, () => {
        this.#endProbing(verification)
      })
    }
    this.#active.add(verification)
    this.#probing.set(verification.request, verification)
    for (const peer of peers) sendProbe(peer, verification.request)
    this.#evaluate(verification)
  }

  /** Handles the response to a probe. */
  probed(from: StoreId, request: number, leaseNumber: number): void {
    const verification = this.#probing.get(request)
    if (verification === undefined || !verification.peers.delete(from)) return
    verification.leaseNumbers.set(from, leaseNumber)
    this.#evaluate(verification)
  }

  stop(): void {
    for (const verification of this.#active) this.#finish(verification)
  }

  #evaluate(verification: LeaderVerification): void {
    const confirmed: number[] = []
    const failed: number[] = []
    const leaseNumberOf = (member: StoreId): number | undefined => verification.leaseNumbers.get(member)
    for (const partition of verification.pending) {
      const leader = this.#components.replica(partition)?.leader
      if (leader === undefined) failed.push(partition)
      else if (leader.serving && leader.lease.confirmation(leaseNumberOf) === 'confirmed') confirmed.push(partition)
    }
    if (confirmed.length + failed.length > 0) this.#report(verification, confirmed, failed)
    if (verification.peers.size === 0) this.#endProbing(verification)
  }

  #endProbing(verification: LeaderVerification): void {
    if (!this.#probing.delete(verification.request)) return
    verification.cancelTimer()
    verification.cancelTimer = setIoTimeout(this.#components.clock, READ_TIMEOUT_MS, () => {
      for (const partition of verification.pending) this.#reads.get(partition)?.delete(verification)
      this.#report(verification, [], [...verification.pending])
    })
    verification.listener([], [])
    for (const partition of [...verification.pending]) {
      const next = this.#reads.get(partition)
      if (next === undefined) this.#read(partition, new Set([verification]))
      else next.add(verification)
    }
  }

  #read(partition: number, current: Set<LeaderVerification>): void {
    const next = new Set<LeaderVerification>()
    this.#reads.set(partition, next)
    this.#components.read(partition, succeeded => {
      this.#reads.delete(partition)
      for (const verification of current)
        if (this.#active.has(verification))
          this.#report(verification, succeeded ? [partition] : [], succeeded ? [] : [partition])
      if (next.size > 0) this.#read(partition, next)
    })
  }

  #report(verification: LeaderVerification, confirmed: readonly number[], failed: readonly number[]): void {
    for (const partition of confirmed) verification.pending.delete(partition)
    for (const partition of failed) verification.pending.delete(partition)
    if (verification.pending.size === 0) this.#finish(verification)
    verification.listener(confirmed, failed)
  }

  #finish(verification: LeaderVerification): void {
    verification.cancelTimer()
    this.#active.delete(verification)
    this.#probing.delete(verification.request)
  }
}
