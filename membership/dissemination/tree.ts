/**
 * Carries the reports and votes of a join along a spanning tree, in a few messages per member (rule M18).
 *
 * 1. Reports travel up to the root, which is thus the only member that sees joiners become stable.
 * 2. When the root has voted, its vote and then all reports travel down, once.
 * 3. Every member tallies these reports itself, and its vote travels up.
 * 4. The quorum travels down.
 *
 * Anything else hands the rest of the configuration to gossip: a removal, an update, a ballot, a vote for another cut,
 * a message from outside the tree, or silence. Gossip has been given every message, so it continues as if it had been
 * delayed. Its own messages come from outside the tree, which makes the other members follow.
 *
 * The tree only routes and delays messages, so no guarantee depends on it.
 *
 * Pure: time is an argument.
 */
import { type Bitmap, countBits, createBitmap, hasBit, isBitmapOf, mergeBits } from '../model/bitmap.ts'
import type { Cut, CutDigest, MemberId } from '../model/configuration.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { View } from '../model/view.ts'
import { type Report, reportOf, ReportTable } from '../protocol/alerts.ts'
import type { ProposalVotes } from '../protocol/consensus-messages.ts'
import { REPORTS_MAX } from '../protocol/fields.ts'
import type { Broadcaster, BroadcastMessage, SendToMembers } from './broadcaster.ts'
import { spanningTree, type TreeNode } from './spanning-tree.ts'

/**
 * Gossip takes over after this many batch windows without a message from the parent. The root delays its vote by at
 * most 20 (../cut-detection/proposal-delay.ts).
 */
const SILENCE_WINDOWS = 30
/** How long a member collects the reports of its children, as a fraction of `gossipWindowMs`. */
const COLLECT_WINDOWS = 0.2
/**
 * While the quorum is incomplete, the root passes on new votes after this fraction of `recoveryTimeoutMs`. Otherwise
 * the members, which see no new votes, would start ballots (rule M2).
 */
const PROGRESS_TIMEOUTS = 0.4

/** The votes for the root's cut. */
interface TreeVotes {
  readonly digest: CutDigest
  readonly all: Bitmap
  /** The votes of this member's subtree. */
  readonly below: Bitmap
  cut: Cut | undefined
}

export class TreeBroadcaster implements Broadcaster {
  readonly #view: View
  readonly #tuning: MembershipTuning
  readonly #send: SendToMembers
  /** Gets every message, but does not advance until it takes over. */
  readonly #gossip: Broadcaster
  #state: 'tree' | 'gossip' | 'decided' = 'tree'
  /** At the root, all reports so far. */
  readonly #collected: ReportTable
  /** At other members, the reports that have yet to go to the parent. */
  #unsent: Report[] = []
  /** Set once the root has voted. */
  #votes: TreeVotes | undefined
  #upAtMs = Infinity
  #downAtMs = Infinity
  #silentAtMs = Infinity

  constructor(view: View, tuning: MembershipTuning, send: SendToMembers, gossip: Broadcaster) {
    this.#view = view
    this.#tuning = tuning
    this.#send = send
    this.#gossip = gossip
    this.#collected = new ReportTable(view.overlay)
  }

  /** The cut that the root has voted for, as long as the tree carries the votes. */
  get rootVote(): CutDigest | undefined {
    return this.#state === 'tree' ? this.#votes?.digest : undefined
  }

  get #node(): TreeNode {
    return spanningTree(this.#view).get(this.#view.self.id)!
  }

  originate(now: number, message: BroadcastMessage): void {
    this.#gossip.originate(now, message)
    this.#route(now, this.#view.self.id, message)
  }

  relay(now: number, via: MemberId | undefined, message: BroadcastMessage): void {
    this.#gossip.relay(now, via, message)
    this.#route(now, via, message)
  }

  #route(now: number, via: MemberId | undefined, message: BroadcastMessage): void {
    if (this.#state === 'tree' && (via === undefined || !this.#take(now, via, message))) this.#state = 'gossip'
  }

