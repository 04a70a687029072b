/**
 * The pins that make up one snapshot, and the requests that read, renew and close them.
 *
 * Owns: the pins, and the timer that renews them.
 */
import type { Address, CancelTimer } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'
import { SNAPSHOT_LIMITS, type SnapshotResult, type SnapshotStep } from '../../protocol/snapshot-messages.ts'
import { type PerformOptions, PURPOSE, type SnapshotCallBody, type SuccessResponse } from '../calls/call.ts'
import type { CallOptions } from '../base/options.ts'
import type { Runner } from '../calls/runner.ts'

/** Two renewals in a row may be lost without losing a pin. */
const RENEW_MS = SNAPSHOT_LIMITS.pinIdleMs / 4
/** Closing waits this long for a node. A pin that is not closed expires. */
const CLOSE_MS = 1000

/** The pin of one node. */
export interface RemotePin extends Omit<SnapshotResult & { kind: 'pinned' }, 'kind'> {
  readonly address: Address
  readonly pin: string
}

/** @throws {StoreError} SNAPSHOT_LOST if the node is gone; the errors of any call */
export async function requestStep(
  runner: Runner,
  address: Address,
  step: SnapshotStep,
  options: PerformOptions
): Promise<SnapshotResult> {
  const response = await runner.perform({ kind: 'snapshot', address, body: { kind: 'snapshot', step } }, -1, 0, options)
  if (response.kind !== 'snapshot') throw new Error(`invariant: a step was settled by '${response.kind}'`)
  return response.result
}

/**
 * Sends a step whose failure needs no handling: a barrier or a pin that is left over expires, and a read reports a
 * loss.
 */
async function notify(runner: Runner, address: Address, step: SnapshotStep, deadlineMs: number): Promise<void> {
  const purpose = step.kind === 'renew' ? 'renewal' : 'application'
  try {
    await requestStep(runner, address, step, { deadlineMs, [PURPOSE]: purpose })
  } catch (error) {
    if (!(error instanceof StoreError)) throw error
  }
}

/** Ends barriers or pins. */
export const closeAt = (runner: Runner, address: Address, ids: readonly string[]): Promise<void> =>
  notify(runner, address, { kind: 'close', ids }, CLOSE_MS)

export class PinSet {
  readonly pins: readonly RemotePin[]
  /** The moment of the snapshot by this process's wall clock. */
  readonly takenAt: number
  readonly #runner: Runner
  readonly #byPartition = new Map<number, RemotePin>()
  #cancelTimer: CancelTimer
  #closed: Promise<unknown> | undefined

  constructor(runner: Runner, pins: readonly RemotePin[], takenAt: number) {
    this.#runner = runner
    this.pins = pins
    this.takenAt = takenAt
    for (const pin of pins) {
      for (const [index, partition] of pin.partitions.entries()) {
        this.#byPartition.set(partition, pin)
        runner.observePosition(partition, pin.logIndexes[index]!)
      }
    }
    this.#cancelTimer = runner.setTimer(RENEW_MS, this.#renew)
  }

  readonly #renew = (): void => {
    this.#cancelTimer = this.#runner.setTimer(RENEW_MS, this.#renew)
    for (const { address, pin } of this.pins) void notify(this.#runner, address, { kind: 'renew', pin }, RENEW_MS)
  }

  /** The snapshot must have the partition. */
  pinOf(partition: number): RemotePin {
    return this.#byPartition.get(partition)!
  }

  /** Groups items by the pin that has their partition, and keeps their order. */
  groupByPin<Item>(items: Iterable<Item>, partitionOf: (item: Item) => number): Map<RemotePin, Item[]> {
    return Map.groupBy(items, item => this.pinOf(partitionOf(item)))
  }

  /** @throws {StoreError} SNAPSHOT_LOST; the errors of any call */
  async read<Kind extends 'values' | 'page' | 'backupPage'>(
    kind: Kind,
    { address }: RemotePin,
    body: SnapshotCallBody,
    options: CallOptions
  ): Promise<SuccessResponse & { kind: Kind }> {
    const response = await this.#runner.perform({ kind: 'snapshot', address, body }, -1, 0, options)
    if (response.kind !== kind) throw new Error(`invariant: a read of a pin was settled by '${response.kind}'`)
    return response as SuccessResponse & { kind: Kind }
  }

  async close(): Promise<void> {
    this.#cancelTimer()
    await (this.#closed ??= Promise.all(this.pins.map(({ address, pin }) => closeAt(this.#runner, address, [pin]))))
  }
}
