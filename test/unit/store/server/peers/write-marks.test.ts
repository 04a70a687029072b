/** The check of the write marks that membership makes before a process votes or joins (rule M20). */
import { expect, test } from 'vitest'
import type { StoreId } from '../../../../../membership/model/configuration.ts'
import { WriteMarks } from '../../../../../store/server/peers/write-marks.ts'

const PEER = 'peer' as StoreId

/** Marks that have seen the peer's third process write from 10 to 70. */
function marksOfPeer(): WriteMarks {
  const stored = { recovery: 0, peers: [{ store: PEER, run: 3, start: 10, mark: 70 }] }
  return new WriteMarks({ run: 1, start: 0, mark: () => 0, stored })
}

test('exposes only another process that starts below the mark, and records nothing', () => {
  const marks = marksOfPeer()
  expect(marks.isRolledBack(PEER, { run: 4, start: 500 }, 0)).toBe(false)
  expect(marks.isRolledBack(PEER, { run: 4, start: 70 }, 0)).toBe(false)
  expect(marks.isRolledBack(PEER, { run: 4, start: 69 }, 0)).toBe(true)
  expect(marks.isRolledBack(PEER, { run: 3, start: 10 }, 0)).toBe(false)
  expect(marks.isRolledBack('stranger' as StoreId, { run: 1, start: 0 }, 0)).toBe(false)
})

test('ignores marks from before a forced recovery', () => {
  expect(marksOfPeer().isRolledBack(PEER, { run: 4, start: 69 }, 1000)).toBe(false)
})
