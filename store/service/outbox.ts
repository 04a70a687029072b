/**
 * Collects the output of one step of the ownership protocol: effects, messages that the instance sends to itself, and
 * the time of the next tick.
 *
 * Pure.
 */
import type { Address } from '../../membership/environment/index.ts'
import type { StoreId } from '../../membership/model/index.ts'
import type { OwnershipMessage, OwnershipMessageBody } from '../protocol/service/ownership-messages.ts'
import type { Instance } from './assignment.ts'

/** The state that a partition's previous owner left for the next owner. */
export interface ReleasedState {
  readonly from: StoreId | undefined
  readonly state: Uint8Array | undefined
}

/**
 * Why a state was lost. `owner-lost`: its owner crashed, was removed or stopped responding. `successor-lost`: the same
 * happened to the next owner before it acknowledged the state.
 */
export type StateLoss = 'owner-lost' | 'successor-lost'

export interface Delivery {
  /** The message must not overtake the state of this partition. */
  readonly behind?: number
  /** Earlier requests have had no response, so the path should be tested. */
  readonly isOverdue?: boolean
  /** There is no time for that test: send copies through relays too. */
  readonly isUrgent?: boolean
}

export type OwnershipEffect =
  /** This instance now owns the partition: start the user's code. */
  | ({ readonly kind: 'acquire'; readonly partition: number; readonly token: number } & ReleasedState)
  /** The lease has expired: the user's code must stop acting as the owner. */
  | { readonly kind: 'stop'; readonly partition: number }
  /** Shut the user's code down gracefully, then apply the input `released`. */
  | { readonly kind: 'release'; readonly partition: number; readonly to: StoreId | undefined }
  /** Ask the voters to confirm that the configuration is still the latest, then apply `confirmed` or `unconfirmed`. */
  | { readonly kind: 'confirm' }
  | ({ readonly kind: 'send'; readonly to: Address; readonly message: OwnershipMessage } & Delivery)
  /** Take the saved state out of the store, then apply `loaded`. */
  | { readonly kind: 'load'; readonly partition: number; readonly firstEpoch: number }
  /** The term starts without a state: invalidate any state that is saved in the store. */
  | { readonly kind: 'discard'; readonly partition: number; readonly firstEpoch: number }
  /** Write the state to the store, then apply `saved`. */
  | ({ readonly kind: 'save'; readonly partition: number; readonly firstEpoch: number } & ReleasedState)
  | { readonly kind: 'lost'; readonly partition: number; readonly loss: StateLoss }

/** The delay before a request that got no response is sent again. */
export const RETRY_MS = 50

export class OwnershipOutbox {
  /** The ID of this instance. */
  self = ''
  /** When the next tick is due, on the monotonic clock. */
  nextAtMs = Infinity
  readonly effects: OwnershipEffect[] = []
  /** Messages from this instance to itself. They are delivered within the same step. */
  readonly loopback: OwnershipMessage[] = []

  emit(effect: OwnershipEffect): void {
    this.effects.push(effect)
  }

  send({ id, address }: Pick<Instance, 'id' | 'address'>, body: OwnershipMessageBody, delivery?: Delivery): void {
    const message: OwnershipMessage = { ...body, sender: this.self, to: id }
    if (id === this.self) this.loopback.push(message)
    else this.effects.push({ kind: 'send', to: address, message, ...delivery })
  }

  /** Requests a tick no later than `atMs`. */
  wakeAt(atMs: number): void {
    this.nextAtMs = Math.min(this.nextAtMs, atMs)
  }
}
