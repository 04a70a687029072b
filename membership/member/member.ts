/**
 * Everything that a process does while it is a member of a configuration.
 *
 * Wires together the pipeline of Suresh et al. (ATC '18), section 4: failure detectors find failed members, alerts
 * report them, the stable cut is proposed and voted on, and the decision produces the next configuration, where the
 * pipeline starts over.
 *
 * Pure: time is an argument, and effects go to the `MembershipEffectQueue`.
 */
import { ADVICE } from '../base/advice.ts'
import { describeBrokenLinks } from '../base/broken-links.ts'
import { list } from '../base/words.ts'
import { ConsensusRunner } from '../consensus/runner.ts'
import { Alerting } from '../cut-detection/alerting.ts'
import { MetadataUpdates } from '../cut-detection/metadata-updates.ts'
import type { Settlement } from '../cut-detection/removal-tallies.ts'
import type { DetectorFactory } from '../detection/detector.ts'
import { Monitor, type EdgeCounts, type SubjectReach } from '../detection/monitor.ts'
import type { Broadcaster, BroadcasterFactory } from '../dissemination/broadcaster.ts'
import { rootVoteOf } from '../dissemination/tree.ts'
import { agentsToNotify } from '../dissemination/voters-only.ts'
import type { Address, LinkEvent } from '../environment/environment.ts'
import type { BlockedJoin } from '../joining/blocked-joins.ts'
import { JoinHandler } from '../joining/join-handler.ts'
import { Departure } from '../leaving/departure.ts'
import { withAbsentVoters } from '../model/absent-voters.ts'
import type { Configuration, Cut, MemberId, Metadata } from '../model/configuration.ts'
import type { ProcessIdentity } from '../model/process-identity.ts'
import { View } from '../model/view.ts'
import type { MembershipStatus, MembershipEffectQueue, Peer } from '../protocol/effects.ts'
import type { ConsensusEnvelope, DecisionRecord, MembershipMessage } from '../protocol/messages.ts'
import { packMessage } from '../protocol/packed-messages.ts'
import { CatchUp } from '../view-change/catch-up.ts'
import { Confirmation } from '../view-change/confirmation.ts'
import { AbandonedStores } from '../view-change/abandoned-stores.ts'
import { ConfigurationHistory } from '../view-change/history.ts'
import { ViewChanger, type PendingView } from '../view-change/view-changer.ts'
import { Inbox } from './inbox.ts'

/** This process's identity, options and replaceable components. */
export interface ProcessComponents<State> extends ProcessIdentity<State> {
  readonly detector: DetectorFactory
  readonly broadcaster: BroadcasterFactory
}

export interface MemberComponents<State> extends ProcessComponents<State> {
  readonly out: MembershipEffectQueue<State>
  /** Addresses with an open connection. The caller keeps this set up to date. */
  readonly open: ReadonlySet<Address>
}

export class ActiveMember<State> {
  readonly #components: MemberComponents<State>
  readonly #out: MembershipEffectQueue<State>
  readonly #monitor: Monitor
  readonly #alerting: Alerting
  readonly #joinHandler: JoinHandler
  readonly #catchUp: CatchUp
  readonly #history: ConfigurationHistory<State>
  readonly #viewChanger: ViewChanger<State>
  readonly #updates: MetadataUpdates
  readonly #departure: Departure<State>
  readonly #confirmation: Confirmation
  readonly #abandonedStores: AbandonedStores
  readonly #inbox: Inbox<State>
  #view!: View
  /** Undefined for an agent, which has no vote (rule M13). */
  #consensus: ConsensusRunner | undefined
  #broadcaster!: Broadcaster
  #now = 0
  /** Whether this member's last reported status was `isolated`. */
  #isIsolated = false
  /** The tally version at the last `reportFaulty` call. */
  #reportedVersion = -1

