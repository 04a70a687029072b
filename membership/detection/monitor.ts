/**
 * Probes this member's subjects, with one failure detector per subject.
 *
 * Suresh et al. (ATC '18), section 4.1. A subject keeps its detector across configurations (rule M7).
 *
 * A member that gets no responses may be cut off itself. `majority-contact.ts` decides whether silence may be reported
 * (rule M14), and `reachability.ts` decides whether the member's status is `isolated`.
 *
 * Pure: time is an argument.
 */
import type { Member, MemberId } from '../model/configuration.ts'
import { MajorityContact } from './majority-contact.ts'
import type { Detector, DetectorFactory } from './detector.ts'
import { nextOnGrid } from './hard-evidence.ts'
import type { Mailbox } from '../protocol/effects.ts'
import type { Address, LinkEvent } from '../environment/environment.ts'
import { hashFraction } from '../model/hash.ts'
import { ProbeClock } from './probe-clock.ts'
import { Reachability } from './reachability.ts'
import type { ProbeReply } from '../protocol/messages.ts'
import type { Hearing, ReportableFaults } from '../protocol/alerts.ts'
import type { MembershipTuning } from '../model/options.ts'
import { STAND_IN_TAG, type Standing } from '../model/standing.ts'
import type { View } from '../model/view.ts'

/** The sequence number of probes that no failure detector requested. */
const SURVEY_SEQUENCE = 0

/** First probes to new subjects open connections, so they are spread over this many half intervals. */
const FIRST_PROBE_SLOTS = 2

/**
 * The maximum time between wake-ups while a response is outstanding. Short steps let `LocalClock` measure stalls
 * precisely, and give the response several event loop turns to arrive, however long each turn takes.
 */
const WAKE_INTERVAL_MAX_MS = 50

/**
 * The maximum grace period after an outage, in probe intervals. TCP doubles the delay between retransmissions, so a
 * subject may stay silent for as long again as the outage lasted.
 */
const GRACE_INTERVALS_MAX = 60
/** A subject has missed a probe if its last response is older than this many probe intervals. */
const OVERDUE_INTERVALS = 1.5
/** Probe intervals added to the grace period, because the two directions of a connection recover at different times. */
const GRACE_INTERVALS = 2

/** A response is late if it takes this much more than twice the previous one. TCP retransmits after 200 ms. */
const LATE_RESPONSE_MS = 150

/** Maximum number of joiners remembered as reached. */
const REACHED_MAX = 4096

/**
 * Probes due within this fraction of the interval may be sent early. The limit keeps alignment from doubling the probe
 * rate for long.
 */
const ALIGN_FRACTION = 0.5

interface Edge {
  readonly subject: Member
  readonly detector: Detector
  /** When the detector declared the subject faulty. Undefined while it is not faulty. */
  faultyAtMs: number | undefined
  /** The subject is not reported for silence before this time (rule M14). */
  readonly graceUntilMs: number
  /** True once a connection to the subject has been open. */
  wasOpen: boolean
  /** The detector is not polled before this time, unless there is a connection event. */
  heldUntilMs: number
  /** The round trip of the latest probe that was answered in time. */
  roundTripMs?: number
  /** The ends of the latest probe intervals without any response. Invariant: length <= probeWindow. */
  missedAtMs?: readonly number[]
  /** Set while the subject responds from an earlier configuration: its epoch, and its first and latest such response. */
  behind?: { readonly epoch: number; readonly firstMs: number; readonly lastMs: number } | undefined
}

/** The number of subjects: in total, with failing probes or connections, and declared faulty. */
export interface EdgeCounts {
  readonly observed: number
  readonly failing: number
  readonly faulty: number
  /** Subjects that have missed a probe. A detector may take several seconds longer to count them as failing. */
  readonly overdue: number
}

/** The addresses of the subjects whose state is beyond doubt. */
export interface SubjectReach {
  /** They have not missed a probe. */
  readonly reached: readonly Address[]
  /** They are faulty, and have not responded for as long as it takes to become so. One response ends that. */
  readonly unreachable: readonly Address[]
}

