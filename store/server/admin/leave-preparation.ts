/**
 * Prepares a node for leaving (rule C3): drains it as far as the other nodes allow, and takes the steps that
 * leave-check.ts decides on.
 *
 * Owns the member's leave tag.
 */
import { type Clock, delay } from '../../../membership/environment/index.ts'
import type { Membership } from '../../../membership/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import { StoreError } from '../../base/errors.ts'
import type { AgreedState } from '../../protocol/agreed-state.ts'
import type { LeaveStage } from '../../protocol/cluster/leave-tag.ts'
import type { Replica } from '../replication/replica.ts'
import type { Drain } from './drain.ts'
import type { BeforeLeavingOptions } from './leave.ts'
import { LeaveCheck, type LeaveStep, placementRefusal } from './leave-check.ts'
import type { OwnWeight, SendWeight } from './own-weight.ts'
import { VoterCheck } from './voter-check.ts'

/** How long a refusal waits for the cluster to agree that the node has its weight back. */
const RESTORE_WAIT_MS = 2000

export interface LeavePreparationComponents {
  readonly membership: Membership<AgreedState>
  readonly clock: Clock
  readonly self: StoreId
  readonly replicas: ReadonlyMap<number, Replica>
  readonly drain: Drain
  readonly weight: OwnWeight
  /** Returns a function that sets or removes the tag, in the same view change as a weight. */
  readonly withTag: (stage: LeaveStage | undefined) => SendWeight
  /** Removes the tag in the background, or after a rejoin. */
  readonly removeTag: () => void
}

export class LeavePreparation {
  readonly #components: LeavePreparationComponents

  constructor(components: LeavePreparationComponents) {
    this.#components = components
  }

  /**
   * Resolves when the node may leave. Its drain can no longer be cancelled then.
   * @throws {StoreError} the errors of `StoreNode.drain`; STORE_TOO_FEW_STORES if partitions would become unavailable
   * without this node, or if agents would remain without a voter
   */
  async run(options: BeforeLeavingOptions): Promise<void> {
    const { self, membership, replicas, drain, withTag, removeTag } = this.#components
    const { placement, controls } = membership.state
    if (placement === undefined || membership.configuration.members.length === 1) return
    const isDrained = drain.storeStatus().state === 'drained'
    const keepsReplicas = !isDrained && drain.shortage() !== undefined
    const refusal = keepsReplicas ? placementRefusal(self, placement, true) : undefined
    if (refusal !== undefined) throw refusal
    // An announced change counts on nodes that may never arrive, so its nodes leave only when they are drained.
    const isAnnounced = controls.announcement !== undefined
    if (isAnnounced && keepsReplicas) {
      throw new StoreError(
        'STORE_TOO_FEW_STORES',
        'too few nodes would remain after the announced change: announce more nodes, or end the announcement ' +
          `(${drain.shortage()!})`
      )
    }
    const check = isAnnounced || isDrained ? undefined : new LeaveCheck(self, replicas, keepsReplicas)
    try {
      await drain.removeWeight(options, check && withTag('waiting'))
      await this.#takeSteps(() => (check === undefined ? 'drain' : this.#nextStep(check)), options)
    } catch (error) {
      removeTag()
      throw error
    }
  }

  #nextStep(check: LeaveCheck): LeaveStep {
    const { membership, clock } = this.#components
    const { configuration, state } = membership
    const silent = membership.overdue
    return check.next(clock.now(), { configuration, placement: state.placement!, controls: state.controls, silent })
  }

  async #takeSteps(nextStep: () => LeaveStep, options: BeforeLeavingOptions): Promise<void> {
    const { self, membership, clock, drain, weight, withTag } = this.#components
    const voterCheck = new VoterCheck(self, options.deadlineMs)
    for (;;) {
      const step = await drain.until(status => {
        // A cancellation that is not agreed yet would give the node new replicas while it leaves.
        if (!weight.isSettled) return false
        let step = drain.storeStatus().state === 'drained' ? 'leave' : nextStep()
        // Services hand over even if the node leaves with its replicas.
        if (step === 'leave' && status.services !== undefined) step = 'wait'
        if (step === 'leave') step = voterCheck.next(clock.now(), membership.configuration)
        if (step === 'drain') drain.checkShortage(status)
        if (step === 'leave') drain.makeFinal()
        else drain.checkDamage()
        return step === 'drain' || step === 'wait' ? false : step
      }, options)
      if (step === 'leave') return
      if (step instanceof StoreError) return await this.#giveUp(step)
      await drain.untilAgreed(withTag(step)({}), options)
    }
  }

  /** A node that stays would otherwise keep a drain that nobody asked for, and that cannot finish. */
  async #giveUp(refusal: StoreError): Promise<never> {
    const { clock, drain, weight, withTag } = this.#components
    if (!drain.wasRequested) {
      const ended = new AbortController()
      const end = (): void => ended.abort()
      // If the request fails, this process is no longer a member. The refusal is still the error that matters.
      weight.restore(withTag(undefined)).then(end, end)
      await delay(clock, RESTORE_WAIT_MS, ended.signal)
    }
    throw refusal
  }
}