  constructor(components: MemberComponents<State>) {
    this.#components = components
    this.#out = components.out
    const { options, out } = components
    this.#monitor = new Monitor(components.detector, options, out, components.open)
    this.#catchUp = new CatchUp(options, out)
    this.#history = new ConfigurationHistory(components.fold, out)
    this.#alerting = new Alerting(options, out.counters, {
      propose: changes => {
        const cut = this.#withAbsentVoters(changes)
        this.#out.push({ kind: 'proposal', cut })
        this.#consensus!.apply(this.#now, { kind: 'propose', cut })
      },
      probe: (joiner, sequence) => {
        this.#joinHandler.admission.probe(joiner, sequence)
      },
      verifyJoiner: joiner => {
        this.#joinHandler.admission.consider(this.#now, joiner)
      },
      isCutOff: () => this.#monitor.isCutOff,
      hearing: subject => this.#monitor.hearing(subject),
      canRemove: members => this.#history.canRemove(members),
      settled: settlement => {
        this.#warnOfPartition(settlement)
      },
      resetDetector: subject => {
        this.#monitor.resetDetector(this.#now, subject)
      },
      contradicted: ({ member, version }) => {
        this.#out.warn('a member sent conflicting metadata for the same version', {
          member,
          version,
          next: ADVICE.matchVersions
        })
      }
    })
    this.#updates = new MetadataUpdates(options, {
      announce: update => {
        this.#alerting.reportUpdate(this.#now, update)
      },
      completed: tokens => {
        this.#out.push({ kind: 'updated', tokens })
      }
    })
    this.#viewChanger = new ViewChanger(components.fold, out, this.#history, this.#alerting)
    this.#joinHandler = new JoinHandler(components, {
      standingOf: id => this.#monitor.standingOf(id),
      reportJoin: joiner => {
        this.#monitor.reached(joiner.id)
        this.#alerting.reportJoin(this.#now, joiner, this.#monitor.stuck())
      },
      missingReports: joiner => this.#alerting.missingReports(joiner),
      repeatJoin: joiner => {
        this.#alerting.repeatJoin(this.#now, joiner)
      },
      relaysJoins: () => this.#history.relaysJoins(),
      reachesAll: () => this.#monitor.reachesAll,
      proposeAlone: joiner => {
        if (!this.#viewChanger.isPending) this.#alerting.proposeAlone(this.#now, joiner)
      },
      proposeNow: () => this.#alerting.proposeNow(this.#now),
      objection: joiner => this.#history.objection(joiner),
      snapshot: () => this.#history.snapshot(),
      heard: reply => {
        this.#monitor.replied(this.#now, reply)
      },
      offer: cut => {
        this.#consensus?.apply(this.#now, { kind: 'offer', cut: this.#withAbsentVoters(cut) })
      }
    })
    this.#departure = new Departure(options, out, this.#history)
    this.#confirmation = new Confirmation(out, () => this.#consensus?.isOpen === true)
    this.#abandonedStores = new AbandonedStores(out, () => this.#history.snapshot())
    this.#inbox = new Inbox(
      {
        out,
        monitor: this.#monitor,
        alerting: this.#alerting,
        joinHandler: this.#joinHandler,
        catchUp: this.#catchUp,
        history: this.#history,
        viewChanger: this.#viewChanger,
        departure: this.#departure,
        confirmation: this.#confirmation,
        abandonedStores: this.#abandonedStores,
        isIsolated: () => this.#isIsolated
      },
      options.batchWindowMs
    )
  }

  get configuration(): Configuration {
    return this.#view.configuration
  }

  /** Starts with this process's first configuration, which takes effect once it is durable. */
  begin(
    now: number,
    configuration: Configuration,
    state: State,
    learned: 'founded' | 'joined' | 'resumed',
    origin?: DecisionRecord
  ): void {
    this.#now = now
    this.#viewChanger.persist(configuration, state, origin, learned)
  }

  /**
   * Installs the configuration of a forced recovery (rule M17). It replaces a configuration that is being persisted.
   */
  recover(now: number, configuration: Configuration, state: State): void {
    this.#now = now
    this.#viewChanger.persist(configuration, state, undefined, 'jumped')
  }

  message(now: number, peer: Peer, message: MembershipMessage): void {
    this.#now = now
    this.#inbox.receive(now, peer, message)
  }

  link(now: number, event: LinkEvent): void {
    this.#now = now
    if (!this.#isStaying) return
    this.#monitor.link(now, event)
    this.#joinHandler.guard.link(now, event)
  }

  persisted(now: number, token: number): void {
    this.#now = now
    const pending = this.#viewChanger.persisted(token)
    if (pending !== undefined) this.#enter(pending)
    else this.#consensus?.persisted(now, token)
  }

  /** Asks the cluster to remove this member. A sole member simply stops. */
  leave(now: number): void {
    this.#now = now
    this.#departure.leave(now, this.#view as View | undefined)
  }

  /** Asks the cluster to change this member's metadata. An `updated` effect with the token follows. */
  update(now: number, token: number, change: Partial<Metadata>): void {
    this.#now = now
    if (this.#isStaying) this.#updates.request(now, token, change)
  }

  /** Asks the voters whether the configuration is still the latest. A `confirmed` effect with the token follows. */
  confirm(now: number, token: number): void {
    this.#now = now
    if (this.#isStaying) this.#confirmation.request(now, token)
  }

  /** Looks for a later configuration beyond the members (rule M12). */
  search(seeds: readonly Address[]): void {
    if (this.#isStaying) this.#catchUp.search(seeds)
  }

  /** Performs the work that is due. Call after every input. */
  advance(now: number): void {
    this.#now = now
    if ((this.#view as View | undefined) === undefined || this.#departure.stage === 'gone') return
    this.#departure.advance(now)
    if (this.#departure.stage !== 'staying') return
    this.#consensus?.advance(now)
    this.#broadcaster.advance(now)
    // An accepted successor proves a crash, which the monitor then reports in the same step.
    this.#joinHandler.guard.advance(now)
    const changed = this.#monitor.advance(now)
    if (changed || this.#reportedVersion !== this.#alerting.version) {
      this.#reportedVersion = this.#alerting.version
      this.#alerting.reportFaulty(
        now,
        this.#monitor.faulty(),
        this.#monitor.reportableFaults(now),
        this.#monitor.maybeCutOff
      )
    }
    this.#joinHandler.advance(now)
    this.#confirmation.advance(now)
    this.#abandonedStores.advance(now)
    if (!this.#viewChanger.isPending) {
      this.#updates.advance(now)
      if (this.#alerting.advance(now))
        this.#consensus?.apply(now, { kind: 'suspects', members: this.#alerting.likelyFailed() })
      this.#catchUp.advance(now)
    }
    this.#reportIsolation()
  }

  get nextAtMs(): number {
    if ((this.#view as View | undefined) === undefined || this.#departure.stage === 'gone') return Infinity
    const leaving = this.#departure.nextAtMs
    if (this.#departure.stage !== 'staying') return leaving
    const consensus = this.#consensus === undefined ? [] : [this.#consensus]
    const parts = [
      ...consensus,
      this.#broadcaster,
      this.#monitor,
      this.#joinHandler,
      this.#confirmation,
      this.#abandonedStores
    ]
    const waiting = this.#viewChanger.isPending ? [] : [this.#updates, this.#alerting, this.#catchUp]
    return Math.min(leaving, ...[...parts, ...waiting].map(part => part.nextAtMs))
  }

  /** Whether this process is currently a member. */
  get #isStaying(): boolean {
    return this.#departure.stage === 'staying' && (this.#view as View | undefined) !== undefined
  }

  /** The number of joiners that wait at the formation gate. */
  get heldCount(): number {
    return this.#joinHandler.heldCount
  }

  get blockedJoins(): BlockedJoin[] {
    return this.#joinHandler.blocked.list(this.#now)
  }

  get edges(): EdgeCounts {
    return this.#monitor.counts
  }

  get reach(): SubjectReach {
    return this.#monitor.reach
  }

  invariants(): void {
    this.#alerting.invariants()
    this.#consensus?.invariants()
  }

  #newConsensus(configuration: Configuration): ConsensusRunner {
    const { self, options: tuning } = this.#components
    return new ConsensusRunner(
      { configuration, self: self.id, tuning, out: this.#out },
      {
        send: (to, message) => {
          // A retransmission to arbitrary voters would open connections, and hand the votes to gossip (rule M18).
          if (message.kind === 'votes' && rootVoteOf(this.#broadcaster) !== undefined) return
          this.#out.send(this.#joinHandler.successors.addressOf(to), this.#envelope(message))
        },
        broadcast: message => {
          this.#broadcaster.originate(this.#now, this.#envelope(message))
          for (const { id } of configuration.absent ?? [])
            this.#out.send(this.#joinHandler.successors.addressOf(id), this.#envelope(message))
        },
        decided: decision => {
          this.#broadcaster.flush()
          this.#viewChanger.decided(decision, 'decided')
        }
      }
    )
  }

  #warnOfPartition({ links, losers }: Settlement): void {
    const addressOf = (id: MemberId): Address => this.#view.member(id)!.address
    this.#out.warn('some members are running, but cannot reach each other', {
      members: describeBrokenLinks(links.map(([one, other]) => [addressOf(one), addressOf(other)])),
      removing: losers.length === 0 ? 'none' : list(losers.map(addressOf).sort()),
      next: 'check the firewalls and routes between them, in both directions'
    })
  }

  /** Lets the voters that have failed keep their votes, but not those that have asked to leave (rule M19). */
  #withAbsentVoters(cut: Cut): Cut {
    const { configuration, self } = this.#view
    return withAbsentVoters(configuration, cut, voter => {
      const isLeaving = voter.id === self.id ? this.#departure.isRequested : this.#departure.isLeaving(voter.id)
      return !isLeaving && this.#history.keepsVote(voter)
    })
  }

  #envelope(message: ConsensusEnvelope['message']): ConsensusEnvelope {
    const { sender, position } = this.#view
    return { kind: 'consensus', message, position, sender }
  }

  /**
   * Installs the next configuration: emits the view change and resets all per-configuration state. Every view change
   * passes through here.
   */
  #enter(pending: PendingView<State>): void {
    const { self, options, broadcaster } = this.#components
    const { configuration, origin } = pending
    const before = this.#view as View | undefined
    const view = new View(configuration, self, options.ringCount)
    const change = this.#viewChanger.enter(this.#now, view, pending)
    this.#view = view
    if (before !== undefined && origin !== undefined && this.#departure.stage === 'staying') {
      this.#joinHandler.admission.notifyAdmitted(before, view, origin.cut)
      this.#notifyAgents(before, view)
    }
    this.#out.push({ kind: 'view-change', change })
    if (view.member(self.id) === undefined) {
      this.#inbox.enter(this.#now, view, undefined)
      this.#departure.removed(this.#now, view)
      return
    }
    this.#consensus = view.votes ? this.#newConsensus(configuration) : undefined
    this.#broadcaster = broadcaster(view, options, (to, message) => {
      this.#out.sendToAll(
        to.map(id => this.#joinHandler.successors.addressOf(id)),
        packMessage(message, view.configuration)
      )
    })
    this.#inbox.enter(this.#now, view, { consensus: this.#consensus, broadcaster: this.#broadcaster })
    this.#alerting.enter(view, this.#broadcaster)
    this.#monitor.enter(this.#now, view)
    this.#catchUp.enter(this.#now, view)
    this.#joinHandler.enter(this.#now, view)
    this.#updates.enter(this.#now, view)
    this.#confirmation.enter(this.#now, view)
    this.#abandonedStores.enter(view)
    if (configuration.recovery?.epoch === configuration.epoch) this.#announceRecovery(view)
    if (before === undefined && !this.#departure.isRequested) this.#status('member')
    this.#departure.enter(this.#now, before, view)
    this.#viewChanger.applyMissed()
  }

  /** Sends the decision to some agents, which take no part in consensus (rule M13). */
  #notifyAgents(before: View, after: View): void {
    const addresses = agentsToNotify(before, after).map(id => after.member(id)!.address)
    if (addresses.length > 0) this.#out.sendToAll(addresses, this.#history.decisions(before.position))
  }

  /**
   * Passes the configuration of a forced recovery on to this member's subjects, which have no decision to fetch. The
   * overlay is connected, so it reaches all survivors. Probes make up for lost messages (rules M8 and M12).
   */
  #announceRecovery(view: View): void {
    const addresses = [...new Set(view.subjects)].map(id => view.member(id)!.address)
    if (addresses.length > 0) this.#out.sendToAll(addresses, this.#history.snapshot())
  }

  /** Reports when the majority becomes unreachable or reachable again. */
  #reportIsolation(): void {
    if (this.#monitor.isolated === this.#isIsolated || this.#departure.isRequested) return
    this.#isIsolated = this.#monitor.isolated
    if (this.#isIsolated) this.#out.counters.isolations++
    this.#status(this.#isIsolated ? 'isolated' : 'member')
  }

  #status(status: MembershipStatus): void {
    this.#out.push({ kind: 'status', status })
  }
}
