/**
 * Takes the snapshot that a backup reads (cluster-snapshot.ts).
 *
 * Owns nothing: the snapshot owns its pins until it is closed.
 */
import type { Runner } from '../runner.ts'
import type { ClusterSnapshot, ClusterSnapshotOptions } from './cluster-snapshot.ts'
import { takeSnapshot } from './take.ts'

/**
 * Takes a snapshot of the whole cluster, and retries until the deadline. The runner must have a view.
 * @throws {StoreError} SNAPSHOT_FAILED; PARTITION_UNAVAILABLE; STORE_DEADLINE_EXCEEDED; STORE_ABORTED; STORE_CLOSED
 */
export async function takeClusterSnapshot(
  runner: Runner,
  { deadlineMs, signal }: ClusterSnapshotOptions
): Promise<ClusterSnapshot> {
  const pins = await takeSnapshot(runner, { durable: true, remainingMs: runner.countdown({ deadlineMs }), signal })
  const positions: string[] = []
  const times: number[] = []
  let highestVersion = 0
  for (const pin of pins.pins) {
    for (const [index, partition] of pin.partitions.entries()) {
      positions[partition] = String(pin.logIndexes[index])
      times[partition] = pin.times[index]!
      highestVersion = Math.max(highestVersion, pin.logIndexes[index]!)
    }
    // At the same log index, a prepared transaction may count in one snapshot and not in an earlier one.
    for (const { partition, seq } of pin.applied.toSorted((a, b) => a.seq - b.seq)) positions[partition] += `+${seq}`
  }
  return {
    clusterId: runner.router.view!.clusterId,
    partitions: runner.router.partitions,
    takenAt: pins.takenAt,
    positions,
    times,
    highestVersion,
    groups: pins.pins.map(({ partitions }) => partitions.toSorted((a, b) => a - b)),
    async readPage(partition, from, filter) {
      const pin = pins.pinOf(partition)
      const body = { kind: 'backupRead', pin: pin.pin, of: partition, from, filter } as const
      const { page, next } = await pins.read('backupPage', pin, body, { deadlineMs, signal })
      return { page, next }
    },
    close: () => pins.close()
  }
}
