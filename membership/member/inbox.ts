/**
 * Routes a member's incoming messages, after comparing the sender's configuration with its own.
 *
 * - Alerts, votes, leave requests and relayed joins are valid only in the configuration in which they were sent. A
 *   sender that is behind gets the decisions it missed.
 * - If the sender is in a later configuration, this member fetches the decisions it missed (rule M12).
 * - If the sender has a different configuration for the same epoch, agreement has been violated, and this member halts.
 * - From a process of another cluster, or of none, only probes and probe responses are handled.
 *
 * Pure: time is an argument, and responses go to the `MembershipEffectQueue`.
 */
import type { ConsensusRunner } from '../consensus/runner.ts'
import type { Alerting } from '../cut-detection/alerting.ts'
import type { Monitor } from '../detection/monitor.ts'
import type { Broadcaster, BroadcastMessage } from '../dissemination/broadcaster.ts'
import { MembershipError } from '../base/errors.ts'
import type { JoinHandler } from '../joining/join-handler.ts'
import type { Departure } from '../leaving/departure.ts'
import { isAbsentVoter, type Member } from '../model/configuration.ts'
import type { Position, Sender } from '../model/position.ts'
import type { View } from '../model/view.ts'
import type { Mailbox, Peer } from '../protocol/effects.ts'
import { expectsResponse } from '../protocol/founding-messages.ts'
import {
  type Alerts,
  toJoinAsk,
  type Confirm,
  type ConsensusEnvelope,
  type DecisionsMessage,
  type JoinConsent,
  type MembershipMessage,
  type Probe,
  type ProbeReply,
  type RelayedJoin
} from '../protocol/messages.ts'
import { unpackAlerts } from '../protocol/packed-messages.ts'
import type { CatchUp } from '../view-change/catch-up.ts'
import type { Confirmation } from '../view-change/confirmation.ts'
import type { AbandonedStores } from '../view-change/abandoned-stores.ts'
import type { ConfigurationHistory } from '../view-change/history.ts'
import type { ViewChanger } from '../view-change/view-changer.ts'

/** The objects that messages are routed to. */
export interface Recipients<State> {
  readonly out: Mailbox
  readonly monitor: Monitor
  readonly alerting: Alerting
  readonly joinHandler: JoinHandler
  readonly catchUp: CatchUp
  readonly history: ConfigurationHistory<State>
  readonly viewChanger: ViewChanger<State>
  readonly departure: Departure<State>
  readonly confirmation: Confirmation
  readonly abandonedStores: AbandonedStores
  /** Whether this member's last reported status was `isolated`. */
  readonly isIsolated: () => boolean
}

/** The recipients that are recreated for each configuration. */
export interface PerConfiguration {
  /** Undefined for an agent, which has no vote (rule M13). */
  readonly consensus: ConsensusRunner | undefined
  readonly broadcaster: Broadcaster
}

export class Inbox<State> {
  readonly #to: Recipients<State>
  /**
   * For this long after a view change, votes for the previous configuration may still be in flight from up-to-date
   * members.
   */
  readonly #lateVotesMs: number
  #view!: View
  /** Undefined once this process has been removed. */
  #perConfiguration: PerConfiguration | undefined
  #enteredAtMs = 0
  #now = 0

  constructor(to: Recipients<State>, batchWindowMs: number) {
    this.#to = to
    this.#lateVotesMs = batchWindowMs * 2
  }

  /** Enters a new configuration. */
  enter(now: number, view: View, current: PerConfiguration | undefined): void {
    this.#view = view
    this.#perConfiguration = current
    this.#enteredAtMs = now
  }

