/**
 * Commits the heartbeats of many sessions as one transaction (../../../docs/internals/queues.md). With an entry
 * for each, 5,000 clients would flush the partition's deduplication window twice a second, and retries would expire.
 *
 * A batch has the steps of its heartbeats under an operation ID of this node. So a retried heartbeat may be applied
 * twice, which only renews the lease of an open session again. If a batch fails for any reason, each of its heartbeats
 * is handled alone, and gets its own error.
 *
 * Owns the waiting heartbeats and their timer.
 */
import type { CancelTimer, Environment } from '../../../../membership/environment/index.ts'
import type { PartitionHost } from '../../partitions/host.ts'
import type { TransactionStep } from '../../../protocol/client-messages.ts'
import type { ReplicaResponse } from '../../replication/protocol/effects.ts'
import type { PartitionCalls } from '../calls/partition-calls.ts'

interface HeartbeatBatcherComponents {
  readonly environment: Pick<Environment, 'clock'>
  readonly host: PartitionHost
  readonly calls: PartitionCalls
}

interface Heartbeat {
  /** The same for all heartbeats. */
  readonly partition: number
  readonly steps: readonly TransactionStep[]
  readonly respond: (response: ReplicaResponse) => void
  /** Handles it like any other transaction. */
  readonly startAlone: () => void
}

const INTERVAL_MS = 100
const BATCH_MAX = 1000

export class HeartbeatBatcher {
  readonly #components: HeartbeatBatcherComponents
  readonly #waiting: Heartbeat[] = []
  /** Heartbeats that arrive before this time wait for it. */
  #nextAt = -Infinity
  #cancelTimer: CancelTimer | undefined
  #isStopped = false

  constructor(components: HeartbeatBatcherComponents) {
    this.#components = components
  }

  add(heartbeat: Heartbeat): void {
    const { environment, host } = this.#components
    if (host.replica(heartbeat.partition)?.leader === undefined) return heartbeat.startAlone()
    const waitMs = this.#nextAt - environment.clock.now()
    if (this.#waiting.push(heartbeat) >= BATCH_MAX || waitMs <= 0) this.flush()
    else this.#cancelTimer ??= environment.clock.setTimer(waitMs, () => this.flush())
  }

  /** Passes the waiting heartbeats to the replica. */
  flush(): void {
    if (this.#waiting.length === 0 || this.#isStopped) return
    this.#cancelTimer?.()
    this.#cancelTimer = undefined
    this.#nextAt = this.#components.environment.clock.now() + INTERVAL_MS
    void this.#commit(this.#waiting.splice(0))
  }

  async #commit(batch: readonly Heartbeat[]): Promise<void> {
    if (batch.length > 1) {
      const steps = batch.flatMap(({ steps }) => steps)
      const response = await this.#components.calls.commit(batch[0]!.partition, steps, { isRenewal: true })
      if (this.#isStopped) return
      if (response.kind === 'committed') return batch.forEach(({ respond }) => respond(response))
    }
    for (const { startAlone } of batch) startAlone()
  }

  /** The heartbeats in progress get no response. */
  stop(): void {
    this.#isStopped = true
    this.#cancelTimer?.()
  }
}
