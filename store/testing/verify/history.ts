/**
 * The types of a history: the operations that clients ran, with their times and results. A workload records a history,
 * and `checkHistory` checks it.
 *
 * Pure.
 */

/**
 * A value, or `undefined` for an absent key. Every put should write a unique value, so that the result of a get
 * identifies the put that it observed.
 */
export type RegisterValue = string | number | undefined

/** One call of a client method. It has one operation for each key that it touches. */
export interface HistoryCall {
  /** Unique within a workload's history. */
  readonly number: number
  /** The workload action that made the call. */
  readonly action: string
  /** True if the result is a single page, and therefore a consistent view of one partition. */
  readonly page?: true
}

export interface HistoryOperation {
  /** The worker that made the call. Used only in reports, since operations are ordered by their times. */
  readonly process: number
  readonly key: string
  readonly kind: 'put' | 'del' | 'get'
  /** The value that a put wrote. */
  readonly input?: RegisterValue
  /** The value that a get returned. */
  readonly output?: RegisterValue
  /** Makes a write conditional: it applies only if the key has this value. */
  readonly expected?: { readonly value: RegisterValue }
  /** The earliest time at which the value of a put may expire. */
  readonly expiresAfter?: number
  /**
   * The version that a write produced or a get returned. Used by versions.ts and pages.ts, but not by the
   * linearizability check.
   */
  readonly version?: number
  /** True for a get whose version is known but whose value is not. */
  readonly valueUnknown?: true
  readonly call?: HistoryCall
  readonly start: number
  /** Undefined if the outcome is unknown. An operation that starts exactly when another ends is concurrent with it. */
  readonly end: number | undefined
  /** True if the operation is known to have had no effect. */
  readonly definiteFailure?: boolean
}

export const isWriteOperation = (operation: HistoryOperation): boolean => operation.kind !== 'get'

/** The value that a write leaves behind, or that a get returned. */
export const valueOf = (operation: HistoryOperation): RegisterValue =>
  operation.kind === 'put' ? operation.input : operation.kind === 'get' ? operation.output : undefined
