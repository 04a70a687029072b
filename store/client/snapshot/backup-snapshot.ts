/**
 * Takes the snapshot that a backup reads (cluster-snapshot.ts).
 *
 * Owns nothing: the snapshot owns its pins until it is closed.
 */
import { createHash } from 'node:crypto'
import type { Runner } from '../calls/runner.ts'
import type { ClusterSnapshot, ClusterSnapshotOptions } from './cluster-snapshot.ts'
import type { RemotePin } from './pin-set.ts'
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
      positions[partition] = positionOf(pin, index)
      times[partition] = pin.times[index]!
      highestVersion = Math.max(highestVersion, pin.logIndexes[index]!)
    }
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

/**
 * Identifies the contents of the partition at `index` in a pin. The log index is not enough for that. A prepared
 * transaction may count in one snapshot and not in an earlier one, and nodes that are rolled back to file-system
 * snapshots use log indexes again. The hash keeps the position short, however many transactions count.
 */
function positionOf({ run, partitions, logIndexes, applied }: RemotePin, index: number): string {
  const seqs = applied.filter(({ partition }) => partition === partitions[index]).map(({ seq }) => seq)
  const hash = createHash('sha256').update([run, ...seqs.sort((a, b) => a - b)].join())
  return `${logIndexes[index]}:${hash.digest('base64url').slice(0, 12)}`
}
