/**
 * Runs one `Consensus` inside the membership machine: translates its effects, keeps its timer, and updates the metrics.
 *
 * Used by members (`member/member.ts`) and by restarted processes that act for their former member
 * (`restart/former-member.ts`).
 *
 * Pure: time is an argument.
 */
import type { Configuration, MemberId } from '../model/configuration.ts'
import { Consensus } from './consensus.ts'
import type { Decision } from './decision.ts'
import type { ConsensusInput } from './effects.ts'
import type { ConsensusMessage, ConsensusRecord } from '../protocol/consensus-messages.ts'
import type { MembershipEffectQueue } from '../protocol/effects.ts'
import { Electorate } from '../model/voters.ts'
import { MembershipError } from '../base/errors.ts'
import type { MembershipTuning } from '../model/options.ts'

export interface ConsensusRunnerComponents {
  readonly configuration: Configuration
  /** The member that this process acts for: itself, or its former member after a restart. */
  readonly self: MemberId
  /**
   * True if `self` is the former member.
   * @default false
   */
  readonly isFormer?: boolean
  /** The record that the former member persisted. */
  readonly durable?: ConsensusRecord | undefined
  readonly tuning: MembershipTuning
  readonly out: Pick<MembershipEffectQueue<unknown>, 'persist' | 'warn' | 'counters'>
}

export interface ConsensusRunnerCallbacks {
  send(to: MemberId, message: ConsensusMessage): void
  /** Sends to every other voter. */
  broadcast(message: ConsensusMessage): void
  /** Called once. The decision must be durable before it is revealed to other members. */
  decided(decision: Decision): void
}

export class ConsensusRunner {
  readonly #consensus: Consensus
  /** The electorate index of the member that this process acts for. */
  readonly #self: number
  readonly #out: ConsensusRunnerComponents['out']
  readonly #callbacks: ConsensusRunnerCallbacks
  /** For each write in flight, maps the machine's token to the token that `Consensus` assigned. */
  readonly #records = new Map<number, number>()
  #timerAtMs = Infinity

  constructor(
    { configuration, self, isFormer = false, durable, tuning, out }: ConsensusRunnerComponents,
    callbacks: ConsensusRunnerCallbacks
  ) {
    const { recoveryTimeoutMs, recoveryRankDelayMs: rankDelayMs } = tuning
    const components = { configuration, self, isFormer, ...(durable === undefined ? {} : { durable }) }
    this.#consensus = new Consensus(components, { recoveryTimeoutMs, rankDelayMs })
    this.#self = Electorate.withAbsent(configuration).indexOf(self)
    this.#out = out
    this.#callbacks = callbacks
  }

  /** @throws {MembershipError} MEMBERSHIP_CONFLICT if a member has violated the protocol. The caller must stop. */
  apply(now: number, input: ConsensusInput): void {
    const { counters } = this.#out
    const { votesKnown } = this.#consensus
    const effects = this.#consensus.apply(now, input)
    counters.votesHeard += this.#consensus.votesKnown - votesKnown
    for (const effect of effects) {
      switch (effect.kind) {
        case 'persist':
          this.#records.set(this.#out.persist({ kind: 'acceptor', record: effect.record }), effect.token)
          break
        case 'send':
          this.#callbacks.send(effect.to, effect.message)
          break
        case 'broadcast':
          // Votes and prepares are broadcast only once (retransmissions are unicast), so they can be counted here.
          if (effect.message.kind === 'votes') counters.votesCast++
          else if (effect.message.kind === 'prepare') counters.ballotsBegun++
          this.#callbacks.broadcast(effect.message)
          break
        case 'timer':
          this.#timerAtMs = effect.atMs
          break
        case 'decide':
          if (!effect.decision.fast && effect.decision.ballot.member === this.#self) counters.ballotsWon++
          this.#callbacks.decided(effect.decision)
          break
      }
    }
  }

  /** Applies a message, or drops it with a warning if it is invalid in this configuration. Throws like `apply`. */
  receive(now: number, from: MemberId, message: ConsensusMessage): void {
    try {
      this.apply(now, { kind: 'message', from, message })
    } catch (error) {
      if (!(error instanceof MembershipError) || error.code !== 'MEMBERSHIP_INVALID_MESSAGE') throw error
      this.#out.counters.messagesRefused++
      this.#out.warn('dropped an invalid consensus message', { from, reason: error.message })
    }
  }

  /** Reports that a record is durable. Unknown tokens are ignored. */
  persisted(now: number, token: number): void {
    const record = this.#records.get(token)
    if (record === undefined) return
    this.#records.delete(token)
    this.apply(now, { kind: 'persisted', token: record })
  }

  advance(now: number): void {
    if (now < this.#timerAtMs) return
    this.#timerAtMs = Infinity
    this.apply(now, { kind: 'timer' })
  }

  get nextAtMs(): number {
    return this.#timerAtMs
  }

  /** True while this member has done nothing that could lead to the next configuration (rule M16). */
  get isOpen(): boolean {
    return this.#consensus.isOpen
  }

  /** @throws Error if an invariant is violated. */
  invariants(): void {
    this.#consensus.invariants()
  }
}
