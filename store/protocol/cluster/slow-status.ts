/**
 * How a node reports that it is unfit to lead, in its status and its log.
 *
 * Pure.
 */
import { duration } from '../../../membership/base/index.ts'
import type { Member } from '../../../membership/model/index.ts'

/** For each cause, what the node has observed and what an operator should do. */
export const SLOW_CAUSES = Object.freeze({
  cpu: { symptom: 'its event loop is late', advice: 'check its CPU limit, and what else runs on its machine' },
  pauses: {
    symptom: 'its process pauses repeatedly',
    advice: 'check for code that blocks its event loop, for swapping, and for pauses of its virtual machine'
  },
  disk: { symptom: 'its disk stalls', advice: 'check its disk, and what else uses the disk or the thread pool' },
  network: { symptom: 'its network loses or delays messages', advice: 'check its network interface and link' },
  removals: {
    symptom: 'it has been removed from the cluster repeatedly',
    advice: 'check its log for crashes, and its network link'
  }
})

export const HOT_PARTITION_ADVICE =
  'make its requests cheaper, or spread them over more keys or tags; another leader would be just as busy'

export interface SlowStatus {
  /** `slow`: the node is much slower than its peers. `probation`: the node has recovered, but does not lead yet. */
  readonly state: 'slow' | 'probation'
  /** Why the node is slow. Later releases may add causes. */
  readonly cause: 'cpu' | 'pauses' | 'disk' | 'network' | 'removals'
  /**
   * The mean wait for the event loop or the disk on this node and on its peers when it was last found slow, in
   * milliseconds. Each wait counts with at most 250 ms.
   */
  readonly delayMs: number
  readonly peersDelayMs: number
  /** For how many milliseconds of the minute before then the node was stalled. */
  readonly stalledMs: number
  /** Milliseconds until the node leads again, unless it is found slow before then. */
  readonly probationLeftMs: number
  /** Set if the node leads all the same, because its option `whenSlow` is `'report'`. */
  readonly isReportOnly?: true
}

/** A hint on a member whose option `whenSlow` is `'report'`, for the findings that its peers make. */
export const REPORT_ONLY_TAG = 'coterie.slow'

export const isReportOnly = ({ metadata }: Member): boolean => metadata.tags[REPORT_ONLY_TAG] === 'report'

/** The disk is reported as hung once an operation has made no progress for this long. */
export const HUNG_MS = 5000

/** A disk operation that has made no progress for at least 5 seconds. */
export interface HungDisk {
  readonly operation: 'read' | 'write'
  /** How long it has taken so far, in milliseconds, not counting the time that large writes explain. */
  readonly forMs: number
  /** Set if the operation is a test of an idle disk that keeps failing. The node's log has the error. */
  readonly isFailing?: true
}

/** Completes a sentence that starts with "The disk". */
export const describeHungDisk = ({ operation, forMs, isFailing }: HungDisk): string =>
  isFailing === true
    ? `fails: a ${operation} has not succeeded for ${duration(forMs)}`
    : `hangs: a ${operation} has not returned for ${duration(forMs)}`
