/**
 * Lets the layer above membership expose a disk that was rolled back (rule M20). The store supplies its write marks.
 */
import type { StoreId } from './configuration.ts'

/** Where a process found its disk. Membership passes it on without interpreting it. */
export interface StartMark {
  /** Identifies the process across rejoins. */
  readonly run: number
  /** How far the disk had been written when the process opened it. */
  readonly start: number
}

export interface StartMarks {
  /** This process's mark. */
  readonly own: StartMark
  /**
   * True if an earlier process of that store is known to have written further.
   * @param recovery the epoch of the latest forced recovery, or 0 if there was none
   */
  isRolledBack(store: StoreId, mark: StartMark, recovery: number): boolean
}
