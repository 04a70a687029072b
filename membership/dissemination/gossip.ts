/**
 * Gossip: each member merges the alerts and votes it receives, and forwards them to one neighbour at a time.
 *
 * Suresh et al. (ATC '18), section 4.3. Votes are bitmaps and alerts are masks (rule M11), so merging is a bitwise OR.
 * A member's neighbours are its subjects. The overlay is an expander graph, so a few hops reach every member, and
 * probes keep these connections open anyway.
 *
 * In each round a member sends to the next neighbour that is out of date. Each message roughly doubles what its
 * receiver knows, so 1,000 members learn all votes in about ten rounds. Sending to all neighbours in every round would
 * take fewer rounds but twice the messages. Rounds continue until every neighbour has been sent the latest state or
 * there is a decision. A member that misses the decision learns of it from probes (rule M12).
 *
 * Votes identify a cut by its digest, because most members propose the same cut themselves. The cut itself is sent only
 * after all votes have been sent, and only to neighbours that have not voted for it.
 *
 * Pure: time is an argument.
 */
import { backoff } from '../base/backoff.ts'
import { optionChecks } from '../base/option-validation.ts'
import type { ConsensusBallot, ConsensusMessage } from '../protocol/consensus-messages.ts'
import { createBitmap, hasBit, isBitmapOf, mergeBits, type Bitmap } from '../model/bitmap.ts'
import {
  checkBroadcasterArguments,
  UnicastBroadcaster,
  type Broadcaster,
  type BroadcasterFactory,
  type BroadcastMessage,
  type SendToMembers
} from './broadcaster.ts'
import type { Cut, CutDigest, MemberId } from '../model/configuration.ts'
import { TreeBroadcaster } from './tree.ts'
import { VotersBroadcaster } from './voters-only.ts'
import type { ConsensusEnvelope } from '../protocol/messages.ts'
import type { MembershipTuning } from '../model/options.ts'
import { type MergedReports, ReportTable, type Report, reportOf } from '../protocol/alerts.ts'
import type { View } from '../model/view.ts'
import { PROPOSALS_MAX, REPORTS_MAX } from '../protocol/fields.ts'

/**
 * Maximum number of messages, and of bitmaps, remembered per configuration. Beyond it nothing new is forwarded, but
 * senders still retransmit.
 */
const SEEN_MAX = 65_536

/** The initial number of rounds per `gossipWindowMs`. */
const ROUNDS_PER_WINDOW = 5

/**
 * While updates keep arriving, the delay between rounds doubles after each pass over the neighbours, up to this factor.
 */
const PAUSE_FACTOR_MAX = 4

/**
 * The number of neighbours that a member updates when it decides. With random neighbours, 1 member in 400 would be
 * missed, and most of those members already know enough to decide.
 */
const DECISION_FANOUT = 6

/** The known voters for one cut, in the fast round or in one ballot. */
interface MergedVotes {
  readonly digest: CutDigest
  /** Undefined for fast votes. */
  readonly ballot: ConsensusBallot | undefined
  readonly bitmap: Bitmap
  cut: Cut | undefined
}

/** A gossip target, and the state not yet sent to it. */
interface Neighbour {
  readonly id: MemberId
  /** Its index among the voters, or -1. */
  readonly voter: number
  /** Reports that have changed since they were last sent to this neighbour. */
  readonly reports: Set<MergedReports>
  /** Votes and acceptances that have changed since they were last sent to this neighbour. */
  readonly votes: Set<MergedVotes>
  /** Votes whose cut this neighbour has neither been sent nor voted for. */
  readonly cuts: Set<MergedVotes>
  /** Joiners whose full record this neighbour has been sent. */
  recordsSent: WeakSet<MergedReports>
}

const lacksUpdates = ({ reports, votes }: Neighbour): boolean => reports.size + votes.size > 0
const lacksCut = ({ cuts }: Neighbour): boolean => cuts.size > 0
const lacksAnything = (neighbour: Neighbour): boolean => lacksUpdates(neighbour) || lacksCut(neighbour)

/** Merges alerts and votes, and forwards them to one neighbour at a time. {@link gossip} uses it in large clusters. */
export class GossipBroadcaster implements Broadcaster {
  readonly #view: View
  readonly #pauseMs: number
  readonly #send: SendToMembers
  /** In sending order. */
  readonly #neighbours: readonly Neighbour[]
  readonly #reports: ReportTable
  readonly #merged = new Map<string, MergedVotes>()
  /** Unmergeable messages that were already forwarded. Invariant: size <= SEEN_MAX. */
  readonly #seen = new Set<string>()
  /** The index of the neighbour whose turn it is. */
  #turn = 0
  #nextRoundMs = Infinity
  /** Rounds since the first alert. Reset by the first vote. */
  #rounds = 0
  #voting = false

