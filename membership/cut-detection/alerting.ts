/**
 * Turns the alerts of this member and of others into the one cut that this member proposes per configuration.
 *
 * Rapid (Suresh et al., ATC '18), section 4.2. An alert is one observer's report about one subject. `cut-detector.ts`
 * tallies the alerts, and a stable cut is proposed after a short quiet period (`proposal-delay.ts`).
 *
 * - If more than half of this member's subjects are failing, its own network may be at fault. It then waits until
 *   another member reports one of them (rule M10).
 * - While this member is cut off from the majority, it does not reinforce reports, because it cannot tell which members
 *   are alive (rule M14).
 * - It does not reinforce reports about a subject that it hears well. Without gossip, it passes on the reports of
 *   others once a removal is overdue, because the two sides of a partial partition do not get each other's (rule M21).
 * - A metadata update is an alert too (rule M13). It is sent without waiting for the batch window, because it is stable
 *   immediately and other members must learn of it before its author votes.
 *
 * Pure: time is an argument.
 */
import type { Broadcaster } from '../dissemination/broadcaster.ts'
import { rootVoteOf } from '../dissemination/tree.ts'
import type { Address } from '../environment/environment.ts'
import { type Cut, cutDigest, type Member, type MemberId, normalizeCut, type Update } from '../model/configuration.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { View } from '../model/view.ts'
import {
  type ReportSubject,
  bitsOf,
  type Hearing,
  type MergedReports,
  type Report,
  type ReportableFaults,
  reportOf,
  ReportTable
} from '../protocol/alerts.ts'
import type { Counters } from '../protocol/counters.ts'
import type { ProbeReply } from '../protocol/messages.ts'
import type { TallyExplanation } from '../protocol/view-change.ts'
import { CutDetector } from './cut-detector.ts'
import { LoneVoterProbe } from './lone-voter-probe.ts'
import { ProposalDelay } from './proposal-delay.ts'
import { OwnAlerts } from './own-alerts.ts'
import type { Settlement } from './removal-tallies.ts'
import { RENEW_TIMEOUTS } from './tally-timeouts.ts'

/** The minimum interval between checks of changed tallies, as a fraction of the batch window. */
const CHECK_WINDOWS = 0.1

/** Callbacks into the member that owns the `Alerting`. */
export interface AlertingCallbacks {
  /** Proposes the cut. Called at most once per configuration. */
  propose(cut: Cut): void
  /** Probes the joiner at its advertised address, and reports it if it responds. */
  verifyJoiner(joiner: Member): void
  /** Probes a joining voter again. The response goes to `answered`. */
  probe(joiner: Member, sequence: number): void
  /** Whether this member is cut off from the majority. */
  isCutOff(): boolean
  /** How a subject has responded to recent probes. */
  hearing(subject: MemberId): Hearing | undefined
  /** Whether the application can do without these members, of which some are alive. */
  canRemove(members: ReadonlySet<MemberId>): boolean
  /** This member has recognized a partial partition. */
  settled(settlement: Settlement): void
  /** Restarts monitoring of a subject whose report has expired. */
  resetDetector(subject: MemberId): void
  /** A member sent two different metadata values with the same version. The first to arrive wins. */
  contradicted(update: Update): void
}

export class Alerting {
  readonly #tuning: MembershipTuning
  readonly #counters: Counters
  readonly #callbacks: AlertingCallbacks
  #view!: View
  #detector!: CutDetector
  #broadcaster!: Broadcaster
  #own!: OwnAlerts
  #delay!: ProposalDelay
  /** The reports already counted. Gossip delivers each report several times. */
  #heard!: ReportTable
  /** Members that sent conflicting updates. The owner is notified once per member. */
  #contradicted = new Set<MemberId>()
  /** When a tally last changed, in this or an earlier configuration. */
  #changedAtMs = 0
  #hasProposed = false
  /** Whose reports of failures this member sends. */
  #sends: 'own' | 'all' = 'own'
  readonly #loneVoterProbe: LoneVoterProbe
  /** The tally version at the last check. */
  #checkedVersion = 0
  #checkedAtMs = -Infinity
  /** When to check the tallies even if none changes. */
  #checkAtMs = Infinity
  /** The subjects that this member's detectors consider faulty. */
  #faulty: readonly MemberId[] = []
  /** The arguments and tally version of the last `reportFaulty` call, used to skip identical calls. */
  #lastFaults = ''
  /** Incremented whenever a tally changes. */
  version = 0
  firstAlertAtMs: number | undefined
  proposedAtMs: number | undefined

