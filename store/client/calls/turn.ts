/** The place of one write in the order of a client's writes (write-order.ts). */
import type { CancelTimer } from '../../../membership/environment/index.ts'
import type { StoreError } from '../../base/errors.ts'
import type { KeySlot } from './key-table.ts'

/** The state of a write while it is held back. */
export interface Wait {
  readonly calledAt: number
  readonly deadlineMs: number
  readonly isDefaultDeadline: boolean
  /** @param since when its deadline starts */
  readonly start: (since: number) => void
  readonly fail: (error: StoreError) => void
  cancelTimer: CancelTimer | undefined
}

const NO_SLOTS: readonly never[] = Object.freeze([])

/** `Call` is a parameter, because a call refers to its turn. */
export class WriteTurn<Call> {
  /** Undefined for an atomic batch and for `clear`, which may take several requests. */
  readonly call: Call | undefined
  slots: readonly KeySlot<WriteTurn<Call>>[] = NO_SLOTS
  /** The tags under which `WriteOrder` has listed it. */
  tags: string[] | undefined
  /** The later writes that depend on it, and those of them that may not start yet. */
  successors: WriteTurn<Call>[] | undefined
  blocked: WriteTurn<Call>[] | undefined
  /** The earlier writes that it did not wait for, until it has finished. They are all calls. */
  followed: WriteTurn<Call>[] | undefined
  /** The number of earlier writes that keep it from starting. */
  blockers = 0
  /**
   * One until it has settled, plus its unfinished predecessors. A write that fails early thus keeps its place, and its
   * successors still wait for its predecessors.
   */
  unfinished = 1
  wait: Wait | undefined
  /** True if it may be waited for without a timer, because no longer deadline than the default is involved. */
  isBounded: boolean
  /** The timeout of this write or, if it never started, of an earlier one. */
  timeout: { readonly error: StoreError; readonly call: Call | undefined } | undefined

  constructor(call: Call | undefined, isBounded: boolean) {
    this.call = call
    this.isBounded = isBounded
  }
}
