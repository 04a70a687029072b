/**
 * Tracks whether this member can reach a majority of the voters. After `isolationTimeoutMs` without one, it is
 * isolated.
 *
 * - If all members vote, the failure detectors supply the state of this member's subjects (Suresh et al., ATC '18,
 *   section 4.1). With up to K + 1 members that covers the cluster. In a larger cluster, this member also probes other
 *   voters once half of its subjects are failing.
 * - If only some members vote (rule M13), this member may observe no voter, so it always probes voters itself. A voter
 *   does so once per probe interval and an agent once per `quietTimeoutMs`. Each round probes enough voters that at
 *   least one would be silent if a majority were gone. If one is silent, or half of the subjects are failing, it probes
 *   more voters until a majority responds.
 *
 * Voters in an unknown state are extrapolated from the known voters. Silence observed here never removes a member.
 * `majority-contact.ts` answers a different question: whether this member may report others for silence.
 *
 * Pure: time is an argument.
 */
import type { Member, MemberId } from '../model/configuration.ts'
import { hash32, hashFraction } from '../model/hash.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { View } from '../model/view.ts'
import { Electorate } from '../model/voters.ts'

/** Maximum number of voters probed per round. The rest are probed in later rounds. */
const ASKED_MAX = 11
/** The maximum sample size when all members vote, which keeps memory independent of the cluster size. */
const SAMPLE_MAX = 2 * ASKED_MAX
const SEED = 6n

/** The state of a probed voter. */
interface Asked {
  /** When the oldest outstanding probe was sent. */
  askedMs: number | undefined
  /** Whether the voter responded to the last probe. Undefined before the first response or timeout. */
  answers: boolean | undefined
  /** Since when the voter has been responding while `#isDoubtful` was set, or Infinity. */
  heardSinceMs: number
}

export class Reachability {
  readonly #tuning: MembershipTuning
  readonly #ask: (voter: Member) => void
  #view!: View
  /** Voters that need no extra probes, because a failure detector already monitors them. */
  #observed: ReadonlySet<MemberId> = new Set()
  /** The probed voters, most recent last. */
  readonly #asked = new Map<MemberId, Asked>()
  #cursor = 0
  #nextCheckMs = Infinity
  #nextSurveyMs = -Infinity
  /** True if a voter fell silent since the last survey. */
  #alarmed = false
  /** True while at least half of the subjects are failing. */
  #isDoubtful = false
  #hasStableMajority = false
  /** Since when less than a majority has been reachable. */
  #shortSinceMs: number | undefined
  #isolated = false

  /** @param ask sends a probe to a voter. Any message from that voter counts as a response. */
  constructor(tuning: MembershipTuning, ask: (voter: Member) => void) {
    this.#tuning = tuning
    this.#ask = ask
  }

  /** True while this member cannot reach a majority of the voters, counting itself if it votes. */
  get isolated(): boolean {
    return this.#isolated
  }

  /**
   * True if at least half of the subjects are failing, but a majority of the voters has been responding for long enough
   * that live subjects would have responded too. Only computed in clusters with agents. Without it, a member that loses
   * most of its subjects would assume that it is cut off (rule M10), and a few voters could never report the failure of
   * many agents.
   */
  get hasStableMajority(): boolean {
    return this.#hasStableMajority
  }

