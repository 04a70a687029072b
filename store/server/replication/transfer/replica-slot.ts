/**
 * Tracks this store's replica slot in a partition, and whether the transfer that fills it is complete.
 *
 * A transfer is identified by the slot's epoch, the partition and the receiver. It runs only once, so a rebalance never
 * copies data twice (rule S11). The batch that completes a transfer also marks it complete in the state record.
 *
 * Pure.
 */
import type { EffectQueue } from '../protocol/effects.ts'
import type { ReplicaDisk } from '../state/disk.ts'
import type { PartitionView, ReplicaState } from '../state/replica-state.ts'

export class ReplicaSlot {
  readonly #state: ReplicaState
  readonly #disk: ReplicaDisk
  readonly #out: EffectQueue
  /** The epoch of the latest group in which this process has seen its store as a complete member. */
  #memberEpoch = 0

  constructor(state: ReplicaState, disk: ReplicaDisk, out: EffectQueue) {
    this.#state = state
    this.#disk = disk
    this.#out = out
  }

  /** True if the transfer that fills the slot is complete. */
  get completed(): boolean {
    return this.#state.slot?.completed === true
  }
  /** The epoch in which this store got its slot. */
  get epoch(): number | undefined {
    return this.#state.slot?.epoch
  }

  /**
   * True if the other side of a split cluster may have replaced this store, although it has kept its slot on this side.
   * That ends once the store has been in a group that was formed after the split.
   */
  get mayBeReplaced(): boolean {
    const { slot, view } = this.#state
    return slot !== undefined && Math.max(slot.epoch, this.#memberEpoch) < (view?.splitEpoch ?? 0)
  }

  /** Applies a new configuration. Returns true if this store's slot has changed. */
  changeView({ slots, slotEpochs, genesis }: PartitionView): boolean {
    const { self, slot } = this.#state
    const index = slots.indexOf(self)
    const epoch = index < 0 ? undefined : slotEpochs[index]!
    if (epoch === slot?.epoch) return false
    if (slot !== undefined && !slot.completed) this.#out.count(slot.epoch, 'superseded')
    const isGenesis = epoch === genesis.epoch
    this.#state.changeSlot(epoch === undefined ? undefined : { epoch, completed: isGenesis })
    if (epoch !== undefined && !isGenesis) this.#out.count(epoch, 'planned')
    return true
  }

  /**
   * Completes the transfer, because the placement of `epoch` is implemented. Returns true if that is a change, which
   * the caller must persist.
   */
  placementDone(epoch: number): boolean {
    const { slot } = this.#state
    if (slot === undefined || slot.completed || slot.epoch > epoch) return false
    this.#state.changeSlot({ ...slot, completed: true })
    this.#out.count(slot.epoch, 'done')
    return true
  }

  /**
   * Completes the transfer if this store is now a member with its generation's base. Returns true if that is a change,
   * which the caller must persist.
   */
  dataChanged(): boolean {
    const { group, hasBase, isMember } = this.#state
    if (group === undefined || !hasBase || !isMember) return false
    this.#memberEpoch = group.epoch
    return this.placementDone(group.epoch)
  }

  /** Completes the transfer at a leader whose group implements the placement of `epoch`. */
  leadsPlacement(epoch: number): void {
    if (this.placementDone(epoch)) this.#disk.persist([])
  }

  /** Counts log bytes received before the transfer is complete, which a returning store had missed. */
  countLog(bytes: number): void {
    const { slot } = this.#state
    if (bytes > 0 && slot?.completed === false) this.#out.count(slot.epoch, 'delta', bytes)
  }
}
