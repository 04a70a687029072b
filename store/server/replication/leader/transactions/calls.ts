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
import type { EffectQueue, ReplicaResponse } from '../../protocol/effects.ts'
import type { ReplicaState } from '../../state/replica-state.ts'
import type { LeaderModule, Term } from '../../state/term.ts'

const RETRY_FIRST_MS = 5
const RETRY_MAX_MS = 500

interface TwoPhaseCall {
  readonly partition: number
  readonly message: TwoPhaseMessage
  /** The call is not repeated once this returns false. */
  readonly isWanted: () => boolean
  /** Receives each response, late ones included. Returns false to have the message sent again after a delay. */
  readonly handle: (response: ReplicaResponse) => boolean
}

export class Calls implements LeaderModule {
  readonly #state: ReplicaState
  readonly #term: Term
  readonly #out: EffectQueue
  readonly #delayed = new Set<{ readonly at: number; readonly call: TwoPhaseCall; readonly retries: number }>()

  constructor(state: ReplicaState, term: Term, out: EffectQueue) {
    this.#state = state
    this.#term = term
    this.#out = out
  }

  send(call: TwoPhaseCall, retries = 0): void {
    this.#out.call(call.partition, call.message, response => {
      if (this.#term.ended || call.handle(response) || !call.isWanted()) return
      const delayMs = backoff(retries, RETRY_FIRST_MS, RETRY_MAX_MS)
      this.#delayed.add({ at: this.#state.now + delayMs, call, retries: retries + 1 })
      this.#out.wake(delayMs)
    })
  }

  /** Sends a message once, and ignores the response. */
  notify(partition: number, message: TwoPhaseMessage): void {
    this.#out.call(partition, message, () => {})
  }

  get canDeferTick(): boolean {
    return this.#delayed.size === 0
  }

  tick(now: number): void {
    for (const delayed of this.#delayed) {
      // A timer may fire a fraction of a millisecond early.
      if (delayed.at > now + 1) continue
      this.#delayed.delete(delayed)
      if (delayed.call.isWanted()) this.send(delayed.call, delayed.retries)
    }
  }
}
