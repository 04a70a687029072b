/**
 * One node's part of a snapshot. It adds to the storage engine's pin what only the leaders know: log indexes, partition
 * times, and the writes of transactions that are decided but not finished.
 *
 * Owns nothing: the snapshot server closes the pin.
 */
import { type BackupFilter, encodeBackupPage } from '../../../protocol/backup-page.ts'
import { type IncrementStep, isWrite, type Operation, WIRE_LIMITS } from '../../../protocol/client-messages.ts'
import { deadlineOf, type Skip } from '../../../protocol/records/clock-record.ts'
import { incremented } from '../../../protocol/records/counter.ts'
import { ephemeralExpiry } from '../../../protocol/records/ephemeral-records.ts'
import { EVERYTHING } from '../../../protocol/records/key-range.ts'
import type { ScanSpec } from '../../../protocol/scan-messages.ts'
import type { DecidedPart } from '../../../protocol/snapshot-messages.ts'
import { remainingMs } from '../../replication/leader/guards/expiry.ts'
import type { LockedPart } from '../../replication/leader/transactions/participant.ts'
import type { ReplicaResponse } from '../../replication/protocol/effects.ts'
import type { PartitionKey, Pin } from '../../storage/reads/pin.ts'
import type { Pins } from '../../storage/reads/pins.ts'
import type { StoppedPartition } from './barriers.ts'

/** A page of a backup ends at this many items or bytes. Encoding a larger page would delay other requests. */
const BACKUP_PAGE = Object.freeze({ items: 2048, bytes: 1024 * 1024 })

interface PinnedPartition {
  readonly logIndex: number
  /** The partition time, from which remaining TTLs are counted. */
  readonly time: number
  readonly skips: readonly Skip[]
}

export class PinnedPartitions {
  readonly pin: Pin
  readonly #partitions = new Map<number, PinnedPartition>()

  /** @param revoked see `Pins.open` */
  constructor(pins: Pins, now: number, stopped: readonly StoppedPartition[], revoked: (reason: string) => void) {
    const replicas = stopped.map(({ partition, leader: { data, clock } }) => {
      this.#partitions.set(partition, { logIndex: data.commit, time: clock.timeAt(now), skips: clock.skips })
      return { partition, dataId: data.id, unapplied: data.applied < data.commit ? data.changesWithin(EVERYTHING) : [] }
    })
    this.pin = pins.open(replicas, revoked)
  }

  has(partition: number): boolean {
    return this.#partitions.has(partition)
  }

  timeOf(partition: number): number {
    return this.#partitions.get(partition)!.time
  }

  logIndexOf(partition: number): number {
    return this.#partitions.get(partition)!.logIndex
  }

  /**
   * Applies a prepared record as its finish will (rule B4). The finish has no log index yet, so the keys get the index
   * of the record as their version, which no other write of these keys has.
   */
  async apply(partition: number, { record, seq }: LockedPart, isOpen: () => boolean): Promise<void> {
    for (const operation of record.steps.filter(isWrite)) {
      const { key } = operation
      if (!isOpen()) return
      if (operation.kind === 'del') this.pin.override(partition, { key, seq, value: null })
      else if (operation.kind === 'increment') await this.#increment(partition, operation, seq)
      else {
        const expires = await this.#expiryOf(partition, operation)
        this.pin.override(partition, { key, seq, value: operation.value, expires })
      }
    }
  }

  async #increment(partition: number, { key, by }: IncrementStep, seq: number): Promise<void> {
    const [before] = await this.pin.values([{ partition, key }], WIRE_LIMITS.readBytesMax, false)
    this.pin.override(partition, { key, seq, value: incremented(key, before?.value, by), expires: before?.expires })
  }

  async #expiryOf(
    partition: number,
    { key, ttlMs, keepTtl, session }: Operation & { kind: 'put' }
  ): Promise<number | undefined> {
    if (session !== undefined) return ephemeralExpiry(session)
    const [kept = null] = keepTtl === true ? await this.pin.records([{ partition, key }]) : []
    if (kept !== null) return kept.expires
    return ttlMs === undefined ? undefined : this.timeOf(partition) + ttlMs
  }

  readonly #remainingMs = (partition: number, expires: number): number => remainingMs(expires, this.timeOf(partition))

  /** Reads the leading keys of a list, until their values reach `readBytesMax`. */
  async values(wanted: readonly PartitionKey[], keysOnly: boolean): Promise<ReplicaResponse> {
    const found = await this.pin.values(wanted, WIRE_LIMITS.readBytesMax, keysOnly)
    return {
      kind: 'values',
      values: found.map(item => item?.value ?? null),
      versions: found.map(item => item?.seq ?? 0),
      ttlsMs: found.map((item, index) =>
        item?.expires === undefined ? 0 : this.#remainingMs(wanted[index]!.partition, item.expires)
      ),
      seq: 0
    }
  }

  async page(scan: ScanSpec): Promise<ReplicaResponse> {
    const contents = await this.pin.page(scan, scan.partitions, this.#remainingMs)
    return {
      kind: 'page',
      page: { logIndexes: scan.partitions.map(partition => this.logIndexOf(partition)), ...contents }
    }
  }

  async backupPage(partition: number, from: Uint8Array, filter: BackupFilter): Promise<ReplicaResponse> {
    const { items, next } = await this.pin.items(partition, from, BACKUP_PAGE.items, BACKUP_PAGE.bytes)
    const { skips, logIndex } = this.#partitions.get(partition)!
    const skippedAt = skips.findLast(({ seq }) => seq <= logIndex)?.seq ?? 0
    const backupItems = items.map(({ key, value, seq, expires = 0 }) => {
      const deadline = expires === 0 ? 0 : deadlineOf(skips, key, seq, expires)
      // A skip that extends the clock of a queue counts as a write, so that an incremental backup has it.
      return { key, value, version: deadline === expires ? seq : Math.max(seq, skippedAt), expires: deadline }
    })
    return { kind: 'backupPage', page: encodeBackupPage(backupItems, filter), next }
  }
}

/** Finds the prepared records that `decided` names. */
export function decidedRecords(
  stopped: readonly StoppedPartition[],
  decided: readonly DecidedPart[]
): { readonly part: DecidedPart; readonly locked: LockedPart }[] {
  const nameOf = ({ attempt, partition, seq }: DecidedPart): string => `${partition}/${seq}/${attempt}`
  const names = new Set(decided.map(nameOf))
  return stopped
    .flatMap(({ partition, prepared }) =>
      prepared.map(locked => ({ part: { attempt: locked.record.attempt, partition, seq: locked.seq }, locked }))
    )
    .filter(({ part }) => names.has(nameOf(part)))
}
