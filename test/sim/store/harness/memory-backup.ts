/** A backup in memory, and the real restore of it, for simulations. */
import { partitionOf } from '../../../../ring/index.ts'
import { encodeManifest, type ManifestContents } from '../../../../store/backup/manifest.ts'
import type { BackupReader } from '../../../../store/backup/reader.ts'
import { Restore, type RestoreOptions } from '../../../../store/backup/restore.ts'
import { checkOptions } from '../../../../store/backup/work.ts'
import type { Client } from '../../../../store/client/client.ts'
import { INTERNALS } from '../../../../store/client/internals.ts'
import { takeClusterSnapshot } from '../../../../store/client/snapshot/backup-snapshot.ts'
import { type BackupRecord, decodeRecords } from '../../../../store/protocol/backup-page.ts'

type BackupShape = Partial<ManifestContents> & { readonly partitionCount?: number }

export function memoryBackup(
  entries: readonly (readonly [key: string, value: string])[],
  options: BackupShape = {}
): BackupReader {
  const records = entries.map(([key, value]): BackupRecord => {
    return {
      key: Buffer.from(key),
      value: Buffer.from(value),
      version: 1,
      expires: 0,
      encoded: Buffer.from(key + value)
    }
  })
  return readerOf(records, options)
}

/** Reads the records that a backup of the cluster would have. They lose their TTLs. */
export async function backUpToMemory(client: Client): Promise<BackupReader> {
  const { runner } = client[INTERNALS]()
  const snapshot = await takeClusterSnapshot(runner, { deadlineMs: 60_000 })
  const records: BackupRecord[] = []
  try {
    for (let partition = 0; partition < snapshot.partitions; partition++) {
      for (let from: Uint8Array | null = new Uint8Array(0); from !== null;) {
        const { page, next } = await snapshot.readPage(partition, from, { since: 0, fingerprints: false })
        records.push(...decodeRecords(page.records)!.map(record => ({ ...record, expires: 0 })))
        from = next
      }
    }
  } finally {
    await snapshot.close()
  }
  return readerOf(records, { highestVersion: snapshot.highestVersion, level: runner.router.level })
}

function readerOf(records: readonly BackupRecord[], { partitionCount = 32, ...contents }: BackupShape): BackupReader {
  const byPartition = Map.groupBy(records, ({ key }): number => partitionOf(key, partitionCount))
  const partitions = Array.from({ length: partitionCount }, (_, partition) => {
    const own = byPartition.get(partition) ?? []
    const bytes = own.reduce((sum, { encoded }) => sum + encoded.length, 0)
    return { keys: own.length, bytes, version: 1, time: 0, position: '', files: [] }
  })
  const origin = { release: '0.0.0', clusterId: 'old', clusterName: 'old', takenAt: Date.UTC(2026, 0) }
  return {
    manifest: encodeManifest({ ...origin, highestVersion: 1, tokenEpoch: 1, partitions, ...contents }).manifest,
    findDamage(_options, inspect) {
      for (const { key } of records) inspect(key)
      return Promise.resolve({ damagedFiles: [], missingPartitions: [] })
    },
    async *records(partition) {
      yield byPartition.get(partition) ?? []
    }
  }
}

export function restoreOf(
  client: Client,
  reader: BackupReader,
  options: Pick<RestoreOptions, 'bytesPerSecond' | 'deadlineMs' | 'onProgress' | 'signal'> = {}
): Restore {
  const work = checkOptions(options, Object.keys(options))
  return new Restore(client, client[INTERNALS](), { reader, keepTtl: false, skipDamaged: false }, work)
}
