/**
 * Opens the data directories of a stopped cluster and compares the replicas of every partition.
 *
 * Owns: the databases, which it closes before it returns.
 */
import type { StorageFactory } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'
import type { ProcessCluster } from './process-cluster.ts'
import { type ComparedNode, compareReplicas, type ReplicaComparison } from './replica-comparison.ts'
import { StoppedDirectory } from './stopped-directory.ts'

/** @param nodes indexes of the members and of the nodes that have left. Their processes must have exited. */
export async function checkDisks(
  cluster: Pick<ProcessCluster, 'directory'>,
  nodes: readonly number[],
  partitions: number,
  storage?: StorageFactory,
  signal?: AbortSignal
): Promise<ReplicaComparison> {
  const opened: ComparedNode[] = []
  const problems: string[] = []
  try {
    for (const index of nodes) {
      signal?.throwIfAborted()
      try {
        opened.push({
          name: `node ${index}`,
          directory: await StoppedDirectory.open(cluster.directory(index), storage)
        })
      } catch (error) {
        if (!(error instanceof StoreError)) throw error
        problems.push(`node ${index}: ${error.code}: ${error.message}`)
      }
    }
    const compared = await compareReplicas(opened, partitions, signal)
    return { ...compared, problems: [...problems, ...compared.problems] }
  } finally {
    for (const { directory } of opened) await directory.close()
  }
}
