/**
 * The membership state machine of one process, from its start until it stops being a member.
 *
 * The process is a `PendingMember` until a configuration contains it, and an `ActiveMember` afterwards. A machine has
 * one member ID, so a removed process rejoins with a new machine.
 *
 * Pure: `apply(now, input)` returns effects, in the order that `protocol/effects.ts` defines. The same inputs always
 * give the same effects.
 */
import type { SeedGroup } from '../environment/address.ts'
import type { Address, LinkEvent } from '../environment/environment.ts'
import { LocalClock } from '../detection/local-clock.ts'
import type { EdgeCounts, SubjectReach } from '../detection/monitor.ts'
import type { BlockedJoin } from '../joining/blocked-joins.ts'
import {
  PendingMember,
  type FirstConfiguration,
  type JoinInput,
  type PendingMemberComponents,
  type VoteInput
} from '../joining/pending-member.ts'
import type { ClusterId, Configuration, Metadata } from '../model/configuration.ts'
import type { Counters } from '../protocol/counters.ts'
import { MembershipEffectQueue, type MembershipEffect, type Peer } from '../protocol/effects.ts'
import type { MembershipMessage } from '../protocol/messages.ts'
import type { ViewChange } from '../protocol/view-change.ts'
import { ActiveMember, type ProcessComponents } from './member.ts'

/** An input of the machine. Inputs are applied one at a time, in order. */
export type MachineInput =
  /** Bootstrap a cluster with this ID, unless a seed already belongs to one. */
  | { readonly kind: 'found'; readonly clusterId: ClusterId; readonly seeds: readonly Address[] }
  | JoinInput
  | VoteInput
  /** Neither join nor vote, and wait for a configuration of this cluster that contains this process (rule M17). */
  | { readonly kind: 'hold'; readonly clusterId: ClusterId }
  /** Install the configuration of a forced recovery, which contains this process. */
  | { readonly kind: 'recover'; readonly configuration: Configuration; readonly state: unknown }
  /** Replaces the seeds. */
  | { readonly kind: 'seeds'; readonly seeds: readonly Address[]; readonly groups?: readonly SeedGroup[] }
  /** Ask the absent voters and these seeds for a later configuration. */
  | { readonly kind: 'search'; readonly seeds: readonly Address[] }
  /** A validated message. */
  | { readonly kind: 'message'; readonly peer: Peer; readonly message: MembershipMessage }
  | { readonly kind: 'link'; readonly event: LinkEvent }
  /** The record with this token is durable. */
  | { readonly kind: 'persisted'; readonly token: number }
  | { readonly kind: 'leave' }
  /** Change these validated metadata fields. An `updated` effect with the token follows. */
  | { readonly kind: 'update'; readonly token: number; readonly change: Partial<Metadata> }
  /** Check that the current configuration is the latest. A `confirmed` effect with the token follows. */
  | { readonly kind: 'confirm'; readonly token: number }
  /** The last `wake` effect has fired. */
  | { readonly kind: 'tick' }

/** How early a timer may fire because of rounding. */
const TIMER_ROUNDING_MS = 0.001
/** The minimum time between wake-ups, which bounds their CPU cost. */
const WAKE_INTERVAL_MIN_MS = 0.1

export interface MachineComponents<State>
  extends Omit<PendingMemberComponents<State>, 'out'>,
    ProcessComponents<State> {
  /**
   * The process's counters, which carry over to its next member ID.
   * @default new counters
   */
  readonly counters?: Counters
}

export class MembershipMachine<State> {
  /** How late a `wake` may be although the process is idle. */
  timerResolutionMs = 0
  readonly #components: MachineComponents<State>
  readonly #out: MembershipEffectQueue<State>
  readonly #clock = new LocalClock()
  /** Addresses with an open connection. */
  readonly #open = new Set<Address>()
  /** Invariant: exactly one of `#pending` and `#member` is set. */
  #pending: PendingMember<State> | undefined
  #member: ActiveMember<State> | undefined
  /** True after a terminal effect. Later inputs are ignored. */
  #isOver = false
  #wakeAtMs = Infinity
  /** The time of the latest input. */
  #now = 0

