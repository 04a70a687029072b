/** The member record, options and fold that all protocols of a process share. */
import type { Member } from './configuration.ts'
import type { Fold } from './fold.ts'
import type { ResolvedOptions } from './options.ts'
import type { StartMarks } from './start-marks.ts'

export interface ProcessIdentity<State> {
  readonly self: Member
  readonly options: ResolvedOptions
  readonly fold: Fold<State> | undefined
  /** Undefined if nothing detects a disk that was rolled back. */
  readonly marks?: StartMarks | undefined
}
