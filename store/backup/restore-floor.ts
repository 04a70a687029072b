/**
 * Computes where the versions and fencing tokens of a restored cluster start (rule B8).
 *
 * The old cluster may have run long after the backup, and cannot be asked how far it got. So the floor allows for the
 * most that it can plausibly have used since. Because the floor rises with time, it also covers a cluster that was
 * restored from the same backup earlier.
 *
 * Pure.
 */
import { StoreError } from '../base/errors.ts'
import { ERA_NUMBERS, erasSkipped } from '../protocol/cluster/force-order.ts'
import { BASE_MAX, TOKEN_EPOCH_MAX } from '../protocol/cluster/restore-state.ts'
import { VERSIONS_PER_SECOND } from '../protocol/cluster/version-floor.ts'
import type { ManifestContents } from './manifest.ts'

/** The number of forced recoveries that the old cluster may have had after the backup. */
const FORCES = 2
/** At this rate the tokens of services last about as long as the versions do: 34 years. */
const EPOCHS_PER_SECOND = 8
/**
 * Allows for a clock that is behind, and for the epochs that recoveries without a quorum skip
 * (../server/admin/recovery.ts): enough for about 300 lost nodes, or for file-system snapshots that are a year old.
 */
const EPOCHS_MARGIN = 2 ** 25

/**
 * @param nowMs the wall-clock time
 * @throws {StoreError} STORE_CHANGE_REFUSED if no versions or tokens are left above the floor
 */
export function restoreFloor(
  {
    highestVersion,
    tokenEpoch: backupEpoch,
    takenAt
  }: Pick<ManifestContents, 'highestVersion' | 'tokenEpoch' | 'takenAt'>,
  nowMs: number,
  versionsAbove: number
): { base: number; tokenEpoch: number } {
  const seconds = Math.max(0, nowMs - takenAt) / 1000
  let forced = highestVersion
  for (let force = 0; force < FORCES; force++) forced += erasSkipped(Math.floor(forced / ERA_NUMBERS)) * ERA_NUMBERS
  const base = Math.max(versionsAbove, forced + ERA_NUMBERS + Math.ceil(seconds * VERSIONS_PER_SECOND))
  const tokenEpoch = backupEpoch + EPOCHS_MARGIN + Math.ceil(seconds * EPOCHS_PER_SECOND)
  if (base <= BASE_MAX && tokenEpoch <= TOKEN_EPOCH_MAX) return { base, tokenEpoch }
  const [then, now] = [takenAt, nowMs].map(ms => new Date(ms).toISOString())
  throw new StoreError(
    'STORE_CHANGE_REFUSED',
    `no versions are left above those of a backup from ${then}: check this machine's clock, which shows ${now}, ` +
      'or restore with an empty prefix, which does not raise the versions'
  )
}