  /** Returns false if the message does not fit the four steps. */
  #take(now: number, via: MemberId, message: BroadcastMessage): boolean {
    if (message.kind === 'alerts' && message.reports.some(({ status }) => status !== 'join')) return false
    // These go from one member to another, and do not concern the tree.
    if (message.kind === 'consensus' && ['fetch', 'value'].includes(message.message.kind)) return true
    const { parent, children } = this.#node
    const isFromParent = via === parent
    if (!isFromParent && via !== this.#view.self.id && !children.includes(via)) return false
    if (isFromParent || this.#silentAtMs === Infinity)
      this.#silentAtMs = now + SILENCE_WINDOWS * this.#tuning.batchWindowMs
    if (message.kind === 'alerts')
      return isFromParent ? this.#passReportsDown(message.reports) : this.#collect(now, message.reports)
    const inner = message.message
    return inner.kind === 'votes' && inner.proposals.every(votes => this.#takeVotes(now, via, votes))
  }

  /** Reports that come after the root's vote carry over to the next configuration (rule M7). */
  #collect(now: number, reports: readonly Report[]): boolean {
    if (this.#votes !== undefined) return true
    if (this.#node.parent === undefined) {
      for (const report of reports) this.#collected.add(report)
      return true
    }
    // Only gossip omits a joiner's record.
    if (reports.some(({ joiner }) => joiner === undefined)) return false
    for (const report of reports) this.#unsent.push(report)
    this.#upAtMs = Math.min(this.#upAtMs, now + COLLECT_WINDOWS * this.#tuning.gossipWindowMs)
    return true
  }

  /** A parent that sends reports before the root's vote is gossiping. */
  #passReportsDown(reports: readonly Report[]): boolean {
    if (this.#votes === undefined) return false
    if (this.#downAtMs !== Infinity) this.#sendVotesDown(false)
    this.#sendReports(this.#node.children, reports)
    return true
  }

  #takeVotes(now: number, via: MemberId, { digest, bitmap, cut }: ProposalVotes): boolean {
    const { parent, size } = this.#node
    const voters = this.#view.electorate.size
    if (!isBitmapOf(bitmap, voters)) return false
    const isFirst = this.#votes === undefined
    if (isFirst && via !== (parent ?? this.#view.self.id)) return false
    const votes = (this.#votes ??= { digest, all: createBitmap(voters), below: createBitmap(voters), cut })
    if (digest !== votes.digest) return false
    votes.cut ??= cut
    if (isFirst) {
      this.#unsent = []
      this.#upAtMs = Infinity
    }
    if (!mergeBits(votes.all, bitmap)) return true
    if (via === parent) this.#downAtMs = now
    else if (parent !== undefined) {
      mergeBits(votes.below, bitmap)
      const waitMs = countBits(votes.below) >= size ? 0 : this.#tuning.batchWindowMs
      this.#upAtMs = Math.min(this.#upAtMs, now + waitMs)
    } else if (isFirst) this.#release(now)
    else this.#downAtMs = Math.min(this.#downAtMs, now + PROGRESS_TIMEOUTS * this.#tuning.recoveryTimeoutMs)
    return true
  }

  /** Step 2, at the root. */
  #release(now: number): void {
    this.#silentAtMs = now + SILENCE_WINDOWS * this.#tuning.batchWindowMs
    this.#sendVotesDown(false)
    this.#passReportsDown(Array.from(this.#collected.entries(), entry => reportOf(entry, entry.mask, true)))
  }

  advance(now: number): void {
    if (this.#state === 'tree' && now >= this.#silentAtMs) this.#state = 'gossip'
    if (this.#state === 'gossip') this.#gossip.advance(now)
    if (this.#state !== 'tree') return
    if (now >= this.#downAtMs) this.#sendVotesDown(false)
    if (now >= this.#upAtMs) this.#sendUp()
  }

  #sendUp(): void {
    this.#upAtMs = Infinity
    const to = [this.#node.parent!]
    if (this.#votes === undefined) this.#sendReports(to, this.#unsent.splice(0))
    else this.#sendVotes(to, { digest: this.#votes.digest, bitmap: this.#votes.below.slice() })
  }

  get nextAtMs(): number {
    if (this.#state === 'gossip') return this.#gossip.nextAtMs
    return this.#state === 'tree' ? Math.min(this.#upAtMs, this.#downAtMs, this.#silentAtMs) : Infinity
  }

  flush(): void {
    if (this.#state === 'decided') return
    if (this.rootVote !== undefined && countBits(this.#votes!.all) >= this.#view.electorate.fastQuorum) {
      this.#state = 'decided'
      // These votes may have completed the quorum here first.
      if (this.#upAtMs !== Infinity) this.#sendUp()
      this.#sendVotesDown(true)
    } else {
      this.#state = 'gossip'
      this.#gossip.flush()
    }
  }

  /** @param withCut whether a child that has not voted gets the cut, which it needs in order to decide */
  #sendVotesDown(withCut: boolean): void {
    this.#downAtMs = Infinity
    const { digest, all, cut } = this.#votes!
    const { electorate } = this.#view
    const votes = { digest, bitmap: all.slice() }
    const lacksCut = (id: MemberId): boolean => withCut && cut !== undefined && !hasBit(all, electorate.indexOf(id))
    const { children } = this.#node
    this.#sendVotes(
      children.filter(id => !lacksCut(id)),
      votes
    )
    if (cut !== undefined) this.#sendVotes(children.filter(lacksCut), { ...votes, cut })
  }

  #sendVotes(to: readonly MemberId[], votes: ProposalVotes): void {
    if (to.length === 0) return
    const { sender, position } = this.#view
    const { configurationId, epoch } = position
    const message = { kind: 'votes', proposals: [votes], epoch, configurationId } as const
    this.#send(to, { kind: 'consensus', message, position, sender })
  }

  #sendReports(to: readonly MemberId[], reports: readonly Report[]): void {
    const { sender, position } = this.#view
    for (let start = 0; to.length > 0 && start < reports.length; start += REPORTS_MAX)
      this.#send(to, { kind: 'alerts', reports: reports.slice(start, start + REPORTS_MAX), position, sender })
  }
}

/** The cut that the root has voted for, if `broadcaster` is carrying the votes along a tree. */
export const rootVoteOf = (broadcaster: Broadcaster): CutDigest | undefined =>
  broadcaster instanceof TreeBroadcaster ? broadcaster.rootVote : undefined