  constructor(tuning: MembershipTuning, counters: Counters, callbacks: AlertingCallbacks) {
    this.#tuning = tuning
    this.#counters = counters
    this.#callbacks = callbacks
    this.#loneVoterProbe = new LoneVoterProbe(tuning, (joiner, sequence) => {
      callbacks.probe(joiner, sequence)
    })
  }

  /** Enters a new configuration. */
  enter(view: View, broadcaster: Broadcaster): void {
    const delayedAddresses: readonly Address[] = (this.#detector as CutDetector | undefined)?.delayedAddresses() ?? []
    this.#view = view
    this.#detector = new CutDetector(view.configuration, view.overlay, {
      ...this.#tuning,
      delayedAddresses,
      canRemove: members => this.#callbacks.canRemove(members)
    })
    this.#broadcaster = broadcaster
    this.#own = new OwnAlerts(this.#tuning, view, broadcaster)
    this.#delay = new ProposalDelay(this.#tuning, view.electorate.size, this.#changedAtMs)
    this.#heard = new ReportTable(view.overlay)
    this.#contradicted = new Set()
    // Only voters propose.
    this.#hasProposed = !view.votes
    this.#sends = 'own'
    this.#loneVoterProbe.enter()
    this.#checkedVersion = this.version
    this.#checkAtMs = Infinity
    this.#faulty = []
    this.#lastFaults = ''
    this.firstAlertAtMs = undefined
    this.proposedAtMs = undefined
  }

  /**
   * Reports failed subjects. `silent` subjects stopped responding while this member was in contact with a majority.
   * `proven` subjects have hard evidence against them, such as refused connections. If this member may be cut off, it
   * holds back the proven subjects until another member reports one of them.
   * @param faulty all subjects that the detectors consider faulty
   * @param maybeCutOff true if so many subjects are failing that this member's own network may be at fault
   */
  reportFaulty(
    now: number,
    faulty: readonly MemberId[],
    { proven, silent }: ReportableFaults,
    maybeCutOff: boolean
  ): void {
    this.#faulty = faulty
    if (proven.length + silent.length === 0) return
    this.#renew(now, [...proven, ...silent])
    const faults = `${this.version} ${maybeCutOff} ${proven.join()} ${silent.join()}`
    if (faults === this.#lastFaults) return
    this.#lastFaults = faults
    const waits = maybeCutOff && !proven.some(subject => this.#detector.tally(subject) > 0)
    for (const subject of waits ? silent : [...proven, ...silent]) {
      if (!this.#own.has(`remove ${subject}`)) this.reportRemoval(now, subject)
    }
  }

  /**
   * Keeps the reports of lasting failures from lapsing (rule M7). The reports of a mass failure are left to age, because
   * its members are promoted when they would lapse.
   */
  #renew(now: number, subjects: readonly MemberId[]): void {
    const renewMs = RENEW_TIMEOUTS * this.#tuning.unstableTimeoutMs
    const due = subjects.filter(subject => now - this.#own.createdAtMs(`remove ${subject}`) >= renewMs)
    if (due.length === 0) return
    const massFailures = this.#detector.massFailures(this.#heardSubjects())
    for (const subject of due) {
      if (massFailures.includes(subject)) continue
      this.#own.forget(`remove ${subject}`)
      this.reportRemoval(now, subject)
    }
  }

  /** Returns false if this member does not observe the subject or has already reported it. */
  reportRemoval(now: number, subject: MemberId): boolean {
    return this.#report(now, `remove ${subject}`, { subject })
  }

  /** @param stuck members that cannot report in this configuration. The report counts for them too (rule M6). */
  reportJoin(now: number, joiner: Member, stuck: readonly MemberId[] = []): void {
    this.#report(now, `join ${joiner.id}`, { joiner, stuck })
  }

  /** Retransmits this member's report of a joiner, if there is one, because another member lacks it (rule M22). */
  repeatJoin(now: number, joiner: Member): void {
    this.#own.repeatSoon(now, `join ${joiner.id}`)
  }

  /** Announces this member's new metadata. Call at most once per configuration. */
  reportUpdate(now: number, update: Update): void {
    this.#report(now, 'update', { update })
    this.#own.sendSoon(now)
  }

  /** Tallies reports, including this member's own. Returns the joiners named in new reports. */
  receive(now: number, reports: readonly Report[]): Member[] {
    const joiners: Member[] = []
    for (const report of reports) {
      const news = this.#heard.add(report)
      if (news === undefined) {
        this.#counters.reportsRedundant++
        this.#checkUpdate(report.update)
        continue
      }
      this.#counters.alertsHeard[report.status] += bitsOf(news.newBits).length
      this.#count(now, news.entry, news.newBits)
      this.#followAttempt(news.entry)
      if (this.#sends === 'all') this.#passOn(now, news.entry, news.newBits)
      if (news.entry.joiner !== undefined) joiners.push(news.entry.joiner)
    }
    return joiners
  }

  /** Handles a probe response from a non-member. */
  answered(now: number, reply: ProbeReply): void {
    if (this.#loneVoterProbe.replied(reply)) this.#checkAtMs = now
  }

  /**
   * Sends due alerts, expires old tallies, and proposes a cut when it is due. Returns true if a tally changed since the
   * last check.
   */
  advance(now: number): boolean {
    this.#own.advance(now)
    if (now < this.#dueAtMs) return false
    this.#expire(now)
    if (!this.#hasProposed) this.#proposeSettled(now)
    const changed = this.#checkedVersion !== this.version
    this.#checkedVersion = this.version
    this.#checkedAtMs = now
    this.#checkAtMs = this.#nextCheckMs(now)
    return changed
  }

  get nextAtMs(): number {
    return Math.min(this.#own.nextAtMs, this.#dueAtMs)
  }

  /**
   * When to check the tallies: at their next deadline, or shortly after a change, so that one check covers many
   * changes.
   */
  get #dueAtMs(): number {
    if (this.#checkedVersion === this.version) return this.#checkAtMs
    return Math.min(this.#checkAtMs, this.#checkedAtMs + this.#tuning.batchWindowMs * CHECK_WINDOWS)
  }

  /** The next deadline after a check. The check has already handled deadlines in the past. */
  #nextCheckMs(now: number): number {
    const deadline = this.#detector.deadline()
    const expiryMs = deadline !== undefined && deadline > now ? deadline : Infinity
    return this.#hasProposed ? expiryMs : Math.min(expiryMs, this.#loneVoterProbe.nextAtMs(now) ?? this.#delay.endsAtMs)
  }

  /** See `CutDetector.missingReports`. */
  missingReports(joiner: Member): MemberId[] | undefined {
    return this.#detector.missingReports(joiner)
  }

  /** Members with at least H/2 reports. Consensus does not wait for their votes. */
  likelyFailed(): Set<MemberId> {
    return new Set(this.#detector.likelyFailed())
  }

  /** Proposes the stable cut immediately, for a member that decides alone. Returns false if there is no stable cut. */
  proposeNow(now: number): boolean {
    if (!this.#hasProposed) this.#propose(now, this.#detector.proposal(now))
    return this.#hasProposed
  }

  /** Proposes to admit only this joiner, unless the tallies are about to produce a cut of their own (rule M22). */
  proposeAlone(now: number, joiner: Member): void {
    if (this.#hasProposed || this.#detector.outline(now) !== undefined) return
    if (this.#detector.unstable().removals.length === 0) this.#propose(now, normalizeCut([joiner], []))
  }

  explain(): TallyExplanation[] {
    return this.firstAlertAtMs === undefined ? [] : this.#detector.explain()
  }

  invariants(): void {
    this.#detector.invariants()
  }

  #report(now: number, key: string, about: ReportSubject): boolean {
    const report = this.#own.create(now, key, about)
    if (report === undefined) return false
    this.#counters.alertsMade[report.status]++
    this.receive(now, [report])
    return true
  }

  /**
   * Lets an agent report a joiner again after the voters have voided its reports and started a new attempt (rule M6).
   * The agent's own tallies decide nothing, and its earlier report does not count in the new attempt.
   */
  #followAttempt({ joiner, attempt }: MergedReports): void {
    if (joiner === undefined || this.#view.votes) return
    if (this.#own.followAttempt(`join ${joiner.id}`, attempt)) this.#callbacks.verifyJoiner(joiner)
  }

  #checkUpdate(update: Update | undefined): void {
    if (update === undefined || this.#contradicted.has(update.member) || !this.#heard.contradicts(update)) return
    this.#contradicted.add(update.member)
    this.#callbacks.contradicted(update)
  }

  /** @param fresh a bit mask of the observers whose report is new */
  #count(now: number, entry: MergedReports, fresh: number): void {
    if (!this.#addToTally(now, entry, fresh)) return
    this.version++
    this.firstAlertAtMs ??= now
    this.#changedAtMs = now
    this.#delay.tallyChanged(now)
  }

  /** Returns whether a tally changed. */
  #addToTally(now: number, { subject, joiner, update, observers }: MergedReports, fresh: number): boolean {
    if (update !== undefined) return this.#detector.reportUpdate(update)
    let changed = false
    for (const bit of bitsOf(fresh)) {
      const observer = observers[bit]!
      if (
        joiner === undefined
          ? this.#detector.reportRemoval(observer, subject)
          : this.#detector.reportJoin(observer, joiner)
      )
        changed = true
      else if (joiner === undefined) {
        this.#detector.renewRemoval(now, observer, subject)
        this.#counters.removalsLapsed++
      }
    }
    return changed
  }

  /** Reinforces overdue reports and expires old tallies. */
  #expire(now: number): void {
    const deadline = this.#detector.deadline()
    if (deadline === undefined || now < deadline) return
    const { removals, joins } = this.#detector.overdue(now)
    if (removals.length > 0 && !this.#callbacks.isCutOff()) this.#reinforce(now, removals)
    for (const joiner of joins) if (!this.#own.has(`join ${joiner.id}`)) this.#callbacks.verifyJoiner(joiner)
    const { promoted, voided, lapsed, settled } = this.#detector.expire(now, this.#heardSubjects())
    if (promoted.length + voided.length + lapsed.length + settled.length > 0) this.version++
    if (this.#view.votes) for (const settlement of settled) this.#callbacks.settled(settlement)
    this.#counters.removalsPromoted += promoted.length
    this.#counters.joinsVoided += voided.length
    this.#counters.removalsLapsed += lapsed.length
    for (const joiner of voided) {
      if (this.#own.forget(`join ${joiner.id}`)) this.#callbacks.verifyJoiner(joiner)
    }
    for (const { subject, observers } of lapsed) {
      if (observers.includes(this.#view.self.id) && this.#own.forget(`remove ${subject}`))
        this.#callbacks.resetDetector(subject)
    }
  }

  #reinforce(now: number, overdue: readonly MemberId[]): void {
    // Detectors notice heavy loss at very different times. Members that are failing together belong in one cut.
    const failingToo = this.#view.subjects.filter(subject => this.#callbacks.hearing(subject) === 'rarely')
    for (const subject of [...overdue, ...failingToo])
      if (this.#callbacks.hearing(subject) !== 'well' && this.reportRemoval(now, subject))
        this.#counters.alertsReinforced++
    const { votes, electorate } = this.#view
    if (this.#sends === 'all' || !votes || electorate.size > this.#tuning.unicastMembersMax) return
    this.#sends = 'all'
    for (const entry of this.#heard.entries()) this.#passOn(now, entry, entry.mask)
  }

  /** Leaves out reports that have lapsed, which would be new to a member that missed them. */
  #passOn(now: number, entry: MergedReports, observers: number): void {
    if (entry.status !== 'remove') return
    const bits = bitsOf(observers).filter(bit => this.#detector.hasRemovalReport(entry.observers[bit]!, entry.subject))
    const current = bits.reduce((mask, bit) => mask + 2 ** bit, 0)
    if (bits.some(bit => entry.observers[bit] !== this.#view.self.id))
      this.#own.enqueue(now, reportOf(entry, current, false))
  }

  /** The subjects that currently respond to this member. */
  #heardSubjects(): Set<MemberId> {
    const heard = new Set(this.#view.subjects)
    for (const subject of this.#faulty) heard.delete(subject)
    return heard
  }

  /** Proposes the stable cut once its delay has passed. A sole voter first checks that joining voters are alive. */
  #proposeSettled(now: number): void {
    this.#delay.update(now, this.#detector.outline(now), this.#detector.latestArrivalMs)
    if (now < this.#delay.endsAtMs && !this.#loneVoterProbe.isProbing && !this.#agreesWithRoot(now)) return
    if (this.#delay.awaitsArrivals) this.#detector.giveUpArrivals()
    const cut = this.#detector.proposal(now)
    this.#propose(
      now,
      cut !== undefined && this.#view.electorate.size === 1 ? this.#loneVoterProbe.take(now, cut) : cut
    )
  }

  /** True if the root of the tree has already waited out the delay for this member's stable cut (rule M18). */
  #agreesWithRoot(now: number): boolean {
    const rootVote = rootVoteOf(this.#broadcaster)
    const cut = rootVote === undefined ? undefined : this.#detector.proposal(now)
    return cut !== undefined && cutDigest(cut) === rootVote
  }

  #propose(now: number, cut: Cut | undefined): void {
    if (cut === undefined) return
    this.#hasProposed = true
    this.#counters.proposals++
    this.proposedAtMs = now
    this.#callbacks.propose(cut)
  }
}
