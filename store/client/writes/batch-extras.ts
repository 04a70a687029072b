/**
 * The *extras* of a batch: its checks and increments.
 *
 * abstract-level knows only puts and deletes. So extras are taken out of a batch and encoded here, and reach the client
 * in the batch's options. Prewrite hooks and `write` events do not see them.
 *
 * Pure.
 */
import { optionChecks } from '../../base/validation.ts'
import type { TransactionStep } from '../../protocol/client-messages.ts'
import { clientOf, hasReader, refuseForeignSublevel } from '../requests/call-arguments.ts'
import { incrementStep } from '../requests/increment-step.ts'
import { OPERATION_NAMES, OPTIONS } from '../requests/method-options.ts'
import { conditionOf, type FenceOptions, type PutConditions } from '../base/options.ts'
import { type KeyEncoder, storedKey } from '../ranges/range.ts'

/** The option that holds the extras of a batch, in their order. */
export const EXTRAS = Symbol('extras')

export interface BatchExtra extends FenceOptions {
  /** Its position among the caller's operations. */
  readonly index: number
  readonly step: TransactionStep & { readonly kind: 'check' | 'increment' }
}

export interface WithExtras {
  readonly [EXTRAS]?: readonly BatchExtra[]
}

/** The members of a client or a sublevel that are used here. abstract-level does not declare all of them. */
interface BatchLevel {
  readonly status: string
  deferAsync(run: () => Promise<void>): Promise<void>
  _batch(operations: readonly never[], options: object): Promise<unknown>
}

export type GivenExtra = PutConditions & {
  readonly type: 'check' | 'increment'
  readonly key?: unknown
  readonly by?: unknown
  readonly keyEncoding?: unknown
  readonly sublevel?: unknown
}

/**
 * @param shared the options of the batch
 * @throws {StoreError} STORE_INVALID_OPTIONS
 * @throws {Error} LEVEL_INVALID_KEY
 */
export function encodeExtra(db: object, own: GivenExtra, index: number, shared?: object): BatchExtra {
  OPTIONS[own.type === 'check' ? 'a check' : 'an increment'].check(own, hasReader(db))
  const extra = { ...shared, ...own }
  if (extra.sublevel != null && clientOf(extra.sublevel) !== clientOf(db)) refuseForeignSublevel()
  const key = storedKey((extra.sublevel ?? db) as KeyEncoder, extra.key, extra.keyEncoding)
  const step = own.type === 'check' ? checkStep(key, extra) : incrementStep(key, own.by)
  return { index, step, ...(extra.lock && { lock: extra.lock }) }
}

function checkStep(key: Uint8Array, check: PutConditions): BatchExtra['step'] {
  const { ifVersion } = conditionOf('put', check)
  if (ifVersion === undefined) return optionChecks.fail('a check needs a condition: ifVersion or ifAbsent')
  return { kind: 'check', key, ifVersion }
}

/**
 * The conditions and the lifetime in a batch's options apply to each operation, but an increment has neither.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function refuseSharedOptions(extras: readonly BatchExtra[], options: object | undefined): void {
  if (!extras.some(({ step }) => step.kind === 'increment')) return
  for (const [name, value] of Object.entries(options ?? {}))
    if (OPERATION_NAMES.has(name) && (value ?? false) !== false)
      optionChecks.fail(`${name} cannot apply to an increment: pass it to the other operations instead of the batch`)
}

function isExtra(operation: unknown): operation is GivenExtra {
  const type = (operation as { readonly type?: unknown } | null | undefined)?.type
  return type === 'check' || type === 'increment'
}

/** True if the arguments of `batch` need `batchWithExtras`. */
export const hasExtras = (operations: unknown, options: unknown): operations is readonly unknown[] =>
  Array.isArray(operations) && ((options as WithExtras | undefined)?.[EXTRAS] !== undefined || operations.some(isExtra))

/** @param batch calls abstract-level's `batch` */
export async function batchWithExtras(
  db: object,
  operations: readonly unknown[],
  options: (object & WithExtras) | undefined,
  batch: (writes: never[], options: object) => Promise<void>
): Promise<void> {
  const level = db as BatchLevel
  const extras =
    options?.[EXTRAS] ??
    operations.flatMap((operation, index) => (isExtra(operation) ? [encodeExtra(db, operation, index, options)] : []))
  refuseSharedOptions(extras, options)
  const writes = operations.filter(operation => !isExtra(operation)) as never[]
  const extended = Object.freeze({ ...options, [EXTRAS]: extras })
  if (level.status === 'opening') return await level.deferAsync(() => batchWithExtras(db, writes, extended, batch))
  // abstract-level rejects a batch if the database is closed, and otherwise skips a batch without writes.
  await (writes.length === 0 && level.status === 'open' ? level._batch(writes, extended) : batch(writes, extended))
}

/** Puts the extras back between the writes, so that an index into the result is an index into the caller's list. */
export function mergeExtras(writes: readonly TransactionStep[], extras: readonly BatchExtra[]): TransactionStep[] {
  const steps: TransactionStep[] = []
  let next = 0
  for (const { index, step } of extras) {
    while (steps.length < index) steps.push(writes[next++]!)
    steps.push(step)
  }
  return steps.concat(writes.slice(next))
}