  receive(now: number, peer: Peer, message: MembershipMessage): void {
    this.#now = now
    const { departure, history } = this.#to
    if ((this.#view as View | undefined) === undefined || departure.stage === 'gone') return
    if ('sender' in message && !this.#checkPosition(message.sender, message.position)) {
      // The sender belongs to another cluster, or to none.
      if (departure.stage !== 'staying') return
      if (message.kind === 'probe') this.#answerProbe(peer, message)
      else if (message.kind === 'probe-reply') this.#probeAnswered(peer, message)
      return
    }
    if (departure.stage === 'staying') this.#dispatch(peer, message)
    else if (message.kind === 'fetch-decisions') history.answer(peer, message)
  }

  /**
   * Compares the sender's position with this member's and records the result. Returns false for another cluster or a
   * conflict.
   */
  #checkPosition(sender: Sender, position: Position): boolean {
    const { catchUp, departure, history, monitor } = this.#to
    const mine = this.#view.position
    if (position.clusterId !== mine.clusterId) return false
    const known = history.idOf(position.epoch)
    if (known !== undefined && known !== position.configurationId) {
      // The sender may continue a history that a forced recovery has ended. It must not halt the survivors (rule M17).
      if (this.#view.configuration.recovery !== undefined && this.#view.member(sender.id) === undefined) return false
      const text = `Member ${sender.id} has configuration ${position.configurationId} in epoch ${position.epoch}, this process has ${known}.`
      departure.halt(new MembershipError('MEMBERSHIP_CONFLICT', text, { definite: false }))
      return false
    }
    departure.saw(sender.id, position)
    if (departure.stage !== 'staying') return true
    monitor.heard(this.#now, sender.id)
    if (position.epoch > mine.epoch) catchUp.sawLaterEpoch(this.#now, sender, position.epoch)
    return true
  }

  #dispatch(peer: Peer, message: MembershipMessage): void {
    const { catchUp, confirmation, history, isIsolated, monitor, joinHandler, viewChanger } = this.#to
    switch (message.kind) {
      case 'probe':
        catchUp.probed(this.#now)
        monitor.probed(this.#now, message.sender.id)
        this.#answerProbe(peer, message)
        break
      case 'probe-reply':
        this.#probeAnswered(peer, message)
        break
      case 'alerts':
      case 'consensus':
      case 'leave':
      case 'confirm':
      case 'join-relay':
      case 'join-consent':
        this.#inConfiguration(peer, message)
        break
      case 'confirmed':
        confirmation.answered(message)
        break
      case 'fetch-decisions':
        history.answer(peer, message)
        break
      case 'decisions':
        this.#fetched(message)
        break
      case 'join-ask':
        joinHandler.asked(this.#now, peer, message, undefined, isIsolated())
        break
      case 'join-request':
        joinHandler.asked(this.#now, peer, message.ask, message.position, isIsolated())
        break
      case 'founding':
        // Respond, so that the sender learns that the cluster exists (rule M15). Late responses from the vote are
        // ignored.
        if (expectsResponse(message.message))
          joinHandler.asked(this.#now, peer, toJoinAsk(message, true), undefined, isIsolated())
        break
      case 'snapshot':
        viewChanger.applySnapshot(message)
        break
      case 'returned':
        joinHandler.returned(this.#now, peer, message)
        break
      case 'join-refused':
        joinHandler.relay.refused(message)
        break
      case 'present':
      case 'join-observers':
      case 'join-held':
      case 'join-redirect':
      case 'admitted':
        // Late responses to this process's own join.
        break
    }
  }

  #answerProbe(peer: Peer, probe: Probe): void {
    const {
      sender,
      position,
      self,
      configuration: { clusterName }
    } = this.#view
    this.#to.out.reply(peer, {
      kind: 'probe-reply',
      member: self,
      clusterName,
      to: probe.to,
      sequence: probe.sequence,
      ...this.#hintFor(probe),
      position,
      sender
    })
  }

  /** Tells a restarted process that asks about its predecessor whether this member has lost that one (rule M20). */
  #hintFor({ to, sender, position }: Probe): Pick<ProbeReply, 'lost'> {
    if (position.epoch !== 0 || to === sender.id) return {}
    return { lost: this.#view.member(to) === undefined || this.#to.monitor.standingOf(to) === 'lost' }
  }

  /**
   * Handles a member that has responded as a non-member (rule M8). Its configuration may be on its way, so its
   * observers only offer another. A process that waits for a forced recovery takes no offers.
   */
  #repeatAdmission(member: Member): void {
    const { history, out } = this.#to
    const { position, configuration } = this.#view
    if (configuration.recovery !== undefined && !history.hasAdmitted(member))
      out.send(member.address, history.snapshot())
    else out.send(member.address, { kind: 'admitted', position, member: member.id, offer: true })
  }

  #probeAnswered(peer: Peer, reply: ProbeReply): void {
    const { alerting, abandonedStores, monitor, joinHandler } = this.#to
    joinHandler.guard.replied(this.#now, reply)
    if (reply.to === this.#view.self.id && reply.member.id !== reply.to) return abandonedStores.replied(peer, reply)
    const member = this.#view.member(reply.to)
    if (member !== undefined) {
      if (reply.member.id === reply.to && joinHandler.guard.reinstate(member)) monitor.reinstate(this.#now, member.id)
      monitor.replied(this.#now, reply)
      if (reply.member.id === reply.to && reply.position.epoch === 0) this.#repeatAdmission(member)
    } else {
      joinHandler.replied(this.#now, reply)
      alerting.answered(this.#now, reply)
    }
  }

  /** Handles messages that are valid only in the configuration in which they were sent. */
  #inConfiguration(
    peer: Peer,
    message: Alerts | ConsensusEnvelope | Confirm | RelayedJoin | JoinConsent | (MembershipMessage & { kind: 'leave' })
  ): void {
    const { alerting, departure, history, out, joinHandler } = this.#to
    const { sender, position } = message
    if (position.epoch < this.#view.epoch) {
      out.counters.messagesStale++
      const isBehind = position.epoch + 1 < this.#view.epoch || this.#now - this.#enteredAtMs > this.#lateVotesMs
      if (isBehind) out.reply(peer, history.decisions(position))
      return
    }
    const isAbsent = isAbsentVoter(this.#view.configuration, sender.id)
    const mayTakePart = isAbsent ? message.kind === 'consensus' : this.#view.member(sender.id) !== undefined
    if (position.epoch > this.#view.epoch || !mayTakePart) {
      out.counters.messagesStale++
      return
    }
    switch (message.kind) {
      case 'alerts': {
        const alerts = unpackAlerts(message, this.#view.configuration)
        this.#relay(peer, alerts)
        for (const joiner of alerting.receive(this.#now, alerts.reports)) joinHandler.admission.remember(joiner)
        break
      }
      case 'consensus':
        if (!joinHandler.guard.counts(message)) break
        if (!isAbsent) this.#relay(peer, message)
        this.#perConfiguration?.consensus?.receive(this.#now, sender.id, message.message)
        break
      case 'confirm': {
        const { sender: own, position: mine } = this.#view
        if (this.#perConfiguration?.consensus?.isOpen === true)
          out.reply(peer, { kind: 'confirmed', sender: own, position: mine, round: message.round })
        break
      }
      case 'join-relay':
        joinHandler.relayed(this.#now, peer, message)
        break
      case 'join-consent':
        joinHandler.relay.consented(message)
        break
      case 'leave':
        departure.alsoLeaves(sender.id)
        if (this.#view.overlay.observersOf(sender.id).includes(this.#view.self.id))
          alerting.reportRemoval(this.#now, sender.id)
        break
    }
  }

  #relay(peer: Peer, message: BroadcastMessage): void {
    const via = peer.address === undefined ? undefined : this.#view.memberAt(peer.address)?.id
    this.#perConfiguration?.broadcaster.relay(this.#now, via, message)
  }

  #fetched({ decisions }: DecisionsMessage): void {
    const { catchUp, history, viewChanger } = this.#to
    if (decisions.length === 0) catchUp.emptyResponse(this.#now)
    history.fetched(decisions)
    viewChanger.applyMissed()
  }
}
