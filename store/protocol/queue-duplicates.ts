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
  /**
   * For each job of the input, the state of the job that had its ID, or null. This is a hint: it is absent if all jobs
   * were added, and release 0.3.0 neither sends nor reads it.
   */
  readonly existing?: readonly (ReportedState | null)[]
}
