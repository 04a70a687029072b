/**
 * Effects: the actions that the membership state machine asks its runner to perform, in order.
 *
 * The machine withholds every effect that depends on a record until the record is reported `persisted`. Messages are
 * sent before users are notified of a view change, so that a slow listener does not delay other members. `wake` comes
 * last.
 *
 * Pure.
 */
import type { Configuration, Cut } from '../model/configuration.ts'
import type { ConsensusRecord } from './consensus-messages.ts'
import { Counters } from './counters.ts'
import type { Address, Remote } from '../environment/environment.ts'
import type { MembershipError } from '../base/errors.ts'
import type { FoundingRecord } from './founding-messages.ts'
import type { DecisionRecord, MembershipMessage, PackedConsensus } from './messages.ts'
import type { ViewChange } from './view-change.ts'

/** An opaque handle for replying on the connection that a message arrived on. */
export type Peer = Pick<Remote, 'address' | 'connectionId'>

/** The state that must survive a restart (rule M4). */
export type DurableRecord<State> =
  | { readonly kind: 'acceptor'; readonly record: ConsensusRecord }
  /** The bootstrap vote of a process that has no cluster yet (rule M15). The first stored configuration replaces it. */
  | { readonly kind: 'founding'; readonly record: FoundingRecord }
  | {
      readonly kind: 'configuration'
      readonly configuration: Configuration
      readonly state: State
      readonly origin: DecisionRecord | undefined
    }

/** The last configuration that this store knows, from its disk or from earlier in this process. */
export interface StoredState<State> {
  readonly configuration: Configuration
  readonly state: State
  /**
   * The decision that led to the configuration; undefined if this store received it as a configuration snapshot, or
   * bootstrapped the cluster.
   */
  readonly origin: DecisionRecord | undefined
  /** This store's vote, accepted value and promise in `configuration`, if any. */
  readonly acceptor: ConsensusRecord | undefined
}

/**
 * The state of a process in its cluster. `idle`: not started. `joining`: waiting to be admitted. `member`: in the
 * configuration. `isolated`: a member that cannot reach a majority of the voters. `removed`: removed by the cluster.
 * `leaving`: waiting for its own removal. `closed`: stopped by the application. `halted`: stopped because continuing
 * would be unsafe.
 */
export type MembershipStatus = 'idle' | 'joining' | 'member' | 'isolated' | 'removed' | 'leaving' | 'closed' | 'halted'

export type MembershipEffect<State> =
  /**
   * Write a record to the disk, then apply `persisted` with the token. Records are written in the order of these
   * effects.
   */
  | { readonly kind: 'persist'; readonly token: number; readonly record: DurableRecord<State> }
  | { readonly kind: 'send'; readonly to: Address; readonly message: MembershipMessage }
  | {
      readonly kind: 'send-to-all'
      readonly to: readonly Address[]
      readonly message: MembershipMessage | PackedConsensus
    }
  | { readonly kind: 'reply'; readonly peer: Peer; readonly message: MembershipMessage }
  | { readonly kind: 'proposal'; readonly cut: Cut }
  | { readonly kind: 'view-change'; readonly change: ViewChange<State> }
  | { readonly kind: 'status'; readonly status: MembershipStatus }
  /** The updates that were requested with these tokens have taken effect. */
  | { readonly kind: 'updated'; readonly tokens: readonly number[] }
  /** The configuration was the latest at some time after these requests were made. */
  | { readonly kind: 'confirmed'; readonly tokens: readonly number[] }
  /** The cluster removed this member. No further effects follow. */
  | { readonly kind: 'removed' }
  /** This member has left, and a majority of the next configuration knows. No further effects follow. */
  | { readonly kind: 'left' }
  /** The join failed permanently. No further effects follow. */
  | { readonly kind: 'refused'; readonly error: MembershipError }
  /**
   * The cluster has seen this member ID or incarnation before, and may have admitted and removed it. Rejoin with a new
   * ID and incarnation.
   */
  | { readonly kind: 'spent'; readonly error: MembershipError }
  /** Continuing would be unsafe. No further effects follow. */
  | { readonly kind: 'halt'; readonly error: MembershipError }
  | { readonly kind: 'info' | 'warn'; readonly message: string; readonly fields: Readonly<Record<string, unknown>> }
  /** Apply a `tick` at this time. Replaces the previous `wake`. */
  | { readonly kind: 'wake'; readonly atMs: number }

/** Collects the effects of one input, and holds the counters. */
export class MembershipEffectQueue<State> {
  readonly counters: Counters
  #effects: MembershipEffect<State>[] = []
  #tokens = 0

  /** @param counters the counters of this process, which carry over when it rejoins under a new member ID */
  constructor(counters = new Counters()) {
    this.counters = counters
  }

  push(effect: MembershipEffect<State>): void {
    this.#effects.push(effect)
  }

  send(to: Address, message: MembershipMessage): void {
    this.#effects.push({ kind: 'send', to, message })
  }

  sendToAll(to: readonly Address[], message: MembershipMessage | PackedConsensus): void {
    this.#effects.push({ kind: 'send-to-all', to, message })
  }

  reply(peer: Peer, message: MembershipMessage): void {
    this.#effects.push({ kind: 'reply', peer, message })
  }

  warn(message: string, fields: Readonly<Record<string, unknown>> = {}): void {
    this.#effects.push({ kind: 'warn', message, fields })
  }

  /** Returns the token with which `persisted` will report the record. */
  persist(record: DurableRecord<State>): number {
    const token = ++this.#tokens
    this.#effects.push({ kind: 'persist', token, record })
    return token
  }

  drain(): MembershipEffect<State>[] {
    const effects = this.#effects
    this.#effects = []
    return effects
  }
}

/** The subset of effects for modules that only send messages. */
export type Mailbox = Pick<MembershipEffectQueue<unknown>, 'send' | 'reply' | 'warn' | 'counters'>
