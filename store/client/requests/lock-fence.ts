/**
 * The fence of a lock or a leadership, and how a write finds it in its option `lock`. The fence checks the version of
 * the lock's record, which each renewal changes.
 *
 * A copy of a lock fences like the original. A copy that has kept the lock's symbols or its signal shares the
 * original's fence. JSON and structured clones keep only the fence's id, from which a new fence is made. That fence is
 * not told of renewals, and reads the record when its check fails.
 */
import { StoreError } from '../../base/errors.ts'
import { decodeLock, isHeld } from '../../protocol/records/lock-records.ts'
import { wasAborted } from '../../base/watchful-signal.ts'
import type { FenceOptions } from '../base/options.ts'
import { readRecord } from './records.ts'
import type { Fence } from './fence.ts'

/** The key of the fence in a lock and in its signal. Locks may come from another copy of this package. */
export const FENCE = Symbol.for('coterie.fence')

const NO_FENCES: ReadonlySet<Fence> = new Set()
const FENCE_ID = /^(\S+) (\S+) (\d{1,16}) (coterie\.(?:lock|elect)\/\{[^{}]+\})$/

/** One acquisition of a lock. */
interface Acquisition {
  readonly clusterId: string | undefined
  readonly key: string
  readonly holder: string
  readonly token: number
}

export interface LockFence extends Fence {
  readonly id: string
  renewed(version: number): void
}

/**
 * The result is made of closures, so that it also works behind a proxy and in a deep copy.
 * @param signal aborted, with a StoreError, when the lock is known to be lost
 * @param expire aborts the signal
 */
export function createLockFence(
  { clusterId, key, holder, token }: Acquisition,
  signal: AbortSignal,
  expire: () => void
): LockFence {
  /** The latest known version of the record, in which this caller was the holder. */
  let known = token
  const renewed = (version: number): void => {
    known = Math.max(known, version)
  }
  return {
    id: `${clusterId} ${holder} ${token} ${key}`,
    renewed,
    check: ({ router }) => {
      if (router.view?.clusterId !== clusterId)
        throw new StoreError('STORE_INVALID_OPTIONS', 'the lock belongs to another cluster')
      if (signal.aborted) throw lockLost(signal.reason as StoreError)
      return { kind: 'check', key: Buffer.from(key), ifVersion: known }
    },
    refresh: async (runner, { key, ifVersion }, options) => {
      if (known > ifVersion) return true
      const { value, version } = await readRecord(runner, key, options)
      const record = decodeLock(value?.toString())
      if (isHeld(record) && record.holder === holder) renewed(version)
      else if (!wasAborted(signal)) expire()
      // The next check reports a lost lock.
      return known !== ifVersion || wasAborted(signal)
    }
  }
}

/** Returns the fence of a lock or of a copy of one, and undefined for any other value. */
export function fenceOf(lock: unknown): Fence | undefined {
  const given = lock as { [FENCE]?: Fence; fence?: unknown; signal?: { [FENCE]?: Fence } | null } | null | undefined
  return given?.[FENCE] ?? fenceWithId(given?.fence) ?? given?.signal?.[FENCE]
}

/** Returns the fences in the options of a call and of its operations, which have been checked. */
export function fencesOf(...lists: readonly (readonly (FenceOptions | undefined)[])[]): ReadonlySet<Fence> {
  let fences: Set<Fence> | undefined
  for (const list of lists)
    for (const options of list) if (options?.lock !== undefined) (fences ??= new Set()).add(fenceOf(options.lock)!)
  return fences ?? NO_FENCES
}

function fenceWithId(id: unknown): Fence | undefined {
  const match = typeof id === 'string' ? FENCE_ID.exec(id) : null
  if (match === null) return undefined
  const ending = new AbortController()
  return createLockFence(
    { clusterId: match[1], holder: match[2]!, token: Number(match[3]), key: match[4]! },
    ending.signal,
    () => ending.abort(new StoreError('STORE_ABORTED', 'the lock was released or has expired'))
  )
}

const lockLost = (cause: StoreError): StoreError =>
  new StoreError('LOCK_LOST', `the write had no effect, because its lock is no longer held: ${cause.message}`, {
    cause
  })
