/**
 * Counts the outcomes of the transactions that a node has coordinated, and reports them with the node's locks.
 *
 * Pure.
 */
import type { TransactionStatus } from '../../../health/status.ts'
import type { ReplicaResponse } from '../../replication/protocol/effects.ts'
import type { Replica } from '../../replication/replica.ts'

export class TransactionMeter {
  #commits = 0
  #conflicts = 0

  /** Counts the response to a `transaction` or `validate` request. */
  record(response: ReplicaResponse): void {
    if (response.kind === 'committed') this.#commits++
    else if (response.kind === 'error' && response.code === 'CONDITION_FAILED') this.#conflicts++
  }

  status(replicas: Iterable<readonly [number, Replica]>, now: number): TransactionStatus {
    let locks = 0
    let oldestLock: TransactionStatus['oldestLock']
    for (const [partition, { leader }] of replicas) {
      for (const { home, since } of leader?.locks.held ?? []) {
        locks++
        const heldMs = Math.max(0, Math.round(now - since))
        if (heldMs > (oldestLock?.heldMs ?? -1)) oldestLock = { partition, home, heldMs }
      }
    }
    return { commits: this.#commits, conflicts: this.#conflicts, locks, ...(oldestLock && { oldestLock }) }
  }
}
