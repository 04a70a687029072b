/**
 * What a producer learns about a job that already has the ID of a new one.
 *
 * Pure.
 */
import type { JobRecord, QueueResult } from './queue-records.ts'

export type ReportedState = Exclude<JobRecord['state'], 'new'>

/** A job in the inbox is reported as what the next command will make it. */
export const reportedState = ({ state, delayMs }: JobRecord): ReportedState =>
  state !== 'new' ? state : delayMs > 0 ? 'delayed' : 'waiting'

export interface AddResult extends QueueResult {
  /** For each job of the input, the state of the job that had its ID, or null. Absent if all jobs were added. */
  readonly existing?: readonly (ReportedState | null)[]
}