  constructor(components: MachineComponents<State>) {
    this.#components = components
    this.#out = new MembershipEffectQueue(components.counters)
    this.#pending = new PendingMember({ ...components, out: this.#out }, (now, entry) => {
      this.#begin(now, entry)
    })
  }

  apply(clockMs: number, input: MachineInput): MembershipEffect<State>[] {
    if (this.#isOver) return []
    const { lostMs } = this.#clock
    let now = this.#clock.read(clockMs, this.timerResolutionMs)
    this.#out.counters.lateMs += this.#clock.lostMs - lostMs
    if (input.kind === 'tick') {
      // If rounding made the timer fire early, treat the work as due anyway. Otherwise the timer would spin.
      if (this.#wakeAtMs - now < TIMER_ROUNDING_MS) now = Math.max(now, this.#wakeAtMs)
      this.#wakeAtMs = Infinity
      this.#clock.expect(Infinity)
    }
    this.#now = now
    this.#handle(now, input)
    this.#advance(now)
    const effects = this.#out.drain()
    for (const [index, effect] of effects.entries())
      if (effect.kind === 'view-change') effects[index] = { ...effect, change: this.#inRealTime(effect.change) }
    for (const { kind } of effects)
      if (kind === 'removed' || kind === 'left' || kind === 'refused' || kind === 'spent' || kind === 'halt')
        this.#isOver = true
    if (!this.#isOver) this.#setTimer(now, effects)
    return effects
  }

  /** Counts of this member's subjects by health. Undefined until the process is a member. */
  get edges(): EdgeCounts | undefined {
    return this.#member?.edges
  }

  get reach(): SubjectReach | undefined {
    return this.#member?.reach
  }

  /** The number of joiners that wait at the formation gate. */
  get heldCount(): number {
    return this.#member?.heldCount ?? 0
  }

  /** The joiners that lack the reports of some observers. */
  get blockedJoins(): BlockedJoin[] {
    return this.#member?.blockedJoins ?? []
  }

  /** Describes what this process is waiting for before it can become a member. */
  get waitsFor(): string | undefined {
    return this.#pending?.waitsFor(this.#now)
  }

  /** @throws Error if an invariant is violated. */
  invariants(): void {
    this.#member?.invariants()
  }

  /** Callers compare the times of an explanation with their own clock, which includes this process's stalls. */
  #inRealTime(change: ViewChange<State>): ViewChange<State> {
    const { firstAlertAtMs, proposedAtMs, decidedAtMs } = change.reason
    const convert = (localMs: number | undefined): number | undefined =>
      localMs === undefined ? undefined : this.#clock.realTimeOf(localMs)
    const reason = {
      ...change.reason,
      firstAlertAtMs: convert(firstAlertAtMs),
      proposedAtMs: convert(proposedAtMs),
      decidedAtMs: this.#clock.realTimeOf(decidedAtMs)
    }
    return { ...change, reason }
  }

  #handle(now: number, input: MachineInput): void {
    switch (input.kind) {
      case 'found':
        this.#pending?.bootstrap(now, input.clusterId, input.seeds)
        break
      case 'join':
        this.#pending?.join(now, input)
        break
      case 'vote':
        this.#pending?.vote(now, input)
        break
      case 'hold':
        this.#pending?.hold(input.clusterId)
        break
      case 'recover': {
        const [configuration, state] = [input.configuration, input.state as State]
        if (this.#member === undefined) this.#begin(now, { configuration, state, learned: 'resumed' })
        else this.#member.recover(now, configuration, state)
        break
      }
      case 'seeds':
        this.#pending?.seeds(input.seeds, input.groups)
        break
      case 'search':
        this.#member?.search(input.seeds)
        break
      case 'message':
        if (this.#member === undefined) this.#pending?.message(now, input.peer, input.message)
        else this.#member.message(now, input.peer, input.message)
        break
      case 'link':
        if (input.event.kind === 'opened') this.#open.add(input.event.address)
        else if (input.event.kind === 'closed') this.#open.delete(input.event.address)
        this.#pending?.link(now, input.event)
        this.#member?.link(now, input.event)
        break
      case 'persisted':
        this.#pending?.persisted(now, input.token)
        this.#member?.persisted(now, input.token)
        break
      case 'leave':
        if (this.#member === undefined) this.#out.push({ kind: 'left' })
        else this.#member.leave(now)
        break
      case 'update':
        this.#member?.update(now, input.token, input.change)
        break
      case 'confirm':
        this.#member?.confirm(now, input.token)
        break
      case 'tick':
        break
    }
  }

  #advance(now: number): void {
    this.#pending?.advance(now)
    this.#member?.advance(now)
  }

  #setTimer(now: number, effects: MembershipEffect<State>[]): void {
    const due = Math.min(this.#pending?.nextAtMs ?? Infinity, this.#member?.nextAtMs ?? Infinity)
    const next = Math.max(due, now + WAKE_INTERVAL_MIN_MS)
    // Never postpone a pending timer, because the local clock measures stalls by how late that timer fires.
    if (next >= this.#wakeAtMs) return
    this.#wakeAtMs = next
    const atMs = this.#clock.expect(next)
    if (next !== Infinity) effects.push({ kind: 'wake', atMs })
  }

  #begin(now: number, { configuration, state, learned, origin }: FirstConfiguration<State>): void {
    this.#pending = undefined
    this.#member = new ActiveMember({ ...this.#components, out: this.#out, open: this.#open })
    this.#member.begin(now, configuration, state, learned, origin)
  }
}
