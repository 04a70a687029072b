/**
 * The names and inputs of the built-in commands for counters, TTLs and jobs
 * (../../server/commands/built-in/built-in.ts).
 */

/** Command names with this prefix are reserved. */
export const BUILT_IN = 'coterie.'

/** The most increments that share a command. */
export const SHARED_INCREMENTS_MAX = 1024

export interface IncrementInput {
  readonly key: Uint8Array
  /** From level 6, it may be a list. The result is then the `Count` before these increments (counter.ts). */
  readonly by: number | readonly number[]
  readonly ttlMs?: number
  readonly keepTtl?: true
}

/** Without `ttlMs`, the key no longer expires. */
export interface TouchInput {
  readonly key: Uint8Array
  readonly ttlMs?: number
}

export interface ClaimInput {
  readonly key: string
  /** Identifies the caller and the period, so that a claim can be retried if its response was lost. */
  readonly claimant: string
  readonly periodMs: number
  /** The caller's wall clock. */
  readonly nowMs: number
}
