/**
 * Applies a batch to LMDB, and works around a bug in its page splits.
 *
 * The LMDB in `lmdb` 3.5 splits a page of 32 entries or more in the middle, without checking that a small new entry
 * fits into its half. That is safe for pages of 4 KiB, but our keys need larger ones. If one half has only tiny
 * entries, the other is still full, and every attempt at the write fails with `MDB_PAGE_FULL`.
 *
 * In a leaf, a large placeholder makes room, because LMDB does check for large entries. A branch page has only keys, so
 * further retries also rewrite more and more of the neighbouring entries, which gives them other pages.
 */
import type { RootDatabase } from 'lmdb'

type Lmdb = RootDatabase<Buffer, Buffer>

export type Operation =
  | { readonly type: 'put'; readonly key: Buffer; readonly value: Buffer }
  | { readonly type: 'del'; readonly key: Buffer }

/** LMDB has no empty keys. Without a lower bound, `lmdb` before 3.4.3 skips the keys that start with a byte below 5. */
export const FIRST_KEY: Buffer = Buffer.of(0)

export const PAGE_BYTES = 8192

const MDB_PAGE_FULL = -30786

/** LMDB regards more than a sixteenth of a page as large. */
const PLACEHOLDER = Buffer.alloc(PAGE_BYTES / 16)

/** The last retry rewrites 32,767 entries on each side of its key. */
const RETRIES_MAX = 16

function apply(lmdb: Lmdb, operation: Operation): void {
  if (operation.type === 'put') lmdb.putSync(operation.key, operation.value)
  else lmdb.removeSync(operation.key)
}

function putWithRoom(lmdb: Lmdb, { key, value }: { readonly key: Buffer; readonly value: Buffer }): void {
  lmdb.putSync(key, PLACEHOLDER)
  lmdb.putSync(key, value)
}

/** @param radius how many entries to rewrite on each side of the key */
function applyWithRewrite(lmdb: Lmdb, operation: Operation, radius: number): void {
  const range = { start: operation.key, exclusiveStart: true, limit: radius }
  const before = [...lmdb.getRange({ ...range, reverse: true, end: FIRST_KEY, inclusiveEnd: true })]
  const neighbours = [...before.reverse(), ...lmdb.getRange(range)]
  for (const { key } of neighbours) lmdb.removeSync(key)
  if (operation.type === 'put') putWithRoom(lmdb, operation)
  else lmdb.removeSync(operation.key)
  for (const entry of neighbours) putWithRoom(lmdb, entry)
}

/** Applies all operations or none. Call it within a transaction. */
export function applyAll(lmdb: Lmdb, operations: readonly Operation[]): void {
  /** The number of failures of each operation, by its index. */
  const failures = new Map<number, number>()
  for (;;) {
    let index = 0
    try {
      // This is a child transaction, which is rolled back if an operation throws.
      return lmdb.transactionSync(() => {
        for (; index < operations.length; index++) {
          const failed = failures.get(index)
          if (failed === undefined) apply(lmdb, operations[index]!)
          else applyWithRewrite(lmdb, operations[index]!, 2 ** (failed - 1) - 1)
        }
      })
    } catch (error) {
      const failed = (failures.get(index) ?? 0) + 1
      if ((error as { readonly code?: unknown }).code !== MDB_PAGE_FULL || failed > RETRIES_MAX) throw error
      failures.set(index, failed)
    }
  }
}