  /**
   * Creates the broadcaster for one configuration.
   * @param windowMs See `MembershipTuning.gossipWindowMs`.
   * @param neighbours The members to send to. Defaults to this member's subjects, through which every member is
   * eventually reached.
   */
  constructor(view: View, windowMs: number, send: SendToMembers, neighbours?: readonly MemberId[]) {
    checkBroadcasterArguments(view, send)
    optionChecks.number(windowMs, 'windowMs', 0)
    const { electorate, overlay, self } = view
    this.#view = view
    this.#pauseMs = windowMs / ROUNDS_PER_WINDOW
    this.#send = send
    // Start with the IDs after this member's. If all members started with the lowest IDs, those members would receive
    // everything several times.
    const told = neighbours ?? view.subjects
    const ordered = [...told.filter(id => id > self.id), ...told.filter(id => id <= self.id)]
    this.#neighbours = ordered.map(id => {
      return {
        id,
        voter: electorate.indexOf(id),
        reports: new Set(),
        votes: new Set(),
        cuts: new Set(),
        recordsSent: new WeakSet()
      }
    })
    this.#reports = new ReportTable(overlay)
  }

  /** See {@link Broadcaster.originate}. */
  originate(now: number, message: BroadcastMessage): void {
    if (message.kind === 'alerts') {
      // Nothing is new, so this is a retransmission. Any known report may be the one that another member is missing.
      if (!this.#add(now, message.reports)) this.#repeat(now)
    } else if (!this.#merge(now, message, true)) {
      if (this.#seen.size < SEEN_MAX) this.#seen.add(JSON.stringify([message.sender.id, message.message]))
      this.#send(
        this.#neighbours.map(({ id }) => id),
        message
      )
    }
  }

  /** See {@link Broadcaster.relay}. */
  relay(now: number, via: MemberId | undefined, message: BroadcastMessage): void {
    if (message.kind === 'alerts') {
      this.#add(now, message.reports)
    } else if (isBroadcast(message) && !this.#merge(now, message, false)) {
      const key = JSON.stringify([message.sender.id, message.message])
      if (this.#seen.has(key) || this.#seen.size >= SEEN_MAX) return
      this.#seen.add(key)
      this.#send(
        this.#neighbours.map(({ id }) => id).filter(id => id !== via && id !== message.sender.id),
        message
      )
    }
  }

  /**
   * Runs the rounds that are due. A busy process catches up on missed rounds, so that updates still spread in few hops.
   */
  advance(now: number): void {
    while (now >= this.#nextRoundMs) {
      const dueMs = this.#nextRoundMs
      this.#nextRoundMs = Infinity
      this.#rounds++
      const next = this.#next(lacksUpdates)
      if (next !== undefined) this.#sendTo(next, false)
      else this.#sendTo(this.#next(lacksCut), true)
      if (this.#neighbours.some(lacksAnything)) this.#schedule(dueMs)
    }
  }

  /** See {@link Broadcaster.nextAtMs}. */
  get nextAtMs(): number {
    return this.#nextRoundMs
  }

  /** Updates a few neighbours and drops the backlog of the others, which will learn of the decision anyway. */
  flush(): void {
    this.#nextRoundMs = Infinity
    for (let count = 0; count < DECISION_FANOUT; count++) this.#sendTo(this.#next(lacksAnything), true)
    for (const { reports, votes, cuts } of this.#neighbours) for (const news of [reports, votes, cuts]) news.clear()
  }

  /** The next neighbour, round-robin, that matches `lacks`. */
  #next(lacks: (neighbour: Neighbour) => boolean): Neighbour | undefined {
    const { length } = this.#neighbours
    for (let step = 0; step < length; step++) {
      const index = (this.#turn + step) % length
      if (!lacks(this.#neighbours[index]!)) continue
      this.#turn = index + 1
      return this.#neighbours[index]
    }
    return undefined
  }

  #sendTo(neighbour: Neighbour | undefined, withCuts: boolean): void {
    if (neighbour === undefined) return
    this.#sendReports(neighbour)
    this.#sendVotes(neighbour, withCuts)
  }

  /** Queues all known reports for all neighbours again. */
  #repeat(now: number): void {
    for (const neighbour of this.#neighbours) {
      neighbour.recordsSent = new WeakSet()
      for (const entry of this.#reports.entries()) neighbour.reports.add(entry)
    }
    this.#schedule(now)
  }

  /** Merges reports. Returns whether anything was new. */
  #add(now: number, reports: readonly Report[]): boolean {
    let any = false
    for (const report of reports) {
      const added = this.#reports.add(report)
      if (added === undefined) continue
      any = true
      for (const neighbour of this.#neighbours) neighbour.reports.add(added.entry)
    }
    if (any) this.#schedule(now)
    return any
  }

  #sendReports({ id, recordsSent, reports: grown }: Neighbour): void {
    const { sender, position } = this.#view
    const reports = Array.from(grown, entry => reportOf(entry, entry.mask, !recordsSent.has(entry)))
    for (const entry of grown) if (entry.joiner !== undefined) recordsSent.add(entry)
    grown.clear()
    for (let start = 0; start < reports.length; start += REPORTS_MAX) {
      this.#send([id], { kind: 'alerts', reports: reports.slice(start, start + REPORTS_MAX), position, sender })
    }
  }

  /** Merges votes and acceptances. Returns false for messages that cannot be merged. */
  #merge(now: number, { message }: ConsensusEnvelope, own: boolean): boolean {
    if (message.kind === 'votes') {
      for (const { digest, cut, bitmap } of message.proposals) {
        this.#grow(now, own, `votes ${digest}`, { digest, cut, bitmap, ballot: undefined })
      }
      return true
    }
    if (message.kind === 'accepted') {
      const { digest, bitmap, ballot } = message
      this.#grow(now, own, `accepted ${ballot.round} ${ballot.member} ${digest}`, {
        digest,
        bitmap,
        ballot,
        cut: undefined
      })
      return true
    }
    return false
  }

  #grow(now: number, own: boolean, key: string, part: MergedVotes): void {
    if (!isBitmapOf(part.bitmap, this.#view.electorate.size)) return
    let votes = this.#merged.get(key)
    if (votes === undefined) {
      if (this.#merged.size >= SEEN_MAX) return
      const { digest, ballot } = part
      votes = { digest, ballot, bitmap: createBitmap(this.#view.electorate.size), cut: undefined }
      this.#merged.set(key, votes)
    }
    const grew = mergeBits(votes.bitmap, part.bitmap)
    this.#learnCut(now, votes, part.cut)
    // Send this member's own votes even if they are not new, because they are being retransmitted.
    if (!grew && !own) return
    if (!this.#voting) {
      // Reset the backoff when voting starts.
      this.#voting = true
      this.#rounds = 0
      this.#nextRoundMs = Infinity
    }
    for (const neighbour of this.#neighbours) neighbour.votes.add(votes)
    this.#schedule(now)
  }

  /** Records which neighbours are missing the cut of these votes. */
  #learnCut(now: number, votes: MergedVotes, cut: Cut | undefined): void {
    const isNew = votes.cut === undefined && cut !== undefined
    votes.cut ??= cut
    for (const { cuts, voter } of this.#neighbours) {
      if (hasBit(votes.bitmap, voter)) cuts.delete(votes)
      else if (isNew) cuts.add(votes)
    }
    if (isNew) this.#schedule(now)
  }

  /** @param withCuts whether to include the cuts that the neighbour is missing */
  #sendVotes(to: Neighbour, withCuts: boolean): void {
    const { configurationId, epoch } = this.#view.position
    const told = [...new Set([...to.votes, ...(withCuts ? to.cuts : [])])]
    to.votes.clear()
    const proposals = told
      .filter(({ ballot }) => ballot === undefined)
      .map(votes => {
        const { digest, cut, bitmap } = votes
        return { digest, bitmap: bitmap.slice(), ...(withCuts && to.cuts.delete(votes) ? { cut: cut! } : {}) }
      })
    for (let start = 0; start < proposals.length; start += PROPOSALS_MAX) {
      this.#sendConsensus(to, {
        kind: 'votes',
        proposals: proposals.slice(start, start + PROPOSALS_MAX),
        epoch,
        configurationId
      })
    }
    for (const { ballot, digest, bitmap } of told) {
      if (ballot !== undefined)
        this.#sendConsensus(to, { kind: 'accepted', ballot, digest, bitmap: bitmap.slice(), epoch, configurationId })
    }
  }

  #sendConsensus(to: Neighbour, message: ConsensusMessage): void {
    const { sender, position } = this.#view
    this.#send([to.id], { kind: 'consensus', message, position, sender })
  }

  #schedule(now: number): void {
    if (this.#nextRoundMs !== Infinity) return
    const turns = Math.floor(this.#rounds / Math.max(1, this.#neighbours.length))
    this.#nextRoundMs = now + backoff(turns, this.#pauseMs, this.#pauseMs * PAUSE_FACTOR_MAX)
  }
}

/** Whether a consensus message is meant for all voters rather than for one. */
function isBroadcast({ message }: ConsensusEnvelope): boolean {
  return message.kind === 'votes' || message.kind === 'accepted' || message.kind === 'prepare'
}

/**
 * The default broadcaster. It sends directly in clusters of up to `unicastMembersMax` members. In larger clusters it
 * gossips, except that joins travel along a spanning tree for as long as nothing fails. In a cluster with agents, it
 * targets the voters.
 */
export const gossip: BroadcasterFactory = (view: View, tuning: MembershipTuning, send) => {
  if (view.electorate.isPartial) {
    return new VotersBroadcaster(
      view,
      tuning,
      send,
      neighbours => new GossipBroadcaster(view, tuning.gossipWindowMs, send, neighbours)
    )
  }
  return view.size <= tuning.unicastMembersMax
    ? new UnicastBroadcaster(view, send)
    : new TreeBroadcaster(view, tuning, send, new GossipBroadcaster(view, tuning.gossipWindowMs, send))
}