export class Monitor {
  readonly #tuning: MembershipTuning
  readonly #factory: DetectorFactory
  readonly #out: Mailbox
  readonly #open: ReadonlySet<Address>
  /** Arguments and `nextAtMs` are in the member's local time. All other times are by this clock. */
  readonly #clock = new ProbeClock()
  #view!: View
  /** Invariant: the keys are exactly the subjects of this member in the current overlay. */
  #edges = new Map<MemberId, Edge>()
  readonly #contact: MajorityContact
  readonly #reachability: Reachability
  /** Each subject's last unanswered probe. Invariant: the keys are subjects. */
  readonly #unanswered = new Map<MemberId, { readonly sequence: number; readonly sentMs: number }>()
  /** Joiners that responded over a connection in this configuration. Invariant: size <= REACHED_MAX. */
  readonly #reached = new Set<MemberId>()
  /**
   * The origin of the probe grid. All regular probes are sent together on each beat, so an idle process wakes once per
   * interval.
   */
  #beatMs: number | undefined
  #wakeAtMs = Infinity
  /** When the next detector must be polled. */
  #pollAtMs = Infinity
  /** True if a detector's verdict may have changed since the last `advance`. */
  #isDirty = true
  /** The time of the last `advance`. */
  #now = 0

  /** @param open the addresses with an open connection, kept up to date by the caller */
  constructor(factory: DetectorFactory, tuning: MembershipTuning, out: Mailbox, open: ReadonlySet<Address>) {
    this.#factory = factory
    this.#tuning = tuning
    this.#out = out
    this.#open = open
    this.#contact = new MajorityContact(tuning, member => {
      this.#probe(member, SURVEY_SEQUENCE)
    })
    this.#reachability = new Reachability(tuning, voter => {
      this.#probe(voter, SURVEY_SEQUENCE)
    })
  }

  enter(localMs: number, view: View): void {
    const now = this.#clock.read(localMs)
    this.#view = view
    this.#beatMs ??= now + hashFraction(view.self.id, 0n) * this.#tuning.probeIntervalMs
    const edges = new Map<MemberId, Edge>()
    let fresh = 0
    for (const id of view.subjects) {
      const subject = view.member(id)!
      const known = this.#edges.get(id)
      edges.set(
        id,
        known === undefined ? this.#observe(now, subject, this.#nextBeatMs(now), fresh++) : { ...known, subject }
      )
    }
    this.#edges = edges
    this.#reached.clear()
    this.#isDirty = true
    for (const id of this.#unanswered.keys()) if (!edges.has(id)) this.#unanswered.delete(id)
    this.#contact.enter(now, view)
    this.#reachability.enter(now, view)
  }

  #nextBeatMs(now: number): number {
    return nextOnGrid(now, this.#beatMs!, this.#tuning.probeIntervalMs)
  }

  /**
   * The previous beat. As a first probe time, it makes the probe due immediately and keeps later probes on the grid.
   */
  #lastBeatMs(now: number): number {
    return this.#nextBeatMs(now) - this.#tuning.probeIntervalMs
  }

  /**
   * Creates a detector for a subject, and informs it of an existing connection.
   * @param firstProbeAtMs a beat
   * @param rank the subject's position among the new subjects. If a connection must be opened, odd ranks wait for half
   * an interval.
   */
  #observe(now: number, subject: Member, firstProbeAtMs: number, rank = 0, graceUntilMs = -Infinity): Edge {
    const detector = this.#factory(subject, firstProbeAtMs, this.#tuning)
    const isOpen = this.#open.has(subject.address)
    const wasOpen = isOpen || this.#reached.has(subject.id)
    if (wasOpen) detector.link(now, 'opened')
    // The subject crashed while joining or is about to reconnect. From now on, refusals prove a crash.
    if (wasOpen && !isOpen) detector.link(now, 'closed')
    const heldUntilMs = wasOpen
      ? -Infinity
      : Math.max(now, firstProbeAtMs) + ((rank % FIRST_PROBE_SLOTS) * this.#tuning.probeIntervalMs) / 2
    return { subject, detector, faultyAtMs: undefined, graceUntilMs, wasOpen, heldUntilMs }
  }

  /** Records that a joiner responded. If it is admitted, it counts as having had a connection. */
  reached(joiner: MemberId): void {
    if (this.#reached.size < REACHED_MAX) this.#reached.add(joiner)
  }

  /**
   * Resets the detectors after this member was cut off (rule M14), except where a failure is proven. A silent subject
   * gets a grace period as long as its silence, because its old connection may need that long to recover.
   */
  #resetAfterOutage(now: number): void {
    let rank = 0
    for (const [id, edge] of this.#edges) {
      if (edge.detector.proven === true) continue
      const { probeIntervalMs } = this.#tuning
      const silentMs = Math.min(now - this.#contact.answeredMs(id), GRACE_INTERVALS_MAX * probeIntervalMs)
      const replacement = this.#observe(
        now,
        edge.subject,
        this.#lastBeatMs(now),
        rank++,
        now + silentMs + GRACE_INTERVALS * probeIntervalMs
      )
      if (edge.wasOpen && !replacement.wasOpen) {
        // The connection closed during the outage. From now on, refusals prove a crash.
        replacement.detector.link(now, 'opened')
        replacement.detector.link(now, 'closed')
        replacement.wasOpen = true
        replacement.heldUntilMs = -Infinity
      }
      this.#edges.set(id, replacement)
      this.#unanswered.delete(id)
    }
  }

  /** Sends the probes that are due. Returns false if no verdict can have changed. */
  advance(localMs: number): boolean {
    const now = (this.#now = this.#clock.read(localMs))
    const isDue = this.#isDirty || localMs >= this.#clock.localTimeOf(this.#dueMs)
    if (isDue) this.#poll(now)
    return isDue
  }

  #poll(now: number): void {
    this.#isDirty = false
    this.#pollAtMs = Infinity
    const { counters } = this.#out
    if (this.#contact.advance(now)) this.#resetAfterOutage(now)
    for (const edge of this.#edges.values()) {
      const { subject, detector, heldUntilMs } = edge
      if (now < heldUntilMs) {
        this.#pollAtMs = Math.min(this.#pollAtMs, Math.max(heldUntilMs, detector.nextAtMs))
        continue
      }
      const sequence = detector.poll(now)
      if (!detector.faulty) edge.faultyAtMs = undefined
      else if (edge.faultyAtMs === undefined) {
        counters.edgesFailed++
        edge.faultyAtMs = now
      }
      if (detector.faulty && edge.graceUntilMs > now) this.#pollAtMs = Math.min(this.#pollAtMs, edge.graceUntilMs)
      this.#pollAtMs = Math.min(this.#pollAtMs, detector.nextAtMs)
      if (sequence === undefined) continue
      counters.probesSent++
      const previous = this.#unanswered.get(subject.id)
      if (previous !== undefined) counters.probesMissed++
      if (previous !== undefined && this.#contact.answeredMs(subject.id) <= previous.sentMs)
        edge.missedAtMs = [...(edge.missedAtMs ?? []), now].slice(-this.#tuning.probeWindow)
      this.#unanswered.set(subject.id, { sequence, sentMs: now })
      this.#probe(subject, sequence)
    }
    this.#wakeAtMs = this.#unanswered.size > 0 ? now + WAKE_INTERVAL_MAX_MS : Infinity
    const failing = this.failing()
    this.#reachability.advance(now, failing)
    // Where every member probes all others, the probes are too few to matter.
    const isLarge = this.#edges.size < this.#view.size - 1
    this.#clock.pace(counters.lateMs, isLarge && failing === 0 && this.#unanswered.size === 0)
  }

  get nextAtMs(): number {
    return this.#clock.localTimeOf(this.#dueMs)
  }

  get #dueMs(): number {
    return Math.min(this.#wakeAtMs, this.#pollAtMs, this.#contact.nextAtMs, this.#reachability.nextAtMs)
  }

  /** Records that a valid message arrived from a member. */
  heard(localMs: number, id: MemberId): void {
    const now = this.#clock.read(localMs)
    this.#reachability.heard(now, id)
  }

  /**
   * Handles a probe from another member. In a small cluster, where all members probe each other, this member sends its
   * own probes now if they are due soon. The processes then wake together, once for all probes and responses.
   */
  probed(localMs: number, id: MemberId): void {
    const now = this.#clock.read(localMs)
    const { probeIntervalMs } = this.#tuning
    if (
      !this.#edges.has(id) ||
      this.#edges.size < this.#view.size - 1 ||
      this.#nextBeatMs(now) - now > probeIntervalMs * ALIGN_FRACTION
    )
      return
    this.#beatMs = now
    for (const { detector } of this.#edges.values()) detector.probeNow?.(now)
    this.#isDirty = true
  }

  replied(localMs: number, reply: ProbeReply): void {
    const now = this.#clock.read(localMs)
    const { configuration } = this.#view
    // A joining process has no position yet. A process of another cluster never counts, whatever its ID.
    const sameCluster =
      reply.clusterName === configuration.clusterName &&
      (reply.position.epoch === 0 || reply.position.clusterId === configuration.clusterId)
    const silentMs = now - this.#contact.answeredMs(reply.to)
    const isSubject = sameCluster && reply.member.id === reply.to
    if (isSubject && this.#contact.answered(now, reply.to)) this.#isDirty = true
    const edge = this.#edges.get(reply.to)
    if (edge === undefined) return
    if (isSubject && now < edge.graceUntilMs && silentMs > this.#tuning.probeIntervalMs) {
      // The connection has recovered, so earlier failed probes no longer count.
      this.#edges.set(reply.to, this.#observe(now, edge.subject, this.#lastBeatMs(now)))
      this.#unanswered.delete(reply.to)
      this.#isDirty = true
      return
    }
    this.#isDirty = true
    const probe = this.#unanswered.get(reply.to)
    if (probe?.sequence === reply.sequence) {
      const { counters } = this.#out
      const tookMs = now - probe.sentMs
      this.#unanswered.delete(reply.to)
      counters.probesAnswered++
      if (tookMs >= 2 * (edge.roundTripMs ?? Infinity) + LATE_RESPONSE_MS) counters.probesLate++
      edge.roundTripMs = tookMs
    }
    if (reply.member.id === reply.to) {
      if (sameCluster) edge.detector.replied(now, reply.sequence)
      const { epoch } = reply.position
      const firstMs = edge.behind?.epoch === epoch ? edge.behind.firstMs : now
      edge.behind = epoch > 0 && epoch < this.#view.epoch ? { epoch, firstMs, lastMs: now } : undefined
      return
    }
    if (!sameCluster) return
    // A different process responded. A later process of the same store proves that the subject is gone (rule M10). A
    // process of another store that advertises the subject's address counts as a refused connection.
    const { address, incarnation, storeId } = edge.subject
    if (reply.member.storeId === storeId && reply.member.incarnation > incarnation) edge.detector.succeeded(now)
    else if (reply.member.storeId !== storeId && reply.member.address === address) {
      edge.detector.link(now, 'closed')
      edge.detector.link(now, 'refused')
    }
  }

  link(localMs: number, event: LinkEvent): void {
    const now = this.#clock.read(localMs)
    const subject = this.#view.memberAt(event.address)
    const edge = subject === undefined ? undefined : this.#edges.get(subject.id)
    if (edge === undefined) return
    this.#isDirty = true
    edge.heldUntilMs = -Infinity
    if (event.kind === 'opened') edge.wasOpen = true
    edge.detector.link(now, event.kind)
  }

  /** What this member knows about a member whose store has announced a successor (rule M20). */
  standingOf(id: MemberId): Standing {
    const edge = this.#edges.get(id)
    if (edge === undefined) return 'unknown'
    const hasClosed = edge.wasOpen && !this.#open.has(edge.subject.address)
    if (hasClosed || edge.detector.failing || edge.detector.faulty) return 'lost'
    return STAND_IN_TAG in edge.subject.metadata.tags ? 'shielded' : 'observed'
  }

  /** Undefined unless this member observes the subject. */
  hearing(id: MemberId): Hearing | undefined {
    const edge = this.#edges.get(id)
    if (edge === undefined) return undefined
    const { probeFailures, probeIntervalMs, probeWindow } = this.#tuning
    const missedWithin = (intervals: number): readonly number[] =>
      edge.missedAtMs?.filter(atMs => this.#now - atMs <= intervals * probeIntervalMs) ?? []
    const [firstMissedMs] = missedWithin(probeWindow)
    if (firstMissedMs === undefined) return edge.detector.failing || edge.detector.faulty ? 'partly' : 'well'
    const isLossy = this.#contact.answeredMs(id) >= firstMissedMs
    return isLossy && missedWithin(probeFailures + 1).length >= probeFailures ? 'rarely' : 'partly'
  }

  /** The subjects that respond but stay in an earlier configuration, usually because their disks hang (rule M6). */
  stuck(): MemberId[] {
    const stuck: MemberId[] = []
    for (const [id, { behind }] of this.#edges)
      if (behind !== undefined && behind.lastMs - behind.firstMs >= this.#tuning.unstableTimeoutMs) stuck.push(id)
    return stuck
  }

  /** The subjects declared faulty, in overlay order. */
  faulty(): MemberId[] {
    const faulty: MemberId[] = []
    for (const [id, { detector }] of this.#edges) if (detector.faulty) faulty.push(id)
    return faulty
  }

  /**
   * The faulty subjects that may be reported now. May send probes to confirm contact with a majority first; call again
   * after `advance`.
   */
  reportableFaults(localMs: number): ReportableFaults {
    const now = this.#clock.read(localMs)
    const proven: MemberId[] = []
    const silent: MemberId[] = []
    for (const [id, { detector, faultyAtMs, graceUntilMs }] of this.#edges) {
      if (!detector.faulty) continue
      if (detector.proven === true) proven.push(id)
      else if (now >= graceUntilMs && this.#contact.confirms(now, faultyAtMs ?? now)) silent.push(id)
    }
    return { proven, silent }
  }

  /** True while this member seems to be cut off from a majority of the cluster. */
  get isCutOff(): boolean {
    return this.#contact.isLost
  }

  get counts(): EdgeCounts {
    const overdue = [...this.#edges.keys()].filter(id => this.#isOverdue(id)).length
    return { observed: this.#edges.size, failing: this.failing(), faulty: this.faulty().length, overdue }
  }

  get reach(): SubjectReach {
    const { probeIntervalMs, probeFailures } = this.#tuning
    const [reached, unreachable]: [Address[], Address[]] = [[], []]
    for (const [id, { subject, detector }] of this.#edges) {
      const intervals = (this.#now - this.#contact.answeredMs(id)) / probeIntervalMs
      if (intervals <= OVERDUE_INTERVALS) reached.push(subject.address)
      else if (detector.faulty && intervals >= probeFailures) unreachable.push(subject.address)
    }
    return { reached, unreachable }
  }

  /** False if a subject has yet to respond for the first time, has missed a probe, or is failing (rule M22). */
  get reachesAll(): boolean {
    return [...this.#edges].every(
      ([id, { roundTripMs, detector }]) => roundTripMs !== undefined && !detector.failing && !this.#isOverdue(id)
    )
  }

  #isOverdue(id: MemberId): boolean {
    return this.#contact.answeredMs(id) < this.#now - OVERDUE_INTERVALS * this.#tuning.probeIntervalMs
  }

  /** The number of subjects whose latest probes or connections failed. */
  failing(): number {
    let failing = 0
    for (const { detector } of this.#edges.values()) if (detector.failing) failing++
    return failing
  }

  /** True if so many subjects are failing that this member itself may be cut off (rule M10). */
  get maybeCutOff(): boolean {
    return this.failing() * 2 > this.#edges.size && !this.#reachability.hasStableMajority
  }

  /**
   * Called when a report lapses because too few observers confirmed it (rule M7). A subject that is still faulty keeps
   * its detector and is reported again immediately, so that reports from observers that noticed the failure at
   * different times add up. Any other subject gets a new detector.
   */
  resetDetector(localMs: number, id: MemberId): void {
    const now = this.#clock.read(localMs)
    const edge = this.#edges.get(id)
    this.#isDirty = true
    if (edge === undefined || edge.detector.faulty) return
    this.#edges.set(id, this.#observe(now, edge.subject, this.#lastBeatMs(now)))
  }

  /** Discards the verdict on a subject that was taken for replaced, but has responded since (rule M20). */
  reinstate(localMs: number, id: MemberId): void {
    const now = this.#clock.read(localMs)
    const edge = this.#edges.get(id)
    if (edge !== undefined) this.#edges.set(id, this.#observe(now, edge.subject, this.#lastBeatMs(now)))
    this.#isDirty = true
  }

  /** True while this member cannot reach a majority of the voters. */
  get isolated(): boolean {
    return this.#reachability.isolated
  }

  #probe(to: Member, sequence: number): void {
    const { sender, position } = this.#view
    this.#out.send(to.address, { kind: 'probe', to: to.id, sequence, position, sender })
  }
}
