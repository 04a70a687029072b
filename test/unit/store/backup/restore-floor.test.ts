/** Where the versions and tokens of a restored cluster start (rule B8). */
import { describe, expect, test } from 'vitest'
import { EPOCHS_AFTER_SNAPSHOT, EPOCHS_PER_LOST_STORE } from '../../../../store/server/admin/recovery.ts'
import { restoreFloor } from '../../../../store/backup/restore-floor.ts'
import { ERA_NUMBERS, eraAfter } from '../../../../store/protocol/cluster/force-order.ts'

const DAY_MS = 86_400_000
const backup = { highestVersion: 1000, tokenEpoch: 7, takenAt: 100 * DAY_MS }

describe('the floor of a restore', () => {
  test('is above a cluster that was forced twice after the backup, and wrote 65,000 entries a second', () => {
    const force = (era: number): number => eraAfter({ epoch: 1, abandoned: [], survivors: [], era }, 0)
    for (const era of [0, 255, 9000]) {
      const reached = force(force(era)) * ERA_NUMBERS + 65_000 * 30 * 86_400
      const { base } = restoreFloor({ ...backup, highestVersion: era * ERA_NUMBERS + 5 }, 130 * DAY_MS, 0)
      expect(base).toBeGreaterThan(reached)
    }
  })

  test('is above the epochs of a cluster that recovered twice from the loss of 100 nodes after the backup', () => {
    const reached = backup.tokenEpoch + 2 * (100 * EPOCHS_PER_LOST_STORE + EPOCHS_AFTER_SNAPSHOT + 30 * 86_400)
    expect(restoreFloor(backup, backup.takenAt + 60_000, 0).tokenEpoch).toBeGreaterThan(reached)
  })

  test('rises from one restore of a backup to the next', () => {
    const [first, second] = [0, 1000].map(ms => restoreFloor(backup, 101 * DAY_MS + ms, 0))
    expect(second!.base - first!.base).toBeGreaterThan(65_000)
    expect(second!.tokenEpoch - first!.tokenEpoch).toBeGreaterThan(7)
  })

  test('is above the backup even if the clock is behind, and respects a given version', () => {
    expect(restoreFloor(backup, 0, 0)).toEqual(restoreFloor(backup, backup.takenAt, 0))
    expect(restoreFloor(backup, 0, 2 ** 45).base).toBe(2 ** 45)
  })

  test('leaves room for 100 restores in a row, each of a backup that is a day old', () => {
    let last = backup
    for (let restores = 0; restores < 100; restores++) {
      const takenAt = last.takenAt + DAY_MS
      const { base, tokenEpoch } = restoreFloor(last, takenAt, 0)
      expect(base).toBeGreaterThan(last.highestVersion)
      last = { highestVersion: base + 1e6, tokenEpoch, takenAt }
    }
    expect(2 ** 46 - last.highestVersion).toBeGreaterThan(2 ** 40)
  })

  test('is refused if it would not fit into a log index', () => {
    expect(() => restoreFloor(backup, 20_000 * DAY_MS, 0)).toThrow(/check this machine's clock/)
  })
})
