/**
 * The broadcaster interface, and the implementation that sends to every member directly.
 *
 * Suresh et al. (ATC '18), section 4.3, allows both gossip and direct messages.
 *
 * Pure: time is an argument, and messages go through the `send` function given to the factory.
 */
import { optionChecks } from '../base/option-validation.ts'
import type { MemberId } from '../model/configuration.ts'
import type { Alerts, ConsensusEnvelope } from '../protocol/messages.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { View } from '../model/view.ts'

/** A batch of alerts or a consensus message. */
export type BroadcastMessage = Alerts | ConsensusEnvelope

/**
 * Delivers alerts and votes to the members of one configuration. Each process creates one per configuration.
 *
 * Only the voters must be reached, although sending to agents is harmless. Messages may be lost or duplicated, because
 * their senders retransmit with backoff until there is a decision.
 */
export interface Broadcaster {
  /** Starts broadcasting a message from this process. */
  originate(now: number, message: BroadcastMessage): void
  /**
   * Called for every broadcast message received in this configuration, so that it can be forwarded.
   * @param via The member that the message arrived from, if the peer is a member.
   */
  relay(now: number, via: MemberId | undefined, message: BroadcastMessage): void
  /** Sends the messages that are due. */
  advance(now: number): void
  /** When `advance` must be called next, or Infinity. */
  readonly nextAtMs: number
  /**
   * Sends all delayed messages now. Called when this process has decided, because other members may need those messages
   * to decide too.
   */
  flush(): void
}

/** Sends one message directly to several members, encoding it only once. */
export type SendToMembers = (to: readonly MemberId[], message: BroadcastMessage) => void

/** Creates the broadcaster for one configuration. `send` delivers a message directly to the given members. */
export type BroadcasterFactory = (view: View, tuning: MembershipTuning, send: SendToMembers) => Broadcaster

/** @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS */
export function checkBroadcasterArguments(view: unknown, send: unknown): void {
  optionChecks.object<View>(view, 'view', 'a View', ['member'])
  optionChecks.callable(send, 'send', 'sends a message to members')
}

/**
 * Sends every message directly to every other member. A broadcast takes N messages and one hop, which suits small
 * clusters.
 */
export class UnicastBroadcaster implements Broadcaster {
  readonly #others: readonly MemberId[]
  readonly #send: SendToMembers
  /** See {@link Broadcaster.nextAtMs}. */
  readonly nextAtMs = Infinity

  /**
   * Creates the broadcaster for one configuration.
   * @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS
   */
  constructor(view: View, send: SendToMembers) {
    checkBroadcasterArguments(view, send)
    this.#others = view.configuration.members.map(member => member.id).filter(id => id !== view.self.id)
    this.#send = send
  }

  /** See {@link Broadcaster.originate}. */
  originate(_now: number, message: BroadcastMessage): void {
    this.#send(this.#others, message)
  }

  /** See {@link Broadcaster.relay}. */
  relay(): void {
    // The sender has already sent it to every member.
  }

  /** See {@link Broadcaster.advance}. */
  advance(): void {
    // Nothing is ever delayed.
  }

  /** See {@link Broadcaster.flush}. */
  flush(): void {
    // Nothing is ever delayed.
  }
}

/**
 * A broadcaster factory that always sends directly to every member. Traffic grows with the square of the cluster size.
 */
export const unicastToAll: BroadcasterFactory = (view, _tuning, send) => new UnicastBroadcaster(view, send)
