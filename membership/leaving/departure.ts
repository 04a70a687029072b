/**
 * Ends a membership: the process leaves, is removed by the others, or halts because continuing would be unsafe.
 *
 * Suresh et al. (ATC '18), section 4.1: the observers of a leaving member report it immediately. Rule M9 adds what
 * small clusters need:
 * - The leaving member keeps voting, because the decision may need its vote, and repeats its request in every
 *   configuration.
 * - After the decision, it waits until a majority of the next configuration's voters knows of it. It may have cast the
 *   deciding vote, and the others might otherwise never learn the outcome.
 * - If all voters leave, the voter with the highest ID waits until it is alone, because a configuration needs a voter.
 *   In a cluster with agents (rule M13), that means waiting until the agents have left.
 *
 * Pure: time is an argument.
 */
import { MembershipError } from '../base/errors.ts'
import type { Configuration, MemberId } from '../model/configuration.ts'
import { Electorate } from '../model/voters.ts'
import type { Position } from '../model/position.ts'
import type { MembershipTuning } from '../model/options.ts'
import type { View } from '../model/view.ts'
import type { MembershipEffectQueue } from '../protocol/effects.ts'
import type { ConfigurationHistory } from '../view-change/history.ts'
import { LeaveProtocol } from './leave-protocol.ts'

/** The error for a `leave()` that timed out. */
export function leaveTimeout(
  deadlineMs: number,
  configuration: Configuration | undefined,
  self: MemberId | undefined
): MembershipError {
  if (configuration === undefined)
    return new MembershipError('MEMBERSHIP_LEAVE_TIMEOUT', `Not removed within ${deadlineMs} ms.`, { definite: false })
  const { classicQuorum, isPartial, size, voters } = Electorate.of(configuration)
  const why =
    isPartial && size === 1 && voters[0]!.id === self
      ? 'it is the only voter, and the remaining agents need a voter'
      : `${classicQuorum} of ${size} ${isPartial ? 'voters' : 'members'} must agree to the removal`
  return new MembershipError('MEMBERSHIP_LEAVE_TIMEOUT', `Not removed within ${deadlineMs} ms: ${why}.`, {
    definite: false
  })
}

/**
 * `staying` while the process is a member, `announcing` while it informs the voters of its removal, and `gone` once it
 * has stopped.
 */
export type DepartureStage = 'staying' | 'announcing' | 'gone'

export class Departure<State> {
  readonly #tuning: MembershipTuning
  readonly #out: MembershipEffectQueue<State>
  readonly #history: ConfigurationHistory<State>
  /** Set once this member asked to leave. */
  #leaving: LeaveProtocol | undefined
  #stage: DepartureStage = 'staying'
  /** The other members that have asked to leave. Invariant: all are members of the current configuration. */
  readonly #leavers = new Set<MemberId>()
  /** Set while this member is alone: the previous configuration, and until when its members may wait for a response. */
  #predecessor: { readonly view: View | undefined; readonly untilMs: number } | undefined

  constructor(tuning: MembershipTuning, out: MembershipEffectQueue<State>, history: ConfigurationHistory<State>) {
    this.#tuning = tuning
    this.#out = out
    this.#history = history
  }

  get stage(): DepartureStage {
    return this.#stage
  }

  /** Whether this member asked to leave. */
  get isRequested(): boolean {
    return this.#leaving !== undefined
  }

  /**
   * Asks the cluster to remove this member. A sole member simply stops.
   * @param view undefined while the first configuration is being persisted. The request is then sent once that
   * configuration takes effect.
   */
  leave(now: number, view: View | undefined): void {
    if (this.#leaving !== undefined || this.#stage !== 'staying') return
    this.#leaving = new LeaveProtocol(this.#tuning, this.#out)
    this.#out.push({ kind: 'status', status: 'leaving' })
    if (view?.size === 1) this.#finishAsLast(now, view)
    else if (view !== undefined) this.#leaving.ask(now, view)
  }

  /** Enters a configuration that still contains this member, and repeats any request to leave. */
  enter(now: number, before: View | undefined, view: View): void {
    for (const id of this.#leavers) if (view.member(id) === undefined) this.#leavers.delete(id)
    this.#predecessor = view.size === 1 ? { view: before, untilMs: now + this.#tuning.probeIntervalMs } : undefined
    if (this.#leaving === undefined) return
    if (view.size === 1) this.#finishAsLast(now, view)
    else this.#leaving.ask(now, view)
  }

  /** Called when a decision removes this member. `after` is the resulting configuration. */
  removed(now: number, after: View): void {
    if (this.#leaving === undefined) {
      this.#out.counters.removals++
      this.#stage = 'gone'
      this.#out.push({ kind: 'status', status: 'removed' })
      this.#out.push({ kind: 'removed' })
      return
    }
    this.#stage = 'announcing'
    this.#leaving.goodbye(now, after)
  }

  /** Stops immediately, because continuing would be unsafe. */
  halt(error: MembershipError): void {
    this.#stage = 'gone'
    this.#out.push({ kind: 'halt', error })
  }

  /** Records that another member is leaving. */
  alsoLeaves(id: MemberId): void {
    this.#leavers.add(id)
    this.#leaving?.alsoLeaves(id)
  }

  /** Whether another member has asked to leave. */
  isLeaving(id: MemberId): boolean {
    return this.#leavers.has(id)
  }

  /** Records another member's position. */
  saw(id: MemberId, position: Position): void {
    this.#leaving?.saw(id, position)
  }

  advance(now: number): void {
    this.#leaving?.advance(now)
    if (this.#leaving?.done === true) this.#finish()
  }

  get nextAtMs(): number {
    return this.#leaving?.nextAtMs ?? Infinity
  }

  /**
   * Stops the last member. The members that left with it or just before it are waiting for proof that it knows of their
   * removal, so it sends them the decision first.
   */
  #finishAsLast(now: number, { sender }: View): void {
    const before = now <= (this.#predecessor?.untilMs ?? -Infinity) ? this.#predecessor!.view : undefined
    for (const { id, address } of before?.configuration.members ?? []) {
      if (id === sender.id) continue
      this.#out.send(address, this.#history.decisions(before!.position))
    }
    this.#finish()
  }

  #finish(): void {
    if (this.#stage === 'gone') return
    this.#stage = 'gone'
    this.#out.push({ kind: 'left' })
  }
}
