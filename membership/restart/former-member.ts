/**
 * Takes part in consensus as the member that this process was before it restarted, until a decision removes that
 * member, or for as long as it is an absent voter (rule M19).
 *
 * Rule M4; see `restart.ts`. The acceptor resumes from its persisted record, so it forgets nothing that others may have
 * counted. A former member casts no fast vote, and starts ballots only once the restarted processes can form a quorum.
 * A former agent has no vote and does nothing (rule M13).
 *
 * A joiner that crashed before it stored its first configuration resumes from an empty record. That is correct, because
 * a member stores a configuration before it votes in it.
 *
 * Pure: time is an argument.
 */
import { ConsensusRunner } from '../consensus/runner.ts'
import { nextConfiguration, type Member, type MemberId } from '../model/configuration.ts'
import type { ConsensusMessage, ConsensusRecord } from '../protocol/consensus-messages.ts'
import { recordOf } from '../view-change/history.ts'
import type { MembershipEffectQueue } from '../protocol/effects.ts'
import { Electorate } from '../model/voters.ts'
import type { ConsensusEnvelope, DecisionRecord } from '../protocol/messages.ts'
import type { RestartQuorum } from './quorum.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { StartMark, StartMarks } from '../model/start-marks.ts'

export interface FormerMemberComponents {
  /** This process. */
  readonly self: Member
  readonly options: MembershipTuning
  readonly marks?: StartMarks | undefined
  readonly out: MembershipEffectQueue<unknown>
}

export class FormerMember {
  readonly #self: Member
  readonly #mark: StartMark | undefined
  readonly #out: MembershipEffectQueue<unknown>
  readonly #quorum: RestartQuorum
  /** Undefined if the former member has no vote. */
  readonly #consensus: ConsensusRunner | undefined
  #now = 0

  /**
   * @param record the former member's persisted acceptor state
   * @param decided called with the decision of this configuration
   */
  constructor(
    { self, options: tuning, marks, out }: FormerMemberComponents,
    quorum: RestartQuorum,
    record: ConsensusRecord | undefined,
    decided: (now: number, record: DecisionRecord) => void
  ) {
    this.#self = self
    this.#mark = marks?.own
    this.#out = out
    this.#quorum = quorum
    const { configuration, former } = quorum
    const { voters } = Electorate.withAbsent(configuration)
    if (!voters.some(({ id }) => id === former)) return
    this.#consensus = new ConsensusRunner(
      { configuration, self: former, isFormer: true, durable: record, tuning, out },
      {
        send: (to, message) => {
          this.#send(to, message)
        },
        broadcast: message => {
          for (const { id } of voters) if (id !== former) this.#send(id, message)
        },
        decided: decision => {
          decided(this.#now, recordOf(configuration, nextConfiguration(configuration, decision.cut), decision))
        }
      }
    )
  }

  receive(now: number, { sender, message }: ConsensusEnvelope): void {
    this.#now = now
    this.#consensus?.receive(now, sender.id, message)
  }

  persisted(now: number, token: number): void {
    this.#now = now
    this.#consensus?.persisted(now, token)
  }

  advance(now: number): void {
    this.#now = now
    this.#consensus?.advance(now)
  }

  /** Starts ballots once the restarted processes can form a quorum. */
  startIfDue(now: number, isJoining: boolean): void {
    this.#now = now
    const due = this.#consensus === undefined ? undefined : this.#quorum.due(now, isJoining)
    if (due === undefined) return
    this.#consensus!.apply(now, { kind: 'suspects', members: due.others })
    this.#consensus!.apply(now, { kind: 'offer', cut: due.cut })
    this.#consensus!.apply(now, { kind: 'recover' })
  }

  get nextAtMs(): number {
    return this.#consensus?.nextAtMs ?? Infinity
  }

  #send(to: MemberId, message: ConsensusMessage): void {
    const { former, position, successors } = this.#quorum
    this.#out.send(successors.addressOf(to), {
      kind: 'consensus',
      sender: { id: former, address: this.#self.address },
      position,
      message,
      ...(this.#mark && { mark: this.#mark })
    })
  }
}
