/**
 * Moves a member from one configuration to the next.
 *
 * Every view change passes through here, whether it comes from a local decision, a fetched decision or a configuration
 * snapshot (rule M12). So every member follows the same sequence of configurations (Suresh et al., ATC '18, section 3).
 * Each configuration is persisted before it takes effect (rule M4), one at a time, while further fetched decisions wait
 * in the history.
 *
 * Pure: time is an argument.
 */
import type { Decision } from '../consensus/decision.ts'
import type { Alerting } from '../cut-detection/alerting.ts'
import { nextConfiguration, type Configuration } from '../model/configuration.ts'
import type { Fold } from '../model/fold.ts'
import { isRival } from '../model/recovery.ts'
import type { View } from '../model/view.ts'
import { isFast } from '../protocol/consensus-messages.ts'
import type { MembershipEffectQueue } from '../protocol/effects.ts'
import type { ConfigurationSnapshot, DecisionRecord } from '../protocol/messages.ts'
import { decodeConfigurationSnapshot } from '../protocol/snapshot.ts'
import { alertsFor, difference, type Explanation, type ViewChange } from '../protocol/view-change.ts'
import { recordOf, type ConfigurationHistory } from './history.ts'

/** The next configuration, while it is being persisted. */
export interface PendingView<State> {
  readonly token: number
  readonly configuration: Configuration
  readonly state: State
  /** The decision that produced it, if known. */
  readonly origin: DecisionRecord | undefined
  readonly learned: Explanation['learned']
}

export class ViewChanger<State> {
  readonly #fold: Fold<State> | undefined
  readonly #out: MembershipEffectQueue<State>
  readonly #history: ConfigurationHistory<State>
  readonly #alerting: Pick<Alerting, 'explain' | 'firstAlertAtMs' | 'proposedAtMs'>
  #view!: View
  #pending: PendingView<State> | undefined

  /**
   * @param alerting supplies the alerts that explain a view change. It must still be in the old configuration when
   * `enter` is called.
   */
  constructor(
    fold: Fold<State> | undefined,
    out: MembershipEffectQueue<State>,
    history: ConfigurationHistory<State>,
    alerting: Pick<Alerting, 'explain' | 'firstAlertAtMs' | 'proposedAtMs'>
  ) {
    this.#fold = fold
    this.#out = out
    this.#history = history
    this.#alerting = alerting
  }

  /** True while the next configuration is being persisted. Other decisions are ignored until it takes effect. */
  get isPending(): boolean {
    return this.#pending !== undefined
  }

  /** Persists the next configuration. It takes effect after `persisted` reports the write. */
  persist(
    configuration: Configuration,
    state: State,
    origin: DecisionRecord | undefined,
    learned: Explanation['learned']
  ): void {
    const token = this.#out.persist({ kind: 'configuration', configuration, state, origin })
    this.#pending = { token, configuration, state, origin, learned }
  }

  /** Applies the decision of the current configuration. */
  decided(decision: Decision, learned: 'decided' | 'fetched'): void {
    if (this.#pending !== undefined) return
    const before = this.#view.configuration
    const configuration = nextConfiguration(before, decision.cut)
    const state = this.#fold === undefined ? this.#history.state : this.#fold.next(this.#history.state, configuration)
    this.persist(configuration, state, recordOf(before, configuration, decision), learned)
  }

  /** Applies the next fetched decision, if there is one. */
  applyMissed(): void {
    if (this.#pending !== undefined) return
    const decision = this.#history.nextMissed()
    if (decision !== undefined) this.decided(decision, 'fetched')
  }

  /**
   * Applies a configuration snapshot, which peers send when they no longer have the decisions that this member missed.
   */
  applySnapshot(snapshot: ConfigurationSnapshot): void {
    if (this.#pending !== undefined) return
    const decoded = decodeConfigurationSnapshot(snapshot, this.#fold)
    if (decoded instanceof Error) {
      this.#out.warn('dropped an invalid configuration', { reason: decoded.message })
      return
    }
    const { configuration, state } = decoded
    const mine = this.#view.configuration
    if (configuration.clusterId !== mine.clusterId || configuration.epoch <= mine.epoch) return
    if (isRival(mine, configuration)) return
    this.persist(configuration, state, undefined, 'jumped')
  }

  /** Returns the pending view if the token belongs to it. Pass the result to `enter`. */
  persisted(token: number): PendingView<State> | undefined {
    return this.#pending?.token === token ? this.#pending : undefined
  }

  /** Installs the pending view and returns the event for users. */
  enter(now: number, view: View, { configuration, state, origin, learned }: PendingView<State>): ViewChange<State> {
    const previous = (this.#view as View | undefined)?.configuration
    const reason = this.#explain(now, configuration, origin, learned)
    this.#history.enter(view, state, origin)
    this.#pending = undefined
    this.#view = view
    const cut = previous === undefined ? undefined : origin?.cut
    const change = {
      configuration,
      previous,
      cut,
      ...difference(previous, configuration),
      state,
      gap: learned === 'jumped',
      reason
    }
    this.#count(change)
    return change
  }

  #count({ previous, joined, removed, updated, reason: { learned, fast, alerts } }: ViewChange<State>): void {
    const { counters } = this.#out
    counters.viewChanges[learned !== 'decided' ? learned : fast === true ? 'fast' : 'recovery']++
    for (const { implicit } of alerts) counters.alertsImplicit += implicit.length
    if (previous === undefined) return
    counters.membersJoined += joined.length
    counters.membersRemoved += removed.length
    counters.membersUpdated += updated.length
  }

  #explain(
    now: number,
    configuration: Configuration,
    origin: DecisionRecord | undefined,
    learned: Explanation['learned']
  ): Explanation {
    const known = origin !== undefined && learned !== 'resumed'
    return {
      epoch: configuration.epoch,
      learned,
      alerts: known ? alertsFor(origin.cut, this.#alerting.explain()) : [],
      voters: origin?.voters ?? [],
      fast: origin === undefined ? undefined : isFast(origin.ballot),
      ballot: origin?.ballot,
      firstAlertAtMs: known ? this.#alerting.firstAlertAtMs : undefined,
      proposedAtMs: known ? this.#alerting.proposedAtMs : undefined,
      decidedAtMs: now
    }
  }
}
