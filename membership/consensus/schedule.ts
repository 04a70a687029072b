/**
 * The timing of consensus: when a member starts a classic ballot and when it retransmits.
 *
 * Recovery starts as soon as the fast round can no longer succeed, or after a timeout (rule M2). Members take turns as
 * coordinator by rank, and the ballot timeout doubles with each round. This replaces the single randomized timer of
 * Rapid (Suresh et al., ATC '18, section 4.3). Jitter comes from a hash of the member ID.
 *
 * Safety does not depend on any of these times. Pure: time is an argument.
 */
import type { Configuration } from '../model/configuration.ts'
import { backoff, jitter } from '../base/backoff.ts'
import { MembershipError } from '../base/errors.ts'
import { Electorate } from '../model/voters.ts'
import { hash64, hashFraction } from '../model/hash.ts'

/**
 * Timing options of `Consensus`, in milliseconds.
 * @internal
 */
export interface ConsensusOptions {
  /**
   * T: how long the fast round may go without a new vote before classic ballots start. A higher value gives slow
   * members more time to complete the fast round.
   * @default 1000
   */
  readonly recoveryTimeoutMs?: number
  /**
   * d: the delay between successive coordinators. It should exceed the message latency, or coordinators preempt each
   * other.
   * @default 50
   */
  readonly rankDelayMs?: number
  /**
   * The timeout of the first ballot, after which a higher ballot may start. It doubles with each round.
   * @default 200
   */
  readonly ballotTimeoutMs?: number
  /**
   * The maximum ballot timeout.
   * @default 5000
   */
  readonly ballotTimeoutMaxMs?: number
  /**
   * The delay before an undecided member first retransmits. It doubles with each retransmission.
   * @default 200
   */
  readonly retransmitMs?: number
  /**
   * The maximum delay between retransmissions.
   * @default 2000
   */
  readonly retransmitMaxMs?: number
}

export const CONSENSUS_DEFAULTS: Required<ConsensusOptions> = Object.freeze({
  recoveryTimeoutMs: 1000,
  rankDelayMs: 50,
  ballotTimeoutMs: 200,
  ballotTimeoutMaxMs: 5000,
  retransmitMs: 200,
  retransmitMaxMs: 2000
})

/**
 * @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS unless every time is positive and no maximum is below its
 * initial value.
 */
export function checkConsensusOptions(options: Required<ConsensusOptions>): void {
  const refuse = (why: string): never => {
    throw new MembershipError('MEMBERSHIP_INVALID_OPTIONS', why)
  }
  for (const [name, value] of Object.entries(options)) {
    if (!Number.isFinite(value) || value <= 0)
      refuse(`${name} must be a positive number of milliseconds; it is ${value}.`)
  }
  if (options.ballotTimeoutMaxMs < options.ballotTimeoutMs)
    refuse('ballotTimeoutMaxMs must not be less than ballotTimeoutMs.')
  if (options.retransmitMaxMs < options.retransmitMs) refuse('retransmitMaxMs must not be less than retransmitMs.')
}

/** While votes keep arriving, the fast round may take up to this many times `recoveryTimeoutMs`. */
const TIMEOUTS_MAX = 8

/** Separate seeds keep the three uses of the hash independent. */
const RANK_SEED = 1n
const BALLOT_SEED = 2n
const REPEAT_SEED = 3n

export class ConsensusSchedule {
  readonly #configuration: Configuration
  readonly #electorate: Electorate
  /** The index of this member in the electorate. */
  readonly #self: number
  readonly #options: Required<ConsensusOptions>
  /** When this member first noticed that consensus is in progress. */
  #activeSinceMs: number | undefined
  /** The number of known fast votes, and when the latest of them arrived. */
  #votes = 0
  #votedAtMs = -Infinity
  /** When the fast round times out. */
  #fastEndsMs = Infinity
  /** When classic ballots became due. */
  #dueAtMs: number | undefined
  /** When the latest known ballot times out. No new ballot starts before then. */
  #ballotEndsMs = -Infinity
  #repeatAtMs = Infinity
  #repeats = 0
  /** The number of members that coordinate before this one. */
  #rank = 0
  /** Indexed like the electorate. Computed lazily. */
  #rankHashes: readonly bigint[] | undefined

  constructor(configuration: Configuration, self: number, options: Required<ConsensusOptions>) {
    this.#configuration = configuration
    this.#electorate = Electorate.withAbsent(configuration)
    this.#self = self
    this.#options = options
  }

