/**
 * The requests that end a transaction or an atomic batch: the commit, and the validation of reads.
 *
 * Owns nothing: the runner makes the calls.
 */
import type { Clock } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'
import {
  isIncrement,
  type NodeResponse,
  type Operation,
  stepsBytes,
  type TransactionStep,
  type WriteStep
} from '../../protocol/client-messages.ts'
import { INCREMENT_STEP_LEVEL } from '../../protocol/cluster/levels.ts'
import { cannotAdd, UNADDABLE_VERSION } from '../../protocol/records/counter.ts'
import { isInternalKey } from '../../protocol/records/internal-keys.ts'
import { keyText } from '../../protocol/records/key-range.ts'
import { type SizedPart, splitTransaction, type TransactionPart } from '../../protocol/transaction-parts.ts'
import { WIRE_LIMITS } from '../../protocol/records/wire-limits.ts'
import type { CallOptions } from '../base/options.ts'
import type { PerformOptions } from '../calls/call.ts'
import type { Runner } from '../calls/runner.ts'
import { requireLevel } from './feature-level.ts'

/** The checks per request. This many stay below `transactionBytesMax` even with the largest bounds. */
const CHECKS_PER_REQUEST_MAX = 1000

export interface Commit {
  readonly steps: readonly TransactionStep[]
  /** The steps as `splitTransaction` divides them. */
  readonly parts: readonly SizedPart[]
  /** The time of the first try, from `startTime`. */
  readonly startedAt: number
  /** Set for a function, which can run again. */
  readonly rank?: number
}

export type Committed = Extract<NodeResponse, { readonly kind: 'committed' }>

/** The wall-clock time as a `transaction` request carries it. */
export const startTime = (clock: Clock): number => Math.max(0, Math.floor(clock.wallNow()))

/** Describes the limit that the steps of these lists exceed together, if any. */
export function sizeProblem(...lists: readonly (readonly TransactionStep[])[]): string | undefined {
  const { transactionStepsMax, transactionBytesMax } = WIRE_LIMITS
  let count = 0
  let bytes = 0
  for (const steps of lists) {
    count += steps.length
    bytes += stepsBytes(steps)
  }
  if (count > transactionStepsMax) return `it has ${count} writes and checks, and the limit is ${transactionStepsMax}`
  if (bytes <= transactionBytesMax) return undefined
  return `it has ${bytes} bytes of keys and values, and the limit is ${transactionBytesMax}`
}

/**
 * Commits steps atomically, exactly once.
 * @throws {StoreError} CONDITION_FAILED with an index into the steps; for an increment, STORE_INVALID_VALUE and
 * STORE_UPGRADE_REQUIRED; otherwise as any write
 */
export function commit(runner: Runner, given: Commit, options: PerformOptions): Promise<Committed> {
  return given.steps.some(isIncrement) ? commitIncrements(runner, given, options) : send(runner, given, options)
}

async function commitIncrements(runner: Runner, given: Commit, options: PerformOptions): Promise<Committed> {
  if (runner.router.level < INCREMENT_STEP_LEVEL)
    options = await requireLevel(runner, INCREMENT_STEP_LEVEL, 'an increment in a transaction or a batch', options)
  try {
    return await send(runner, given, options)
  } catch (error) {
    if (!(error instanceof StoreError) || error.version !== UNADDABLE_VERSION) throw error
    const step = given.steps[error.operation!]
    if (step?.kind !== 'increment') throw error
    throw cannotAdd(step.key, step.by, { operation: error.operation!, version: 0 })
  }
}

function send(runner: Runner, { steps, parts, startedAt, rank }: Commit, options: PerformOptions): Promise<Committed> {
  const home = parts[0]!.partition
  let bytes = 0
  for (const part of parts) bytes += part.bytes
  return runner.perform({ kind: 'transaction', startedAt, rank, steps }, home, bytes, options)
}

/** Returns by partition the log index of its writes, if any; undefined if a retry came too late to find them. */
export function logIndexesOf(
  parts: readonly TransactionPart[],
  { seq, partitions, seqs, inexact }: Committed
): Map<number, number> | undefined {
  if (inexact === true) return undefined
  return new Map(partitions.map((partition, index) => [partition, seqs[index]!])).set(parts[0]!.partition, seq)
}

/**
 * Returns the checks and the writes of a run as steps. If the run has found a key and then writes it, the write carries
 * the version instead of a check, which halves the steps of most transactions.
 */
export function joinChecks(checks: readonly TransactionStep[], writes: readonly WriteStep[]): TransactionStep[] {
  const versions = new Map<string, TransactionStep & { readonly kind: 'check' }>()
  const steps: TransactionStep[] = []
  for (const step of checks) {
    if (step.kind === 'check' && step.since === undefined && !isInternalKey(step.key))
      versions.set(keyText(step.key), step)
    else steps.push(step)
  }
  const joined = writes.map((write): WriteStep => {
    const text = keyText(write.key)
    const ifVersion = versions.get(text)?.ifVersion
    // The leader does not take the version of a write with `keepTtl` for a read.
    if (ifVersion === undefined || 'keepTtl' in write || isIncrement(write)) return write
    versions.delete(text)
    return withVersion(write, ifVersion)
  })
  for (const check of versions.values()) steps.push(check)
  return steps.length === 0 ? joined : steps.concat(joined)
}

/** The most frequent write is spelled out, because V8 is slow to extend a copy. */
function withVersion(write: Operation, ifVersion: number): Operation {
  if (write.kind !== 'put' || (write.ttlMs ?? write.session) !== undefined) return { ...write, ifVersion }
  return { kind: 'put', key: write.key, value: write.value, ifVersion }
}

/** Divides checks into the parts that one request can carry. */
export function splitChecks(
  checks: readonly TransactionStep[],
  partitions: number
): Omit<TransactionPart, 'indexes'>[] {
  const parts = splitTransaction(checks, partitions)
  if (checks.length <= CHECKS_PER_REQUEST_MAX) return parts
  return parts.flatMap(({ partition, steps }) =>
    Array.from({ length: Math.ceil(steps.length / CHECKS_PER_REQUEST_MAX) }, (_, index) => ({
      partition,
      steps: steps.slice(index * CHECKS_PER_REQUEST_MAX, (index + 1) * CHECKS_PER_REQUEST_MAX)
    }))
  )
}

/**
 * Tests whether reads are still current, without logging anything. If they are, they were all current at once, when
 * this function was called (rule X9).
 */
export async function areCurrent(
  runner: Runner,
  checks: readonly TransactionStep[],
  options: CallOptions
): Promise<boolean> {
  // A single linearizable read needs no validation.
  if (checks.length === 0 || (checks.length === 1 && checks[0]!.kind === 'check')) return true
  const calls = splitChecks(checks, runner.router.partitions).map(({ partition, steps }) => ({
    payload: { kind: 'validate', steps } as const,
    partition,
    bytes: stepsBytes(steps)
  }))
  const errors = (await runner.performAll(calls, options)).filter(outcome => outcome instanceof StoreError)
  if (errors.some(({ code }) => code === 'CONDITION_FAILED')) return false
  if (errors[0] !== undefined) throw errors[0]
  return true
}
