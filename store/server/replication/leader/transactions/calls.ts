/**
 * Sends two-phase commit messages to the leaders of other partitions, and resends them until they get a final response.
 *
 * Every message is idempotent, so a lost request or response is simply repeated. The node finds the leader and enforces
 * the timeout (../../../node/calls/partition-calls.ts).
 *
 * Pure.
 */
import { backoff } from '../../../../../membership/base/index.ts'
import type { TwoPhaseMessage } from '../../../../protocol/client-messages.ts'
import type { CallEffect, EffectQueue, ReplicaResponse } from '../../protocol/effects.ts'
import type { ReplicaState } from '../../state/replica-state.ts'
import type { LeaderModule, Term } from '../../state/term.ts'

const RETRY_FIRST_MS = 5
const RETRY_MAX_MS = 500

/** One message to one partition, which may be sent several times. */
export abstract class TwoPhaseCall implements CallEffect {
  readonly kind = 'call'
  readonly partition: number
  readonly message: TwoPhaseMessage
  /** The number of times that it has been sent again, and when that is next due. */
  retries = 0
  dueAt = 0
  readonly #calls: Calls

  constructor(calls: Calls, partition: number, message: TwoPhaseMessage) {
    this.#calls = calls
    this.partition = partition
    this.message = message
  }

  abstract absorb(response: ReplicaResponse): boolean

  /** Receives each other response, late ones included. Returns false to have the message sent again after a delay. */
  abstract handle(response: ReplicaResponse): boolean

  /** The call is not repeated once this is false. */
  abstract get isWanted(): boolean

  settle(response: ReplicaResponse): void {
    this.#calls.settle(this, response)
  }
}

export class Calls implements LeaderModule {
  readonly #state: ReplicaState
  readonly #term: Term
  readonly #out: EffectQueue
  readonly #delayed = new Set<TwoPhaseCall>()

  constructor(state: ReplicaState, term: Term, out: EffectQueue) {
    this.#state = state
    this.#term = term
    this.#out = out
  }

  send(call: TwoPhaseCall): void {
    this.#out.push(call)
  }

  /** Called by `TwoPhaseCall`. */
  settle(call: TwoPhaseCall, response: ReplicaResponse): void {
    if (this.#term.ended || call.handle(response) || !call.isWanted) return
    const delayMs = backoff(call.retries++, RETRY_FIRST_MS, RETRY_MAX_MS)
    call.dueAt = this.#state.now + delayMs
    this.#delayed.add(call)
    this.#out.wake(delayMs)
  }

  /** Sends a message once, and ignores the response. */
  notify(partition: number, message: TwoPhaseMessage): void {
    this.#out.call(partition, message, () => {})
  }

  get canDeferTick(): boolean {
    return this.#delayed.size === 0
  }

  tick(now: number): void {
    for (const call of this.#delayed) {
      // A timer may fire a fraction of a millisecond early.
      if (call.dueAt > now + 1) continue
      this.#delayed.delete(call)
      if (call.isWanted) this.send(call)
    }
  }
}