  enter(now: number, view: View): void {
    const { electorate, self, subjects } = view
    this.#view = view
    this.#observed = new Set(electorate.isPartial ? [] : subjects)
    for (const id of this.#asked.keys())
      if (electorate.indexOf(id) < 0 || this.#observed.has(id)) this.#asked.delete(id)
    this.#cursor = hash32(self.id, SEED) % electorate.size
    const checks = electorate.isPartial && this.#hasOthers
    this.#nextCheckMs = checks ? now + this.#checkIntervalMs * hashFraction(`${self.id} ${view.epoch}`, SEED) : Infinity
  }

  /** Records that a valid message arrived from a member. */
  heard(now: number, id: MemberId): void {
    const voter = this.#asked.get(id)
    if (voter === undefined) return
    voter.askedMs = undefined
    voter.answers = true
    if (this.#isDoubtful) voter.heardSinceMs = Math.min(voter.heardSinceMs, now)
  }

  /** @param failing the number of subjects whose latest probes or connections failed */
  advance(now: number, failing: number): void {
    this.#isDoubtful = failing * 2 >= Math.max(1, this.#view.subjects.length)
    if (!this.#isDoubtful) this.#clearDoubt()
    this.#expire(now)
    this.#hasStableMajority = this.#isDoubtful && this.#view.electorate.isPartial && this.#hasSteadyMajority(now)
    this.#updateIsolation(now, failing)
    if (this.#wantsSurvey) {
      if (now < this.#nextSurveyMs) return
      this.#alarmed = false
      this.#nextSurveyMs = now + this.#tuning.probeIntervalMs
      this.#askNext(now, ASKED_MAX)
    } else if (now >= this.#nextCheckMs) {
      this.#nextCheckMs = now + this.#checkIntervalMs
      this.#askNext(now, this.#view.majority)
    }
  }

  get nextAtMs(): number {
    const { isolationTimeoutMs, probeTimeoutMs } = this.#tuning
    let next = this.#wantsSurvey ? this.#nextSurveyMs : this.#nextCheckMs
    for (const { askedMs } of this.#asked.values())
      if (askedMs !== undefined) next = Math.min(next, askedMs + probeTimeoutMs)
    if (this.#shortSinceMs !== undefined && !this.#isolated)
      next = Math.min(next, this.#shortSinceMs + isolationTimeoutMs)
    return next
  }

  /**
   * Called while most subjects respond. If all members vote, the subjects are evidence enough, and the sample would
   * only go stale.
   */
  #clearDoubt(): void {
    if (this.#view.electorate.isPartial) {
      for (const voter of this.#asked.values()) voter.heardSinceMs = Infinity
    } else {
      this.#asked.clear()
      this.#alarmed = false
    }
  }

  #expire(now: number): void {
    for (const voter of this.#asked.values()) {
      if (voter.askedMs === undefined || now < voter.askedMs + this.#tuning.probeTimeoutMs) continue
      if (voter.answers !== false) this.#alarmed = true
      voter.answers = false
      voter.heardSinceMs = Infinity
      voter.askedMs = undefined
    }
  }

  /** Whether a majority has been responding for longer than a live subject needs for its next response. */
  #hasSteadyMajority(now: number): boolean {
    const { probeIntervalMs, probeTimeoutMs } = this.#tuning
    const steady = [...this.#asked.values()].filter(
      ({ heardSinceMs }) => now >= heardSinceMs + probeIntervalMs + probeTimeoutMs
    )
    return steady.length + this.#own >= this.#view.majority
  }

  #updateIsolation(now: number, failing: number): void {
    if (this.#estimate(failing) >= Electorate.withAbsent(this.#view.configuration).classicQuorum) {
      this.#shortSinceMs = undefined
      this.#isolated = false
      return
    }
    this.#shortSinceMs ??= now
    if (now >= this.#shortSinceMs + this.#tuning.isolationTimeoutMs) this.#isolated = true
  }

  /**
   * Estimates the number of reachable voters, including this member if it votes. Exact if every voter's state is known.
   */
  #estimate(failing: number): number {
    const others = this.#view.electorate.size - this.#own
    let known = this.#observed.size
    let reachable = known === 0 ? 0 : known - failing
    for (const { answers } of this.#asked.values()) {
      if (answers === undefined) continue
      known++
      if (answers) reachable++
    }
    return this.#own + (known === 0 ? others : Math.round((others * reachable) / known))
  }

  /** 1 if this member votes, else 0. */
  get #own(): number {
    return this.#view.votes ? 1 : 0
  }

  /** Whether any other voter is not monitored by a failure detector. */
  get #hasOthers(): boolean {
    return this.#view.electorate.size - this.#own > this.#observed.size
  }

  get #wantsSurvey(): boolean {
    return this.#hasOthers && (this.#alarmed || this.#isDoubtful || this.#shortSinceMs !== undefined)
  }

  get #checkIntervalMs(): number {
    return this.#view.votes ? this.#tuning.probeIntervalMs : this.#tuning.quietTimeoutMs
  }

  #askNext(now: number, count: number): void {
    const {
      electorate: { voters, isPartial },
      self
    } = this.#view
    let left = Math.min(count, ASKED_MAX)
    for (let i = 0; i < voters.length && left > 0; i++) {
      const voter = voters[this.#cursor++ % voters.length]!
      if (voter.id === self.id || this.#observed.has(voter.id)) continue
      left--
      const known = this.#asked.get(voter.id) ?? { askedMs: undefined, answers: undefined, heardSinceMs: Infinity }
      known.askedMs ??= now
      this.#asked.delete(voter.id)
      this.#asked.set(voter.id, known)
      if (!isPartial && this.#asked.size > SAMPLE_MAX) this.#asked.delete(this.#asked.keys().next().value!)
      this.#ask(voter)
    }
  }
}