  get isActive(): boolean {
    return this.#activeSinceMs !== undefined
  }
  /** True once classic ballots are due. */
  get isDue(): boolean {
    return this.#dueAtMs !== undefined
  }
  /** The number of retransmissions since `restartRepeats` was last called. */
  get repeats(): number {
    return this.#repeats
  }

  /** Starts the timeouts at the first sign that consensus is in progress. Later calls do nothing. */
  activate(now: number): void {
    if (this.#activeSinceMs !== undefined) return
    this.#activeSinceMs = now
    this.#scheduleRepeat(now)
  }

  /**
   * Makes classic ballots due once the fast round cannot succeed or has timed out. They stay due.
   * @param votes the number of known fast votes
   * @param isUrgent true if a voter has probably failed. The timeout then counts from `activate`, and otherwise from
   * the latest vote: while votes still arrive, the voters are merely slow, and ballots would slow them further.
   */
  update(now: number, canFastRoundSucceed: boolean, votes = 0, isUrgent = false): void {
    if (this.#activeSinceMs === undefined || this.#dueAtMs !== undefined) return
    if (votes > this.#votes) this.#votedAtMs = now
    this.#votes = votes
    const { recoveryTimeoutMs } = this.#options
    const extensionMs = isUrgent ? 0 : Math.max(0, this.#votedAtMs - this.#activeSinceMs)
    this.#fastEndsMs = this.#activeSinceMs + Math.min(recoveryTimeoutMs + extensionMs, TIMEOUTS_MAX * recoveryTimeoutMs)
    if (!canFastRoundSucceed || now >= this.#fastEndsMs) this.#dueAtMs = now
  }

  /** Makes classic ballots due immediately, regardless of the fast round. */
  expedite(now: number): void {
    this.activate(now)
    this.#dueAtMs ??= now
  }

  /**
   * Computes this member's position in the coordinator order, which is by hash. Members in `last` rank after all
   * others.
   */
  rank(last: ReadonlySet<number>): void {
    const { id } = this.#configuration
    this.#rankHashes ??= this.#electorate.voters.map(member => hash64(`${id}/${member.id}`, RANK_SEED))
    const own = this.#rankHashes[this.#self]!
    const ownIsLast = last.has(this.#self)
    let before = 0
    this.#rankHashes.forEach((hash, index) => {
      if (index === this.#self) return
      const isLast = last.has(index)
      if (isLast !== ownIsLast ? ownIsLast : hash !== own ? hash < own : index < this.#self) before++
    })
    this.#rank = before
  }

  /** Whether it is this member's turn to start a ballot. */
  mayStart(now: number): boolean {
    return now >= this.#startAtMs()
  }

  /**
   * Starts the timeout for a ballot of this round, which was just started, promised or seen in a rejection. No new
   * ballot starts until it expires.
   */
  waitOut(now: number, round: number): void {
    const { ballotTimeoutMs, ballotTimeoutMaxMs } = this.#options
    const timeoutMs = backoff(
      round - 1,
      ballotTimeoutMs,
      ballotTimeoutMaxMs,
      jitter(this.#fraction(round, BALLOT_SEED), 1)
    )
    this.#ballotEndsMs = Math.max(this.#ballotEndsMs, now + timeoutMs)
  }

  /** Resets the retransmission backoff after this member has sent something new. */
  restartRepeats(now: number): void {
    this.#repeats = 0
    this.#scheduleRepeat(now)
  }

  /** Returns true once for each retransmission that is due. */
  takeRepeat(now: number): boolean {
    if (now < this.#repeatAtMs) return false
    this.#repeats++
    this.#scheduleRepeat(now)
    return true
  }

  /** The next deadline, or Infinity. */
  nextAtMs(): number {
    return Math.min(this.isDue ? Infinity : this.#fastEndsMs, this.#startAtMs(), this.#repeatAtMs)
  }

  #startAtMs(): number {
    if (this.#dueAtMs === undefined) return Infinity
    return Math.max(this.#dueAtMs, this.#ballotEndsMs) + this.#rank * this.#options.rankDelayMs
  }

  #scheduleRepeat(now: number): void {
    const { retransmitMs, retransmitMaxMs } = this.#options
    this.#repeatAtMs =
      now +
      backoff(this.#repeats, retransmitMs, retransmitMaxMs, jitter(this.#fraction(this.#repeats, REPEAT_SEED), 0.75))
  }

  /** A number in [0, 1) that differs between members and attempts. */
  #fraction(attempt: number, seed: bigint): number {
    return hashFraction(`${this.#configuration.id}/${this.#electorate.voters[this.#self]!.id}/${attempt}`, seed)
  }
}
