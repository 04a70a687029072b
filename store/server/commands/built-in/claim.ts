/**
 * The command behind `oncePer` (rule O1 of ../../../docs/internals/queues.md). It grants each period to one caller.
 *
 * Callers count periods by their own clocks, so the command must choose between clocks that disagree. It follows one
 * process, the *pacer*. A caller becomes the pacer if its clock agrees with the pacer's, or is closer to the median of
 * the nodes' clocks. Any other caller only stands in, once the pacer has failed to claim.
 *
 * The nodes' clocks never name a period. If they step, the worst outcome is one run by a stand-in.
 *
 * The record holds the times of claims instead of period numbers, so it stays valid when the period length changes.
 */
import {
  CLAIM_SKEW_MS_MAX,
  type ClaimDeferral,
  type ClaimInput,
  type ClaimResult
} from '../../../protocol/records/built-in-inputs.ts'
import { medianNear } from '../clock-median.ts'
import type { BuiltInStore } from '../command.ts'

/** A process, and what its clock and those of the nodes showed at its latest call. */
interface Caller {
  readonly id: string
  readonly atMs: number
  readonly nodesMs: number
}

/** The optional fields are hints, which 0.8.0 does not write. */
interface ClaimRecord {
  readonly claimant: string
  readonly atMs: number
  /** The times of the claims before it, latest first. A clock that steps away and back must not repeat them. */
  readonly earlier?: readonly number[]
  readonly pacer?: Caller
}

/** Clocks agree if they are this close. The pacer also has this long to claim a period. */
const TOLERANCE_MS = 2000
/** Each may come from a wrong clock, and then keeps the right ones from running its period again. */
const EARLIER_MAX = 2
const OLD_SKEW_MS_MAX = 24 * 3_600_000

export async function claim(store: BuiltInStore, input: ClaimInput): Promise<ClaimResult> {
  const { key, claimant, nowMs, periodMs } = input
  const stored = await store.get<ClaimRecord | number>(key, { valueEncoding: 'json' })
  const last = typeof stored === 'number' ? upgrade(stored, input) : stored
  if (last?.claimant === claimant) return true
  const clocks = store.nodeClocks()
  const caller: Caller = { id: claimant.split('.')[0]!, atMs: nowMs, nodesMs: medianNear(clocks, nowMs) }
  const deferral = last?.pacer && deferralOf(caller, last.pacer, clocks, input)
  if (deferral !== undefined && deferral.retryMs > 0) {
    if (input.canWait === true) return deferral
    // A caller that does not ask again would miss the period if the pacer has ended.
    if (Math.abs(deferral.aheadMs) >= periodMs) return last!.atMs
  }
  const write = (record: ClaimRecord): void => store.put(key, record, { valueEncoding: 'json' })
  if (last !== undefined && hasRun(last, input)) {
    if (deferral === undefined) write({ ...last, pacer: caller })
    return last.atMs
  }
  const earlier = last === undefined ? [] : [last.atMs, ...(last.earlier ?? [])].slice(0, EARLIER_MAX)
  write({ claimant, atMs: nowMs, earlier, pacer: caller })
  return true
}

/** Returns undefined if the caller may set the pace. Otherwise it may stand in after `retryMs`, which can be 0. */
function deferralOf(
  caller: Caller,
  pacer: Caller,
  clocks: readonly number[],
  { periodMs }: ClaimInput
): ClaimDeferral | undefined {
  const silentMs = medianNear(clocks, pacer.nodesMs) - pacer.nodesMs
  const pacerMs = pacer.atMs + silentMs
  const aheadMs = caller.atMs - pacerMs
  const isCloser = errorOf(caller) < errorOf(pacer) - TOLERANCE_MS
  if (caller.id === pacer.id || Math.abs(aheadMs) <= TOLERANCE_MS || isCloser) return undefined
  // The pacer is gone once it has missed a whole period. If the nodes' clocks have gone back, nothing is known of it.
  const goneInMs = silentMs < -TOLERANCE_MS ? 0 : 2 * periodMs + TOLERANCE_MS - silentMs
  // Before that, a period is free only if it is the current one for the pacer too.
  const start = startOf(caller.atMs, periodMs)
  const freeInMs = pacerMs < start + periodMs && periodMs > TOLERANCE_MS ? start + TOLERANCE_MS - pacerMs : Infinity
  return { aheadMs, retryMs: Math.max(0, Math.ceil(Math.min(goneInMs, freeInMs))) }
}

/** True if the caller's period has been claimed. A claim from the future says nothing about it. */
function hasRun({ atMs, earlier }: ClaimRecord, { nowMs, periodMs }: ClaimInput): boolean {
  const start = startOf(nowMs, periodMs)
  // Without the earlier claims, a claim of the next period suggests that this one has run too.
  const horizon = nowMs + Math.max(CLAIM_SKEW_MS_MAX, earlier === undefined ? periodMs : 0)
  if (atMs >= start && atMs <= horizon) return true
  return [atMs, ...(earlier ?? [])].some(time => startOf(time, periodMs) === start)
}

const startOf = (timeMs: number, periodMs: number): number => Math.floor(timeMs / periodMs) * periodMs

const errorOf = ({ atMs, nodesMs }: Caller): number => Math.abs(atMs - nodesMs)

/**
 * Reads stored data: converts an old record, which has only the period number, assuming the caller's period length.
 * If the result lies further in the future than clock skew can explain, the old periods were shorter, and the record is
 * ignored.
 */
function upgrade(period: number, { periodMs, nowMs }: ClaimInput): ClaimRecord | undefined {
  const atMs = period * periodMs
  return atMs > nowMs + OLD_SKEW_MS_MAX ? undefined : { claimant: '', atMs }
}
