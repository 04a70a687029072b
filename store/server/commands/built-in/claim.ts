/**
 * The command behind `oncePer`. It grants a period to one caller, unless the job has already been claimed in that
 * period or a later period.
 *
 * The record holds the time of the last claim instead of a period number, so it stays valid when the period length
 * changes.
 */
import type { ClaimInput } from '../../../protocol/records/built-in-inputs.ts'
import type { CommandStore } from '../command.ts'

interface ClaimRecord {
  readonly claimant: string
  readonly atMs: number
}

const CLOCK_SKEW_MS_MAX = 24 * 3_600_000

/**
 * Reads stored data: converts an old record, which has only the period number, assuming the caller's period length.
 * If the result lies further in the future than clock skew can explain, the old periods were shorter, and the record is
 * ignored.
 */
function upgrade(period: number, { periodMs, nowMs }: ClaimInput): ClaimRecord | undefined {
  const atMs = period * periodMs
  return atMs > nowMs + CLOCK_SKEW_MS_MAX ? undefined : { claimant: '', atMs }
}

/** @returns true if the caller has won the period; otherwise the time of the last claim */
export async function claim(store: CommandStore, input: ClaimInput): Promise<true | number> {
  const { key, claimant, periodMs, nowMs } = input
  const stored = await store.get<ClaimRecord | number>(key, { valueEncoding: 'json' })
  const last = typeof stored === 'number' ? upgrade(stored, input) : stored
  if (last?.claimant === claimant) return true
  if (last !== undefined && last.atMs >= Math.floor(nowMs / periodMs) * periodMs) return last.atMs
  store.put(key, { claimant, atMs: nowMs } satisfies ClaimRecord, { valueEncoding: 'json' })
  return true
}
