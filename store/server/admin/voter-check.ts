/**
 * Keeps a voter in a cluster with agents, which can agree on nothing without one (rule C3).
 *
 * Membership never removes the last voter, but a member cannot take back its request to leave, so this check precedes
 * the request. Of voters that leave together, the last to set its tag sees the tags of all others.
 *
 * Pure: time is an argument.
 */
import { type Configuration, isVoter, type StoreId } from '../../../membership/model/index.ts'
import { StoreError } from '../../base/errors.ts'
import { leavingStores } from '../../protocol/cluster/leave-tag.ts'
import type { LeaveStep } from './leave-check.ts'

export class VoterCheck {
  readonly #self: StoreId
  readonly #deadlineMs: number
  #lastSince: number | undefined

  /** @param deadlineMs how long the last voter waits for the agents to leave, or for another voter to give up */
  constructor(self: StoreId, deadlineMs: number) {
    this.#self = self
    this.#deadlineMs = deadlineMs
  }

  /** The next step of a member with weight 0 that no partition needs. */
  next(now: number, configuration: Configuration): LeaveStep {
    const voters = configuration.members.filter(isVoter)
    if (voters.length === configuration.members.length) return 'leave'
    if (!voters.some(({ storeId }) => storeId === this.#self) || voters.some(({ metadata }) => metadata.weight > 0))
      return 'leave'
    const leavers = leavingStores(configuration)
    if (!leavers.has(this.#self)) return 'waiting'
    if (!voters.every(({ storeId }) => leavers.has(storeId))) return 'leave'
    this.#lastSince ??= now
    if (now - this.#lastSince < this.#deadlineMs) return 'wait'
    const message = 'the agents would remain without a voter: start another voter first'
    return new StoreError('STORE_TOO_FEW_STORES', message, { definite: false })
  }
}
